//! The machines of applications that cache, and what faults can do with them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rand::RngExt;

use super::{Storm, caching_client};
use crate::engine::{HostId, Pace};

const CACHING_APPLICATIONS: u32 = 3;

pub(super) struct CachingHost {
    host: HostId,
    shared: Arc<caching_client::Shared>,
    /// Until when a fault has this machine to itself.
    taken_until_ms: u64,
}

impl Storm {
    pub(super) fn start_caching_applications(&mut self) {
        for number in 0..CACHING_APPLICATIONS {
            let host = self.engine.add_host(&format!("cache {number}"));
            let shared = Arc::default();
            let application = self.application(host, number);
            self.engine.start(host, caching_client::main(application, Arc::clone(&shared)));
            self.caching_hosts.push(CachingHost { host, shared, taken_until_ms: 0 });
        }
    }

    /// How many reads were answered from a cache.
    pub(super) fn cache_hits(&self) -> u64 {
        self.caching_hosts.iter().map(|caching| caching.shared.hits.load(Ordering::Relaxed)).sum()
    }

    /// Reserves the machine of a random caching application for one fault. `None`: another fault has it.
    pub fn take_caching_host(&mut self, lasts_ms: u64) -> Option<HostId> {
        let now_ms = self.now_ms();
        let place = self.random.random_range(0..self.caching_hosts.len().max(1));
        let caching = self.caching_hosts.get_mut(place).filter(|caching| caching.taken_until_ms < now_ms)?;
        caching.taken_until_ms = now_ms + lasts_ms;
        Some(caching.host)
    }

    /// The links from a machine to all replicas, and back if `both_ways`.
    pub fn links_to_replicas(&self, host: HostId, both_ways: bool) -> Vec<(HostId, HostId)> {
        let back = self.replicas.iter().filter(|_| both_ways).map(|replica| (replica.host, host));
        self.replicas.iter().map(|replica| (host, replica.host)).chain(back).collect()
    }

    /// Changes how the time passes for a caching application, for some time.
    pub fn pace_cache_for(&mut self, host: HostId, pace: Pace, lasts_ms: u64) {
        self.engine.set_pace(host, pace);
        self.later(lasts_ms, move |storm| storm.engine.set_pace(host, Pace::Rate(1.0)));
    }

    /// Suspends the machine of a caching application. Its timers do not count this time, and the clock of its cache does.
    pub fn suspend_cache_for(&mut self, host: HostId, lasts_ms: u64) {
        self.engine.set_pace(host, Pace::Stopped);
        self.later(lasts_ms, move |storm| {
            let slept_ms = storm.engine.wake(host);
            for caching in storm.caching_hosts.iter().filter(|caching| caching.host == host) {
                caching.shared.asleep_ms.fetch_add(slept_ms, Ordering::Relaxed);
            }
        });
    }

    /// The leader, if it holds a write back for a cache at this moment.
    pub fn leader_that_awaits_caches(&self) -> Option<usize> {
        let holds = |leader: &usize| {
            self.replicas[*leader].cell().is_some_and(|cell| cell.counts().caches.held_requests > 0)
        };
        self.leader().filter(holds)
    }

    /// The revision of each file that applications cache, as a replica has applied it.
    pub(crate) fn cached_revisions(&self, replica: usize) -> Vec<Option<u64>> {
        let revision = |file| {
            let path = format!("{}/file-{file}", caching_client::DIRECTORY).parse().ok()?;
            self.replicas[replica].cell()?.read(|state| Some(state.node(&path)?.modified_revision))
        };
        (0..caching_client::FILES).map(revision).collect()
    }
}
