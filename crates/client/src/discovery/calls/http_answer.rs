//! The body of an instance's answer. When it ends the call has ended, and its connection is free.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bramah_balance::Outcome;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use tonic::body::Body;

use super::connector::{BoxError, InFlight};
use super::http_pool::Pool;

/// A response body, which implements `http_body::Body`. Dropping it before its end closes the connection.
#[derive(Debug)]
pub struct HttpBody {
    incoming: Incoming,
    connection: Option<(SendRequest<Body>, Arc<Pool>)>,
    /// The call, and what its end says of the instance.
    call: Option<(InFlight, Outcome)>,
}

impl HttpBody {
    pub(super) fn new(incoming: Incoming, sender: SendRequest<Body>, pool: Arc<Pool>) -> Self {
        let mut body = Self { incoming, connection: Some((sender, pool)), call: None };
        body.check_end();
        body
    }

    pub(super) fn tracking(mut self, call: InFlight, failed: bool) -> Self {
        self.call = Some((call, if failed { Outcome::Failure } else { Outcome::Success }));
        self.check_end();
        self
    }

    fn check_end(&mut self) {
        if self.incoming.is_end_stream() {
            self.end();
        }
    }

    fn end(&mut self) {
        if let Some((sender, pool)) = self.connection.take() {
            pool.put_back(sender);
        }
        if let Some((call, outcome)) = self.call.take() {
            call.end(outcome);
        }
    }
}

impl http_body::Body for HttpBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.incoming).poll_frame(context));
        match &frame {
            None => self.end(),
            Some(Err(_)) => {
                self.connection = None;
                if let Some((call, _)) = self.call.take() {
                    call.end(Outcome::Failure);
                }
            }
            Some(Ok(_)) => self.check_end(),
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
