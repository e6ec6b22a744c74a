//! The state of a handle's lock, as this client knows it. This module does no I/O and has no clock.
//!
//! The session's task reports each answer and each message of the cell here, in the order in which they came. The
//! public types report who waits for the lock. If the handle holds the lock, or waits for it, and nobody wants it,
//! the client releases it: the method that finds this out returns the call to make, as a [`FollowUp`].
//!
//! ```text
//!              a caller wants it                  the handle has it
//!   ┌──────┐ ───── Acquire ──────▶ ┌───────────┐ ─────────────────────▶ ┌─────────┐
//!   │ Idle │                       │ Requested │                        │ Holding │
//!   └──────┘ ◀───── refused ────── └───────────┘      ┌── granted ────▶ └─────────┘
//!       ▲                                │            │                      │
//!       │                   it must wait │      ┌─────────┐                  │
//!       │                                └────▶ │ Waiting │                  │
//!       │                                       └─────────┘                  │
//!       │                          nobody waits │                            │ released,
//!       │                         CancelAcquire │                            │ or nobody wants it
//!       │                                       ▼                            │ Release
//!       │           the handle has left   ┌─────────┐                        │
//!       └──────────────────────────────── │ Leaving │ ◀──────────────────────┘
//!                                         └─────────┘
//! ```
//!
//! | phase | what happens | next phase | call to the cell |
//! |---|---|---|---|
//! | none | the call that opens the handle acquires the lock | `Holding` | |
//! | `Idle` | a caller wants the lock | `Requested` | `Acquire` |
//! | `Idle` | the cell says that the handle holds the lock, or waits for it, though nobody wants it | `Leaving` | `Release` or `CancelAcquire` |
//! | `Requested` | answer: the handle holds the lock | `Holding` | |
//! | `Requested` | answer: the handle waits for the lock | `Waiting` | |
//! | `Requested` | the cell refuses, or the caller gives up before the request is queued | `Idle` | |
//! | `Requested` | the request fails, and may have been executed | `Leaving` | `CancelAcquire` |
//! | `Requested`, `Waiting` | the cell says that it has granted the lock | `Holding` | |
//! | `Requested` | the cell says so, but the message may be outdated (see below) | `Requested` | `Acquire` once more, if the answer is that the handle waits |
//! | `Waiting` | the cell says so, but the message may be outdated | `Requested` | `Acquire`, once more |
//! | `Waiting` | the last caller stops waiting | `Leaving` | `CancelAcquire` |
//! | `Holding` | the application releases the lock, or nobody has taken it | `Leaving` | `Release` |
//! | `Holding` | the cell says that the handle does not hold the lock | `Idle`, lost | `Release`, to confirm a deletion or an ACL change |
//! | `Leaving` | answer: the handle no longer holds the lock, and does not wait for it | `Idle` | |
//! | `Leaving` | answer to `CancelAcquire`: the lock was granted before | `Holding` | `Release`, if nobody wants it |
//! | any | the session expires, the node is deleted, or the cell closes the handle | `Idle`, for ever | the same |
//!
//! Two kinds of messages may be outdated:
//!
//! * The message that the cell has granted the lock may be older than the newest answer. It counts only if its lock
//!   generation is newer than every generation that this handle has released. The last released generation may come
//!   again, because a shared lock keeps its generation while others hold it. In that case the client asks the cell
//!   again.
//! * After a lost connection the cell may repeat an answer that it has stored, and the lock may have changed since.
//!   So the phase is `unconfirmed` until the cell reports it on the new connection, or answers a new call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_wire::v1;
use bramah_wire::v1::handle_state::Place;
use bramah_wire::v1::operation::Operation as Op;
use bramah_wire::v1::outcome::Outcome;
use tokio::sync::watch;

use super::user::User;
use crate::embargo::Told;
use crate::error::Error;

