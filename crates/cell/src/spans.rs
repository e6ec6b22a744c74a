//! Spans of traced calls: what a replica did for a call, and when. Finished spans wait in a bounded queue
//! until an exporter takes them.
//!
//! A recorder that is off does nothing, and calls that are not traced allocate nothing.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bramah_wire::trace_context::TraceContext;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of spans that wait for the exporter; further ones are dropped and counted.
pub const MAX_WAITING_SPANS: usize = 8_192;

/// Which side of a call a span describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SpanKind {
    /// Work within a replica.
    Internal,
    /// Handling a request from a client or another replica.
    Server,
    /// A call to another replica.
    Client,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SpanValue {
    /// A string.
    Text(String),
    /// An integer.
    Number(u64),
}

/// A span that has ended.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Span {
    /// The trace, and the span itself.
    pub context: TraceContext,
    /// The parent span; `None` for the root of a trace.
    pub parent: Option<[u8; 8]>,
    /// The operation name.
    pub name: &'static str,
    /// Which side of a call it is.
    pub kind: SpanKind,
    /// When it began.
    pub began: Instant,
    /// When it ended.
    pub ended: Instant,
    /// The span's attributes.
    pub attributes: Vec<(&'static str, SpanValue)>,
    /// The error code, if the operation failed.
    pub error: Option<&'static str>,
}

/// Records spans. Clones share the queue. The default is off.
#[derive(Clone, Default)]
pub struct SpanRecorder(Option<Arc<Recorder>>);

#[derive(Default)]
struct Recorder {
    ended: Mutex<Vec<Span>>,
    dropped: AtomicU64,
    /// Of the calls without a trace, one in this many begins a trace; 0: none.
    one_in: u64,
    calls: AtomicU64,
    /// The operating system provides its keys, so numbers differ between replicas.
    random: RandomState,
    numbers: AtomicU64,
}

/// A span that has begun. It is recorded when it is dropped.
pub struct OpenSpan {
    recorder: Arc<Recorder>,
    span: Span,
}

/// What an exporter takes from a recorder.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct EndedSpans {
    /// The spans, in the order in which they ended.
    pub spans: Vec<Span>,
    /// How many were dropped since the last time, because the queue was full.
    pub dropped: u64,
}

impl SpanRecorder {
    /// Creates an enabled recorder. It also samples one in `one_in` of the calls that arrive without a trace
    /// context.
    pub fn new(one_in: Option<u64>) -> Self {
        Self(Some(Arc::new(Recorder { one_in: one_in.unwrap_or(0), ..Recorder::default() })))
    }

    /// Whether spans are recorded at all.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Begins the span of a call from a client, with the `traceparent` that the client sent. `None` if the call
    /// is not traced.
    pub fn begin_call(&self, traceparent: &str, name: &'static str) -> Option<OpenSpan> {
        let recorder = self.0.as_ref()?;
        match traceparent.parse::<TraceContext>() {
            Ok(parent) => self.begin(&parent, name, SpanKind::Server),
            Err(_) => recorder.begins_trace().then(|| recorder.open(None, name, SpanKind::Server)),
        }
    }

    /// Begins a child span. `None` if the trace is not recorded.
    pub fn begin(&self, parent: &TraceContext, name: &'static str, kind: SpanKind) -> Option<OpenSpan> {
        let recorder = self.0.as_ref()?;
        parent.is_sampled().then(|| recorder.open(Some(parent), name, kind))
    }

    /// Takes up to `most` spans, oldest first.
    pub fn take(&self, most: usize) -> EndedSpans {
        let Some(recorder) = &self.0 else { return EndedSpans::default() };
        let mut ended = recorder.ended.lock();
        let count = ended.len().min(most);
        let spans = ended.drain(..count).collect();
        EndedSpans { spans, dropped: recorder.dropped.swap(0, Ordering::Relaxed) }
    }
}

impl Recorder {
    /// Begins a span. Without a parent, it begins a trace.
    fn open(self: &Arc<Self>, parent: Option<&TraceContext>, name: &'static str, kind: SpanKind) -> OpenSpan {
        let context = match parent {
            Some(parent) => parent.at_span(self.span_number()),
            None => TraceContext::new(self.trace_number(), self.span_number(), true).expect("neither is 0"),
        };
        let parent = parent.map(TraceContext::span);
        let began = Instant::now();
        let attributes = Vec::new();
        let span = Span { context, parent, name, kind, began, ended: began, attributes, error: None };
        OpenSpan { recorder: Arc::clone(self), span }
    }

