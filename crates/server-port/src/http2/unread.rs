//! Counts the request data that HTTP/2 has received and no call has read yet, which may be megabytes for each connection.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bramah_server_front::admission::{Charge, NoMemory, Share};
use bytes::Buf;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Sleep, sleep};

use super::HTTP2_BEGINNING;
use super::authority::{AuthorityFilter, FRAME_HEAD_BYTES, payload_length};

/// How much a client may send ahead on one connection: several of the largest requests, so that a stream whose client
/// does not read, and which is therefore not read either, does not block the others.
pub(crate) const CONNECTION_WINDOW: u32 = 4 << 20;

const DATA: u8 = 0;

/// A byte of headers makes HTTP/2 hold up to this many until their answer is written.
const ANSWER_FACTOR: usize = 48;

/// The lengths of small data frames. HTTP/2 ends a connection that has about 8,000 unread ones.
const SMALL_FRAME: Range<usize> = 1..256;

/// With more unread small frames than this, a connection stops reading. Its calls wake it at half as many.
const MAX_SMALL_FRAMES: usize = 2_048;

/// How long it waits at most, because the calls may be blocked or cancelled.
const CATCH_UP_LIMIT: Duration = Duration::from_millis(100);

/// The unread data of a connection. That of cancelled calls is dropped unseen, so this is an upper bound.
pub(crate) struct Unread(Mutex<Count>);

struct Count {
    charge: Charge,
    memory: Share,
    /// The open bodies of calls with one request, and of streams.
    open_bodies: [usize; 2],
    small_frames: usize,
    /// The task of the connection, while it waits for its calls.
    waiting: Option<Waker>,
}

/// A request body that may have unread data.
pub(crate) struct OpenBody {
    unread: Arc<Unread>,
    is_stream: bool,
}

impl Unread {
    pub(crate) fn new(memory: &Share) -> Arc<Unread> {
        Arc::new(Unread(Mutex::new(Count {
            charge: memory.empty_charge(),
            memory: memory.clone(),
            open_bodies: [0; 2],
            small_frames: 0,
            waiting: None,
        })))
    }

    pub(crate) fn open_body(self: &Arc<Self>, is_stream: bool) -> OpenBody {
        self.0.lock().open_bodies[usize::from(is_stream)] += 1;
        OpenBody { unread: Arc::clone(self), is_stream }
    }

    fn note_received(&self, bytes: usize, small_frames: usize) -> Result<(), NoMemory> {
        let mut count = self.0.lock();
        count.small_frames = count.small_frames.saturating_add(small_frames);
        let charge = &mut count.charge;
        charge.resize_taken((charge.bytes() + bytes).min(CONNECTION_WINDOW as usize))
    }
}

impl OpenBody {
    /// The call has read a frame of this length.
    pub(crate) fn note_read(&self, bytes: usize) {
        let mut count = self.unread.0.lock();
        count.charge.shrink(bytes);
        count.small_frames = count.small_frames.saturating_sub(usize::from(SMALL_FRAME.contains(&bytes)));
        if count.small_frames <= MAX_SMALL_FRAMES / 2
            && let Some(connection) = count.waiting.take()
        {
            drop(count);
            connection.wake();
        }
    }
}

impl Drop for OpenBody {
    fn drop(&mut self) {
        let mut count = self.unread.0.lock();
        count.open_bodies[usize::from(self.is_stream)] -= 1;
        // A stream is read for as long as its responses are sent.
        let [single, streams] = count.open_bodies;
        if single == 0 && count.charge.bytes() > 0 && (streams == 0 || !count.memory.has_unsent()) {
            count.charge.shrink(usize::MAX);
        }
    }
}

/// Finds the frames in the bytes of a connection.
#[derive(Default)]
struct Frames {
    preface: usize,
    is_http1: bool,
    head: [u8; FRAME_HEAD_BYTES],
    head_bytes: usize,
    payload_left: usize,
    /// The small data frames that have begun since this was reset.
    small: usize,
}

impl Frames {
    /// How many of the next bytes are request data.
    fn data_in(&mut self, mut bytes: &[u8]) -> usize {
        let preface = bytes.len().min(HTTP2_BEGINNING.len() - self.preface);
        self.is_http1 |= !HTTP2_BEGINNING[self.preface..].starts_with(&bytes[..preface]);
        self.preface += preface;
        bytes.advance(preface);
        let mut data = 0;
        while !self.is_http1 && !bytes.is_empty() {
            let payload = self.payload_left.min(bytes.len());
            data += if self.head[3] == DATA { payload } else { 0 };
            self.payload_left -= payload;
            bytes.advance(payload);
            let head = bytes.len().min(FRAME_HEAD_BYTES - self.head_bytes);
            bytes.copy_to_slice(&mut self.head[self.head_bytes..][..head]);
            self.head_bytes += head;
            if self.head_bytes == FRAME_HEAD_BYTES {
                self.head_bytes = 0;
                self.payload_left = payload_length(&self.head);
                self.small += usize::from(self.head[3] == DATA && SMALL_FRAME.contains(&self.payload_left));
            }
        }
        data
    }
}