/// A call that became necessary because of what the cell said, and the handle through which to make it.
pub(crate) type FollowUp = (Arc<LockState>, Op);

/// Why the application no longer holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LostReason {
    /// The session expired, and with it all its handles.
    SessionExpired,
    /// The node was deleted.
    NodeDeleted,
    /// The cell closed the handle, because an ACL change no longer allows it (guarantee A-3).
    HandleClosed,
    /// The cell reports that the handle does not hold the lock.
    NotHeld,
}

/// What the handle does with its lock at the moment. The table at the top of this file lists the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockPhase {
    /// The handle neither holds the lock nor waits for it.
    Idle,
    /// The client has asked for the lock, and has no answer yet.
    Requested {
        /// The cell reported that it granted the lock, and that message may be outdated.
        possibly_granted: bool,
    },
    /// The handle waits in the lock's queue.
    Waiting,
    Holding {
        generation: u64,
    },
    /// The client is releasing the lock, or cancelling the wait.
    Leaving,
}

/// Why no call through the handle can succeed any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    SessionExpired(String),
    NodeDeleted,
    /// The cell closed the handle.
    Revoked,
    /// The client was closed.
    ClientClosed,
}

#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) phase: LockPhase,
    /// The mode in which `phase` requests, holds or releases the lock.
    shared: bool,
    /// How many callers wait for the lock through this handle, and in which mode.
    waiters: usize,
    waiters_shared: bool,
    /// How many requests this handle has made, so that a caller who gives up withdraws only its own.
    requests: u64,
    /// The application holds the lock, and releases it itself.
    taken: bool,
    /// Who may be working under the lock.
    pub(crate) user: Option<User>,
    /// The client is closing, so the application gets the lock no more.
    pub(crate) is_closing: bool,
    /// The newest lock generation that this handle has released.
    released: u64,
    /// The cell has not confirmed `phase` on the current connection. An answer may be one that the cell had stored
    /// before.
    unconfirmed: bool,
    pub(crate) poisoned: bool,
    pub(crate) ended: Option<Ended>,
    pub(crate) lost: Option<LostReason>,
    /// The embargo for which the handle waits.
    pub(crate) embargo: Option<Told>,
}

/// What a caller who wants the lock has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// Ask the cell. This is the number of the request.
    Request(u64),
    Wait,
    /// The handle holds the lock. This is the lock's generation.
    Held(u64),
}

/// A handle of a session, and the state of its lock.
#[derive(Debug)]
pub(crate) struct LockState {
    pub(crate) session: u64,
    pub(crate) handle: u64,
    pub(crate) path: String,
    pub(crate) instance: u64,
    /// A lock that was taken away is not released, so it passes on only when the handle is closed.
    pub(crate) confirms_on_close: bool,
    state: watch::Sender<State>,
    /// The request of [`NextStep::Request`] is in the task's queue.
    queued: AtomicBool,
}

impl LockState {
    pub(crate) fn new(session: u64, handle: u64, path: String, instance: u64) -> Self {
        let state = State {
            phase: LockPhase::Idle,
            shared: false,
            waiters: 0,
            waiters_shared: false,
            requests: 0,
            taken: false,
            user: None,
            is_closing: false,
            released: 0,
            unconfirmed: false,
            poisoned: false,
            ended: None,
            lost: None,
            embargo: None,
        };
        Self {
            session,
            handle,
            path,
            instance,
            confirms_on_close: false,
            state: watch::Sender::new(state),
            queued: AtomicBool::new(false),
        }
    }

