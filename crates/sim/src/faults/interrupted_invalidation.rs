//! The leader is lost while it invalidates caches: before they are told, before they answer, or before the write commits.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

const NAME: &str = "interrupted invalidation";
/// How long to look for an invalidation, in milliseconds.
const PATIENCE_MS: u64 = 1_500;
/// How long a cache misses the change of leader, if one does.
const CUT_OFF_MS: u64 = 4_000;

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
    // An invalidation and its write take about six packets.
    let packet_ms = storm.network().usual().delay_ms.1;
    let phase_ms = storm.random().random_range(0..6 * packet_ms);
    storm.later(phase_ms, move |storm| lose(storm, leader));
}

fn lose(storm: &mut Storm, leader: usize) {
    let (away, own) = (storm.time_away(), storm.host_of(leader));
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
