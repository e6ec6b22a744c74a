//! Encoded requests that are handed to the cell together, and answered together by a callback.

use bramah_machine::internal::{Response, Tagged, encode_tagged, released};
use bramah_machine::{BatchError, Conditions, Identity, Outcome, Request, append_to_run};
use bramah_wire::trace_context::TraceContext;
use bytes::Bytes;
use tokio::time::Instant;

use super::traced::Traced;
use crate::error::ProposeError;

/// Called once, with an outcome for each request in order, or with an error. It runs on the consensus thread,
/// so it must not block.
pub type Done = Box<dyn FnOnce(Result<Outcomes, ProposeError>) + Send>;

/// The outcomes of requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Outcomes {
    /// One for each request, in their order.
    pub list: Vec<Outcome>,
    /// An earlier attempt may have executed the requests. In that case, a refusal because the session has
    /// ended does not prove that nothing was executed.
    pub tried_before: bool,
}

/// The same as [`Done`], with all that the state machine has said.
pub type Respond = Box<dyn FnOnce(Result<Responses, ProposeError>) + Send>;

/// The same as [`Outcomes`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Responses {
    /// One for each request, in their order.
    pub list: Vec<Response>,
    /// See [`Outcomes::tried_before`].
    pub tried_before: bool,
}

impl From<Responses> for Outcomes {
    fn from(Responses { list, tried_before }: Responses) -> Outcomes {
        Outcomes { list: list.into_iter().map(released).collect(), tried_before }
    }
}

/// Requests that go into one log entry together.
pub struct Submission {
    /// For each request its length as `u32` and its encoding, as in a log entry.
    pub(crate) requests: Bytes,
    pub(crate) count: u32,
    /// The state machine recognises a copy of each request, so it is safe to propose them twice (guarantee
    /// S-6).
    pub(crate) retriable: bool,
    /// Fails at once if this replica does not lead. It waits for no leader, and is not forwarded to one.
    pub(crate) only_if_leading: bool,
    /// A task of this replica proposes it, and no client. Places are reserved for it that clients can't take.
    pub(crate) internal: bool,
    pub(crate) submitted: Instant,
    pub(crate) deadline: Instant,
    /// An earlier try may have executed it, and its answer was lost.
    pub(crate) tried_before: bool,
    pub(crate) traced: Traced,
    pub(crate) done: Respond,
}

impl Submission {
    /// Whether a follower has sent it for its clients.
    pub(super) fn is_forwarded(&self) -> bool {
        self.only_if_leading && !self.internal
    }

    /// Tells the caller why there are no outcomes.
    pub(crate) fn fail(self, error: ProposeError) {
        (self.done)(Err(if self.tried_before { error.uncertain() } else { error }));
    }

    /// Gives the caller the outcomes.
    pub(crate) fn succeed(self, list: Vec<Response>) {
        (self.done)(Ok(Responses { list, tried_before: self.tried_before }));
    }

    /// After a try that may have executed it: the same for another try if that is safe. Otherwise it fails with this error.
    pub(super) fn retry_or_fail(self, error: ProposeError) -> Option<Self> {
        if self.retriable {
            return Some(self.retried());
        }
        self.fail(error);
        None
    }

    /// The same for another try, after one that may have executed it.
    fn retried(mut self) -> Self {
        self.tried_before = true;
        self
    }
}

impl std::fmt::Debug for Submission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "submission of {} requests, {} bytes", self.count, self.requests.len())
    }
}

/// Collects requests for a [`Submission`].
#[derive(Debug)]
pub struct Requests {
    pub(super) encoded: Vec<u8>,
    count: u32,
    retriable: bool,
    traced: Traced,
}

impl Default for Requests {
    fn default() -> Self {
        Self { encoded: Vec::new(), count: 0, retriable: true, traced: Traced::default() }
    }
}

impl Requests {
    /// Adds a request.
    ///
    /// # Errors
    /// When the request is larger than a log entry may be; nothing is added then.
    pub fn push(&mut self, request: &Request) -> Result<(), BatchError> {
        self.push_encoded(request, &request.encode()?)
    }

    /// The same for a caller that has called [`Request::encode`] itself, to learn the size.
    ///
    /// # Errors
    /// As [`Requests::push`].
    pub fn push_encoded(&mut self, request: &Request, encoded: &[u8]) -> Result<(), BatchError> {
        self.push_repeatable(encoded)?;
        self.retriable &= request.recognises_copies();
        Ok(())
    }

    /// Adds an encoded request whose copies the state recognises.
    pub(crate) fn push_repeatable(&mut self, encoded: &[u8]) -> Result<(), BatchError> {
        append_to_run(&mut self.encoded, encoded)?;
        self.count += 1;
        Ok(())
    }

    /// A tagged command of the cell itself. It must be harmless to execute it twice.
    pub(crate) fn of_tagged(command: &impl Tagged) -> Result<Self, BatchError> {
        let mut requests = Self { count: 1, ..Self::default() };
        append_to_run(
            &mut requests.encoded,
            &encode_tagged(&Identity::Anonymous, command, &Conditions::NONE)?,
        )?;
        Ok(requests)
    }

    /// Records the spans of one of the requests, until it is applied, as children of this span.
    pub fn trace(&mut self, context: TraceContext) {
        self.traced.add(context);
    }

    /// The number of requests.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Their size in bytes.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Makes them ready for [`Cell::submit`](crate::Cell::submit).
    pub fn submission(self, deadline: Instant, done: Done) -> Submission {
        self.submission_to(deadline, Box::new(|responses| done(responses.map(Outcomes::from))))
    }

    pub(crate) fn submission_to(self, deadline: Instant, done: Respond) -> Submission {
        use bramah_machine::planted;
        Submission {
            requests: self.encoded.into(),
            count: self.count,
            retriable: self.retriable || planted::is(planted::Bug::KeylessRepeated),
            only_if_leading: false,
            internal: false,
            submitted: Instant::now(),
            deadline,
            tried_before: false,
            traced: self.traced,
            done,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    fn ended(end: impl FnOnce(Submission)) -> Result<Outcomes, ProposeError> {
        let result = Arc::new(Mutex::new(None));
        let sink = Arc::clone(&result);
        let done = Box::new(move |outcomes| *sink.lock().expect("nobody panics") = Some(outcomes));
        end(Requests::default().submission(Instant::now(), done));
        let ended = result.lock().expect("nobody panics").take();
        ended.expect("it was ended")
    }

    /// Guarantee S-6: what an earlier try may have done is never said to be certainly not done.
    #[test]
    fn a_retried_submission_is_never_certainly_undone() {
        let fresh = ended(|submission| submission.fail(ProposeError::NotLeader));
        assert!(!fresh.expect_err("it failed").may_have_been_done());
        let retried = ended(|submission| submission.retried().fail(ProposeError::NotLeader));
        let error = retried.expect_err("it failed");
        assert!(error.may_have_been_done(), "{error}");
        assert!(error.to_string().contains("earlier attempt"), "{error}");
        let outcomes = ended(|submission| submission.retried().succeed(Vec::new())).expect("it succeeded");
        assert!(outcomes.tried_before);
    }
}