    pub(crate) fn now(&self) -> State {
        self.state.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Notifies the watchers of the state only of changes that they can see. Otherwise a watcher that changes nothing
    /// else would wake itself.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_if_modified(|state| {
            let before = state.observable();
            result = Some(change(state));
            state.observable() != before
        });
        // `send_if_modified` always calls the closure.
        result.unwrap_or_else(|| unreachable!("a state was not changed"))
    }

    /// Fails if no call through the handle can succeed.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let state = self.state.borrow();
        let handle = self.handle;
        let path = &self.path;
        match &state.ended {
            Some(Ended::SessionExpired(message)) => {
                let message =
                    format!("{message}; handle {handle} on {path} ended with its session: open another one");
                return Err(Error::SessionExpired { message, may_have_been_done: false });
            }
            Some(Ended::NodeDeleted) => {
                let message = format!(
                    "{path} was deleted while handle {handle} was open on it: if a new node has this name, open that one"
                );
                return Err(Error::NodeDeleted { message });
            }
            Some(Ended::Revoked) => {
                let message = format!(
                    "the cell closed handle {handle} on {path}: the ACL of the node no longer allows it, or the node was switched to another cell"
                );
                return Err(Error::UnknownHandle { message });
            }
            Some(Ended::ClientClosed) => return Err(Error::closed(false)),
            None => {}
        }
        if state.poisoned {
            return Err(self.poisoned());
        }
        Ok(())
    }

    pub(crate) fn poisoned(&self) -> Error {
        let message =
            format!("handle {} on {} was poisoned: close it and open another one", self.handle, self.path);
        Error::Poisoned { message }
    }

    pub(crate) fn poison(&self) {
        self.change(|state| state.poisoned = true);
    }

    // Called by the public types.

    /// Notes that the calling task knows of the lock, and so may work under it.
    pub(crate) fn note_user(&self) {
        self.change(|state| state.user = state.user.map(|user| user.and(User::current())));
    }

    pub(crate) fn set_user(&self, user: Option<User>) {
        self.change(|state| state.user = user);
    }

    /// The client is closing. The lock counts as lost, but stays with the session.
    pub(crate) fn distrust(&self) {
        self.change(|state| {
            state.is_closing = true;
            if state.taken {
                state.lost.get_or_insert(LostReason::SessionExpired);
            }
        });
    }

    /// The call that opened the handle has acquired its lock for the application.
    pub(crate) fn opened_holding(&self, generation: u64, shared: bool) {
        self.change(|state| {
            (state.phase, state.shared, state.taken) = (LockPhase::Holding { generation }, shared, true)
        });
    }

    /// A caller begins to wait for the lock, until [`LockState::remove_waiter`] or [`LockState::take_lock`].
    pub(crate) fn add_waiter(&self, shared: bool) -> Result<(), Error> {
        self.change(|state| {
            let other = state.waiters > 0 && state.waiters_shared != shared;
            if other || (state.taken && state.shared != shared) {
                let message = format!(
                    "handle {} holds or waits for the lock of {} in the other mode: release it first",
                    self.handle, self.path
                );
                return Err(Error::LockInUse { message });
            }
            state.waiters_shared = shared;
            state.waiters += 1;
            Ok(())
        })
    }

    /// What a caller who wants the lock does next. Only one caller at a time asks the cell.
    pub(crate) fn next_step(&self, shared: bool) -> NextStep {
        self.change(|state| match state.phase {
            LockPhase::Idle => {
                state.shared = shared;
                state.begin_request();
                self.queued.store(false, Ordering::Relaxed);
                NextStep::Request(state.requests)
            }
            LockPhase::Holding { generation } if state.shared == shared => NextStep::Held(generation),
            // If the handle holds the lock in the other mode and nobody wants that any more, it is released first.
            _ => NextStep::Wait,
        })
    }

    /// To be called when the request is in the task's queue. The task will report the answer.
    pub(crate) fn request_queued(&self, operation: &v1::Operation) {
        if matches!(operation.operation, Some(Op::Acquire(_))) {
            self.queued.store(true, Ordering::Relaxed);
        }
    }

    /// To be called when the caller that was to ask the cell has given up. If its request was never queued, another
    /// caller may ask.
    pub(crate) fn withdraw_request(&self, request: u64) {
        self.change(|state| {
            let open = matches!(state.phase, LockPhase::Requested { .. }) && state.requests == request;
            if open && !self.queued.load(Ordering::Relaxed) {
                state.phase = LockPhase::Idle;
            }
        });
    }

    /// Gives the lock to a waiting caller: its generation, and whether it is shared. None: the lock was lost in the
    /// meantime, and the caller still waits.
    pub(crate) fn take_lock(&self) -> Option<(u64, bool)> {
        self.change(|state| {
            let LockPhase::Holding { generation } = state.phase else { return None };
            if state.shared != state.waiters_shared || state.is_closing {
                return None;
            }
            state.waiters -= 1;
            (state.taken, state.lost) = (true, None);
            state.user = Some(state.user.map_or(User::current(), |user| user.and(User::current())));
            Some((generation, state.shared))
        })
    }

    /// To be called when a caller stops waiting for the lock.
    pub(crate) fn remove_waiter(&self) -> Option<Op> {
        self.change(|state| {
            state.waiters -= 1;
            self.release_unwanted(state)
        })
    }

    /// Releases the lock for the application, if the handle holds it.
    pub(crate) fn begin_release(&self) -> Option<Op> {
        self.change(|state| {
            let LockPhase::Holding { generation } = state.phase else { return None };
            state.leave(generation);
            Some(self.release())
        })
    }

    // Called by the session's task.

    /// Takes the cell's answer to a call through this handle.
    pub(crate) fn answered(&self, operation: &v1::Operation, answer: &Result<Outcome, Error>) -> Option<Op> {
        match &operation.operation {
            Some(Op::Acquire(_)) => self.change(|state| self.acquired(state, answer)),
            Some(Op::CancelAcquire(_)) => self.change(|state| self.cancelled(state, answer)),
            Some(Op::Release(_)) => {
                self.change(|state| state.become_idle());
                None
            }
            Some(Op::ReadOnHandle(v1::ReadOnHandle {
                verb: Some(v1::read_on_handle::Verb::Sequencer(_)),
                ..
            })) => self.verified(answer),
            _ => None,
        }
    }

    fn acquired(&self, state: &mut State, answer: &Result<Outcome, Error>) -> Option<Op> {
        let LockPhase::Requested { possibly_granted } = state.phase else {
            return self.release_unwanted(state);
        };
        match handle_state_in(answer).inspect(|reported| self.note_embargo(state, reported)) {
            Ok(reported) => match reported.place() {
                Place::Holding | Place::Waiting if state.unconfirmed => {
                    return Some(self.request_current_state(state));
                }
                Place::Holding => state.hold(&reported),
                // The handle may hold the lock by now. If so, the cell says it in the answer to another request.
                Place::Waiting if possibly_granted => return Some(self.request_again(state)),
                Place::Waiting => state.phase = LockPhase::Waiting,
                _ => state.phase = LockPhase::Idle,
            },
            Err(error) if error.may_have_been_done() => {
                state.phase = LockPhase::Leaving;
                return Some(self.cancel());
            }
            Err(_) => state.phase = LockPhase::Idle,
        }
        self.release_unwanted(state)
    }

    fn note_embargo(&self, state: &mut State, reported: &v1::HandleState) {
        state.embargo = reported.embargo.map(|embargo| Told(embargo, tokio::time::Instant::now()));
        if let Some(why) = state.embargo.and_then(Told::text) {
            tracing::warn!("the lock {} is {why}", self.path);
        }
    }

    fn cancelled(&self, state: &mut State, answer: &Result<Outcome, Error>) -> Option<Op> {
        match handle_state_in(answer) {
            Ok(reported) if reported.place() == Place::Holding => {
                if std::mem::take(&mut state.unconfirmed) {
                    return Some(self.cancel());
                }
                state.hold(&reported);
                self.release_unwanted(state)
            }
            _ => {
                state.become_idle();
                None
            }
        }
    }

    /// The cell may have stored the answer before the connection was lost, and the lock may have changed since. The
    /// answer to a call with a new number is current.
    fn request_current_state(&self, state: &mut State) -> Op {
        if state.is_wanted() {
            return self.request_again(state);
        }
        (state.phase, state.unconfirmed) = (LockPhase::Leaving, false);
        self.cancel()
    }

    /// Takes the answer to the call that [`LockState::verify`] made.
    fn verified(&self, answer: &Result<Outcome, Error>) -> Option<Op> {
        let lost = match answer {
            Err(Error::NodeDeleted { .. }) => LostReason::NodeDeleted,
            Err(Error::UnknownHandle { .. }) => LostReason::HandleClosed,
            Err(Error::LockNotHeld { .. }) => LostReason::NotHeld,
            Ok(_) => {
                self.change(|state| state.unconfirmed = false);
                return None;
            }
            Err(_) => return None,
        };
        let was_taken_away = lost != LostReason::NotHeld;
        let has_lost = self.state.send_if_modified(|state| {
            let holds = state.unconfirmed && matches!(state.phase, LockPhase::Holding { .. });
            if holds {
                state.lose(lost);
            }
            holds
        });
        (has_lost && was_taken_away && !self.confirms_on_close).then(|| self.release())
    }

    /// Takes a state that the cell reports on its own.
    pub(crate) fn reported(&self, reported: v1::HandleState) -> Option<Op> {
        self.change(|state| match reported.place() {
            Place::Holding => {
                if state.expects_nothing() && reported.lock_generation > state.released {
                    state.hold(&reported);
                }
                self.granted(state, reported.lock_generation, reported.shared)
                    .or_else(|| self.release_unwanted(state))
            }
            Place::Waiting => {
                self.note_embargo(state, &reported);
                state.unconfirmed &= state.phase != LockPhase::Waiting;
                if state.expects_nothing() {
                    state.phase = LockPhase::Waiting;
                }
                self.release_unwanted(state)
            }
            Place::Closed => self.taken_away(state, Ended::Revoked, LostReason::HandleClosed),
            Place::Lost => self.taken_away(state, Ended::NodeDeleted, LostReason::NodeDeleted),
            // This is the result of the handle's own call, and the answer to that call says the same.
            Place::Apart | Place::Unspecified => None,
        })
    }

    /// The lock goes to nobody else until the client has confirmed its loss (guarantee L-8).
    fn taken_away(&self, state: &mut State, ended: Ended, lost: LostReason) -> Option<Op> {
        let may_have_held = state.phase != LockPhase::Idle;
        state.end(ended, lost);
        (may_have_held && !self.confirms_on_close).then(|| self.release())
    }

    fn granted(&self, state: &mut State, generation: u64, shared: bool) -> Option<Op> {
        // A shared lock keeps its generation while others hold it, so a generation that this handle released may come
        // again.
        let was_released = generation == state.released;
        match state.phase {
            LockPhase::Holding { generation: held } if held == generation => state.unconfirmed = false,
            LockPhase::Requested { .. } | LockPhase::Waiting
                if generation < state.released || shared != state.shared => {}
            LockPhase::Requested { .. } if was_released => {
                state.phase = LockPhase::Requested { possibly_granted: true }
            }
            LockPhase::Waiting if was_released => return Some(self.request_again(state)),
            LockPhase::Requested { .. } | LockPhase::Waiting => {
                state.phase = LockPhase::Holding { generation };
                state.unconfirmed = false;
            }
            _ => {}
        }
        None
    }

    /// Asks for the lock again. If the handle already holds it, or waits for it, the answer says so.
    fn request_again(&self, state: &mut State) -> Op {
        state.begin_request();
        self.queued.store(true, Ordering::Relaxed);
        Op::Acquire(v1::Acquire { handle: self.handle, shared: state.shared, wait: true })
    }

    /// Releases a lock that nobody wants in this mode, or stops waiting for it.
    fn release_unwanted(&self, state: &mut State) -> Option<Op> {
        if state.is_wanted() {
            return None;
        }
        match state.phase {
            LockPhase::Waiting => {
                state.phase = LockPhase::Leaving;
                Some(self.cancel())
            }
            LockPhase::Holding { generation } => {
                state.leave(generation);
                Some(self.release())
            }
            _ => None,
        }
    }

    fn release(&self) -> Op {
        Op::Release(v1::Release { handle: self.handle })
    }

    fn cancel(&self) -> Op {
        Op::CancelAcquire(v1::CancelAcquire { handle: self.handle })
    }

    /// To be called when there is a new connection: the cell is about to report whether the handle holds its lock.
    pub(crate) fn reconnected(&self) {
        self.state.send_if_modified(|state| {
            state.unconfirmed = state.phase != LockPhase::Idle;
            false
        });
    }

    /// Asks the cell about the lock, if the cell has not reported it on the new connection.
    pub(crate) fn verify(&self) -> Option<Op> {
        if !self.state.borrow().unconfirmed {
            return None;
        }
        self.change(|state| match state.phase {
            LockPhase::Waiting => Some(self.request_again(state)),
            LockPhase::Holding { .. } => {
                let verb = Some(v1::read_on_handle::Verb::Sequencer(v1::GetSequencer {}));
                Some(Op::ReadOnHandle(v1::ReadOnHandle { handle: self.handle, verb }))
            }
            _ => None,
        })
    }

    pub(crate) fn end(&self, ended: Ended, lost: LostReason) {
        self.change(|state| state.end(ended, lost));
    }
}

