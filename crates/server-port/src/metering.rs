//! Charges each call, its request and its unsent responses to the memory of its connection, in whichever protocol.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bramah_server_front::admission::{Brake, Charge, NoMemory, REQUEST_COPIES, Share};
use bytes::{Buf, Bytes};
use futures_util::future::poll_immediate;
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

use crate::http2::OpenBody;

/// The longest message that a stream accepts.
const MAX_MESSAGE_BYTES: usize = bramah_wire::limits::MAX_MESSAGE_BYTES;

/// How the memory of a request body ends.
pub(crate) enum Metering {
    /// With the call, which owns this charge.
    Whole(Arc<Mutex<Charge>>),
    /// It is a stream of gRPC messages, whose buffer keeps the size of the longest one.
    Messages(Charge, Prefixes),
    /// Its reader has a charge of its own.
    ByReader,
}

/// Finds the lengths of gRPC messages.
#[derive(Default)]
pub(crate) struct Prefixes {
    prefix: u64,
    prefix_bytes: usize,
    left: usize,
}

impl Prefixes {
    /// The longest message that begins in the next bytes.
    fn longest_in(&mut self, mut bytes: &[u8]) -> usize {
        let mut longest = 0;
        loop {
            let skipped = self.left.min(bytes.len());
            self.left -= skipped;
            bytes.advance(skipped);
            let Some(byte) = bytes.split_off_first() else { return longest };
            self.prefix = self.prefix << 8 | u64::from(*byte);
            self.prefix_bytes = (self.prefix_bytes + 1) % bramah_etcd::framing::PREFIX_BYTES;
            if self.prefix_bytes == 0 {
                self.left = self.prefix as u32 as usize;
                longest = longest.max(self.left);
            }
        }
    }
}

pub(crate) struct MeteredRequest {
    pub(crate) body: Incoming,
    pub(crate) metering: Metering,
    pub(crate) unread: OpenBody,
}

impl HttpBody for MeteredRequest {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        let frame = frame.map(|frame| frame.map_err(|error| Status::from_error(error.into())));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            this.unread.note_read(data.len());
            let charged = match &mut this.metering {
                Metering::Whole(charge) => charge.lock().grow_request(REQUEST_COPIES * data.len()),
                Metering::Messages(charge, prefixes) => {
                    charge.resize(charge.bytes().max(prefixes.longest_in(data).min(MAX_MESSAGE_BYTES)))
                }
                Metering::ByReader => Ok(()),
            };
            charged.map_err(exhausted)?;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn exhausted(error: NoMemory) -> Status {
    Status::resource_exhausted(error.to_string())
}

pub(crate) struct MeteredResponse {
    body: Body,
    /// What the body gave before its turn.
    first: Option<Option<Result<Frame<Bytes>, Status>>>,
    brake: Brake,
    /// For the call itself.
    _charge: Charge,
}

impl MeteredResponse {
    /// Takes the first frame at once, because it usually exists already and would wait uncounted. Responses that can be
    /// long begin with a short one.
    pub(crate) async fn new(mut body: Body, brake: Brake, charge: Charge) -> Result<Self, NoMemory> {
        let first = match poll_immediate(body.frame()).await {
            Some(Some(Ok(frame))) => Some(Some(Ok(charged(frame, &brake.memory)?))),
            other => other,
        };
        Ok(Self { body, first, brake, _charge: charge })
    }

    fn first_data(&self) -> Option<&Bytes> {
        self.first.as_ref()?.as_ref()?.as_ref().ok()?.data_ref()
    }
}

fn charged(frame: Frame<Bytes>, memory: &Share) -> Result<Frame<Bytes>, NoMemory> {
    frame.into_data().map_or_else(Ok, |data| memory.until_sent(data).map(Frame::data))
}

impl HttpBody for MeteredResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(first) = this.first.take() {
            return Poll::Ready(first);
        }
        let frame = ready!(this.brake.poll_next(
            context,
            |context| Pin::new(&mut this.body).poll_frame(context),
            |frame| frame.iter().flatten().find_map(Frame::data_ref).map_or(0, Bytes::len),
        ));
        Poll::Ready(frame.map(|frame| charged(frame?, &this.brake.memory).map_err(exhausted)))
    }

    fn is_end_stream(&self) -> bool {
        self.first.as_ref().map_or_else(|| self.body.is_end_stream(), Option::is_none)
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first_data().map_or(0, Bytes::len) as u64;
        self.body.size_hint().exact().map_or_else(SizeHint::new, |rest| SizeHint::with_exact(first + rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_as_soon_as_its_length_is_known() {
        let input = [&[0, 0, 0, 0, 3, 9, 9, 9][..], &[0; 5], &[0, 0, 1, 0, 0, 9]].concat();
        for piece in [1, 3, 100] {
            let mut prefixes = Prefixes::default();
            assert_eq!(input.chunks(piece).map(|piece| prefixes.longest_in(piece)).max(), Some(1 << 16));
        }
    }
}
