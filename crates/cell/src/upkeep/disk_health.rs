//! Watches this replica's disk. A leader whose disk is full or slow hands leadership over to a replica with a
//! better disk (guarantee G-8).
//!
//! It does so only if the voters with good disks are a majority without it. Otherwise the new leader would
//! still have to wait for a bad disk. A replica hands over at most once in a while, and a disk that was slow
//! a moment ago does not count as good, so that leadership does not move back and forth.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::{HealthReply, HealthRequest};
use futures_util::future::join_all;
use openraft::Membership;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::consensus::{Member, ReplicaId};
use crate::peers::Lane;
use crate::pressure::Pressure;
use crate::raft::is_majority;
use crate::replica::Replica;
use crate::storage::log::{Log, Space};
use crate::storage::snapshots::SnapshotStore;

/// A disk that keeps the log waiting for this long hangs, and is not merely slow.
const HANG: Duration = Duration::from_secs(3);

/// How often a replica checks its own disk.
const TICK: Duration = Duration::from_millis(100);

/// A disk does not count as good for this long after it was slow.
const RECOVERY: Duration = Duration::from_secs(10);

/// The pause after a replica has handed leadership over because of its disk.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);

/// The pause after no better replica was found.
const ASK_PAUSE: Duration = Duration::from_secs(1);

/// The log warns if a sync takes this long.
const SLOW_SYNC: Duration = Duration::from_millis(50);

/// How often the log repeats this warning.
const WARN_EVERY: Duration = Duration::from_secs(600);

/// A disk with less free space counts as full, even if no write has failed yet.
const LEAST_FREE_BYTES: u64 = 64 << 10;

/// The condition of this replica's disk.
pub(crate) struct DiskHealth {
    log: Log,
    snapshots: SnapshotStore,
    pressure: Arc<Pressure>,
    /// How long the log may wait for the disk; zero if no disk counts as slow.
    slow_disk: Duration,
    /// When the disk was last slow, and how long a sync took then.
    slow_at: Mutex<Option<(Instant, Duration)>>,
}

/// What is wrong with a disk.
struct DiskProblem {
    text: String,
    /// How long a sync takes, if the disk is slow.
    sync: Option<Duration>,
}

impl DiskHealth {
    pub(crate) fn new(
        log: Log,
        snapshots: SnapshotStore,
        pressure: Arc<Pressure>,
        slow_disk: Duration,
    ) -> Self {
        Self { log, snapshots, pressure, slow_disk, slow_at: Mutex::default() }
    }

    /// For the status: what is wrong with the disk, or with the files on it. `free` is its free space, if
    /// that is known.
    pub(crate) fn trouble(&self, free: Option<u64>) -> Option<String> {
        const FREE_SOME: &str = "free some space, and the replica continues automatically";
        if let Space::Short { free, needed } = self.log.space() {
            return Some(format!(
                "the disk is full: it has {free} bytes free and needs {needed}, and this replica accepts no writes: {FREE_SOME}"
            ));
        }
        if let Some(Space::Short { free, needed }) = self.log.shortage().filter(is_full) {
            return Some(format!(
                "the disk is full: it has {free} bytes free and needs {needed}, and this replica will soon \
                 stop accepting writes: {FREE_SOME}"
            ));
        }
        if self.snapshots.waits_for_room() {
            let free = free.map_or_else(String::new, |free| format!(": it has {free} bytes free"));
            return Some(format!("the disk has no room for a snapshot{free}; {FREE_SOME}"));
        }
        if let Some(free) = free.filter(|free| *free < LEAST_FREE_BYTES) {
            return Some(format!("the disk is full: it has {free} bytes free; free some space"));
        }
        self.snapshots.damage().or_else(|| self.delay().map(slow)).or_else(|| self.throttling())
    }

    fn throttling(&self) -> Option<String> {
        let lasted = self.pressure.throttled_for().filter(|lasted| *lasted >= HANG)?;
        Some(format!(
            "a snapshot has been throttling writes for {lasted:.0?}, because this replica is near its memory limit"
        ))
    }

    /// How long the log has waited for the disk, if that is too long.
    fn delay(&self) -> Option<Duration> {
        let waited = self.log.longest_wait();
        (!self.slow_disk.is_zero() && waited >= self.slow_disk).then_some(waited)
    }

    /// What is wrong with the disk now.
    fn problem(&self) -> Option<DiskProblem> {
        if let Space::Short { free, needed } = self.log.space() {
            let text = format!("the disk is full: it has {free} bytes free and needs {needed}");
            return Some(DiskProblem { text, sync: None });
        }
        let Some(waited) = self.delay() else {
            return self.throttling().map(|text| DiskProblem { text, sync: None });
        };
        // A disk may hang outside of a sync. An ordinary wait lasts fewer syncs than this.
        let sync = self.log.longest_sync().max(waited / 4);
        *self.slow_at.lock() = Some((Instant::now(), sync));
        Some(DiskProblem { text: slow(waited), sync: Some(sync) })
    }

    /// Whether the disk is neither full nor hanging.
    pub(crate) fn takes_entries(&self) -> bool {
        !matches!(self.log.space(), Space::Short { .. }) && self.log.longest_wait() < HANG
    }

