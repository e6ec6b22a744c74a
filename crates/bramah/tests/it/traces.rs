//! Commands as parts of traces.

use std::time::Duration;

use bramah_server::{Member, Server, ServerConfig, ServerOptions, TraceOptions, Tuning};
use tokio::net::TcpListener;

use crate::support::{bramah, ports};

const LIMIT: Duration = Duration::from_secs(60);

/// The replica connects to the collector only when it has spans, so the connection proves that the command was
/// traced.
#[tokio::test]
async fn a_command_belongs_to_the_trace_that_the_environment_names() {
    let collector = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = collector.local_addr().expect("it has an address").to_string();
    let folder = tempfile::tempdir().expect("a folder");
    let addresses: Vec<String> = ports(2).iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let (peer_address, client_address) = (addresses[0].clone(), addresses[1].clone());
    let config = ServerConfig {
        cell: "test".to_owned(),
        replica: 1,
        data: folder.path().join("data"),
        clients_listen: client_address.clone(),
        peers_listen: peer_address.clone(),
        members: vec![(1, Member { peer_address, client_address })],
        bootstrap: true,
        replace: false,
        join: Vec::new(),
        max_connections: 100,
        token_key_file: None,
        dns: None,
        tuning: Tuning::default(),
    };
    let mut options = ServerOptions::default();
    options.traces = Some(TraceOptions { endpoint, one_in: None });
    let server = Server::start_with(config, options).await.expect("a new cell starts");
    let address = server.client_address().to_string();
    let output = bramah(&["--addresses", &address, "--timeout", "60s", "set", "/a", "b"])
        .env("TRACEPARENT", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let connected = tokio::time::timeout(LIMIT, collector.accept()).await;
    connected.expect("the replica has spans to send").expect("it connects");
    server.kill().await;
}