/// A connection whose input is filtered and counted.
pub(crate) struct Inspected<S> {
    stream: S,
    filter: Option<AuthorityFilter>,
    frames: Frames,
    unread: Arc<Unread>,
    /// Whether the client has stopped reading, and the memory for the calls that it has begun since.
    is_blocked: bool,
    unwritten: Charge,
    /// Whether calls may run on other threads. Yielding does not give them a turn then.
    has_parallel_calls: bool,
    /// Runs while the connection waits for its calls.
    catching_up: Option<Pin<Box<Sleep>>>,
}

impl<S> Inspected<S> {
    pub(crate) fn new(stream: S, unread: Arc<Unread>) -> Self {
        let filter = Some(AuthorityFilter::default());
        let unwritten = unread.0.lock().memory.empty_charge();
        Self {
            stream,
            filter,
            frames: Frames::default(),
            unread,
            is_blocked: false,
            unwritten,
            has_parallel_calls: Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread,
            catching_up: None,
        }
    }

    /// Ready when the calls have read enough of their small frames for the connection to read more.
    fn poll_caught_up(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut count = self.unread.0.lock();
        if count.small_frames > MAX_SMALL_FRAMES {
            let limit = self.catching_up.get_or_insert_with(|| Box::pin(sleep(CATCH_UP_LIMIT)));
            if limit.as_mut().poll(context).is_pending() {
                count.waiting = Some(context.waker().clone());
                return Poll::Pending;
            }
            // The frames of cancelled calls are never read.
            count.small_frames = 0;
        }
        self.catching_up = None;
        Poll::Ready(())
    }

    fn note_read(&mut self, bytes: &[u8]) -> Result<(), NoMemory> {
        let data = self.frames.data_in(bytes);
        if self.is_blocked && !self.frames.is_http1 {
            self.unwritten.grow(ANSWER_FACTOR * (bytes.len() - data))?;
        }
        if data == 0 {
            Ok(())
        } else {
            self.unread.note_received(data, std::mem::take(&mut self.frames.small))
        }
    }

    fn note_written(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.is_blocked = written.is_pending();
        if let Poll::Ready(Ok(bytes)) = written {
            self.unwritten.shrink(ANSWER_FACTOR * bytes);
        }
        written
    }
}

impl<S: AsyncRead + Unpin> Inspected<S> {
    fn poll_filtered(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.filter.take_if(|filter| filter.is_done());
        let Some(filter) = &mut self.filter else {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        };
        while filter.output.is_empty() {
            let mut bytes = [0; 4_096];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                break;
            }
            filter.push(read.filled());
        }
        buffer.put_slice(&filter.output.split_to(filter.output.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Inspected<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        if this.has_parallel_calls {
            ready!(this.poll_caught_up(context));
        }
        ready!(this.poll_filtered(context, buffer))?;
        Poll::Ready(this.note_read(&buffer.filled()[before..]).map_err(io::Error::other))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Inspected<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note_written(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.note_written(written)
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

#[cfg(test)]
mod tests {
    use bramah_server_front::admission::Budget;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_waits_a_while_for_its_calls_to_read_small_frames() {
        for (read, waited) in [(MAX_SMALL_FRAMES, Duration::ZERO), (0, CATCH_UP_LIMIT)] {
            let unread = Unread::new(&Budget::new(64 << 20).share());
            let (body, mut connection) = (unread.open_body(true), Inspected::new((), Arc::clone(&unread)));
            let frames = [0, 0, 1, DATA, 0, 0, 0, 0, 1, 7].repeat(MAX_SMALL_FRAMES + 1);
            connection.note_read(HTTP2_BEGINNING).expect("there is room");
            connection.note_read(&frames).expect("there is room");
            tokio::spawn(async move { (0..read).for_each(|_| body.note_read(1)) });
            let began = Instant::now();
            std::future::poll_fn(|context| connection.poll_caught_up(context)).await;
            assert_eq!(began.elapsed(), waited);
        }
    }

    #[test]
    fn only_the_payload_of_data_frames_counts() {
        let frame =
            |kind, length: u8| [&[0, 0, length, kind, 0, 0, 0, 0, 1][..], &vec![0; length.into()]].concat();
        let frames = [frame(1, 20), frame(DATA, 100), frame(4, 0), frame(DATA, 0), frame(DATA, 7)].concat();
        for (beginning, data) in [(HTTP2_BEGINNING, 107), (b"PUT / HTTP/1.1\r\n\r\n", 0)] {
            for piece in [1, 5, 1_000] {
                let (input, mut found) = ([beginning, &frames].concat(), Frames::default());
                assert_eq!(input.chunks(piece).map(|piece| found.data_in(piece)).sum::<usize>(), data);
            }
        }
    }
}
