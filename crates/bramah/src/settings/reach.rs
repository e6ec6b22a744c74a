//! Warns about addresses that other machines probably cannot reach. They may be right behind a port
//! forwarder, so they are not refused.

use std::net::{IpAddr, ToSocketAddrs};

use super::{Settings, value};

impl Settings {
    /// Messages about addresses at which others cannot reach this replica, and what to do. This blocks while it looks names up.
    pub fn unreachable(&self) -> Vec<String> {
        let own = self.members.iter().find(|member| member.id == self.replica);
        let others =
            self.members.iter().filter(|member| member.id != self.replica).map(|member| &member.peers);
        let mut warnings = Vec::new();
        if let Some(other) = others.chain(&self.join).find(|address| !is_loopback(address))
            && means_loopback(&self.peers_listen)
        {
            warnings.push(format!(
                "`peers.listen` is {}, which other machines cannot reach, but there are replicas on other \
                 machines, such as {other}: set --peers-listen to 0.0.0.0:{} or to the address of this \
                 machine",
                self.peers_listen,
                port(&self.peers_listen),
            ));
        }
        let Some(own) = own else { return warnings };
        if !is_loopback(&own.clients) && means_loopback(&self.clients_listen) {
            warnings.push(format!(
                "`clients.listen` is {}, which other machines cannot reach, but clients are sent to {}: set \
                 --clients-listen to 0.0.0.0:{} or to the address of this machine",
                self.clients_listen,
                own.clients,
                port(&self.clients_listen),
            ));
        }
        let listened = (port(&self.peers_listen), port(&self.clients_listen));
        if listened.0 != listened.1 && (port(&own.clients), port(&own.peers)) == listened {
            warnings.push(format!(
                "this replica listens on port {} for peers and on port {} for clients, but `members` has \
                 them the other way round: the peer address comes first, as in ID=PEERS/CLIENTS",
                listened.0, listened.1,
            ));
        }
        warnings
    }
}

fn port(address: &str) -> u16 {
    value::address(address).map_or(0, |(_, port)| port)
}

/// On Debian and Ubuntu, `/etc/hosts` often maps the machine's own name to 127.0.1.1.
fn means_loopback(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut found| found.all(|it| it.ip().is_loopback()))
}

fn is_loopback(address: &str) -> bool {
    let Ok((host, _)) = value::address(address) else { return false };
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
