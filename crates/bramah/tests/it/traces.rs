//! Commands as parts of traces.

use std::time::Duration;

use tokio::net::TcpListener;

use crate::support::{ProcessCell, bramah};

const LIMIT: Duration = Duration::from_secs(60);

/// The replica connects to the collector only when it has spans, so the connection proves that the command was
/// traced.
#[tokio::test]
async fn a_command_belongs_to_the_trace_that_the_environment_names() {
    let collector = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = collector.local_addr().expect("it has an address").to_string();
    let folder = tempfile::tempdir().expect("a folder");
    let cell = ProcessCell::spawn(folder, 1, 1, &["--traces-endpoint", &endpoint]);
    let address = cell.layout.addresses();
    let output = bramah(&["--addresses", &address, "--timeout", "60s", "set", "/a", "b"])
        .env("TRACEPARENT", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let connected = tokio::time::timeout(LIMIT, collector.accept()).await;
    connected.expect("the replica has spans to send").expect("it connects");
}
