//! Reading answers from an HTTP/1.1 instance.

use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue, SERVER,
    TRANSFER_ENCODING,
};
use http::{Method, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::ext::ReasonPhrase;
use tokio::task::yield_now;

use super::{Connection, Error, Reader, Sending, finish};
use crate::downstream::interim::InterimResponses;
use crate::message::chunks::ChunkPosition;
use crate::message::header;
use crate::stream::Stream;

/// The body of an answer, and the connection that delivers it.
#[derive(Debug)]
pub(crate) struct IncomingBody {
    connection: Box<Connection>,
    remaining: Remaining,
    /// Whether the instance will read another request.
    is_reusable: bool,
}

/// What is still to come of the answer (RFC 9112 §6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remaining {
    Length(u64),
    Chunks(ChunkPosition),
    /// Headers after the last chunk.
    Trailers,
    /// Everything that comes until the connection ends.
    UntilEnd,
    Nothing,
}

/// An answer's head, and what it says of its end and of the connection.
#[derive(Debug)]
pub(super) struct ResponseHead {
    status: StatusCode,
    headers: HeaderMap,
    /// Content-Length; there must not be two.
    length: Option<u64>,
    /// Transfer-Encoding, and whether it ends with `chunked`.
    chunked: Option<bool>,
    /// Whether the connection stays open, because a header or the version says so.
    keep_alive: bool,
    /// Whether a header says that the connection ends. That takes precedence.
    close: bool,
    /// How long the instance keeps an idle connection, if it says so.
    keep_alive_timeout: Option<Duration>,
    /// The instance's name for a status that has no standard name.
    reason: Option<ReasonPhrase>,
}

/// The most headers that are parsed on the stack, and the most trailers.
const MOST_HEADERS: usize = 100;
/// The most headers of an answer.
const MANY_HEADERS: usize = 1_000;
/// The size of a read when the length of the answer is unknown.
const USUAL_READ: usize = 8 * 1024;
/// A head is read into the rest of the buffer if that has at least this size.
const LEAST_HEAD_ROOM: usize = 1_024;
/// The largest read of a body.
const MOST_READ: u64 = 64 * 1024;

/// The end of the empty line after a head.
fn end_of_head(bytes: &[u8]) -> Option<usize> {
    memchr::memchr_iter(b'\n', bytes).find_map(|end| match &bytes[end + 1..] {
        [b'\n', ..] => Some(end + 2),
        [b'\r', b'\n', ..] => Some(end + 3),
        _ => None,
    })
}

/// Whether no other head follows one with this status.
fn is_final(status: StatusCode) -> bool {
    !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS
}

/// A header that the parser found in these bytes. Its value refers to them, and is not copied.
fn name_and_value(
    bytes: &Bytes,
    found: &httparse::Header<'_>,
) -> Result<(HeaderName, HeaderValue), http::Error> {
    // Nearly every answer has these names, and comparing them is faster than converting them.
    let name = match found.name {
        "Content-Length" => CONTENT_LENGTH,
        "Content-Type" => CONTENT_TYPE,
        "Date" => DATE,
        "Server" => SERVER,
        other => HeaderName::from_bytes(other.as_bytes())?,
    };
    Ok((name, HeaderValue::from_maybe_shared(bytes.slice_ref(found.value))?))
}

impl ResponseHead {
    fn parse(bytes: &Bytes) -> Result<Self, Error> {
        match Self::parse_into(bytes, &mut [const { MaybeUninit::uninit() }; MOST_HEADERS]) {
            Err(Error::Head(httparse::Error::TooManyHeaders)) => {
                Self::parse_into(bytes, &mut Box::new_uninit_slice(MANY_HEADERS))
            }
            parsed => parsed,
        }
    }

