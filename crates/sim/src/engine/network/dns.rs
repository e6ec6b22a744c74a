//! The addresses and names of hosts, and the DNS that resolves the names.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::link::Lookup;
use super::{Network, State};
use crate::engine::HostId;

const DOMAIN: &str = ".storm.test";
/// No host has this address, so nothing answers there.
const SILENT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

/// The address that a host has at first.
pub fn address(host: HostId, port: u16) -> SocketAddr {
    SocketAddr::new(Ipv4Addr::new(10, 0, 0, host as u8 + 1).into(), port)
}

/// The name of a host with a port. It follows the host to a new address.
pub fn name(host: HostId, port: u16) -> String {
    format!("host-{host}{DOMAIN}:{port}")
}

fn parse_name(address: &str) -> Option<(HostId, u16)> {
    let (name, port) = address.rsplit_once(':')?;
    let host = name.strip_prefix("host-")?.strip_suffix(DOMAIN)?;
    Some((host.parse().ok()?, port.parse().ok()?))
}

pub(super) fn parse_address(address: &str) -> io::Result<SocketAddr> {
    address.parse().map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{address} is not an address in this network"))
    })
}

impl Network {
    /// Gives each of two hosts the address of the other. Their processes should be down.
    pub fn swap_addresses(&self, one: HostId, other: HostId) {
        let places = &mut self.0.lock().places;
        let ip = places[one].ip;
        places[one].ip = std::mem::replace(&mut places[other].ip, ip);
    }

    /// What `asker` gets for a name or an address with a port, and how long that takes.
    pub(super) fn look_up(&self, asker: HostId, address: &str) -> (io::Result<Vec<String>>, Duration) {
        let mut state = self.0.lock();
        let Some((host, port)) = parse_name(address).filter(|(host, _)| *host < state.places.len()) else {
            return (parse_address(address).map(|_| vec![address.to_owned()]), Duration::ZERO);
        };
        let link = state.link(asker, host);
        let is_faulty = link.lookup != Lookup::Right || link.lookup_ms > state.usual.lookup_ms;
        state.counts.faulty_lookups += u64::from(is_faulty);
        let of = |host| state.address_of(host, port).to_string();
        let found = match link.lookup {
            Lookup::Right => Ok(vec![of(host)]),
            Lookup::Fails => Err(io::Error::other("temporary failure in name resolution")),
            Lookup::Wrong(other) => Ok(vec![of(other)]),
            Lookup::SilentFirst => Ok(vec![SocketAddr::new(SILENT.into(), port).to_string(), of(host)]),
        };
        (found, Duration::from_millis(link.lookup_ms))
    }
}

impl State {
    pub(super) fn address_of(&self, host: HostId, port: u16) -> SocketAddr {
        SocketAddr::new(self.places[host].ip, port)
    }

    pub(super) fn host_at(&self, address: SocketAddr) -> Option<HostId> {
        self.places.iter().position(|place| place.ip == address.ip())
    }
}
