//! Reserves loopback ports for replicas whose addresses must be known before they start.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::platform::{PortClaim, claim_port};

/// Below the kernel's ephemeral ports (from 32,768 by default), so that no outgoing connection takes the port of a
/// replica that is down, even after the reservation has ended.
const PORTS: Range<u32> = 12_000..32_000;

/// How many sockets [`ReservedPorts::keep`] holds. Processes often have a limit of 1,024 file descriptors.
const MOST_KEPT: usize = 256;

/// Consecutive TCP ports on 127.0.0.1, for demos and tests.
///
/// While this value exists, no other reservation gets these ports, even in another process. A server can listen on
/// them if it sets `SO_REUSEADDR`, as replicas do. While no server listens, connections are refused.
#[derive(Debug)]
pub struct ReservedPorts {
    ports: Range<u16>,
    claims: Vec<PortClaim>,
}

impl ReservedPorts {
    /// Reserves `count` ports.
    ///
    /// # Errors
    /// There are not that many consecutive free ports, or the process cannot open more sockets.
    pub fn new(count: u16) -> io::Result<Self> {
        // A process uses a port again only after it has tried all others.
        static TRIED: AtomicU32 = AtomicU32::new(0);
        let mut error = io::ErrorKind::AddrInUse.into();
        for _ in 0..1_000 {
            let tried = TRIED.fetch_add(count.into(), Ordering::Relaxed);
            let offset = std::process::id().wrapping_mul(7_919).wrapping_add(tried);
            let first = (PORTS.start + offset % (PORTS.end - PORTS.start)) as u16;
            let ports = first..first.saturating_add(count);
            match ports.clone().map(claim_port).collect() {
                Ok(claims) => return Ok(Self { ports, claims }),
                Err(refused) => error = refused,
            }
        }
        Err(error)
    }

    /// The reserved ports.
    #[must_use]
    pub fn ports(&self) -> Range<u16> {
        self.ports.clone()
    }

    /// The reserved ports as `host:port`.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.ports().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// Returns the ports, and keeps them reserved until this process has kept 256 newer ones.
    #[must_use]
    pub fn keep(self) -> Range<u16> {
        static KEPT: Mutex<VecDeque<PortClaim>> = Mutex::new(VecDeque::new());
        let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend(self.claims);
        let excess = kept.len().saturating_sub(MOST_KEPT);
        kept.drain(..excess);
        self.ports
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_serves_a_listener_but_no_other_reservation() {
        let (held, kept) = (ReservedPorts::new(2).unwrap(), ReservedPorts::new(3).unwrap().keep());
        assert_eq!((held.ports().len(), kept.len()), (2, 3));
        for port in held.ports().chain(kept) {
            assert!(claim_port(port).is_err());
            assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
            TcpListener::bind(("127.0.0.1", port)).expect("a replica can listen");
        }
    }
}
