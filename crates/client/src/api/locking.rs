//! The lock of a handle's node (guarantees L-1 to L-6).

use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation as Op;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::read_on_handle::Verb as ReadVerb;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::client::OUTAGE_PAUSE;
use super::handle::Handle;
use super::sequencer::Sequencer;
use crate::embargo::Told;
use crate::error::Error;
use crate::session::lock_state::{LockPhase, LostReason, NextStep};
use crate::session::queue::TaskRequest;

/// The mode of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum LockMode {
    /// One handle holds the lock alone.
    #[default]
    Exclusive,
    /// Several handles hold the lock together.
    Shared,
}

/// The status of a lock, as far as the client knows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum LockStatus {
    /// The handle holds the lock: the session is known to be alive, and the cell has not reported the lock as
    /// lost. A notification that the node was deleted, or that an ACL change revoked access, may still be in
    /// transit. From cell version 6 on, nobody else gets the lock meanwhile.
    Held,
    /// The lease of the session has run out, so the lock may be lost. Do not rely on the lock until the status is
    /// `Held` again.
    InJeopardy,
    /// The lock is lost permanently.
    Lost(LostReason),
}

/// A caller who waits for the lock of a handle. If this is dropped before the caller has the lock, the wait ends. If
/// the lock still comes, it is released.
struct Waiter<'a> {
    handle: &'a Handle,
    has_lock: bool,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if !self.has_lock
            && let Some(operation) = self.handle.lock_state.remove_waiter()
        {
            self.handle.call_in_background(operation);
        }
    }
}

/// A request that a caller is making. If the caller goes away before the request is queued, another caller may make
/// it.
struct PendingRequest<'a> {
    handle: &'a Handle,
    number: u64,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.handle.lock_state.withdraw_request(self.number);
    }
}

impl Handle {
    fn call_in_background(&self, operation: Op) {
        // This fails only if the client is closed, and then so are its handles, and their locks are released.
        let _ = self.client.shared.queue.request(TaskRequest::Call((self.lock_state.clone(), operation)));
    }

    /// Acquires the lock, waiting without a timeout. Handles are granted the lock in request order. If you
    /// drop the future, the handle stays open, but cancels its wait or releases the lock (guarantees H-4,
    /// L-2).
    ///
    /// If the handle already holds the lock in this mode, this returns the same sequencer again.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::LockInUse`] if the handle holds the lock, or waits for
    /// it, in the other mode; [`Error::TooMany`] if the waiter limit is reached.
    pub async fn acquire(&self, mode: LockMode) -> Result<Sequencer, Error> {
        self.wait(mode, true).await
    }

    async fn wait(&self, mode: LockMode, outlasts_outages: bool) -> Result<Sequencer, Error> {
        self.take(mode, true, outlasts_outages).await
    }

    /// Acquires the lock without waiting. Returns `None` if the lock is not available, or if this handle is
    /// already waiting for it.
    ///
    /// # Errors
    /// The errors of [`Handle::acquire`].
    pub async fn try_acquire(&self, mode: LockMode) -> Result<Option<Sequencer>, Error> {
        match self.take(mode, false, false).await {
            Err(Error::LockHeld { .. }) => Ok(None),
            taken => taken.map(Some),
        }
    }

    /// Like [`Handle::acquire`], with a timeout. If the timeout expires, this cancels the wait and returns
    /// `None`.
    ///
    /// # Errors
    /// The errors of [`Handle::acquire`].
    pub async fn acquire_within(&self, mode: LockMode, limit: Duration) -> Result<Option<Sequencer>, Error> {
        let acquiring = async { timeout(limit, self.wait(mode, false)).await };
        match self.client.runtime().run(acquiring).await {
            Ok(acquired) => acquired.map(Some),
            Err(_) => Ok(None),
        }
    }

    /// The error of a wait that has run out.
    pub(crate) fn not_in_time(&self) -> Error {
        let why = self.lock_state.now().embargo.and_then(Told::text).map(|why| format!(": it is {why}"));
        let message =
            format!("the lock of {} could not be acquired in time{}", self.path(), why.unwrap_or_default());
        Error::LockHeld { message }
    }

    /// Without `wait`, it fails with [`Error::LockHeld`] unless the lock is free.
    pub(crate) async fn take(
        &self,
        mode: LockMode,
        wait: bool,
        outlasts_outages: bool,
    ) -> Result<Sequencer, Error> {
        let shared = mode == LockMode::Shared;
        self.lock_state.check()?;
        self.lock_state.add_waiter(shared)?;
        let mut waiter = Waiter { handle: self, has_lock: false };
        let mut changes = self.lock_state.changes();
        loop {
            // Before the state is read, so that every later change wakes the caller.
            changes.mark_unchanged();
            self.lock_state.check()?;
            if self.lock_state.now().is_closing {
                return Err(Error::closed(false));
            }
            match self.lock_state.next_step(shared) {
                NextStep::Held(_) => {
                    if let Some((generation, shared)) = self.lock_state.take_lock() {
                        waiter.has_lock = true;
                        return Ok(self.held(generation, shared));
                    }
                }
                NextStep::Request(number) => match self.request_lock(number, shared, wait).await {
                    // The caller still waits, so a request that has arrived keeps its place in the queue.
                    Err(error) if outlasts_outages && error.is_outage() => {
                        self.client.runtime().run(async { sleep(OUTAGE_PAUSE).await }).await;
                    }
                    requested => requested?,
                },
                NextStep::Wait if wait || self.lock_state.now().phase == LockPhase::Leaving => {
                    // This cannot fail, because the sender is part of the lock state.
                    let _ = changes.changed().await;
                }
                NextStep::Wait => return Err(self.not_in_time()),
            }
        }
    }