    fn parse_into<'a>(
        bytes: &'a Bytes,
        headers: &mut [MaybeUninit<httparse::Header<'a>>],
    ) -> Result<Self, Error> {
        let mut answer = httparse::Response::new(&mut []);
        let mut parser = httparse::ParserConfig::default();
        // RFC 9112 §5.1: a proxy removes the space.
        parser.allow_spaces_after_header_name_in_responses(true);
        parser.parse_response_with_uninit_headers(&mut answer, bytes, headers)?;
        let status = StatusCode::from_u16(answer.code.unwrap_or_default()).map_err(http::Error::from)?;
        let reason = || ReasonPhrase::try_from(answer.reason.unwrap_or_default().as_bytes()).ok();
        let mut head = ResponseHead {
            status,
            reason: if status.canonical_reason().is_none() { reason() } else { None },
            headers: HeaderMap::with_capacity(answer.headers.len()),
            length: None,
            chunked: None,
            keep_alive: answer.version == Some(1),
            close: false,
            keep_alive_timeout: None,
        };
        for found in answer.headers.iter() {
            // Most answers have this header, and it is not passed on.
            if found.value == b"keep-alive" && found.name.eq_ignore_ascii_case("connection") {
                head.keep_alive = true;
                continue;
            }
            let (name, value) = name_and_value(bytes, found)?;
            head.read_header(&name, &value)?;
            head.headers.append(name, value);
        }
        // HTTP/1.0 has no chunks, so it is not clear what a server means by them (RFC 9112 §6.1).
        head.close |= answer.version != Some(1) && head.chunked.is_some();
        Ok(head)
    }

    /// Records what a header says about the message or the connection.
    fn read_header(&mut self, name: &HeaderName, value: &HeaderValue) -> Result<(), Error> {
        if name == CONTENT_LENGTH {
            let length = header::length(value.as_bytes()).filter(|_| self.length.is_none());
            self.length = Some(length.ok_or(Error::Length)?);
        } else if name == TRANSFER_ENCODING {
            let last = header::items(value).last().unwrap_or_default();
            self.chunked = Some(last.eq_ignore_ascii_case(b"chunked"));
        } else if name == CONNECTION {
            self.keep_alive |= header::contains(value, "keep-alive");
            self.close |= header::contains(value, "close");
        } else if name.as_str() == "keep-alive" {
            let timeout = header::items(value).find_map(|item| item.strip_prefix(b"timeout="));
            self.keep_alive_timeout = timeout.and_then(header::length).map(Duration::from_secs);
        }
        Ok(())
    }

    /// What follows this head, if the request had this method.
    fn remaining(&self, method: &Method) -> Remaining {
        let bodiless = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED, StatusCode::SWITCHING_PROTOCOLS];
        match (self.chunked, self.length) {
            _ if method == Method::HEAD || bodiless.contains(&self.status) => Remaining::Nothing,
            (Some(true), _) => Remaining::Chunks(ChunkPosition::START),
            (None, Some(0)) => Remaining::Nothing,
            (None, Some(length)) => Remaining::Length(length),
            (Some(false), _) | (None, None) => Remaining::UntilEnd,
        }
    }

    /// Passes an interim response to the client.
    fn pass_on(self, interim: Option<&InterimResponses>) {
        // The proxy itself sends `100 Continue` when it wants the body.
        if let Some(interim) = interim.filter(|_| self.status != StatusCode::CONTINUE) {
            interim.add(self.status, self.headers);
        }
    }

    /// The answer that begins with this head, if the request had this method.
    pub(super) fn into_response(
        self,
        method: &Method,
        mut connection: Box<Connection>,
    ) -> Result<Response<IncomingBody>, Error> {
        let mut remaining = self.remaining(method);
        let is_reusable = self.keep_alive && !self.close && remaining != Remaining::UntilEnd;
        remaining.skip_framing(&mut connection.reader.bytes)?;
        connection.keep_alive_timeout = self.keep_alive_timeout;
        let mut response = Response::new(IncomingBody { connection, remaining, is_reusable });
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        if let Some(reason) = self.reason {
            response.extensions_mut().insert(reason);
        }
        Ok(response)
    }
}

impl Remaining {
    /// Reads the framing between chunks, so that the end of an answer is noticed at once.
    fn skip_framing(&mut self, bytes: &mut BytesMut) -> Result<(), Error> {
        while let Remaining::Chunks(chunks) = self
            && chunks.data().is_none()
            && !bytes.is_empty()
        {
            let (taken, next) = chunks.step(bytes).ok_or(Error::Chunk)?;
            bytes.advance(taken);
            *self = next.map_or(Remaining::Trailers, Remaining::Chunks);
        }
        if *self == Remaining::Trailers && bytes.starts_with(b"\r\n") {
            bytes.advance(2);
            *self = Remaining::Nothing;
        }
        Ok(())
    }

