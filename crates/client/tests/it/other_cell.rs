//! A client that expects a cell uses no other (guarantee S-9).

use std::time::Duration;

use bramah_client::Error;

use crate::fake::{Cell, Open, address, expired};

#[tokio::test(start_paused = true)]
async fn a_replica_of_another_cell_is_a_failed_address() {
    let cell = Cell::start(2).await;
    cell.behave(2, |replica| replica.cell = "prod");
    let client =
        cell.client().addresses([address(1), address(2)]).expect_cell("prod").connect().await.unwrap();
    assert_eq!(client.session().unwrap().replica, 2);
    assert!(cell.state().opened.iter().all(|(_, open)| open.cell == "prod"));
}

#[tokio::test(start_paused = true)]
async fn no_kind_of_call_reaches_another_cell() {
    let cell = Cell::start(1).await;
    let names_both = |error: Error| error.to_string().contains("the cell fake, and not to prod");
    let (wrong, right) = (cell.client().expect_cell("prod"), cell.client().expect_cell("fake"));
    assert!(wrong.clone().connect().await.is_err_and(names_both));
    assert!(wrong.status_of(&address(1), false).await.is_err_and(names_both));
    assert!(wrong.without_session().await.unwrap().counter("/c").increment(1).await.is_err_and(names_both));
    assert!(right.status_of(&address(1), false).await.is_ok());
    assert_eq!(right.without_session().await.unwrap().counter("/c").increment(1).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn an_older_replica_of_another_cell_cannot_expire_the_session() {
    let cell = Cell::start(1).await;
    let client = cell.client().connect().await.unwrap();
    let session = client.session().unwrap().session;
    cell.kill(1);
    cell.start_replica(1).await;
    cell.behave(1, |replica| {
        replica.cell = "staging";
        replica.opens.push_back(Open::Refuse(expired()));
    });
    tokio::time::sleep(Duration::from_secs(2)).await;
    cell.behave(1, |replica| replica.cell = "fake");
    assert_eq!(client.counter("/c").increment(1).await, Ok(1));
    assert_eq!(client.session().unwrap().session, session);
}
