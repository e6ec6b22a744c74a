//! A connection by TLS whose errors are explained. In TLS 1.3 a client learns only from its first read that the
//! server refused its certificate.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection_error::{TlsRefusal, explain};
use super::refusal_log::RefusalLog;

pub(super) struct EncryptedStream<S> {
    stream: S,
    /// The address of the other side.
    other: String,
    /// Where to note that the other side refused this one.
    log: Option<Arc<RefusalLog>>,
    distrusted: Option<Fuse<BoxFuture<'static, ()>>>,
}

impl<S> EncryptedStream<S> {
    pub(super) fn new(stream: S, other: String, log: Option<Arc<RefusalLog>>) -> Self {
        Self { stream, other, log, distrusted: None }
    }

    /// Makes reads fail once `distrusted` completes.
    pub(super) fn end_with(&mut self, distrusted: BoxFuture<'static, ()>) {
        self.distrusted = Some(distrusted.fuse());
    }

    fn explain(&self, error: io::Error) -> io::Error {
        let error = explain(error, &self.other);
        if let Some(log) = &self.log
            && TlsRefusal::behind(&error).is_some()
        {
            log.note(&self.other, &error);
        }
        error
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EncryptedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(distrusted) = &mut self.distrusted
            && (distrusted.is_terminated() || distrusted.poll_unpin(context).is_ready())
        {
            return Poll::Ready(Err(io::Error::other("the caller's certificate is no longer trusted")));
        }
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        read.map_err(|error| self.explain(error))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EncryptedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
