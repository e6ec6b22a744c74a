//! Keeps old states for listings, whose pages must all show the same state (guarantee N-7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::ViewPermit;
use bramah_machine::{SessionId, State};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::admission::Revocable;

/// How long a state is kept after its last use.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// Maximum number of kept states. Each keeps the nodes that have changed since, so there are few. The least
/// recently used one is dropped first.
const MAX_STATES: usize = 64;

/// Maximum number of states for one session. A client that begins listings without finishing them only loses
/// its own.
const MAX_STATES_PER_SESSION: usize = 4;

/// Maximum number of states for all callers without a session.
const MAX_STATES_WITHOUT_SESSION: usize = 16;

/// The kept states, by revision. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct PinnedStates(Arc<Mutex<Pins>>);

#[derive(Debug, Default)]
struct Pins {
    states: BTreeMap<u64, PinnedState>,
    /// Whether a task is running that drops expired states.
    is_cleaned_up: bool,
    /// Issues the permit of each state.
    permit: ViewPermit,
}

#[derive(Debug)]
struct PinnedState {
    state: Revocable<State>,
    last_used: Instant,
    /// The sessions that began a listing at this state; `None`: a caller without a session.
    users: BTreeSet<Option<SessionId>>,
}

impl PinnedStates {
    pub fn new(permit: ViewPermit) -> Self {
        Self(Arc::new(Mutex::new(Pins { permit, ..Pins::default() })))
    }

    /// Keeps a state for the next pages of a listing of a session, or of a caller without one.
    pub fn keep(&self, state: &State, session: Option<SessionId>) {
        let mut pins = self.0.lock();
        pins.drop_expired();
        pins.evict_for_session(session, state.revision());
        pins.evict(state.revision());
        let permit = pins.permit.renewed();
        let pin = || PinnedState {
            state: Revocable::new(state.without_keyspace(), permit),
            last_used: Instant::now(),
            users: BTreeSet::new(),
        };
        let pin = pins.states.entry(state.revision()).or_insert_with(pin);
        pin.last_used = Instant::now();
        pin.users.insert(session);
        if !std::mem::replace(&mut pins.is_cleaned_up, true) {
            tokio::spawn(self.clone().clean_up());
        }
    }

    /// The state of a revision, if it is still kept.
    pub fn at(&self, revision: u64) -> Option<State> {
        let mut pins = self.0.lock();
        pins.drop_expired();
        let pin = pins.states.get_mut(&revision)?;
        pin.last_used = Instant::now();
        pin.state.with(|state| state.clone()).ok()
    }

    /// Drops states even if nobody asks again, because they take memory.
    async fn clean_up(self) {
        loop {
            tokio::time::sleep(KEPT_FOR / 4).await;
            let mut pins = self.0.lock();
            pins.drop_expired();
            if pins.states.is_empty() {
                pins.is_cleaned_up = false;
                return;
            }
        }
    }
}

impl Pins {
    fn drop_expired(&mut self) {
        self.states.retain(|_, pin| pin.last_used.elapsed() < KEPT_FOR && pin.state.with(|_| ()).is_ok());
    }

    fn evict(&mut self, revision: u64) {
        if self.states.len() < MAX_STATES || self.states.contains_key(&revision) {
            return;
        }
        let oldest = self.states.iter().min_by_key(|(_, pin)| pin.last_used).map(|(revision, _)| *revision);
        oldest.map(|revision| self.states.remove(&revision));
    }

    /// States that other sessions use stay.
    fn evict_for_session(&mut self, session: Option<SessionId>, revision: u64) {
        let most = if session.is_some() { MAX_STATES_PER_SESSION } else { MAX_STATES_WITHOUT_SESSION };
        let own = || self.states.iter().filter(|(_, pin)| pin.users.contains(&session));
        if own().count() < most || own().any(|(own, _)| *own == revision) {
            return;
        }
        let oldest = own().min_by_key(|(_, pin)| pin.last_used).map(|(revision, _)| *revision);
        if let Some(revision) = oldest
            && let Some(pin) = self.states.get_mut(&revision)
        {
            pin.users.remove(&session);
            if pin.users.is_empty() {
                self.states.remove(&revision);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(revisions: u64) -> State {
        use bramah_machine::{Command, Identity, Increment, Moment, Path, Request};
        let mut state = State::new();
        for _ in 0..revisions {
            let path = Path::parse("/n").expect("a name");
            let increment = Increment { path, delta: 1, create: true, floor: None, ceiling: None };
            let request = Request { identity: Identity::Anonymous, command: Command::Increment(increment) };
            state.apply(request, Moment { time_ms: 1, term: 1 }, &mut Vec::new()).expect("it counts");
        }
        state
    }

    /// Guarantee N-7: a state is there for 30 s after its last page, then it is gone, and its memory with it.
    #[tokio::test(start_paused = true)]
    async fn states_are_kept_for_a_while() {
        let pinned = PinnedStates::default();
        pinned.keep(&state(3), None);
        for _ in 0..3 {
            tokio::time::advance(KEPT_FOR - Duration::from_millis(1)).await;
            assert_eq!(pinned.at(3).map(|state| state.revision()), Some(3));
        }
        assert!(pinned.at(2).is_none());
        tokio::time::sleep(2 * KEPT_FOR).await;
        assert!(pinned.0.lock().states.is_empty(), "dropped though nobody asked");
        pinned.keep(&state(4), None);
        assert!(pinned.at(4).is_some());
    }

    /// However many listings begin, a bounded number of states is kept: those asked for last.
    #[tokio::test(start_paused = true)]
    async fn few_states_are_kept() {
        let pinned = PinnedStates::default();
        for revision in 1..=MAX_STATES as u64 + 2 {
            pinned.keep(&state(revision), Some(SessionId(revision)));
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(pinned.at(1).is_some(), "it is in use");
        }
        assert_eq!(pinned.0.lock().states.len(), MAX_STATES);
        assert!(pinned.at(2).is_none() && pinned.at(3).is_none() && pinned.at(4).is_some());
    }

    /// Guarantee N-7: who begins many listings and ends none gives up its own, not those of others.
    #[tokio::test(start_paused = true)]
    async fn nobody_takes_the_states_of_others() {
        let pinned = PinnedStates::default();
        let (quiet, greedy) = (Some(SessionId(1)), Some(SessionId(2)));
        pinned.keep(&state(1), quiet);
        pinned.keep(&state(1), greedy);
        pinned.keep(&state(2), quiet);
        for revision in 3..=2 * MAX_STATES as u64 {
            tokio::time::advance(Duration::from_millis(1)).await;
            pinned.keep(&state(revision), if revision % 2 == 0 { greedy } else { None });
        }
        assert!(pinned.at(1).is_some() && pinned.at(2).is_some());
        let pins = pinned.0.lock().states.len();
        assert_eq!(pins, 2 + MAX_STATES_PER_SESSION + MAX_STATES_WITHOUT_SESSION);
    }
}
