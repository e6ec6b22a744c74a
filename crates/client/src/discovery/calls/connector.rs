//! What a balanced service must know about its protocol.

use std::time::Duration;

use bramah_balance::{Call, Outcome};
use tower::Service;

use super::clock::Clock;
use crate::discovery::registered::Registered;

/// An error of any kind.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to instances, and classifies the results of calls.
///
/// Only [`Connector::connect`] is required. By default, every response is a success, every error is a
/// failure, and a call that may have been sent is not retried.
pub trait Connector<Request>: Send + Sync + 'static {
    /// Sends requests to one instance.
    type Service: Service<Request, Response = Self::Response, Error = Self::Error, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static;
    /// The response to a request.
    type Response: Send + 'static;
    /// The error of a request.
    type Error: Into<BoxError> + Send + 'static;

    /// Connects to an instance. This is called for the instance's first call, and again when its service is
    /// [no longer alive](Connector::is_alive).
    fn connect(
        &self,
        instance: &Registered,
    ) -> impl Future<Output = Result<Self::Service, BoxError>> + Send + 'static;

    /// Whether the service can still be used. If not, the next call connects again.
    fn is_alive(&self, _service: &Self::Service) -> bool {
        true
    }

    /// A copy of the request for another attempt; `None` if it cannot be copied.
    fn copy(&self, _request: &Request) -> Option<Request> {
        None
    }

    /// Whether the request is safe to execute twice.
    fn may_repeat(&self, _request: &Request) -> bool {
        false
    }

    /// The request's key, for consistent hashing policies.
    fn key(&self, _request: &Request) -> Option<u64> {
        None
    }

    /// The caller's timeout for this request. `None` uses the deadline in the settings.
    fn allowed(&self, _request: &Request) -> Option<Duration> {
        None
    }

    /// Recovers the request from an error that shows it was not sent, so that it can go to another instance.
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

    /// Classifies a response as a success or a failure of the instance.
    fn judge(&self, _response: &Self::Response) -> Verdict {
        Verdict::Well
    }

    /// How long clients should wait before they retry after this failure. `None` means that they should not
    /// retry.
    fn pushback(&self, _response: &Self::Response) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// Passes the response on to the caller. The instance counts as busy until `call` is ended or dropped. If
    /// the response body is still streaming, store `call` in the body.
    fn finish(&self, response: Self::Response, call: InFlight) -> Self::Response {
        call.end(Outcome::Success);
        response
    }
}

/// What a response indicates about an instance's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Verdict {
    /// The instance works.
    Well,
    /// The instance has failed. Another one may succeed.
    Failed,
}

/// A call that an instance is processing. Dropping it means that the caller has given up.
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
