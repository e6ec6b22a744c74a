//! A stream that another task can close, and whose end it can await. hyper owns the streams of its connections and
//! offers neither.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bramah_wire::transport::Stream;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// Controls a stream that hyper owns.
#[derive(Default)]
pub(crate) struct SocketHandle {
    closing: AtomicBool,
    owner: AtomicWaker,
    bytes_read: AtomicUsize,
    dropped: watch::Sender<bool>,
}

impl SocketHandle {
    /// Returns the stream to pass on, and its handle.
    pub(crate) fn attach(stream: Box<dyn Stream>) -> (Box<dyn Stream>, Arc<SocketHandle>) {
        let handle = Arc::<SocketHandle>::default();
        (Box::new(Socket { stream, handle: Arc::clone(&handle) }), handle)
    }

    /// Makes the next read or write fail, also one that is waiting.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Release);
        self.owner.wake();
    }

    /// Waits until the owner has dropped the stream.
    pub(crate) async fn closed(&self) {
        let _ = self.dropped.subscribe().wait_for(|dropped| *dropped).await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.dropped.borrow()
    }

    pub(crate) fn bytes_read(&self) -> usize {
        self.bytes_read.load(Ordering::Relaxed)
    }
}

struct Socket {
    stream: Box<dyn Stream>,
    handle: Arc<SocketHandle>,
}

impl Socket {
    fn if_open(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut Box<dyn Stream>>> {
        self.handle.owner.register(context.waker());
        match self.handle.closing.load(Ordering::Acquire) {
            true => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "this replica closed the connection"))
            }
            false => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.handle.dropped.send_replace(true);
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.if_open(context)?.poll_read(context, buffer))?;
        self.handle.bytes_read.fetch_add(buffer.filled().len() - before, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.if_open(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.if_open(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_open(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.if_open(context)?.poll_shutdown(context)
    }
}
