//! `Acquire`, `CancelAcquire`, `Release` and `SetSequencer`: what a handle does with the lock of its node
//! (guarantees L-1 to L-4).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::cells::embargoes::{Locked, longest};
use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::names::id::HandleId;
use crate::names::principal::Right;
use crate::names::sequencer::Sequencer;
use crate::results::notice::Notice;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::results::rejection::Rejection;
use crate::results::reply::Reply;
use crate::results::response::Response;
use crate::sessions::handle::{Handle, Place};
use crate::sessions::lock::{MAX_WAITERS, ReleaseCause};
use crate::state::State;
use crate::tree::event::Event;

/// Acquires the lock of a node, or joins its queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Acquire {
    /// The handle that is to hold the lock.
    pub handle: HandleId,
    /// Share the lock with other handles that share it.
    pub shared: bool,
    /// Join the queue if the lock is not free. Otherwise the command is refused, and the holders are not
    /// notified. A handle that waits already keeps its place either way.
    pub wait: bool,
}

/// Leaves the queue. If the handle was given the lock before that, it keeps the lock, and the answer says so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CancelAcquire {
    /// The handle.
    pub handle: HandleId,
}

/// Releases a lock, which then goes to the next in the queue. For a lock that was lost, it is refused, but confirms the loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Release {
    /// The handle that holds the lock.
    pub handle: HandleId,
}

/// Ties a handle to a lock: operations through the handle fail once the sequencer of the lock is no longer
/// valid. This requires the right to read or to write the locked node, because the answer says whether the
/// lock is held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SetSequencer {
    /// The handle.
    pub handle: HandleId,
    /// The lock; `None` unties the handle.
    pub sequencer: Option<Sequencer>,
}

impl Definition for Acquire {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Handle(self.handle, Use::Change),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Response {
        let session = caller.session()?;
        let (handle, _) = state.through_handle(session, self.handle, Right::Write)?;
        let handle = handle.clone();
        let who = (session, self.handle);
        match handle.place {
            Place::Apart => self.acquire_or_wait(state, who, &handle, events),
            Place::Waiting { .. } if !self.wait && self.shared == state.is_shared(&handle) => {
                Err(state.lock_held(&handle))
            }
            // A caller repeats this command because it does not know the answer.
            _ if self.shared == state.is_shared(&handle) => Ok(state.explained_place(who, &handle)),
            _ => Err(Refusal::LockInUse { path: handle.path.clone(), handle: self.handle }.into()),
        }
    }
}

impl Acquire {
    fn acquire_or_wait(
        &self,
        state: &mut State,
        who: crate::sessions::lock::HandleKey,
        handle: &Handle,
        events: &mut Vec<Event>,
    ) -> Response {
        if let Some(notice) = state.notice_for(handle).filter(|it| it.embargo.refuses()) {
            return Err(Rejection::Withheld { path: handle.path.clone(), waiters: 0, notice });
        }
        if !state.try_acquire(who, handle, self.shared, events) {
            if !self.wait {
                return Err(state.lock_held(handle));
            }
            let (_, waiters) = state.holders_and_waiters(handle.instance);
            if waiters >= MAX_WAITERS as u64 {
                return Err(Refusal::TooManyWaiters { path: handle.path.clone(), waiters }.into());
            }
            state.enqueue(who, handle, self.shared, events);
        }
        Ok(state.explained_place(who, handle))
    }
}

impl Definition for CancelAcquire {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Lock(self.handle),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Outcome {
        let session = caller.session()?;
        let who = (session, self.handle);
        let handle = Arc::clone(state.handles.find(session, self.handle)?);
        state.check_alive(&handle, self.handle)?;
        if let Place::Waiting { .. } = handle.place {
            state.check_leaving(session, std::iter::once(self.handle))?;
            state.leave_lock(who, &handle, ReleaseCause::Voluntary, events);
        }
        Ok(state.place_of(who))
    }
}

