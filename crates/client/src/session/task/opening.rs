//! The caller who connects a client and waits until its first session is open.

use std::time::Duration;

use bramah_wire::v1;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Error;

/// The cause if no address gave an error.
const NO_ANSWER: &str = "no replica answered; the cell may have no leader";

/// The caller who waits for the first session; empty once that caller has an answer.
pub(crate) struct Opening(Option<Caller>);

struct Caller {
    deadline: Instant,
    /// The time limit that the caller set, for the error text.
    allowed: Duration,
    reply: oneshot::Sender<Result<(), Error>>,
    /// The error of the last replica that refused this client for good.
    refusal: Option<v1::Failure>,
}

impl Opening {
    pub(crate) fn new(allowed: Duration, reply: oneshot::Sender<Result<(), Error>>) -> Self {
        Self(Some(Caller { deadline: Instant::now() + allowed, allowed, reply, refusal: None }))
    }

    pub(super) fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().map(|caller| caller.deadline)
    }

    /// Notes that a replica refused this client for good. This becomes the caller's error if no other replica opens a
    /// session in time.
    pub(super) fn note_refusal(&mut self, refusal: v1::Failure) {
        if let Some(caller) = &mut self.0 {
            caller.refusal = Some(refusal);
        }
    }

    pub(super) fn succeed(&mut self) {
        if let Some(caller) = self.0.take() {
            let _ = caller.reply.send(Ok(()));
        }
    }

    /// Gives the waiting caller this error. Returns whether there was one.
    pub(super) fn fail(&mut self, error: impl FnOnce() -> Error) -> bool {
        self.0.take().map(|caller| caller.reply.send(Err(error()))).is_some()
    }

    /// Fails if the deadline has passed, and returns whether it did. `errors` describes what went wrong at each
    /// address.
    pub(super) fn expire(&mut self, now: Instant, errors: impl FnOnce() -> String) -> bool {
        let Some(caller) = self.0.take_if(|caller| now >= caller.deadline) else { return false };
        let error = match caller.refusal {
            Some(refusal) => Error::from_failure(refusal, false),
            None => Error::Unavailable {
                message: format!(
                    "no session was opened within {} s: {}",
                    caller.allowed.as_secs_f64(),
                    Some(errors()).filter(|errors| !errors.is_empty()).as_deref().unwrap_or(NO_ANSWER)
                ),
                may_have_been_done: false,
                retry_after: Duration::ZERO,
            },
        };
        let _ = caller.reply.send(Err(error));
        true
    }
}