    fn begins_trace(&self) -> bool {
        self.one_in > 0 && self.calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.one_in)
    }

    /// Never 0, which stands for no span.
    fn span_number(&self) -> [u8; 8] {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        self.random.hash_one(number).max(1).to_be_bytes()
    }

    fn trace_number(&self) -> [u8; 16] {
        let mut number = [0; 16];
        number[..8].copy_from_slice(&self.span_number());
        number[8..].copy_from_slice(&self.span_number());
        number
    }
}

impl OpenSpan {
    /// The trace context for child spans.
    pub fn context(&self) -> TraceContext {
        self.span.context
    }

    /// Sets the operation name, once it is known.
    pub fn rename(&mut self, name: &'static str) {
        self.span.name = name;
    }

    /// Adds an attribute.
    pub fn set(&mut self, name: &'static str, value: SpanValue) {
        self.span.attributes.push((name, value));
    }

    /// Records an error code.
    pub fn fail(&mut self, code: &'static str) {
        self.span.error = Some(code);
    }

    /// Ends the span with explicit start and end times.
    pub fn end_with(mut self, began: Instant, ended: Instant) {
        self.span.began = began;
        self.record(ended);
        // Nothing is left to record.
        self.span.name = "";
    }

    fn record(&self, ended: Instant) {
        let mut queue = self.recorder.ended.lock();
        if queue.len() < MAX_WAITING_SPANS {
            queue.push(Span { ended, ..self.span.clone() });
        } else {
            self.recorder.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        if !self.span.name.is_empty() {
            self.record(Instant::now());
        }
    }
}

impl std::fmt::Debug for SpanRecorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_on() { "SpanRecorder (on)" } else { "SpanRecorder (off)" })
    }
}

impl std::fmt::Debug for OpenSpan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(&self.span, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_span_belongs_to_the_one_that_asked_for_it() {
        let recorder = SpanRecorder::new(None);
        let call = recorder.begin_call(SAMPLED, "set_contents").expect("it is traced");
        let mut forwarded = recorder.begin(&call.context(), "forward", SpanKind::Client).expect("it is, too");
        forwarded.fail("UNAVAILABLE");
        drop(forwarded);
        drop(call);
        let ended = recorder.take(10);
        let [forwarded, call] = &ended.spans[..] else { panic!("there are two: {ended:?}") };
        assert_eq!(call.parent, Some(0x00f0_67aa_0ba9_02b7_u64.to_be_bytes()));
        assert_eq!((forwarded.parent, forwarded.error), (Some(call.context.span()), Some("UNAVAILABLE")));
        assert_eq!(forwarded.context.trace(), call.context.trace());
        assert!(recorder.take(10).spans.is_empty());
    }

    #[test]
    fn only_what_is_sampled_is_recorded() {
        let not_sampled = SAMPLED.replace("-01", "-00");
        let off = SpanRecorder::default();
        assert!(off.begin_call(SAMPLED, "delete").is_none() && !off.is_on());
        let recorder = SpanRecorder::new(None);
        assert!(recorder.begin_call(&not_sampled, "delete").is_none());
        assert!(recorder.begin_call("", "delete").is_none() && recorder.begin_call("x", "delete").is_none());
        let some = SpanRecorder::new(Some(4));
        let traced = (0..8).filter_map(|_| some.begin_call("", "delete")).count();
        assert_eq!(traced, 2);
        assert!(some.begin_call(&not_sampled, "delete").is_none(), "the client has decided");
        assert!(some.take(10).spans.iter().all(|span| span.parent.is_none()));
    }

    #[test]
    fn spans_that_nobody_takes_are_counted() {
        let recorder = SpanRecorder::new(Some(1));
        for _ in 0..MAX_WAITING_SPANS + 3 {
            drop(recorder.begin_call("", "delete"));
        }
        assert_eq!(recorder.take(5).dropped, 3);
        let rest = recorder.take(usize::MAX);
        assert_eq!((rest.spans.len(), rest.dropped), (MAX_WAITING_SPANS - 5, 0));
    }

    #[test]
    fn a_span_can_have_the_times_of_earlier_work() {
        let recorder = SpanRecorder::new(None);
        let now = Instant::now();
        let times = (now, now + std::time::Duration::from_millis(5));
        let context = SAMPLED.parse().expect("it is valid");
        let span = recorder.begin(&context, "apply", SpanKind::Internal).expect("it is traced");
        span.end_with(times.0, times.1);
        let ended = recorder.take(10).spans;
        assert_eq!((ended.len(), ended[0].began, ended[0].ended), (1, times.0, times.1));
    }
}
