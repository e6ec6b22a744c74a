//! One datagram in each system call.

use std::io;
use std::net::UdpSocket;

use super::Datagram;

/// Maximum number of datagrams for one system call.
pub(crate) const BATCH: usize = 1;

pub(crate) struct Transfer;

impl Transfer {
    pub(crate) fn new() -> Self {
        Self
    }

    /// Waits for one datagram.
    pub(crate) fn receive<const LENGTH: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &mut [[u8; LENGTH]; BATCH],
        datagrams: &mut Vec<Datagram>,
    ) -> io::Result<()> {
        datagrams.push(socket.recv_from(&mut buffers[0])?);
        Ok(())
    }

    /// Sends each datagram from the buffer at its place, and skips those that cannot be sent.
    pub(crate) fn send<const LENGTH: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &[[u8; LENGTH]; BATCH],
        datagrams: &[Datagram],
    ) {
        for (buffer, &(length, client)) in buffers.iter().zip(datagrams) {
            let _ = socket.send_to(&buffer[..length], client);
        }
    }
}
