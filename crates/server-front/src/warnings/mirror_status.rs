//! How the mirrors of this cell are doing. Every replica can tell, because the leader records it in the state.

use std::collections::BTreeSet;

use bramah_machine::State;
use bramah_machine::internal::FENCED;
use bramah_machine::mirror::Mirror;
use bramah_wire::mirrors::mirror_status::State as MirrorState;

/// The topic of warnings about mirrors.
pub const TOPIC: &str = "mirror";

pub const ROLLED_BACK: &str = "another cell has seen changes that this cell has lost, so its disks were rolled back: \
    it grants no locks for two minutes after its start, until all former holders have given up";

const LONG_LEASES: &str = "etcd's locks wait until the longest lease that one has had is over, because they may have holders from before \
    a restore, a rollback or a promotion: if all of those have stopped, run `bramah cell resume --forget-leases`";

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
    let awaited = state.awaited_holders().into_iter().filter(|_| !state.is_fenced()).map(|cell| {
        format!("all replicas have restarted, and the locks in data that the cell {cell} mirrors or mounts wait to hear from it: if it is gone, run `bramah cell resume --force`")
    });
    state
        .mirrors()
        .filter(|mirror| !mirror.trouble.is_empty())
        .map(warning)
        .chain(fence)
        .chain(rivals)
        .chain(awaited)
        .chain(state.rollback_delay().map(|_| ROLLED_BACK.to_owned()))
        .chain(state.awaits_long_leases().then(|| LONG_LEASES.to_owned()))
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
