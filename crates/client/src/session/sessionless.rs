//! The calls of a client without a session. Each is sent on its own, with a key by which the cell recognises copies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_wire::transport::channel;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::outcome::Outcome;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::addresses::Addresses;
use super::calls::{Answered, Call, answer_margin, deadline_for_cell, describe, is_transient};
use super::link::{self, OpenError, TIMEOUTS};
use super::queue::{Drained, Queue, TaskRequest};
use super::settings::Settings;
use crate::error::Error;

/// The wait before each further round through all addresses.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// How long a replica may be silent before the client also asks the next one.
const ASK_NEXT_AFTER: Duration = Duration::from_secs(1);
/// How long a connection stays open for a next call, such as that for the next page.
const KEEP_CONNECTION: Duration = Duration::from_millis(200);

/// The index of the address that answered last, and the connection to it.
type Preferred = Mutex<(usize, Option<Channel>)>;

/// Makes the calls from `queue`, until the queue is closed and all calls are answered.
pub(crate) async fn run(settings: Settings, queue: Arc<Queue>, _done: watch::Sender<()>) {
    let settings = Arc::new(settings);
    let preferred = Arc::<Preferred>::default();
    let mut drained = Drained::default();
    let mut running = JoinSet::new();
    let mut closing = false;
    while !closing || !running.is_empty() {
        let is_connected = preferred.lock().1.is_some();
        tokio::select! {
            () = queue.woken(), if !closing => {}
            Some(_) = running.join_next() => queue.release(1),
            () = sleep(KEEP_CONNECTION), if is_connected => preferred.lock().1 = None,
        }
        closing |= queue.drain(&mut drained);
        for call in drained.calls.drain(..) {
            running.spawn(answer(settings.clone(), preferred.clone(), call));
        }
        for request in drained.requests.drain(..) {
            // Without a session there are no handles, so no other kind of request comes.
            if let TaskRequest::Watch { inbox, .. } = request {
                let message = "a client without a session cannot watch: use one with a session".into();
                inbox.end(Error::InvalidArgument { message });
            }
        }
    }
}

async fn answer(settings: Arc<Settings>, preferred: Arc<Preferred>, call: Call) {
    let outcome = PendingCall::new(&settings, &call).answer(&preferred).await;
    call.answer(outcome.map(|outcome| Answered { outcome, session: 0 }));
}

/// A call that is being made.
struct PendingCall<'a> {
    settings: &'a Settings,
    call: &'a Call,
    key: Bytes,
    /// How many of the copies that were sent may have been executed.
    uncertain_copies: AtomicUsize,
}

impl<'a> PendingCall<'a> {
    fn new(settings: &'a Settings, call: &'a Call) -> Self {
        let key = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        Self { settings, call, key, uncertain_copies: AtomicUsize::new(0) }
    }

