//! Calls that the task makes itself: it closes handles, and undoes operations whose callers have given up.

use std::collections::VecDeque;
use std::time::Duration;

use bramah_wire::limits::DEFAULT_DEADLINE;
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation as Op;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::session::calls::{Call, FOREVER, KeepTrying, Reply, has_effect};
use crate::session::lock_state::FollowUp;

/// Most handles closed by one call.
const MOST_CLOSED: usize = 1000;
/// How long the cell has, on a new connection, to report the lock states of the handles.
const VERIFY_AFTER: Duration = Duration::from_millis(500);

/// The task's own calls that wait for a free place.
#[derive(Default)]
pub(super) struct OwnCalls {
    /// Handles to close, each with the sender to drop when that is done.
    closes: Vec<(u64, Option<oneshot::Sender<()>>)>,
    follow_ups: VecDeque<FollowUp>,
    /// Calls that the cell refused for now, to be made again with a new number.
    retries: VecDeque<Call>,
    /// When to ask the cell about the handles whose lock state it did not report on a new connection.
    verify_at: Option<Instant>,
}

impl OwnCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.closes.is_empty() && self.follow_ups.is_empty() && self.retries.is_empty()
    }

    /// Closes a handle, then drops `closed`.
    pub(super) fn close(&mut self, handle: u64, closed: Option<oneshot::Sender<()>>) {
        self.closes.push((handle, closed));
    }

    pub(super) fn follow_up(&mut self, calls: impl IntoIterator<Item = FollowUp>) {
        self.follow_ups.extend(calls);
    }

    pub(super) fn retry(&mut self, calls: Vec<Call>) {
        self.retries.extend(calls);
    }

    /// To be called when there is a new connection. If there are handles, the cell reports their lock states on it.
    pub(super) fn connected(&mut self, has_handles: bool, now: Instant) {
        self.verify_at = has_handles.then_some(now + VERIFY_AFTER);
    }

    /// To be called when the cell has left out changes: the client asks about all handles that the cell does not
    /// report now.
    pub(super) fn verify_now(&mut self, now: Instant) {
        self.verify_at = Some(now);
    }

    pub(super) fn verify_at(&self) -> Option<Instant> {
        self.verify_at
    }

    /// Whether to ask the cell about the handles now. It returns `true` once.
    pub(super) fn must_verify(&mut self, now: Instant) -> bool {
        self.verify_at.take_if(|at| now >= *at).is_some()
    }

    /// The next call to make in `session`, the current one.
    pub(super) fn next(&mut self, session: u64, now: Instant) -> Option<Call> {
        if let Some(call) = self.retries.pop_front() {
            return Some(call);
        }
        let most = self.closes.len().min(MOST_CLOSED);
        let (handles, closed): (Vec<_>, Vec<_>) = self.closes.drain(..most).unzip();
        let (operation, lock_state, reply) = if handles.is_empty() {
            let (lock_state, operation) = self.follow_ups.pop_front()?;
            (operation, Some(lock_state), Reply::Nobody)
        } else {
            let closed = closed.into_iter().flatten().collect();
            (Op::CloseHandles(v1::CloseHandles { handles }), None, Reply::Waiters(closed))
        };
        let session = Some(lock_state.as_ref().map_or(session, |lock_state| lock_state.session));
        let has_effect = has_effect(&operation);
        let operation = v1::Operation { operation: Some(operation) };
        Some(Call {
            size: operation.encoded_len(),
            operation,
            has_effect,
            deadline: now + FOREVER,
            allowed: DEFAULT_DEADLINE,
            lock_state,
            session,
            keep_trying: KeepTrying::Always,
            trace: None,
            reply,
        })
    }

    /// To be called when the session is over, and with it all its handles.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