    async fn request_lock(&self, number: u64, shared: bool, wait: bool) -> Result<(), Error> {
        let _pending = PendingRequest { handle: self, number };
        let acquire = v1::Acquire { handle: self.lock_state.handle, shared, wait };
        // The session's task has taken the answer over into the lock state.
        self.call(Op::Acquire(acquire)).await.map(drop)
    }

    /// Releases the lock, which then goes to the next waiter. It is released even if you drop the future, or
    /// if no response comes.
    ///
    /// # Errors
    /// [`Error::LockNotHeld`]; [`Error::DeadlineExceeded`] if no response arrived in time; the errors of
    /// [`Handle::contents`].
    pub async fn release(&self) -> Result<(), Error> {
        self.lock_state.check()?;
        let Some(operation) = self.lock_state.begin_release() else {
            let message = format!("handle {} does not hold the lock of {}", self.number(), self.path());
            return Err(Error::LockNotHeld { message });
        };
        self.call_in_background(operation);
        let mut changes = self.lock_state.changes();
        let left = changes.wait_for(|state| state.phase != LockPhase::Leaving || state.ended.is_some());
        let allowed = self.client.deadline();
        if self.client.runtime().run(async { timeout(allowed, left).await }).await.is_err() {
            let message = format!(
                "no answer to the release of {} within {} s; it continues in the background",
                self.path(),
                allowed.as_secs_f64()
            );
            return Err(Error::DeadlineExceeded { message, may_have_been_done: true });
        }
        match self.lock_state.check() {
            // A closing client has waited for this release, and now ends the session.
            Err(Error::Poisoned { .. } | Error::Closed { .. }) | Ok(()) => Ok(()),
            ended => ended,
        }
    }

    /// Asks the cell for the sequencer of the lock that this handle holds.
    ///
    /// # Errors
    /// [`Error::LockNotHeld`]; the errors of [`Handle::contents`].
    pub async fn get_sequencer(&self) -> Result<Sequencer, Error> {
        match self.read_call(ReadVerb::Sequencer(v1::GetSequencer {})).await? {
            Outcome::Sequencer(sequencer) => Ok(Sequencer { path: self.lock_name(), ..sequencer.into() }),
            _ => Err(Error::unexpected("get the sequencer")),
        }
    }

    /// Asks for a free permit of the semaphore on whose directory the handle is open.
    pub(crate) async fn free_permit(&self) -> Result<Option<u32>, Error> {
        match self.read_call(ReadVerb::Permit(v1::FindPermit {})).await? {
            Outcome::Permit(permit) => Ok(permit.number),
            _ => Err(Error::unexpected("find a permit")),
        }
    }

    /// Waits for something under a lock that the library holds for itself, and must give up when the client closes.
    pub(crate) async fn unless_closing<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let mut changes = self.lock_state.changes();
        tokio::select! {
            biased;
            _ = changes.wait_for(|state| state.is_closing) => Err(Error::closed(false)),
            done = wait => Ok(done),
        }
    }

    fn held(&self, generation: u64, shared: bool) -> Sequencer {
        let path = self.lock_name();
        let instance = self.instance();
        Sequencer { path, instance, generation, shared }
    }

    /// The status of the lock that this handle has acquired, as far as the client knows. This does not
    /// contact the cell.
    #[must_use]
    pub fn lock_status(&self) -> LockStatus {
        self.lock_state.note_user();
        let state = self.lock_state.now();
        if let Some(reason) = state.lost {
            return LockStatus::Lost(reason);
        }
        if !matches!(state.phase, LockPhase::Holding { .. }) {
            return LockStatus::Lost(LostReason::NotHeld);
        }
        let shared = &self.client.shared;
        let view = shared.view.lock();
        let until = view.lease_until.filter(|_| view.session == self.session());
        match (until, Instant::now()) {
            (Some(until), now) if now < until => LockStatus::Held,
            (Some(until), now) if now < until + shared.settings.grace => LockStatus::InJeopardy,
            _ => LockStatus::Lost(LostReason::SessionExpired),
        }
    }

    /// Waits until the status is no longer [`LockStatus::Held`].
    pub(crate) async fn untrusted(&self) {
        while self.lock_status() == LockStatus::Held {
            let until = self.client.shared.view.lock().lease_until.unwrap_or_else(Instant::now);
            tokio::select! {
                () = self.client.runtime().run(async { sleep_until(until).await }) => {}
                _ = self.lost() => {}
            }
        }
    }

    /// Waits until the lock that this handle has acquired is lost, and returns the reason. It does not return when
    /// the application releases the lock.
    pub async fn lost(&self) -> LostReason {
        self.lock_state.note_user();
        let mut changes = self.lock_state.changes();
        let lost = changes.wait_for(|state| state.lost.is_some()).await;
        lost.ok().and_then(|state| state.lost.clone()).unwrap_or(LostReason::SessionExpired)
    }
}
