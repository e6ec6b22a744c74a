//! The leader is lost while it invalidates caches, in each [`Phase`] of that.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

const NAME: &str = "interrupted invalidation";
/// How long to look for an invalidation, in milliseconds.
const PATIENCE_MS: u64 = 1_500;
/// How long a cache misses the change of leader, if one does.
const CUT_OFF_MS: u64 = 4_000;
/// How long a write may take that waits for the lease of a cache. One that is refused never reaches the last phase.
const WRITE_MS: u64 = 6_000;

/// How far a write to a cached file has got. The report counts in which phases leaders were lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Invalidating,
    AwaitingCaches,
    Proposed,
    Committed,
}

impl Phase {
    const ALL: [Phase; 4] = [Phase::Invalidating, Phase::AwaitingCaches, Phase::Proposed, Phase::Committed];

    fn name(self) -> &'static str {
        match self {
            Phase::Invalidating => "fail-over as caches are told",
            Phase::AwaitingCaches => "fail-over before caches answer",
            Phase::Proposed => "fail-over before the commit",
            Phase::Committed => "fail-over after the commit",
        }
    }
}

/// A write that a leader has held back.
struct Write {
    leader: usize,
    /// Counted in steps, because the clock stands still when the storm ends and does all that was left for later.
    age_ms: u64,
    /// Those of the cached files before it.
    revisions: Vec<Option<u64>>,
}

impl Write {
    fn phase(&self, storm: &Storm) -> Phase {
        let has_arrived = self.age_ms > storm.network().usual().delay_ms.0;
        match storm.leader_that_awaits_caches() {
            Some(_) if has_arrived => Phase::AwaitingCaches,
            Some(_) => Phase::Invalidating,
            None if storm.cached_revisions(self.leader) == self.revisions => Phase::Proposed,
            None => Phase::Committed,
        }
    }
}

pub(super) struct InterruptedInvalidation;

impl Fault for InterruptedInvalidation {
    fn name(&self) -> &'static str {
        NAME
    }

    fn why(&self) -> &'static str {
        "the next leader does not know what is cached, or what was dropped (guarantee C-3)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        await_invalidation(storm, PATIENCE_MS);
        Some("the leader is lost during its next invalidation".to_owned())
    }
}

fn await_invalidation(storm: &mut Storm, left_ms: u64) {
    let Some(leader) = storm.leader_that_awaits_caches() else {
        if left_ms > 0 {
            storm.later(1, move |storm| await_invalidation(storm, left_ms - 1));
        }
        return;
    };
    if storm.random().random_bool(0.5)
        && let Some(host) = storm.take_caching_host(CUT_OFF_MS)
    {
        storm.block("lost acknowledgements", storm.links_to_replicas(host, true), CUT_OFF_MS);
    }
    let wanted = Phase::ALL[storm.random().random_range(0..Phase::ALL.len())];
    await_phase(storm, Write { leader, age_ms: 0, revisions: storm.cached_revisions(leader) }, wanted);
}

/// Loses the leader in the wanted phase, or in the next one if the write has passed that too fast.
fn await_phase(storm: &mut Storm, write: Write, wanted: Phase) {
    if storm.leader() != Some(write.leader) || write.age_ms > WRITE_MS {
        return;
    }
    let phase = write.phase(storm);
    if phase >= wanted {
        storm.fired(phase.name());
        return lose(storm, write.leader);
    }
    storm.later(1, move |storm| await_phase(storm, Write { age_ms: write.age_ms + 1, ..write }, wanted));
}

fn lose(storm: &mut Storm, leader: usize) {
    let away = storm.time_away();
    let own = storm.host_of(leader);
    match storm.random().random_range(0..3) {
        0 => storm.hand_over(leader),
        1 => {
            storm.kill(leader);
            storm.restart_later(leader, away);
        }
        // Its clients can still reach it.
        _ => {
            let links = storm.other_hosts(leader).into_iter().flat_map(|other| [(own, other), (other, own)]);
            storm.block("partition", links.collect(), away);
        }
    }
    storm.fired(NAME);
}
