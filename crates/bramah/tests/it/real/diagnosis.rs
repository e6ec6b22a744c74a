//! What `bramah status` and `bramah top` say about a bad network.

use super::cell::{Plan, RealCell, eventually};
use crate::support::stdout;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_link_is_named_with_and_without_a_leader() {
    let Some(mut cell) = RealCell::start(Plan::default()).await else { return };
    let says = |cell: &RealCell, command: &[&str], code: i32, texts: &[&str]| {
        let output = cell.run(command);
        let text = stdout(&output);
        output.status.code() == Some(code) && texts.iter().all(|expected| text.contains(expected))
    };
    let check = ["status", "--check"];
    let link = "replica 2 cannot reach replica 3 at ";
    eventually("all links are up", async || says(&cell, &check, 0, &[])).await;

    cell.network.cut(2, 3);
    eventually("status names the link", async || says(&cell, &check, 1, &[link])).await;
    let top = ["--json", "top", "--interval", "200ms"];
    eventually("top names the link", async || says(&cell, &top, 0, &[link])).await;

    cell.kill(1);
    let reasons = [link, "replica 1 does not answer", "replica 2: knows no leader: "];
    eventually("status says why there is no leader", async || says(&cell, &check, 3, &reasons)).await;
    assert!(cell.network.heal() > 0, "the cut has stopped nothing");
}