    /// Whether this disk would make its replica hand leadership back to a member whose syncs take `theirs`.
    pub(crate) fn is_worse_than(&self, theirs: Option<Duration>) -> bool {
        let is_slower = |(_, ours)| theirs.is_none_or(|theirs| is_much_faster(theirs, ours));
        !self.takes_entries() || self.throttling().is_some() || self.recently_slow().is_some_and(is_slower)
    }

    fn recently_slow(&self) -> Option<(Instant, Duration)> {
        self.slow_at.lock().filter(|(at, _)| at.elapsed() < RECOVERY)
    }

    /// Why this replica should not lead: what is wrong with its disk now, or was a moment ago.
    pub(crate) fn report(&self) -> Option<String> {
        let now = self.problem().map(|problem| problem.text);
        now.or_else(|| {
            self.recently_slow().map(|(at, _)| format!("the disk was slow {:?} ago", at.elapsed()))
        })
    }
}

/// Whether space is missing. Creating a file may have failed for another reason.
fn is_full(shortage: &Space) -> bool {
    matches!(shortage, Space::Short { free, needed } if free < needed)
}

/// If all disks are alike, no replica is better, whichever happened to wait longest.
fn is_much_faster(sync: Duration, than: Duration) -> bool {
    sync * 2 < than
}

fn slow(waited: Duration) -> String {
    format!("the disk is slow: the log has been waiting for {} ms", waited.as_millis())
}

/// Runs for as long as it is polled.
pub(crate) async fn watch_disk(replica: Arc<Replica>, health: Arc<DiskHealth>) {
    let (mut rest_until, mut warned) = (Instant::now(), None);
    loop {
        warn_if_slow(replica.log.sync_time(), &mut warned);
        sleep(TICK).await;
        let problem = health.problem().filter(|_| !planted::is(Bug::SlowLeaderStays));
        if let Some(problem) = problem.filter(|_| replica.leads() && rest_until <= Instant::now()) {
            rest_until = Instant::now() + hand_over(&replica, &problem).await;
        }
    }
}

/// Warns if the disk is slow. `warned` is when it last did.
fn warn_if_slow(sync: Duration, warned: &mut Option<Instant>) {
    if sync >= SLOW_SYNC && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
        *warned = Some(Instant::now());
        tracing::warn!(
            sync_ms = sync.as_millis() as u64,
            "the disk syncs slowly, and every write waits for it: put the data folder on a disk that syncs \
             within 10 ms, such as a local SSD, or reduce other load on this disk. A cell tolerates sync \
             times of up to 500 ms"
        );
    }
}

/// Returns how long to wait before the next try.
async fn hand_over(replica: &Replica, problem: &DiskProblem) -> Duration {
    let membership = replica.raft.metrics().borrow_watched().membership_config.membership().clone();
    let well = well_voters(replica, &membership, problem.sync).await;
    match replica.leader_transfer.successor(&well) {
        Some(successor) if is_majority(&membership, &well) && replica.leads() => {
            tracing::warn!(
                problem = problem.text,
                successor,
                "this leader's disk is full or slow: handing over leadership"
            );
            replica.leader_transfer.hand_over_to(successor).await;
            HAND_OVER_PAUSE
        }
        _ => {
            tracing::debug!(
                problem = problem.text,
                ?well,
                "no majority of the voters has a better disk: this replica continues to lead"
            );
            ASK_PAUSE
        }
    }
}

/// The other voters that report good disks. `sync` is how long a sync takes here, if that is the problem. The
/// others must then be much faster.
async fn well_voters(
    replica: &Replica,
    membership: &Membership<ReplicaId, Member>,
    sync: Option<Duration>,
) -> BTreeSet<ReplicaId> {
    let others =
        membership.voter_ids().filter(|id| replica.network.links.to(*id).is_ok_and(|link| link.is_up()));
    let is_faster = |theirs: Option<u64>| {
        sync.zip(theirs).is_none_or(|(ours, theirs)| is_much_faster(Duration::from_micros(theirs), ours))
    };
    let asked = others.map(|id| async move {
        let answer = replica.network.answer_of(id, ask(replica, id)).await;
        matches!(answer, Ok(reply) if reply.ailment.is_empty() && is_faster(reply.sync_us)).then_some(id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

async fn ask(replica: &Replica, id: ReplicaId) -> Result<HealthReply, Status> {
    let network = &replica.network;
    let mut client = network.client(id, Lane::Control).await?;
    let reply = client.health(HealthRequest { cell_id: network.cell_id, to: id }).await?;
    Ok(reply.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_names_a_slow_disk_at_intervals() {
        let mut warned = None;
        for (sync, warns) in
            [(SLOW_SYNC / 2, false), (SLOW_SYNC, true), (SLOW_SYNC, false), (SLOW_SYNC, true)]
        {
            tokio::time::advance(WARN_EVERY / 2).await;
            warn_if_slow(sync, &mut warned);
            assert_eq!(warned == Some(Instant::now()), warns);
        }
    }
}