    /// Takes the part of the body that has come. `None`: nothing yet, or nothing more.
    fn next(&mut self, bytes: &mut BytesMut, longest_head: usize) -> Result<Option<Frame<Bytes>>, Error> {
        self.skip_framing(bytes)?;
        let there = bytes.len();
        let up_to = |left: u64| usize::try_from(left).unwrap_or(usize::MAX).min(there);
        let taken = match self {
            Remaining::Length(left) => {
                let taken = up_to(*left);
                *left -= taken as u64;
                if *left == 0 {
                    *self = Remaining::Nothing;
                }
                taken
            }
            Remaining::Chunks(chunks) => {
                let taken = chunks.data().map_or(0, up_to);
                if taken > 0 {
                    let (_, next) = chunks.step(&bytes[..taken]).ok_or(Error::Chunk)?;
                    *self = next.map_or(Remaining::Trailers, Remaining::Chunks);
                }
                taken
            }
            Remaining::Trailers => return self.trailers(bytes, longest_head),
            Remaining::UntilEnd => there,
            Remaining::Nothing => 0,
        };
        let data = bytes.split_to(taken).freeze();
        self.skip_framing(bytes)?;
        Ok((!data.is_empty()).then(|| Frame::data(data)))
    }

    fn trailers(&mut self, bytes: &mut BytesMut, longest: usize) -> Result<Option<Frame<Bytes>>, Error> {
        let Some(end) = end_of_head(bytes) else {
            return if bytes.len() > longest { Err(Error::TooLong(longest)) } else { Ok(None) };
        };
        let bytes = bytes.split_to(end).freeze();
        *self = Remaining::Nothing;
        let mut headers = [httparse::EMPTY_HEADER; MOST_HEADERS];
        let httparse::Status::Complete((_, parsed)) = httparse::parse_headers(&bytes, &mut headers)? else {
            return Err(Error::Chunk);
        };
        let mut trailers = HeaderMap::new();
        for found in parsed {
            let (name, value) = name_and_value(&bytes, found)?;
            trailers.append(name, value);
        }
        Ok(Some(Frame::trailers(trailers)))
    }
}

impl Reader {
    /// Reads the head of the next answer. Interim responses before it are passed on.
    pub(super) fn head(
        &mut self,
        interim: Option<&InterimResponses>,
    ) -> impl Future<Output = Result<ResponseHead, Error>> {
        self.first_head(is_final, interim)
    }

    /// Waits until the instance asks for the request's body. `Some` if it answers without the body.
    pub(super) async fn head_or_continue(
        &mut self,
        interim: Option<&InterimResponses>,
    ) -> Result<Option<ResponseHead>, Error> {
        let head =
            self.first_head(|status| is_final(status) || status == StatusCode::CONTINUE, interim).await?;
        Ok(is_final(head.status).then_some(head))
    }

    /// Reads heads until one has a wanted status, and passes on the others.
    async fn first_head(
        &mut self,
        is_wanted: impl Fn(StatusCode) -> bool,
        interim: Option<&InterimResponses>,
    ) -> Result<ResponseHead, Error> {
        loop {
            let end = self.whole_head().await?;
            match ResponseHead::parse(&self.bytes.split_to(end).freeze()) {
                Ok(head) if !is_wanted(head.status) => head.pass_on(interim),
                parsed => return parsed,
            }
            // The interim response must be sent before the answer can overtake it.
            yield_now().await;
        }
    }

    /// Reads until a head is complete, and returns its length.
    async fn whole_head(&mut self) -> Result<usize, Error> {
        let mut searched = 0;
        loop {
            if let Some(end) = end_of_head(&self.bytes[searched..]) {
                return Ok(searched + end);
            }
            if self.bytes.len() > self.longest_head {
                return Err(Error::TooLong(self.longest_head));
            }
            // The empty line may have begun.
            searched = self.bytes.len().saturating_sub(3);
            let room =
                if self.bytes.capacity() - self.bytes.len() < LEAST_HEAD_ROOM { USUAL_READ } else { 0 };
            if poll_fn(|cx| self.poll_more(cx, room)).await? == 0 {
                return Err(Error::Closed);
            }
        }
    }
}

impl IncomingBody {
    /// The connection, if the answer is complete and the connection can take another request.
    pub(crate) fn into_connection(mut self) -> Option<Box<Connection>> {
        self.check_upload(&mut Context::from_waker(Waker::noop())).ok()?;
        if let Sending::Continues(upload, progress) = self.connection.sending {
            tokio::spawn(finish(upload, progress));
            return None;
        }
        let sent = matches!(self.connection.sending, Sending::Done(_));
        let free = sent
            && self.is_reusable
            && self.remaining == Remaining::Nothing
            && self.connection.reader.bytes.is_empty();
        free.then_some(self.connection)
    }