    /// Asks one replica after another until one answers, or until the deadline. A silent replica may have stopped, or
    /// be cut off, so the client asks the next one as well, and still accepts an answer from the first. The cell
    /// executes the call once, because all copies have the same key.
    ///
    /// It begins at the address that answered last, so that a silent replica does not delay every call. A single replica may be
    /// misconfigured, so the client counts as refused only if no other answers.
    async fn answer(&self, preferred: &Preferred) -> Result<Outcome, Error> {
        let mut addresses = Addresses::new(self.settings.addresses.clone(), 0);
        let mut unasked = (0..addresses.len()).collect::<VecDeque<_>>();
        let mut asked = FuturesUnordered::new();
        let (first, mut kept) = {
            let mut preferred = preferred.lock();
            (preferred.0, preferred.1.take())
        };
        unasked.rotate_left(first);
        let mut failures = 0;
        let mut refusal = None;
        let left = || self.call.deadline.saturating_duration_since(Instant::now());
        while !left().is_zero() {
            // A copy that has no time to be answered would only leave the outcome unknown.
            let has_time = left() > answer_margin(self.call.allowed);
            if let Some(index) = unasked.pop_front_if(|_| has_time) {
                let address = addresses.get(index).to_owned();
                let kept = kept.take();
                asked.push(async move { (index, self.ask(&address, kept).await) });
            }
            let until = if unasked.is_empty() { self.call.deadline } else { Instant::now() + ASK_NEXT_AFTER };
            let (index, answer) = match timeout_at(until.min(self.call.deadline), asked.next()).await {
                Ok(Some(answered)) => answered,
                Ok(None) => break,
                Err(_) => continue,
            };
            let address = addresses.get(index).to_owned();
            let error = match answer {
                Ok((Outcome::Failure(failure), _)) if is_worth_repeating(&failure, left()) => failure.message,
                Ok((outcome, channel)) => {
                    *preferred.lock() = (index, Some(channel));
                    let Outcome::Failure(failure) = outcome else { return Ok(outcome) };
                    return Err(Error::from_failure(failure, self.is_uncertain()));
                }
                Err(OpenError::Unreachable(error)) => error,
                Err(OpenError::Refused(failure)) => {
                    refusal = Some(failure);
                    continue;
                }
            };
            addresses.note_error(&address, error);
            unasked.push_back(index);
            failures += 1;
            if failures % addresses.len() == 0 {
                sleep(ROUND_PAUSE).await;
            }
        }
        if let Some(refusal) = refusal.filter(|_| !self.is_uncertain()) {
            return Err(Error::from_failure(refusal, false));
        }
        drop(asked);
        for index in (0..addresses.len()).filter(|index| !unasked.contains(index)) {
            let address = addresses.get(index).to_owned();
            addresses.note_error(&address, "it did not answer in time".into());
        }
        let asked = describe(&self.call.operation);
        let troubles = addresses.errors();
        let message = format!("no answer to {asked} within {:?}; {troubles}", self.call.allowed);
        Err(Error::DeadlineExceeded { message, may_have_been_done: self.is_uncertain() })
    }

    fn is_uncertain(&self) -> bool {
        self.call.has_effect && self.uncertain_copies.load(Relaxed) > 0
    }

    async fn connect(&self, address: &str) -> Result<Channel, OpenError> {
        let Settings { transport, token, cell, .. } = self.settings;
        let channel = channel(transport.clone(), address, TIMEOUTS)
            .await
            .map_err(|error| link::unconnected(&error, true))?;
        link::check_cell(channel.clone(), token, cell).await?;
        Ok(channel)
    }

    async fn ask(&self, address: &str, kept: Option<Channel>) -> Result<(Outcome, Channel), OpenError> {
        let channel = match kept {
            Some(channel) => channel,
            None => self.connect(address).await?,
        };
        let left = self.call.deadline.saturating_duration_since(Instant::now());
        let request = self.settings.token.sign(v1::CallRequest {
            idempotency_key: self.key.clone(),
            deadline_ms: deadline_for_cell(left),
            operation: Some(self.call.operation.clone()),
        });
        let mut request = request.await.map_err(OpenError::Unreachable)?;
        if let Some(trace) = self.call.trace
            && let Ok(value) = MetadataValue::try_from(trace.to_string())
        {
            request.metadata_mut().insert("traceparent", value);
        }
        self.uncertain_copies.fetch_add(1, Relaxed);
        let reply = link::client(channel.clone()).call(request).await.map_err(|status| {
            if link::was_not_taken(&status) {
                self.uncertain_copies.fetch_sub(1, Relaxed);
            }
            link::unanswered(&status, true)
        })?;
        let outcome = reply.into_inner().outcome.and_then(|outcome| outcome.outcome);
        let outcome = outcome.ok_or_else(|| OpenError::Unreachable("an empty answer".to_owned()))?;
        if !matches!(&outcome, Outcome::Failure(failure) if failure.may_have_been_done) {
            self.uncertain_copies.fetch_sub(1, Relaxed);
        }
        match outcome {
            Outcome::Failure(failure) if failure.code() == Code::Unauthenticated => {
                Err(OpenError::Refused(failure))
            }
            outcome => Ok((outcome, channel)),
        }
    }
}

fn is_worth_repeating(failure: &v1::Failure, left: Duration) -> bool {
    is_transient(failure.code())
        && Duration::from_millis(failure.retry_after_ms.into()) < left.max(ROUND_PAUSE)
}
