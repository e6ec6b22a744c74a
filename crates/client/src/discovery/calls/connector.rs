//! What a balanced service must know about its protocol.

use std::time::Duration;

use bramah_balance::{Call, Outcome};
use tower::Service;

use super::clock::Clock;
use crate::discovery::registered::Registered;

/// An error of any kind.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to instances, and judges the results of calls.
///
/// Only [`Connector::connect`] is required. By default each answer is a success, each error is a failure, and no call
/// is repeated that may have been sent.
pub trait Connector<Request>: Send + Sync + 'static {
    /// Sends requests to one instance.
    type Service: Service<Request, Response = Self::Response, Error = Self::Error, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static;
    /// The answer to a request.
    type Response: Send + 'static;
    /// The error of a request.
    type Error: Into<BoxError> + Send + 'static;

    /// Connects to an instance, when it gets its first call, and when its service is [not alive](Connector::is_alive)
    /// any more.
    fn connect(
        &self,
        instance: &Registered,
    ) -> impl Future<Output = Result<Self::Service, BoxError>> + Send + 'static;

    /// Whether the service can still be used. If not, the next call connects again.
    fn is_alive(&self, _service: &Self::Service) -> bool {
        true
    }

    /// A copy of the request for another try; `None` if it cannot be copied.
    fn copy(&self, _request: &Request) -> Option<Request> {
        None
    }

    /// Whether the caller allows that the request is done twice.
    fn may_repeat(&self, _request: &Request) -> bool {
        false
    }

    /// The key of the request, for policies that send the same key to the same instance.
    fn key(&self, _request: &Request) -> Option<u64> {
        None
    }

    /// The time limit of the caller; none: that of the settings.
    fn allowed(&self, _request: &Request) -> Option<Duration> {
        None
    }

    /// The request, if the error says that it was not sent. It can then go to another instance.
    ///
    /// # Errors
    /// The error itself, if the request may have been sent.
    fn unsent(&self, error: Self::Error) -> Result<Request, Self::Error> {
        Err(error)
    }

    /// Whether the error says that the instance did not begin to process the request, for example because it is
    /// shutting down. This does not count as a failure of the instance, and the request can go to another one.
    fn was_refused(&self, _error: &Self::Error) -> bool {
        false
    }

    /// What the answer says of the health of the instance.
    fn judge(&self, _response: &Self::Response) -> Verdict {
        Verdict::Well
    }

    /// How long clients should wait after this failure before they try again. `None`: they should not try again.
    fn pushback(&self, _response: &Self::Response) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// Passes the answer on. The instance counts as busy until `call` is ended or dropped. If the answer has a body
    /// that is still to come, keep `call` in it.
    fn finish(&self, response: Self::Response, call: InFlight) -> Self::Response {
        call.end(Outcome::Success);
        response
    }
}

/// What an answer says of the health of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The instance works.
    Well,
    /// The instance has failed. Another one may succeed.
    Failed,
}

/// A call that an instance is processing. Dropping this means that the caller has given up.
#[derive(Debug)]
pub struct InFlight {
    call: Option<Call>,
    clock: Clock,
}

impl InFlight {
    pub(super) fn new(call: Call, clock: Clock) -> Self {
        Self { call: Some(call), clock }
    }

    /// Ends the call.
    pub fn end(mut self, outcome: Outcome) {
        if let Some(call) = self.call.take() {
            call.end(self.clock.now(), outcome);
        }
    }

    /// The call was never made.
    pub(super) fn forget(mut self) {
        self.call.take();
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            call.end(self.clock.now(), Outcome::Cancelled);
        }
    }
}
