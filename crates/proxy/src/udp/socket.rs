//! The socket that clients send to. Answers leave from the address that the client had sent to, because the client
//! would ignore others. On a machine with several addresses, the kernel might choose a different one.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket as StdSocket};
use std::os::fd::AsRawFd;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use socket2::{Domain, Protocol, SockRef, Socket as Raw, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The receive buffer that the proxy asks the kernel for, so that no datagrams of a burst are lost.
const QUEUE: usize = 4 * 1024 * 1024;

/// Listens beside the other workers on the same address. The kernel sends each source's datagrams to one of them.
pub(crate) fn listen(address: SocketAddr) -> io::Result<StdSocket> {
    let socket = Raw::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // With this option, the kernel might choose a port that another proxy has.
    socket.set_reuse_port(address.port() != 0)?;
    socket.set_nonblocking(true)?;
    // The kernel reduces it to what the machine allows.
    socket.set_recv_buffer_size(QUEUE)?;
    if address.ip().is_unspecified() {
        match address {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
    }
    socket.bind(&address.into())?;
    socket.set_reuse_port(true)?;
    Ok(socket.into())
}

/// The sender of a datagram, and the address that it sent to if the socket has more than one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source {
    pub(super) client: SocketAddr,
    to: Option<IpAddr>,
}

#[derive(Debug)]
pub(super) struct Socket {
    socket: UdpSocket,
    has_many_addresses: bool,
}

/// Room for the control messages that the kernel adds to a datagram.
#[repr(align(16))]
struct Control([u8; 128]);

impl Socket {
    pub(super) fn new(socket: StdSocket) -> io::Result<Self> {
        let has_many_addresses = socket.local_addr()?.ip().is_unspecified();
        Ok(Socket { socket: UdpSocket::from_std(socket)?, has_many_addresses })
    }

    /// Waits until there may be a datagram.
    pub(super) async fn readable(&self) {
        // The next read returns the error.
        let _ = self.socket.readable().await;
    }

    /// The next datagram, if there is one.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Source)> {
        if self.has_many_addresses {
            return self.socket.try_io(Interest::READABLE, || receive(&self.socket, buffer));
        }
        let (length, client) = self.socket.try_recv_from(buffer)?;
        Ok((length, Source { client, to: None }))
    }

    /// Sends an answer, if there is room for it.
    pub(super) fn answer(&self, datagram: &[u8], source: &Source) -> io::Result<()> {
        let Some(from) = source.to else {
            return SockRef::from(&self.socket).send_to(datagram, &source.client.into()).map(drop);
        };
        let parts = [IoSlice::new(datagram)];
        let client = SockaddrStorage::from(source.client);
        let send = |from: ControlMessage<'_>| {
            sendmsg(self.socket.as_raw_fd(), &parts, &[from], MsgFlags::empty(), Some(&client))
        };
        let sent = match from {
            IpAddr::V4(from) => send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(from.octets()) },
                ipi_addr: in_addr { s_addr: 0 },
            })),
            IpAddr::V6(from) => send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
                ipi6_addr: in6_addr { s6_addr: from.octets() },
                ipi6_ifindex: 0,
            })),
        };
        Ok(sent.map(drop)?)
    }
}

fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Source)> {
    let mut control = Control([0; 128]);
    let mut parts = [IoSliceMut::new(buffer)];
    let received =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut control.0), MsgFlags::empty())?;
    let client = received.address.and_then(standard).ok_or(io::ErrorKind::InvalidData)?;
    let to = received.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    Ok((received.bytes, Source { client, to }))
}

fn standard(address: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|&address| SocketAddr::V4(address.into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|&address| SocketAddr::V6(address.into())))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Among this many random ports, about four would occur twice.
    const PROXIES: usize = 500;

    #[test]
    fn a_chosen_port_is_shared_only_with_the_other_workers() {
        let address = |socket: &StdSocket| socket.local_addr().expect("it is bound");
        let first = |_| listen(([127, 0, 0, 1], 0).into()).expect("a free port");
        let sockets: Vec<_> = (0..PROXIES).map(first).collect();
        assert_eq!(sockets.iter().map(address).collect::<HashSet<_>>().len(), PROXIES);
        listen(address(&sockets[0])).expect("a second worker joins");
    }
}
