//! HAProxy's PROXY protocol, by which a TCP load balancer tells the next one where a connection comes from.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::options::ProxyProtocol;

const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
const MAX_LINE_BYTES: usize = 107;
const COMMAND_LOCAL: u8 = 0x20;
const COMMAND_PROXY: u8 = 0x21;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;

/// The two ends of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddr,
    pub(crate) server: SocketAddr,
}

/// Reads a header of either version, and not a byte more. One that names no addresses, as for a health check, means the connection's
/// `own` ends. `None` if there is no valid header.
pub(crate) async fn receive(stream: &mut (impl AsyncRead + Unpin), own: Ends) -> Option<Ends> {
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.ok()?;
    if start == *SIGNATURE {
        let [command, family, length @ ..] = stream.read_u32().await.ok()?.to_be_bytes();
        let mut rest = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut rest).await.ok()?;
        return match (command, family) {
            (COMMAND_PROXY, TCP_OVER_IPV4) => binary_ends::<4>(&rest),
            (COMMAND_PROXY, TCP_OVER_IPV6) => binary_ends::<16>(&rest),
            (COMMAND_PROXY | COMMAND_LOCAL, _) => Some(own),
            _ => None,
        };
    }
    let mut line = start.to_vec();
    while line.starts_with(b"PROXY ") && !line.ends_with(b"\n") && line.len() < MAX_LINE_BYTES {
        line.push(stream.read_u8().await.ok()?);
    }
    let end = |address: &str, port: &str| Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?));
    match str::from_utf8(&line).ok()?.strip_suffix("\r\n")?.split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", "UNKNOWN", ..] => Some(own),
        ["PROXY", "TCP4" | "TCP6", client, server, client_port, server_port] => {
            Some(Ends { client: end(client, client_port)?, server: end(server, server_port)? })
        }
        _ => None,
    }
}

fn binary_ends<const N: usize>(bytes: &[u8]) -> Option<Ends>
where
    IpAddr: From<[u8; N]>,
{
    let (client, rest) = bytes.split_first_chunk::<N>()?;
    let (server, rest) = rest.split_first_chunk::<N>()?;
    let (client_port, rest) = rest.split_first_chunk()?;
    let end =
        |address: &[u8; N], port: &[u8; 2]| SocketAddr::new((*address).into(), u16::from_be_bytes(*port));
    Some(Ends { client: end(client, client_port), server: end(server, rest.first_chunk()?) })
}

/// The header that announces a connection.
pub(crate) fn header(version: ProxyProtocol, Ends { client, server }: Ends) -> Vec<u8> {
    let as_v6 = |address: IpAddr| -> Ipv6Addr {
        match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        }
    };
    let (text, family, addresses) = match (client.ip().to_canonical(), server.ip().to_canonical()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            (format!("TCP4 {from} {to}"), TCP_OVER_IPV4, [from.octets(), to.octets()].concat())
        }
        (from, to) => {
            let from = as_v6(from);
            let to = as_v6(to);
            (format!("TCP6 {from} {to}"), TCP_OVER_IPV6, [from.octets(), to.octets()].concat())
        }
    };
    match version {
        ProxyProtocol::V1 => format!("PROXY {text} {} {}\r\n", client.port(), server.port()).into_bytes(),
        ProxyProtocol::V2 => {
            let head = [COMMAND_PROXY, family, 0, addresses.len() as u8 + 4];
            [&SIGNATURE[..], &head, &addresses, &client.port().to_be_bytes(), &server.port().to_be_bytes()]
                .concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_header_is_read_to_its_end_and_no_further() {
        let ends = |client: &str, server: &str| Ends {
            client: client.parse().unwrap(),
            server: server.parse().unwrap(),
        };
        let own = ends("127.0.0.1:1", "127.0.0.1:2");
        for told in [ends("10.0.0.1:1000", "10.0.0.2:443"), ends("[2001:db8::1]:1000", "[::1]:443")] {
            for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
                let bytes = [header(version, told), b"GET".to_vec()].concat();
                let mut rest = &bytes[..];
                assert_eq!((receive(&mut rest, own).await, rest), (Some(told), &b"GET"[..]));
            }
        }
        assert_eq!(receive(&mut &b"PROXY UNKNOWN\r\n"[..], own).await, Some(own));
        for wrong in
            ["GET / HTTP/1.1\r\n", "PROXY TCP4 1.1.1.1 2.2.2.2 1\r\n", "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x01x"]
        {
            assert_eq!(receive(&mut wrong.as_bytes(), own).await, None, "{wrong}");
        }
    }
}
