//! A barrier that threads may leave, so that one client's failure does not block the others.

use std::sync::{Condvar, Mutex, PoisonError};

use anyhow::{Result, anyhow};

use crate::processes::lock;

#[derive(Default)]
pub(super) struct Rendezvous {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    members: usize,
    arrived: usize,
    round: u64,
    /// Why the action of the last round failed.
    failure: Option<String>,
}

/// The others wait for a member until it is dropped.
pub(super) struct Member<'a>(&'a Rendezvous);

impl Rendezvous {
    pub(super) fn join(&self) -> Member<'_> {
        lock(&self.state).members += 1;
        Member(self)
    }
}

impl Member<'_> {
    /// Waits for all members. One of them then performs its action, and all get the result.
    pub(super) fn meet(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut state = lock(&self.0.state);
        state.arrived += 1;
        let round = state.round;
        let waited =
            self.0.changed.wait_while(state, |state| state.round == round && state.arrived < state.members);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        if state.round == round {
            (state.round, state.arrived) = (round + 1, 0);
            state.failure = action().err().map(|error| format!("{error:#}"));
            self.0.changed.notify_all();
        }
        state.failure.clone().map_or(Ok(()), |failure| Err(anyhow!(failure)))
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).members -= 1;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn each_round_has_one_action_whose_result_all_remaining_members_get() {
        let (rendezvous, actions) = (Rendezvous::default(), &AtomicU32::new(0));
        std::thread::scope(|scope| {
            for (rounds, member) in [0, 2, 5, 5].map(|rounds| (rounds, rendezvous.join())) {
                scope.spawn(move || {
                    for round in 0..rounds {
                        let result = member.meet(|| Err(anyhow!(actions.fetch_add(1, Ordering::Relaxed))));
                        assert_eq!(result.unwrap_err().to_string(), round.to_string());
                    }
                });
            }
        });
    }
}
