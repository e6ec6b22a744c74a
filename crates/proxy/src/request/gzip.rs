//! Compresses a body while it streams.

use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body::{Body, Frame};

/// Higher levels cost much more time than they save bytes.
const LEVEL: u32 = 3;

#[derive(Debug)]
pub(crate) struct Gzip<B> {
    pub(super) inner: B,
    /// `None` once all data has been passed on.
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// The encoder holds data that the client could use.
    is_unflushed: bool,
    trailers: Option<Frame<Bytes>>,
}

impl<B: Body<Data = Bytes> + Unpin> Gzip<B> {
    pub(super) fn new(inner: B) -> Self {
        Gzip {
            inner,
            encoder: Some(GzEncoder::new(Vec::new(), Compression::new(LEVEL))),
            is_unflushed: false,
            trailers: None,
        }
    }

    /// Whatever has come is passed on before the body waits for more.
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        // Writing to a vector cannot fail.
        while let Some(encoder) = &mut self.encoder {
            let mut has_ended = false;
            match Pin::new(&mut self.inner).poll_frame(cx)?.map(|frame| frame.map(Frame::into_data)) {
                Poll::Ready(Some(Ok(data))) => self.is_unflushed |= encoder.write_all(&data).is_ok(),
                Poll::Ready(end) => {
                    (self.trailers, has_ended) = (end.and_then(Result::err), encoder.try_finish().is_ok())
                }
                Poll::Pending if std::mem::take(&mut self.is_unflushed) => drop(encoder.flush()),
                Poll::Pending => return Poll::Pending,
            }
            let compressed = std::mem::take(encoder.get_mut());
            self.encoder.take_if(|_| has_ended);
            if !compressed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(compressed.into()))));
            }
        }
        Poll::Ready(self.trailers.take().map(Ok))
    }
}
