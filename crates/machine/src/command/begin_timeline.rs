//! `BeginTimeline`: the first entry of a process as the leader. It also notes a start of all replicas, for the cells and the etcd
//! that may have taken over meanwhile (guarantees E-3, M-4, V-7).

use serde::{Deserialize, Serialize};

use crate::cells::embargoes::RESTART_WAIT_MS;
use crate::cells::timeline::{RECENT_MS, Restart};
use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;

/// Begins a timeline, unless the state has it already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct BeginTimeline {
    /// A random number that is not 0.
    pub id: u64,
    /// All replicas may have been down, because the leader knows of none that has run since the last change.
    pub after_restart: bool,
}

impl Tagged for BeginTimeline {
    const TAG: u32 = 3;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for BeginTimeline {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 6,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        let revision = state.revision();
        // A leader proposes this again if it gets no answer. The copy must not begin the waits anew.
        if self.after_restart && !state.timelines.contains(self.id) {
            let wait_ms = if planted::is(Bug::RestartWaitsLong) { RECENT_MS } else { RESTART_WAIT_MS };
            state.await_holders(state.time_ms.saturating_add(wait_ms));
            state.doubt_fence_of_etcd();
            state.timelines.restart = Some(Restart {
                // A second restart may follow a rollback before the clients have returned. The earlier revision then still counts.
                revision: state.recent_restart().map_or(revision, |earlier| earlier.revision),
                newest_session: state.sessions.opened,
                until_ms: state.time_ms.saturating_add(RECENT_MS),
                is_rollback: state.rollback_delay().is_some(),
            });
            state.derive_embargoes();
        }
        state.timelines.begin(self.id, [revision, state.keyspace.store().revision().unsigned_abs()]);
        Ok(())
    }
}
