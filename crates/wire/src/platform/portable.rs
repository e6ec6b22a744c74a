//! On macOS, a socket that is bound to a port would keep the server out as well. So a claim holds a different port in its
//! place. That excludes other claims, but not other programs.

use std::io;
use std::net::UdpSocket;

use tokio::net::TcpSocket;

/// How far above a port its claim is. The same number would not do, because a DNS server needs it for UDP.
const DISTANCE: u16 = 20_000;

/// The socket that stands for the port.
pub(crate) type PortClaim = UdpSocket;

/// Claims a free TCP port on 127.0.0.1.
pub(crate) fn claim_port(port: u16) -> io::Result<PortClaim> {
    let claim = UdpSocket::bind(("127.0.0.1", port.wrapping_add(DISTANCE)))?;
    TcpSocket::new_v4()?.bind(([127, 0, 0, 1], port).into())?;
    Ok(claim)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn neither_a_claimed_port_nor_a_used_one_can_be_claimed() {
        // No other test uses these ports.
        let (port, claim) = (9_000..10_000).find_map(|port| Some((port, claim_port(port).ok()?))).unwrap();
        assert!(claim_port(port).is_err());
        let _server = TcpListener::bind(("127.0.0.1", port)).expect("a replica can listen");
        UdpSocket::bind(("127.0.0.1", port)).expect("and so can its DNS server");
        drop(claim);
        assert!(claim_port(port).is_err());
    }
}
