//! All disks take long for each sync for the rest of the storm, like network disks and hard disks. Clients
//! whose writes succeed must keep their sessions, get answers to reads, and soon have a new leader after a
//! crash (guarantees G-5, G-8). If only the disk of the leader is slow, another replica must lead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_client::Route;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Storm;
use super::application::Application;

/// How long a healthy cell is observed under constant writes.
const WRITES_MS: u64 = 12_000;
/// The duration of a sync if only one disk is slow: more than replicas accept from a leader.
const SLOW_ALONE_MS: u64 = 400;
/// When another replica must lead, even if this one handed over just before, or if the disks of the others
/// were slow, too.
const REPLACED_MS: u64 = 25_000;
/// Half a sync of this length is still far more than a read needs between near replicas.
const NOTICEABLE_MS: u64 = 200;
/// The interval between reads.
const LOOK: Duration = Duration::from_millis(300);

impl Storm {
    /// From now on, each sync takes this long at all replicas. Returns `false` if that was already the case.
    pub fn slow_syncs(&mut self, sync_ms: u64) -> bool {
        if self.sync_ms > 0 {
            return false;
        }
        self.sync_ms = sync_ms;
        self.replicas.iter().for_each(|replica| replica.disk.set_sync(sync_ms));
        true
    }

    /// Checks that the cell serves its clients under constant writes, and when its leader dies.
    pub fn serve_with_slow_syncs(&mut self, fault: &'static str) {
        let members: Vec<usize> = self.members().map(|replica| replica.number as usize - 1).collect();
        let over = Arc::new(AtomicBool::new(false));
        let is_noticeable = self.sync_ms >= NOTICEABLE_MS && self.has_default_timing();
        let read_limit = if is_noticeable { Duration::from_millis(self.sync_ms / 2) } else { Duration::MAX };
        let mut temporary_hosts = Vec::new();
        for replica in members {
            temporary_hosts.push(self.start_client(Some(replica), write_steadily));
            let over = Arc::clone(&over);
            temporary_hosts.push(self.start_client(Some(replica), move |application| {
                expect_service(application, over, read_limit)
            }));
        }
        let before = self.reign();
        self.run_for(WRITES_MS);
        over.store(true, Ordering::Relaxed);
        let after = self.reign();
        if before != after {
            self.watch.report(format!(
                "all disks are equally slow, but leadership moved from {before:?} to {after:?} (replica, term)"
            ));
        }
        if let Some(leader) = self.leader() {
            self.kill(leader);
            let others = self.members().filter(|replica| replica.number as usize != leader + 1);
            let others = others.map(|replica| replica.member().1.client_address).collect();
            self.check_writes(others, "after its leader died, with slow disks, ");
            self.start_if_down(leader);
        }
        temporary_hosts.into_iter().for_each(|host| self.engine.kill(host));
        self.wait_for_recovery("with slow disks");
        self.fired(fault);
    }

    /// The disk of the leader becomes slow, and the others do not: it must hand over.
    pub fn replace_slow_leader(&mut self, fault: &'static str) {
        let Some(leader) = self.leader().filter(|_| self.sync_ms == 0) else { return };
        let writer = self.start_client(Some(leader), write_steadily);
        self.replicas[leader].disk.set_sync(SLOW_ALONE_MS);
        let limit = self.now_ms() + REPLACED_MS;
        while self.leader() == Some(leader) && self.now_ms() < limit {
            self.run_for(100);
        }
        if self.leader() == Some(leader) {
            self.watch.report(format!(
                "replica {} still leads after {REPLACED_MS} ms, although only its disk is slow",
                leader + 1
            ));
        }
        self.replicas[leader].disk.set_sync(0);
        self.engine.kill(writer);
        self.wait_for_recovery("after a leader with a slow disk was replaced");
        self.fired(fault);
    }

    /// The leader and its term.
    pub(super) fn reign(&self) -> Option<(u64, u64)> {
        let leader = &self.replicas[self.leader()?];
        Some((leader.number, leader.cell()?.status().leadership.term))
    }
}

async fn write_steadily(application: Application) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Fixed(0), &mut random).await;
    loop {
        if client.counter("/steady").increment(1).await.is_err() {
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Reads at intervals, and reports an anomaly if a read fails or the session ends.
/// No read waits for a disk, so most must take less than `read_limit`.
async fn expect_service(application: Application, over: Arc<AtomicBool>, read_limit: Duration) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Fixed(0), &mut random).await;
    let id =
        || client.session().filter(|session| !session.lease_left.is_zero()).map(|session| session.session);
    let begun = id();
    let mut times = Vec::new();
    while !over.load(Ordering::Relaxed) {
        let asked = tokio::time::Instant::now();
        let read = client.counter("/steady").get().await;
        times.push(asked.elapsed());
        let is_served = matches!(read, Ok(_) | Err(bramah_client::Error::NotFound { .. }));
        let is_well = is_served && id() == begun;
        if !(is_well || over.load(Ordering::Relaxed)) {
            let who = &application.addresses[0];
            application.watch.report(format!(
                "the cell writes, but a client at {who} gets {read:?} and has the session {:?} after {begun:?}",
                id()
            ));
            return;
        }
        tokio::time::sleep(LOOK).await;
    }
    times.sort();
    if let Some(median) = times.get(times.len() / 2).filter(|median| **median >= read_limit) {
        let who = &application.addresses[0];
        application.watch.report(format!("reads at {who} wait for the disks: their median is {median:?}"));
    }
}
