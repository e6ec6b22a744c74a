//! How the mirrors of this cell are doing, and which locks are withheld. Every replica can tell, because the leader records it in the state.

use std::collections::BTreeSet;

use bramah_machine::State;
use bramah_machine::internal::{FENCED, Follower, followers, notices};
use bramah_machine::mirror::Mirror;
use bramah_wire::mirrors::mirror_status::State as MirrorState;

/// The topic of warnings about mirrors.
pub const TOPIC: &str = "mirror";

/// A mirror that works is confirmed every second.
const MAX_AGE_MS: u64 = 30_000;

/// The present by two clocks. The time of day can be set back, and the cell's time stands still without a leader.
#[derive(Clone, Copy)]
pub struct Now {
    pub of_day_ms: u64,
    pub of_cell_ms: u64,
}

pub fn age_ms(mirror: &Mirror, now: Now) -> u64 {
    let of_cell =
        if mirror.confirmed_ms == 0 { 0 } else { now.of_cell_ms.saturating_sub(mirror.confirmed_ms) };
    now.of_day_ms.saturating_sub(mirror.current_ms).max(of_cell)
}

pub fn state_of(mirror: &Mirror, now: Now) -> MirrorState {
    match mirror.revision {
        _ if mirror.is_stopped => MirrorState::Stopped,
        _ if !mirror.trouble.is_empty() => MirrorState::Interrupted,
        None => MirrorState::Copying,
        Some(_) if age_ms(mirror, now) > MAX_AGE_MS => MirrorState::Interrupted,
        Some(_) => MirrorState::Following,
    }
}

/// Everybody may read warnings, so they contain no paths.
pub fn warnings(state: &State) -> BTreeSet<String> {
    let warning = |Mirror { cell, is_stopped, pause, .. }: &Mirror| match is_stopped {
        _ if pause.is_some() => {
            format!("a mirror of the cell {cell} is paused: `bramah mirror list` says why")
        }
        true => {
            format!("a mirror has stopped, because the cell {cell} was restored: see `bramah mirror list`")
        }
        false => format!("a mirror of the cell {cell} is not being updated: `bramah mirror list` says why"),
    };
    let fence = state.is_fenced().then(|| FENCED.to_owned());
    let rivals = state.rivals().into_iter().filter(|_| !state.is_fenced()).map(|cell| {
        format!(
            "the cell {cell} has taken over data that is still writable here: keep clients away, and run `bramah cell resume`"
        )
    });
    let unheard = followers(state).filter(|it| it.is_listed && it.is_unheard).map(|Follower { cell, .. }| {
        format!(
            "the cell {cell} mirrors this one, and has been silent since all replicas restarted: make sure that it has not taken \
             over; if it is gone, run `bramah cell remove {cell}`"
        )
    });
    let troubled = state.mirrors().filter(|mirror| !mirror.trouble.is_empty());
    troubled.map(warning).chain(fence).chain(rivals).chain(unheard).collect()
}

/// One for each embargo, unless they read alike (guarantee L-10).
pub fn about_locks(state: &State) -> BTreeSet<String> {
    notices(state)
        .iter()
        .map(|notice| format!("some locks are {notice}: `bramah lock ls` shows which"))
        .collect()
}

#[cfg(test)]
mod tests {
    use bramah_machine::mirror::Scope;

    use super::*;

    #[test]
    fn a_clock_that_was_set_back_makes_no_mirror_younger() {
        let mut mirror = Mirror::new(1, Scope::Keys("a".into()), "east".into(), Scope::Keys("a".into()), 2);
        (mirror.current_ms, mirror.confirmed_ms) = (9_000, 100);
        assert_eq!(age_ms(&mirror, Now { of_day_ms: 10, of_cell_ms: 600 }), 500);
    }
}