impl State {
    /// The part of the state whose changes wake the watchers.
    fn observable(&self) -> (LockPhase, [bool; 5]) {
        (
            self.phase,
            [self.poisoned, self.is_closing, self.ended.is_some(), self.lost.is_some(), self.user.is_some()],
        )
    }

    fn is_wanted(&self) -> bool {
        self.taken || (self.waiters > 0 && self.waiters_shared == self.shared)
    }

    /// Nobody wants the lock through this handle. If the cell reports that the handle holds it, or waits for it, the
    /// client must release it.
    fn expects_nothing(&self) -> bool {
        self.phase == LockPhase::Idle && self.waiters == 0 && self.ended.is_none()
    }

    fn begin_request(&mut self) {
        (self.phase, self.unconfirmed) = (LockPhase::Requested { possibly_granted: false }, false);
        self.requests += 1;
    }

    fn hold(&mut self, reported: &v1::HandleState) {
        self.phase = LockPhase::Holding { generation: reported.lock_generation };
        self.shared = reported.shared;
    }

    fn leave(&mut self, generation: u64) {
        self.released = self.released.max(generation);
        self.phase = LockPhase::Leaving;
        (self.taken, self.user) = (false, None);
    }

    fn become_idle(&mut self) {
        self.phase = LockPhase::Idle;
        (self.taken, self.user) = (false, None);
    }

    fn lose(&mut self, reason: LostReason) {
        self.lost.get_or_insert(reason);
        self.become_idle();
    }

    fn end(&mut self, ended: Ended, lost: LostReason) {
        if self.ended.is_some() {
            return;
        }
        if matches!(self.phase, LockPhase::Holding { .. }) {
            self.lost.get_or_insert(lost);
        }
        self.become_idle();
        self.ended = Some(ended);
    }
}

/// The lock state that an answer reports.
fn handle_state_in(answer: &Result<Outcome, Error>) -> Result<v1::HandleState, Error> {
    match answer {
        Ok(Outcome::Lock(v1::LockState { state: Some(state), .. })) => Ok(*state),
        Ok(_) => Err(Error::unexpected("a call to a lock")),
        Err(error) => Err(error.clone()),
    }
}

#[cfg(test)]
mod tests;
