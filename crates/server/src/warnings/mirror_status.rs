//! How the mirrors of this cell are doing. Every replica can tell, because the leader records it in the state.

use std::collections::BTreeSet;

use bramah_machine::State;
use bramah_machine::mirror::Mirror;
use bramah_wire::mirrors::mirror_status::State as MirrorState;

/// The topic of warnings about mirrors.
pub(crate) const TOPIC: &str = "mirror";

/// A mirror that works is confirmed every second.
const MAX_AGE_MS: u64 = 30_000;

pub(crate) fn age_ms(mirror: &Mirror, now_ms: u64) -> u64 {
    now_ms.saturating_sub(mirror.current_ms)
}

pub(crate) fn state_of(mirror: &Mirror, now_ms: u64) -> MirrorState {
    match mirror.revision {
        _ if mirror.is_stopped => MirrorState::Stopped,
        _ if !mirror.trouble.is_empty() => MirrorState::Interrupted,
        None => MirrorState::Copying,
        Some(_) if age_ms(mirror, now_ms) > MAX_AGE_MS => MirrorState::Interrupted,
        Some(_) => MirrorState::Following,
    }
}

/// Everybody may read warnings, so they contain no paths.
pub(crate) fn warnings(state: &State) -> BTreeSet<String> {
    let warning = |Mirror { cell, is_stopped, pause, .. }: &Mirror| match is_stopped {
        _ if pause.is_some() => {
            format!("a mirror of the cell {cell} is paused: `bramah mirror list` says why")
        }
        true => {
            format!("a mirror has stopped, because the cell {cell} was restored: see `bramah mirror list`")
        }
        false => format!("a mirror of the cell {cell} is not being updated: `bramah mirror list` says why"),
    };
    state.mirrors().filter(|mirror| !mirror.trouble.is_empty()).map(warning).collect()
}
