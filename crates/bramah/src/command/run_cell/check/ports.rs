//! The ports of this replica: free before it starts, and its own while it runs.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tokio::net::{TcpSocket, lookup_host};
use tokio::time::timeout;

use super::finding::Finding;
use super::members::{Answer, connect};
use crate::command::operate::status::duration;
use crate::settings::Settings;

const CHECK: &str = "ports";

/// The address at which this machine reaches a port that it listens on. `None` if any port may be chosen.
pub(super) async fn local_address(listen: &str, limit: Duration) -> Option<SocketAddr> {
    let mut address = resolved(listen, limit).await.ok()?;
    if address.ip().is_unspecified() {
        let loopback: IpAddr = match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        address.set_ip(loopback);
    }
    (address.port() != 0).then_some(address)
}

async fn resolved(address: &str, limit: Duration) -> io::Result<SocketAddr> {
    let found = timeout(limit, lookup_host(address)).await;
    let mut found = found.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    found.next().ok_or_else(|| io::Error::other("the name has no address"))
}

/// `process`: the process that uses the data folder. `answer`: what the port for clients of this machine says.
pub(super) async fn findings(
    settings: &Settings,
    process: Option<u32>,
    answer: Option<&Result<Answer, String>>,
    limit: Duration,
) -> Vec<Finding> {
    if let Some(Ok(Answer { status, .. })) = answer
        && (status.cell.as_str(), status.replica) == (settings.cell.as_str(), settings.replica)
    {
        let mut findings = running(&settings.clients_listen, status);
        if let Some(address) = local_address(&settings.peers_listen, limit).await
            && let Err(error) = connect(&address.to_string(), limit).await
        {
            findings.push(Finding::fail(
                CHECK,
                format!("`peers.listen`: this replica does not listen on {}: {error}", settings.peers_listen),
                "restart it if the setting has changed since it started",
            ));
        }
        return findings;
    }
    if let (Some(process), Some(Err(error))) = (process, answer) {
        return vec![Finding::fail(
            CHECK,
            format!("process {process} uses the data folder, but does not answer clients: {error}"),
            "look at its log; if it has just started, it may still be loading its data",
        )];
    }
    let mut findings = Vec::new();
    let for_etcd = settings.options.etcd.listen.iter().map(|address| ("etcd.listen", address));
    let for_consul = settings.options.consul.listen.iter().map(|address| ("consul.listen", address));
    for (setting, address) in
        [("clients.listen", &settings.clients_listen), ("peers.listen", &settings.peers_listen)]
            .into_iter()
            .chain(for_etcd)
            .chain(for_consul)
    {
        let free = match resolved(address, limit).await {
            Ok(address) => can_listen(address),
            Err(error) => Err(error),
        };
        findings.push(judged(setting, address, free));
    }
    for address in &settings.dns_listen {
        let free = can_listen(*address).and_then(|()| UdpSocket::bind(address).map(drop));
        findings.push(judged("dns.listen", &address.to_string(), free));
    }
    findings
}

fn running(address: &str, status: &bramah_client::ReplicaStatus) -> Vec<Finding> {
    let up = duration(Duration::from_millis(status.uptime_ms));
    let found = format!("this replica has been running at {address} for {up}, and is a {}", status.role);
    let mut findings = vec![Finding::pass(CHECK, found)];
    if !status.trouble.is_empty() {
        findings.push(Finding::fail("replica", &status.trouble, "see `bramah status`"));
    }
    findings
}

/// Binds the port without listening, so that no client can connect meanwhile.
fn can_listen(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // As when the replica listens: otherwise closed connections would keep the port for a while.
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

fn judged(setting: &str, address: &str, free: io::Result<()>) -> Finding {
    let Err(error) = free else {
        return Finding::pass(CHECK, format!("`{setting}`: {address} is free"));
    };
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the program that uses it (`ss -lntup` shows which), or choose another port"
        }
        io::ErrorKind::AddrNotAvailable => {
            "this machine does not have this address: correct it, or use 0.0.0.0"
        }
        io::ErrorKind::PermissionDenied => {
            "ports below 1024 need a capability: AmbientCapabilities=CAP_NET_BIND_SERVICE in the systemd unit"
        }
        _ => "correct the address",
    };
    Finding::fail(CHECK, format!("`{setting}`: cannot listen on {address}: {error}"), advice)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict::{Fail, Pass};
    use super::*;

    #[test]
    fn a_problem_of_the_replica_is_not_one_of_its_ports() {
        let mut status = bramah_client::ReplicaStatus::default();
        status.trouble = "the disk is full".to_owned();
        let findings = running("127.0.0.1:7501", &status).into_iter().map(|it| (it.check, it.verdict));
        assert_eq!(Vec::from_iter(findings), [("ports", Pass), ("replica", Fail)]);
    }

    #[tokio::test]
    async fn a_port_is_free_until_somebody_listens() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = other.local_addr().expect("it listens");
        let judged = || judged("peers.listen", "it", can_listen(address)).verdict;
        assert_eq!(judged(), Fail);
        let limit = Duration::from_secs(30);
        let everywhere = format!("0.0.0.0:{}", address.port());
        assert_eq!(local_address(&everywhere, limit).await, Some(address));
        assert_eq!(local_address("127.0.0.1:0", limit).await, None);
        let free = can_listen((Ipv4Addr::LOCALHOST, 0).into());
        assert_eq!(super::judged("peers.listen", "any", free).verdict, Pass);
    }
}
