//! A slow link that moves bytes is not a dead one.

use crate::fake::{Cell, address};

#[tokio::test(start_paused = true)]
async fn large_files_cross_a_slow_link_on_one_connection() {
    let cell = Cell::start(1).await;
    cell.network.set_speed(&address(1), 125_000);
    let client = cell.client().connect().await.unwrap();
    let (file, contents) = (client.open("/f").read().write().create().await.unwrap(), "x".repeat(250_000));
    file.set_contents(contents.clone()).await.unwrap();
    assert_eq!(cell.network.attempts(&address(1)), 1, "the upload");
    assert!(file.contents().await.unwrap().contents == contents);
    assert_eq!(cell.network.attempts(&address(1)), 1, "the download");
}
