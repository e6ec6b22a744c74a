//! If the program at an address is not a replica, the caller gets a clear error. These tests use TCP.

use std::time::{Duration, Instant};

use bramah_client::{Client, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Answers each connection with `bytes`, and reads what arrives.
async fn chatter(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let _ = stream.write_all(bytes).await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            });
        }
    });
    address
}

/// The error of `ask`, which is asked again if it took longer than `limit`: after a stall, the error only says that
/// the time is up.
async fn timely(limit: Duration, ask: impl AsyncFn() -> Error) -> Error {
    for _ in 0..4 {
        let begun = Instant::now();
        let error = ask().await;
        if begun.elapsed() < limit {
            return error;
        }
    }
    ask().await
}

async fn error_from(address: &str) -> Error {
    let deadline = Duration::from_millis(400);
    let connect = async || {
        Client::builder().addresses(address).deadline(deadline).connect().await.expect_err("no cell")
    };
    timely(deadline + Duration::from_millis(100), connect).await
}

#[tokio::test]
async fn a_web_server_is_no_replica() {
    let address = chatter(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").await;
    let error = error_from(&address).await;
    assert!(matches!(error, Error::Unavailable { may_have_been_done: false, .. }), "{error:?}");
    let expected = format!("{address}: the server at this address does not support Bramah's protocol");
    assert!(error.to_string().contains(&expected), "{error}");
}

#[tokio::test]
async fn garbled_bytes_are_no_replica() {
    for bytes in [&[0xff; 1000], b"\0\0\x06\x04\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff".as_slice()]
    {
        let address = chatter(bytes).await;
        let error = error_from(&address).await;
        let expected = format!("{address}: the server at this address does not support Bramah's protocol");
        assert!(error.to_string().contains(&expected), "{error}");
    }
}

#[tokio::test]
async fn a_grpc_server_of_something_else_is_no_replica() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    let routes = tonic::service::Routes::default();
    tokio::spawn(tonic::transport::Server::builder().add_routes(routes).serve_with_incoming(incoming));
    let error = error_from(&address).await;
    let expected = format!("{address}: the server at this address is not a Bramah replica");
    assert!(error.to_string().contains(&expected), "{error}");
    let deadline = Duration::from_secs(1);
    let error =
        timely(deadline, async || Client::status_of(&address, false, deadline).await.unwrap_err()).await;
    assert!(error.to_string().contains(&expected), "{error}");
}

/// An invalid answer ends only its own connection. The client tries other addresses, and reports the error if none
/// works.
#[tokio::test]
async fn a_server_that_hangs_up_is_told() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            drop(listener.accept().await.unwrap());
        }
    });
    let error = error_from(&address).await;
    assert!(error.to_string().contains(&format!("{address}: ")), "{error}");
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
}
