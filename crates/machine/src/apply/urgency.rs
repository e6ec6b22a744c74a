//! The requests that lose nothing if they wait for the next log entry (guarantee G-3).

use crate::command::{Acquire, Command, Request};
use crate::encoding::batch::decode_requests;
use crate::sessions::session::Identity;
use crate::state::State;

/// Larger requests are something else, and are not worth decoding.
const MAX_BYTES: usize = 96;

#[doc(hidden)]
impl State {
    /// Whether an encoded sequence only joins the queue of a lock, behind a waiter that would get it first.
    pub fn only_queues(&self, count: usize, requests: &[u8]) -> bool {
        let queues = |request: &Request| match (&request.identity, &request.command) {
            (Identity::Session { session, .. }, Command::Acquire(Acquire { handle, wait: true, .. })) => {
                self.handle(*session, *handle).is_some_and(|it| self.holders_and_waiters(it.instance).1 > 0)
            }
            _ => false,
        };
        requests.len() <= MAX_BYTES
            && self.waiter_count() > 0
            && decode_requests(count, requests).is_ok_and(|requests| requests.iter().all(queues))
    }
}
