//! The calls of a client without a session. Each is sent on its own, with a key by which the cell recognises copies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_wire::transport::channel;
use bramah_wire::v1;
use bramah_wire::v1::outcome::Outcome;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataValue;

use super::addresses::Addresses;
use super::calls::{Answered, Call, deadline_for_cell, describe, is_transient};
use super::link::{self, TIMEOUTS};
use super::queue::{Drained, Queue, TaskRequest};
use super::settings::Settings;
use crate::error::{Error, with_causes};

/// The wait before each further round through all addresses.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// How long a replica may be silent before the client also asks the next one.
const ASK_NEXT_AFTER: Duration = Duration::from_secs(1);

/// Makes the calls from `queue`, until the queue is closed and all calls are answered.
pub(crate) async fn run(settings: Settings, queue: Arc<Queue>, _done: watch::Sender<()>) {
    let settings = Arc::new(settings);
    let preferred = Arc::<AtomicUsize>::default();
    let (mut drained, mut running) = (Drained::default(), JoinSet::new());
    let mut closing = false;
    while !closing || !running.is_empty() {
        tokio::select! {
            () = queue.woken(), if !closing => {}
            Some(_) = running.join_next() => queue.release(1),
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

async fn answer(settings: Arc<Settings>, preferred: Arc<AtomicUsize>, call: Call) {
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
    /// It begins at the address that answered last, whose index is `preferred`, so that a silent replica does not delay
    /// every call.
    async fn answer(&self, preferred: &AtomicUsize) -> Result<Outcome, Error> {
        let mut addresses = Addresses::new(self.settings.addresses.clone(), 0);
        let (mut unasked, mut asked) =
            ((0..addresses.len()).collect::<VecDeque<_>>(), FuturesUnordered::new());
        unasked.rotate_left(preferred.load(Relaxed));
        let mut failures = 0;
        while Instant::now() < self.call.deadline {
            if let Some(index) = unasked.pop_front() {
                let address = addresses.get(index).to_owned();
                asked.push(async move { (index, self.ask(&address).await) });
            }
            let until = if unasked.is_empty() { self.call.deadline } else { Instant::now() + ASK_NEXT_AFTER };
            let next = timeout_at(until.min(self.call.deadline), asked.next());
            let Ok(Some((index, answer))) = next.await else { continue };
            let error = match answer {
                Ok(Outcome::Failure(failure)) if is_transient(failure.code()) => failure.message,
                Ok(Outcome::Failure(failure)) => {
                    preferred.store(index, Relaxed);
                    return Err(Error::from_failure(failure, self.is_uncertain()));
                }
                Ok(outcome) => {
                    preferred.store(index, Relaxed);
                    return Ok(outcome);
                }
                Err(error) => error,
            };
            let address = addresses.get(index).to_owned();
            addresses.note_error(&address, error);
            unasked.push_back(index);
            failures += 1;
            if failures % addresses.len() == 0 {
                sleep(ROUND_PAUSE).await;
            }
        }
        drop(asked);
        for index in (0..addresses.len()).filter(|index| !unasked.contains(index)) {
            let address = addresses.get(index).to_owned();
            addresses.note_error(&address, "it did not answer in time".into());
        }
        let (asked, troubles) = (describe(&self.call.operation), addresses.errors());
        let message = format!("no answer to {asked} within {:?}; {troubles}", self.call.allowed);
        Err(Error::DeadlineExceeded { message, may_have_been_done: self.is_uncertain() })
    }

    fn is_uncertain(&self) -> bool {
        self.call.has_effect && self.uncertain_copies.load(Relaxed) > 0
    }

    async fn ask(&self, address: &str) -> Result<Outcome, String> {
        let transport = self.settings.transport.clone();
        let channel = channel(transport, address, TIMEOUTS).await.map_err(|error| with_causes(&error))?;
        link::check_cell(channel.clone(), &self.settings.token, &self.settings.cell).await?;
        let left = self.call.deadline.saturating_duration_since(Instant::now());
        let request = self.settings.token.sign(v1::CallRequest {
            idempotency_key: self.key.clone(),
            deadline_ms: deadline_for_cell(left),
            operation: Some(self.call.operation.clone()),
        });
        let mut request = request.await?;
        if let Some(trace) = self.call.trace
            && let Ok(value) = MetadataValue::try_from(trace.to_string())
        {
            request.metadata_mut().insert("traceparent", value);
        }
        self.uncertain_copies.fetch_add(1, Relaxed);
        let reply = link::client(channel).call(request).await.map_err(|status| link::describe(&status))?;
        let outcome = reply.into_inner().outcome.and_then(|outcome| outcome.outcome);
        let outcome = outcome.ok_or_else(|| "an empty answer".to_owned())?;
        if !matches!(&outcome, Outcome::Failure(failure) if failure.may_have_been_done) {
            self.uncertain_copies.fetch_sub(1, Relaxed);
        }
        Ok(outcome)
    }
}