    /// The connection after an upgrade, and the bytes that were read from it already.
    pub(crate) fn into_stream(self) -> Option<(Stream, BytesMut)> {
        let Connection { reader, sending, .. } = *self.connection;
        let Sending::Done(writer) = sending else { return None };
        Some((reader.stream.unsplit(writer.into_stream()), reader.bytes))
    }

    /// Checks the rest of the request, if it is sent while the answer comes. Without the whole request, the answer
    /// might never end.
    fn check_upload(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        if let Sending::Continues(upload, _) = &mut self.connection.sending
            && let Poll::Ready(sent) = Pin::new(upload).poll(cx)
        {
            self.connection.sending = match sent {
                Ok(Ok(writer)) => Sending::Done(writer),
                // The instance refuses the rest of the request, and its answer may say why.
                Ok(Err(Error::Io(_) | Error::Closed)) | Err(_) => Sending::Failed,
                Ok(Err(error)) => return Err(error),
            };
        }
        Ok(())
    }
}

impl Body for IncomingBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let this = self.get_mut();
        if let Err(error) = this.check_upload(cx) {
            return Poll::Ready(Some(Err(error)));
        }
        loop {
            let reader = &mut this.connection.reader;
            match this.remaining.next(&mut reader.bytes, reader.longest_head) {
                Ok(Some(frame)) => return Poll::Ready(Some(Ok(frame))),
                Ok(None) if this.remaining == Remaining::Nothing => return Poll::Ready(None),
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
            let room = match this.remaining {
                Remaining::Length(left) => left.min(MOST_READ) as usize,
                _ => USUAL_READ,
            };
            match ready!(reader.poll_more(cx, room)) {
                Ok(0) if this.remaining == Remaining::UntilEnd => this.remaining = Remaining::Nothing,
                Ok(0) => return Poll::Ready(Some(Err(Error::Closed))),
                Ok(_) => {}
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == Remaining::Nothing
    }

    fn size_hint(&self) -> SizeHint {
        match self.remaining {
            Remaining::Length(left) => SizeHint::with_exact(left),
            Remaining::Nothing => SizeHint::with_exact(0),
            Remaining::Chunks(_) | Remaining::Trailers | Remaining::UntilEnd => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Eq)]
    struct Whole {
        status: StatusCode,
        body: Vec<u8>,
        trailers: HeaderMap,
        left: usize,
    }

    /// Reads an answer that comes in pieces of this size. `None` if it is incomplete.
    fn read(bytes: &[u8], piece: usize) -> Result<Option<Whole>, Error> {
        const LONGEST: usize = 1_000;
        let (mut input, mut begun) = (BytesMut::new(), None);
        let (mut body, mut trailers) = (Vec::new(), HeaderMap::new());
        for piece in bytes.chunks(piece) {
            input.extend_from_slice(piece);
            if begun.is_none()
                && let Some(end) = end_of_head(&input)
            {
                let head = ResponseHead::parse(&input.split_to(end).freeze())?;
                begun = Some((head.status, head.remaining(&Method::GET)));
            }
            let Some((_, remaining)) = &mut begun else { continue };
            while let Some(frame) = remaining.next(&mut input, LONGEST)? {
                match frame.into_data() {
                    Ok(data) => body.extend_from_slice(&data),
                    Err(frame) => trailers = frame.into_trailers().unwrap(),
                }
            }
        }
        let whole = begun.filter(|(_, remaining)| *remaining == Remaining::Nothing);
        Ok(whole.map(|(status, _)| Whole { status, body, trailers, left: input.len() }))
    }

    /// Guarantee F-2: for any bytes, the result does not depend on how they are split, and the memory is in proportion
    /// to them.
    #[test]
    fn any_bytes() {
        bramah_fuzz::fuzz!("answers", |bytes| {
            let whole = bramah_fuzz::within_bytes(16_384, || read(bytes, usize::MAX));
            match (whole, read(bytes, 1)) {
                (Ok(whole), Ok(parts)) => assert_eq!(whole, parts),
                (whole, parts) => assert_eq!(whole.is_err(), parts.is_err()),
            }
        });
    }
}
