//! Measures what idle connections cost: memory, and the time for another answer.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bramah_client::tls::{ConnectSettings, TlsTransport};
use bramah_client::transport::{Tcp, Transport};
use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use tokio::time::timeout;

use super::{READY_WITHIN, Running, ask, family};

/// Number of idle connections, each of which has sent one request.
const CONNECTIONS: usize = 10_000;

/// The results for a proxy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Idle {
    pub(super) connections: usize,
    /// Memory for each connection in bytes, without that of the kernel.
    pub(super) bytes_each: f64,
    /// Memory of the whole process with all connections.
    pub(super) resident_mib: f64,
    /// Latency of one more request, while all connections are idle.
    pub(super) answer_ms: f64,
}

/// With an authority, the clients use HTTP/2 with TLS, and otherwise HTTP/1.1.
pub(super) fn measure(proxy: &Running, authority: Option<PathBuf>) -> Result<Idle> {
    if authority.is_none() {
        let ask = |connection: &mut TcpStream| ask(connection, "bench.example", "/");
        return fill(proxy, || Ok(TcpStream::connect(&proxy.address)?), ask);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let settings = ConnectSettings { authorities: authority, ..ConnectSettings::default() };
    let transport = TlsTransport::new(Arc::new(Tcp), Some(&settings), None)?;
    let connect = || {
        runtime.block_on(async {
            let (sender, connection) =
                h2::client::handshake(transport.connect(&proxy.address).await?).await?;
            tokio::spawn(connection);
            Ok(sender)
        })
    };
    let ask = |sender: &mut SendRequest<Bytes>| {
        runtime.block_on(async {
            let request = Request::get(format!("https://{}/", proxy.address)).body(())?;
            let response = timeout(READY_WITHIN, sender.send_request(request, true)?.0).await??;
            ensure!(response.status().is_success(), "the answer is {response:?}");
            let mut body = response.into_body();
            while timeout(READY_WITHIN, body.data()).await?.transpose()?.is_some() {}
            Ok(())
        })
    };
    fill(proxy, connect, ask)
}

fn fill<Connection>(
    proxy: &Running,
    connect: impl Fn() -> Result<Connection>,
    ask: impl Fn(&mut Connection) -> Result<()>,
) -> Result<Idle> {
    let used = || {
        let mut connection = connect().context("cannot connect; is `ulimit -n` below 12,000?")?;
        ask(&mut connection).map(|()| connection)
    };
    let mut first = used()?;
    let before = resident(proxy.process.pid())?;
    let waiting = (0..CONNECTIONS).map(|_| used()).collect::<Result<Vec<_>>>()?;
    let after = resident(proxy.process.pid())?;
    let begun = Instant::now();
    ask(&mut first)?;
    Ok(Idle {
        connections: waiting.len(),
        bytes_each: (after.saturating_sub(before)) as f64 / waiting.len() as f64,
        resident_mib: after as f64 / f64::from(1 << 20),
        answer_ms: begun.elapsed().as_secs_f64() * 1e3,
    })
}

/// Memory of a process and its children in bytes.
fn resident(pid: u32) -> Result<u64> {
    let mut sum = 0;
    for pid in family(pid) {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        sum += kib.with_context(|| format!("cannot read the memory of process {pid}"))? * 1_024;
    }
    Ok(sum)
}