impl Definition for Release {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Lock(self.handle),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, events, .. }: Context<'_>) -> Outcome {
        let session = caller.session()?;
        state.confirm_loss((session, self.handle), events);
        let handle = Arc::clone(state.handles.find(session, self.handle)?);
        if !matches!(handle.place, Place::Holding { .. }) {
            state.check_alive(&handle, self.handle)?;
            return Err(Refusal::LockNotHeld { path: handle.path.clone(), handle: self.handle });
        }
        state.check_leaving(session, std::iter::once(self.handle))?;
        state.leave_lock((session, self.handle), &handle, ReleaseCause::Voluntary, events);
        Ok(Answer::Done)
    }
}

impl Definition for SetSequencer {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(mut self, Context { state, caller, .. }: Context<'_>) -> Outcome {
        let session = caller.session()?;
        if let Some(sequencer) = &mut self.sequencer {
            let principal = state.principal_of(session)?;
            state.permissions_of_command(&principal).permit_fencing(&sequencer.path)?;
            state.check_sequencer(sequencer)?;
            sequencer.path = state.tree.own(sequencer.path.clone());
        }
        // No further checks, so that a handle whose lock was lost can be untied.
        state.check_alive(state.handles.find(session, self.handle)?, self.handle)?;
        if self.sequencer.is_some() {
            state.check_room_for_names(session)?;
        }
        if let Some(handle) = state.handles.table.get_mut(&(session, self.handle)).map(Arc::make_mut) {
            let before = handle.name_bytes();
            handle.sequencer = self.sequencer;
            state.sessions.count_handles(session, 0, handle.name_bytes() - before);
        }
        Ok(Answer::Done)
    }
}

impl State {
    /// Whether the lock that a handle holds or waits for is shared.
    fn is_shared(&self, handle: &Handle) -> bool {
        let lock = self.locks.table.get(&handle.instance);
        lock.is_some_and(|lock| match handle.place {
            Place::Waiting { ticket } => lock.waiters.get(&ticket).is_some_and(|waiter| waiter.shared),
            _ => lock.shared,
        })
    }

    pub(crate) fn holders_and_waiters(&self, instance: u64) -> (u64, u64) {
        let lock = self.locks.table.get(&instance);
        lock.map_or((0, 0), |lock| (lock.holders.len() as u64, lock.waiters.len() as u64))
    }

    fn notice_for(&self, handle: &Handle) -> Option<Box<Notice>> {
        longest(self.embargoes.on(Locked::Node(&handle.path))).map(|it| Box::new(self.notice(it.clone())))
    }

    fn lock_held(&self, handle: &Handle) -> Rejection {
        let path = handle.path.clone();
        let (holders, waiters) = self.holders_and_waiters(handle.instance);
        match self.notice_for(handle).filter(|it| holders == 0 && !it.embargo.refuses()) {
            Some(notice) => Rejection::Withheld { path, waiters, notice },
            None => Refusal::LockHeld { path, holders, waiters }.into(),
        }
    }

    /// Whether a handle holds its lock or waits, and the embargo for which it waits (guarantee L-10).
    fn explained_place(&self, who: crate::sessions::lock::HandleKey, handle: &Handle) -> Reply {
        match (self.place_of(who), self.notice_for(handle)) {
            (Answer::LockWaiting { waiters }, Some(notice)) => Reply::Withheld { waiters, notice },
            (answer, _) => Reply::Plain(answer),
        }
    }

    /// The relation of a handle to its lock, as an answer.
    fn place_of(&self, (session, id): crate::sessions::lock::HandleKey) -> Answer {
        let Some(handle) = self.handle(session, id) else { return Answer::LockApart };
        match handle.place {
            Place::Apart => Answer::LockApart,
            Place::Waiting { .. } => {
                Answer::LockWaiting { waiters: self.holders_and_waiters(handle.instance).1 }
            }
            Place::Holding { generation } => {
                Answer::LockAcquired { generation, shared: self.is_shared(handle) }
            }
        }
    }
}

#[cfg(test)]
mod tests;
