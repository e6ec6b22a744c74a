//! The open handles of the present session. The session's task and the public types share them.

use std::collections::HashMap;
use std::sync::Arc;

use bramah_wire::v1;
use bramah_wire::v1::handle_state::Place;
use parking_lot::Mutex;

use super::lock_state::{Ended, FollowUp, LockPhase, LockState, LostReason};

/// The open handles, by number.
#[derive(Default)]
pub(crate) struct Handles(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// 0: no session.
    session: u64,
    open: HashMap<u64, Arc<LockState>>,
    /// How the previous session ended.
    end: Option<Ended>,
    /// How often the loss of a lock may have gone unnoticed, because its handle was not in the table yet.
    misses: u64,
    is_closing: bool,
}

impl Handles {
    /// To be called when a session opens. It may be the previous one on a new connection.
    pub(crate) fn session_opened(&self, session: u64) {
        let mut table = self.0.lock();
        table.session = session;
        table.misses += 1;
        table.open.values().for_each(|lock_state| lock_state.reconnected());
    }

    /// To be called when the cell is about to say again which handles hold their locks, or wait for them.
    pub(crate) fn unconfirmed(&self) {
        let mut table = self.0.lock();
        table.misses += 1;
        table.open.values().for_each(|lock_state| lock_state.reconnected());
    }

    /// To be called when the session is over. That ends its handles for ever (guarantee H-6).
    pub(crate) fn session_over(&self, end: &Ended) {
        let mut table = self.0.lock();
        table.session = 0;
        table.end = Some(end.clone());
        table
            .open
            .drain()
            .for_each(|(_, lock_state)| lock_state.end(end.clone(), LostReason::SessionExpired));
    }

    /// To be called when the client begins to close. Returns the open handles.
    pub(crate) fn distrust(&self) -> Vec<Arc<LockState>> {
        let mut table = self.0.lock();
        table.is_closing = true;
        table.open.values().inspect(|lock_state| lock_state.distrust()).cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().open.is_empty()
    }

    pub(crate) fn hold_a_lock(&self) -> bool {
        self.0.lock().open.values().any(|it| matches!(it.now().phase, LockPhase::Holding { .. }))
    }

    /// A lock that comes with a new handle can be trusted only if this has not changed since the handle was asked for.
    pub(crate) fn misses(&self) -> u64 {
        self.0.lock().misses
    }

    /// Adds a handle, and returns [`Handles::misses`]. Its session may already be over.
    pub(crate) fn open(&self, lock_state: &Arc<LockState>) -> u64 {
        let mut table = self.0.lock();
        if table.is_closing {
            lock_state.distrust();
        }
        if table.session == lock_state.session {
            // A cell that was rolled back gives a number out again, and the earlier handle would never hear of its loss.
            if let Some(earlier) = table.open.insert(lock_state.handle, lock_state.clone()) {
                earlier
                    .end(Ended::SessionExpired("the cell was rolled back".to_owned()), LostReason::NotHeld);
            }
            return table.misses;
        }
        let over = || Ended::SessionExpired(format!("session {} has ended", lock_state.session));
        let end = table.end.clone().unwrap_or_else(over);
        lock_state.end(end, LostReason::SessionExpired);
        table.misses
    }

    /// Removes a handle that is being closed. Returns `false` if it was closed before, or if its session is over.
    pub(crate) fn close(&self, lock_state: &LockState) -> bool {
        lock_state.set_user(None);
        let mut table = self.0.lock();
        let is_open =
            table.open.get(&lock_state.handle).is_some_and(|open| std::ptr::eq(&**open, lock_state));
        is_open && table.open.remove(&lock_state.handle).is_some()
    }

    /// The handles in the first report of a connection that this client has closed. A cell that was rolled back has them again.
    pub(crate) fn closed_among(&self, states: &[v1::HandleState]) -> Vec<u64> {
        let table = self.0.lock();
        states.iter().map(|state| state.handle).filter(|handle| !table.open.contains_key(handle)).collect()
    }

    /// Takes the lock states that the cell reports.
    pub(crate) fn reported(&self, states: Vec<v1::HandleState>) -> Vec<FollowUp> {
        let mut table = self.0.lock();
        let is_missed = |state: &v1::HandleState| {
            matches!(state.place(), Place::Lost | Place::Closed) && !table.open.contains_key(&state.handle)
        };
        table.misses += u64::from(states.iter().any(is_missed));
        let follow_ups = states.into_iter().filter_map(|state| {
            let lock_state = table.open.get(&state.handle)?;
            Some((lock_state.clone(), lock_state.reported(state)?))
        });
        follow_ups.collect()
    }

    /// Asks the cell about those handles whose state it has not reported on the new connection.
    pub(crate) fn verify(&self) -> Vec<FollowUp> {
        let table = self.0.lock();
        table
            .open
            .values()
            .filter_map(|lock_state| Some((lock_state.clone(), lock_state.verify()?)))
            .collect()
    }
}
