//! Collects the requests that go to the cell together.

use bramah_cell::Requests;
use bramah_machine::{MAX_BATCH_REQUESTS, Request};

/// A submission takes further requests up to this size, so that several fit into one log entry. A larger request has one of
/// its own.
const SUBMISSION_BYTES: usize = 256 << 10;

/// Requests, each with what its answer needs.
pub struct Submission<Call> {
    pub requests: Requests,
    pub calls: Vec<Call>,
}

impl<Call> Default for Submission<Call> {
    fn default() -> Self {
        Self { requests: Requests::default(), calls: Vec::new() }
    }
}

impl<Call> Submission<Call> {
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether an encoded request may join the others.
    pub fn has_room(&self, encoded: &[u8]) -> bool {
        self.is_empty()
            || (self.requests.bytes() + encoded.len() <= SUBMISSION_BYTES
                && self.calls.len() < MAX_BATCH_REQUESTS)
    }

    /// Adds a request in the encoding of [`Request::encode_with`], and returns its place.
    pub fn push(&mut self, request: &Request, encoded: &[u8], call: Call) -> usize {
        self.requests.push_encoded(request, encoded).expect("encoding has checked the length");
        self.calls.push(call);
        self.calls.len() - 1
    }
}
