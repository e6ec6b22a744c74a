//! A cell for the tests of applications.

use bramah_client::{Client, Error};
use bramah_server::TestCell;

use crate::http::get;
use crate::recipes::in_time;

/// One line starts it; what it has outlives the death of its replica, and nothing the cell.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_has_a_cell_in_one_line() {
    in_time(async {
        let mut cell = TestCell::start(1).await.unwrap();
        let client = Client::connect(cell.addresses()).await.unwrap();
        client.set("/greeting", "hello").await.unwrap();
        cell.kill(1).await;
        let impatient = client.with_deadline(std::time::Duration::from_millis(50)).unwrap();
        assert!(matches!(
            impatient.get("/greeting").await,
            Err(Error::DeadlineExceeded { .. } | Error::Unavailable { .. })
        ));
        cell.restart(1).await.unwrap();
        assert_eq!(client.get("/greeting").await.unwrap().contents, "hello");
        let addresses = cell.addresses();
        cell.stop().await;
        assert!(tokio::net::TcpStream::connect(&addresses[0]).await.is_err(), "nobody listens any more");
    })
    .await;
}

#[tokio::test]
async fn a_killed_replica_keeps_its_port() {
    let mut cell = in_time(TestCell::start(1)).await.unwrap();
    cell.kill(1).await;
    let other = tokio::net::TcpSocket::new_v4().unwrap();
    assert!(other.bind(cell.addresses()[0].parse().unwrap()).is_err());
    in_time(cell.restart(1)).await.unwrap();
}

/// A test that just ends leaves nothing behind, neither ports nor threads that still write.
#[tokio::test]
async fn a_dropped_cell_has_ended() {
    assert!(TestCell::start(0).await.is_err());
    for _ in 0..5 {
        let cell = in_time(TestCell::start(1)).await.unwrap();
        let addresses = cell.addresses();
        // The replica closes this connection first, so for a minute the kernel gives its port to no other test.
        get(addresses[0].parse().unwrap(), "/livez").await;
        drop(cell);
        for address in addresses {
            // Where nobody listens a socket may happen to be connected with itself.
            let served = std::net::TcpStream::connect(&address)
                .is_ok_and(|stream| stream.local_addr().unwrap() != stream.peer_addr().unwrap());
            assert!(!served, "{address}");
        }
    }
}
