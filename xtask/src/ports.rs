//! Chooses the ports of the servers that xtask starts.

use std::collections::VecDeque;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

/// Above the kernel's ephemeral ports, so that no outgoing connection takes the port of a server that is down.
const PORTS: Range<u16> = 61_000..65_000;

/// No step uses more ports at a time. Older claims are released, because each holds a file descriptor.
const MOST_CLAIMS: usize = 256;

/// An address on loopback that stays free until a server binds it, and while that server is down.
pub fn free_address() -> Result<String> {
    // A UDP socket with the same port on another loopback address keeps later calls and other runs from choosing it.
    static CLAIMS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let claim = |port: u16| {
        let claim = UdpSocket::bind(("127.0.0.2", port)).ok()?;
        TcpListener::bind(("127.0.0.1", port)).ok().map(|_| (port, claim))
    };
    let (port, claim) = { PORTS }.find_map(claim).with_context(|| format!("no free port in {PORTS:?}"))?;
    let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    if claims.len() == MOST_CLAIMS {
        claims.pop_front();
    }
    claims.push_back(claim);
    Ok(format!("127.0.0.1:{port}"))
}

pub fn free_addresses(count: usize) -> Result<Vec<String>> {
    (0..count).map(|_| free_address()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_differ_and_serve_tcp_and_udp() {
        let addresses = free_addresses(2).unwrap();
        assert_ne!(addresses[0], addresses[1]);
        UdpSocket::bind(&addresses[0]).unwrap();
        TcpListener::bind(&addresses[1]).unwrap();
    }
}
