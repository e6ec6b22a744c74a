//! What the leader says about spares and missing votes (guarantee G-18).

use std::time::Duration;

use bramah_cell::backup::utc_text;
use bramah_cell::internal::{Countdown, outlook, suspension};
use bramah_cell::{Cell, WallClock};
use bramah_machine::internal::{Replacement, roster, spares};
use bramah_wire::diagnosis::REPLACEMENT;
use bramah_wire::v1::Warning;

use super::{EVENT_SHOWN_MS, MEMBERS, about};

pub(super) fn warnings(cell: &Cell) -> Vec<Warning> {
    let outlook = outlook(cell);
    let mut urgent = Vec::new();
    let mut notices = Vec::new();
    for id in outlook.missing_votes {
        urgent.push(format!("the cell lacks the vote of replica {id}, which gave it up for a repair: if that does not end, promote or replace it"));
    }
    for (id, harm) in outlook.harmful {
        urgent.push(format!("the spare {id} will not be used, because {harm}"));
    }
    if let Some(Countdown { old, new, left, .. }) = outlook.countdown {
        notices.push(format!(
            "the spare {new} replaces replica {old} for good in {}; to prevent that, run `bramah member suspend-spares 1h`",
            rounded(left)
        ));
    }
    if let Some(left) = suspension(cell) {
        notices.push(format!(
            "spares are suspended for another {}; `bramah member suspend-spares 0s` ends that",
            rounded(left)
        ));
    }
    if let Some(Replacement { old, new, unix_ms }) = cell.read(roster).last_replacement
        && WallClock::system().now_ms().abs_diff(unix_ms) < EVENT_SHOWN_MS
    {
        let done = format!("the spare {new} replaced the dead replica {old} at {}", utc_text(unix_ms));
        match cell.read(spares).is_empty() {
            true => {
                urgent.push(format!("{done}, and no spare is left: add one with `bramah member add --spare`"))
            }
            false => notices.push(done),
        }
    }
    about(MEMBERS, urgent).chain(about(REPLACEMENT, notices)).collect()
}

fn rounded(time: Duration) -> String {
    match time.as_millis().div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds / 60),
    }
}
