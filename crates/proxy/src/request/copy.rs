//! Copies the bytes of a tunnel. A direction has a buffer only while its receiver is behind, so an idle tunnel takes little memory.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::websocket::{GOING_AWAY, Position};
use crate::leadership::gate::Gate;

const READ_BYTES: usize = 32 * 1024;

#[derive(Debug, Default)]
pub(super) struct Direction {
    /// What was read, and could not be written yet.
    held: Vec<u8>,
    is_unflushed: bool,
    has_read_end: bool,
    pub(super) has_ended: bool,
    pub(super) bytes: u64,
    /// Where the sender is, if it is a WebSocket server.
    pub(super) frames: Option<Position>,
    /// Whether to close that WebSocket after the present frame.
    pub(super) goes_away: bool,
}

fn pass(gate: &mut Gate, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    gate.poll(cx).map_err(|_| io::ErrorKind::ConnectionAborted.into())
}

impl Direction {
    /// Begins with bytes that were read already.
    pub(super) fn holding(held: Vec<u8>, is_websocket: bool) -> Self {
        let mut frames = is_websocket.then_some(Position::Opcode);
        frames.iter_mut().for_each(|position| position.advance(&held));
        Direction { held, frames, ..Direction::default() }
    }

    /// Copies until the end has been passed on.
    pub(super) fn poll(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        gate: &mut Gate,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        while !self.has_ended {
            ready!(pass(gate, cx))?;
            let wanted = self.frames.filter(|_| self.goes_away).map_or(READ_BYTES, Position::rest_of_frame);
            if !self.held.is_empty() {
                let held = std::mem::take(&mut self.held);
                ready!(self.write(&held, to, cx))?;
            } else if self.has_read_end {
                ready!(Pin::new(&mut *to).poll_shutdown(cx))?;
                self.has_ended = true;
            } else if wanted == 0 {
                self.held = GOING_AWAY.into();
                self.has_read_end = true;
            } else {
                let mut read = ReadBuf::uninit(&mut room[..wanted.min(READ_BYTES)]);
                if Pin::new(&mut *from).poll_read(cx, &mut read)?.is_pending() {
                    self.is_unflushed = self.is_unflushed && Pin::new(&mut *to).poll_flush(cx)?.is_pending();
                    return Poll::Pending;
                }
                self.frames.iter_mut().for_each(|position| position.advance(read.filled()));
                // After the read, so that what passes was sent while the instance led.
                match read.filled() {
                    [] => self.has_read_end = true,
                    bytes if pass(gate, cx)?.is_pending() => self.held = bytes.to_vec(),
                    bytes => ready!(self.write(bytes, to, cx))?,
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes once, and holds the rest.
    fn write(
        &mut self,
        bytes: &[u8],
        to: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let written = Pin::new(to).poll_write(cx, bytes)?;
        let count = if let Poll::Ready(count) = written { count } else { 0 };
        (self.held, self.is_unflushed, self.bytes) =
            (bytes[count..].to_vec(), true, self.bytes + count as u64);
        written.map(|count| if count == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) })
    }
}
