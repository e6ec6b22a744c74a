//! Many datagrams in each system call, with recvmmsg(2) and sendmmsg(2).

use std::array::from_fn;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};

use super::Datagram;

/// Maximum number of datagrams for one system call.
pub(crate) const BATCH: usize = 32;

/// The headers contain pointers to the addresses of the last call, so receiving and sending each need their own.
pub(crate) struct Transfer(MultiHeaders<SockaddrStorage>);

impl Transfer {
    pub(crate) fn new() -> Self {
        Self(MultiHeaders::preallocate(BATCH, None))
    }

    /// Waits for one datagram, and receives all others that have arrived.
    pub(crate) fn receive<const LENGTH: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &mut [[u8; LENGTH]; BATCH],
        datagrams: &mut Vec<Datagram>,
    ) -> io::Result<()> {
        let mut slices = buffers.each_mut().map(|buffer| [IoSliceMut::new(buffer)]);
        let flags = MsgFlags::MSG_WAITFORONE;
        for datagram in recvmmsg(socket.as_raw_fd(), &mut self.0, slices.iter_mut(), flags, None)? {
            // Without an address there is no way to answer. This does not occur with UDP.
            let Some(client) = datagram.address.and_then(standard) else { continue };
            datagrams.push((datagram.bytes, client));
        }
        Ok(())
    }

    /// Sends each datagram from the buffer at its place, and skips those that cannot be sent.
    pub(crate) fn send<const LENGTH: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &[[u8; LENGTH]; BATCH],
        datagrams: &[Datagram],
    ) {
        let count = datagrams.len();
        let length = |at: usize| datagrams.get(at).map_or(0, |&(length, _)| length);
        let slices: [_; BATCH] = from_fn(|at| [IoSlice::new(&buffers[at][..length(at)])]);
        let clients: [_; BATCH] =
            from_fn(|at| datagrams.get(at).map(|&(_, client)| SockaddrStorage::from(client)));
        let mut sent = 0;
        while sent < count {
            let slices = slices[sent..count].iter();
            let clients = &clients[sent..count];
            let result = sendmmsg(socket.as_raw_fd(), &mut self.0, slices, clients, [], MsgFlags::empty());
            sent += result.map_or(1, |sent| sent.count().max(1));
        }
    }
}

fn standard(address: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|&address| SocketAddr::V4(address.into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|&address| SocketAddr::V6(address.into())))
}
