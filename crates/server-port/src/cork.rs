//! Writes all that one poll of a connection produces with one system call.
//!
//! h2 flushes after each frame of 256 bytes or more, so every such response would get its own packet. A buffered writer cannot help,
//! because it obeys those flushes. This one ignores them, and is emptied when the poll has ended.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most that waits for the end of a poll, or for a client that does not read. More is not worth copying.
const MAX_BYTES: usize = 16 << 10;

/// A stream whose writes leave only within [`Cork::drive`]. Clones share it.
pub(crate) struct Cork<S>(Arc<Mutex<Corked<S>>>);

struct Corked<S> {
    stream: S,
    unsent: BytesMut,
    is_unflushed: bool,
}

impl<S> Clone for Cork<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Corked { stream, unsent: BytesMut::new(), is_unflushed: false })))
    }

    /// Runs the future that uses the stream, until it has ended and all its data has left.
    pub(crate) async fn drive<T>(&self, user: impl Future<Output = T>) -> io::Result<T> {
        let mut user = pin!(user);
        let polls = poll_fn(|context| {
            let polled = user.as_mut().poll(context);
            match self.0.lock().poll_flush(context) {
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                _ => polled.map(Ok),
            }
        });
        let ended = polls.await?;
        poll_fn(|context| self.0.lock().poll_flush(context)).await.map(|()| ended)
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_unflushed {
            ready!(self.poll_send(context))?;
            // An idle connection keeps no memory.
            self.unsent = BytesMut::new();
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Cork<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Cork<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut this = self.0.lock();
        let bytes = slices.iter().map(|slice| slice.len()).sum::<usize>();
        this.is_unflushed = true;
        if this.unsent.len() + bytes > MAX_BYTES {
            ready!(this.poll_send(context))?;
        }
        if bytes > MAX_BYTES / 2 && this.unsent.is_empty() {
            return Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        }
        slices.iter().for_each(|slice| this.unsent.extend_from_slice(slice));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut this = self.0.lock();
        ready!(this.poll_flush(context))?;
        Pin::new(&mut this.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn nothing_leaves_before_the_poll_has_ended_and_then_everything() {
        let (near, mut far) = duplex(1 << 20);
        let (cork, mut buffer) = (Cork::new(near), [0; 4_096]);
        let mut stream = cork.clone();
        let writing = async {
            for _ in 0..10 {
                stream.write_all(&[7; 300]).await.unwrap();
                stream.flush().await.unwrap();
            }
            assert!(far.read(&mut buffer).now_or_never().is_none());
            tokio::task::yield_now().await;
            assert_eq!(far.read(&mut buffer).now_or_never().unwrap().unwrap(), 3_000);
        };
        cork.drive(writing).await.unwrap();
    }

    #[tokio::test]
    async fn a_slow_reader_gets_everything_in_order_from_a_bounded_buffer() {
        let (near, mut far) = duplex(100);
        let pieces = [1, 9_000, 300, 40_000, 8_000, 8_000, 8_000, 5].map(|bytes| vec![bytes as u8; bytes]);
        let sent = pieces.concat();
        let writing = async move {
            let cork = Cork::new(near);
            let writes = async {
                for piece in pieces {
                    cork.clone().write_all(&piece).await.unwrap();
                    assert!(cork.0.lock().unsent.len() <= MAX_BYTES);
                }
            };
            cork.drive(writes).await.unwrap();
        };
        let mut received = Vec::new();
        tokio::join!(writing, far.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }
}
