//! A call at an instance, which tells the balancer how it ends.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, ready};

use bramah_balance::{Call, Outcome, Time};

use super::endpoint::Endpoint;
use super::response_body::{ResponseBodyError, UpstreamBody};
use crate::leadership::gate::Gate;
use crate::worker::Worker;

/// A call at an instance. If it is dropped before its end, the client has given it up.
#[derive(Debug)]
pub(crate) struct ActiveCall {
    call: Option<Call>,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) worker: Arc<Worker>,
    pub(crate) gate: Gate,
    /// When the answer began. The latency of a call is the time until then.
    answered: Option<Time>,
}

impl ActiveCall {
    pub(crate) fn new(call: Call, endpoint: Arc<Endpoint>, worker: Arc<Worker>) -> Self {
        endpoint.counts_of(&worker).calls.fetch_add(1, Relaxed);
        ActiveCall { call: Some(call), gate: endpoint.gate(), endpoint, worker, answered: None }
    }

    /// Runs work for this call, unless that is cut. The gate is passed before anything is sent, and before a result counts.
    pub(crate) async fn unless_cut<T>(&mut self, mut work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let guarded = poll_fn(|cx| match ready!(self.gate.poll(cx)) {
            Ok(()) => work.as_mut().poll(cx).map(Some),
            Err(_) => Poll::Ready(None),
        });
        let done = guarded.await?;
        poll_fn(|cx| self.gate.poll(cx)).await.ok().map(|()| done)
    }

    /// The answer has begun.
    pub(crate) fn answered(&mut self) {
        let now = self.worker.clock().now();
        self.answered = Some(now);
        if let Some(call) = &self.call {
            self.endpoint.counts_of(&self.worker).latency.record(now.since(call.begun_at()));
        }
    }

    /// The answer is complete: ends the call, and keeps its connection for other requests.
    pub(crate) fn complete(self, body: &mut UpstreamBody, outcome: Outcome) {
        if let Some(connection) = body.release_connection() {
            self.endpoint.keep_connection(&self.worker, connection);
        }
        self.end(outcome);
    }

    /// The answer broke off.
    pub(crate) fn broken(self, error: &ResponseBodyError) {
        if error.is_caused_by_client() || matches!(error, ResponseBodyError::Cut) {
            return self.end(Outcome::Cancelled);
        }
        self.worker.counts().broken_answers.fetch_add(1, Relaxed);
        tracing::debug!(instance = %self.endpoint.id, address = %self.endpoint.address, fault = %error, "a response ended too early");
        self.end(Outcome::Failure);
    }

    /// Ends the call without an outcome, because it says nothing about the instance.
    pub(crate) fn forget(mut self) {
        drop(self.call.take());
    }

    /// The instance accepted no connection.
    pub(crate) fn unreachable(mut self) {
        self.endpoint.counts_of(&self.worker).failures.fetch_add(1, Relaxed);
        if let Some(call) = self.call.take() {
            call.end_unreachable(self.worker.clock().now());
        }
    }

    pub(crate) fn end(mut self, outcome: Outcome) {
        self.finish(outcome);
    }

    fn finish(&mut self, outcome: Outcome) {
        let Some(call) = self.call.take() else { return };
        if outcome == Outcome::Failure {
            self.endpoint.counts_of(&self.worker).failures.fetch_add(1, Relaxed);
        }
        let ended = self.answered.unwrap_or_else(|| self.worker.clock().now());
        call.end(ended, outcome);
    }
}

impl Drop for ActiveCall {
    fn drop(&mut self) {
        self.finish(Outcome::Cancelled);
    }
}
