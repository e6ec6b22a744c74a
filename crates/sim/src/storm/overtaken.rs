//! A leader is cut off with its own entries, while the others continue for so long that it needs a snapshot,
//! which ends in the middle of its log. So it must truncate its log and install the snapshot, and it may
//! crash at each step.

use std::time::Duration;

use bramah_cell::{Cell, Requests};
use bramah_machine::{Command, Identity, Increment, Path, Request, SetContents};
use rand::RngExt;
use tokio::time::Instant;

use super::Storm;
use crate::engine::{HostId, Pace};

/// When the others have a new leader, and write more than their logs keep.
const OVERTAKEN_MS: u64 = 1_000;
/// When they have a snapshot and have purged their logs.
const HEALED_MS: u64 = 2_800;
/// When the fault ends.
const OVER_MS: u64 = 6_000;
/// More than a log keeps behind a snapshot, and more than is written before the next one.
const LARGE_BYTES: usize = 80 << 10;
/// Numbers of calls that wait together at the isolated leader: it creates the next entry when as many wait as
/// are under way.
const CALLS: [usize; 7] = [1, 1, 2, 4, 8, 16, 32];
/// The steps of installing a snapshot.
const STEPS: [&str; 4] =
    ["rename snapshot", "sync folder snapshots", "write log segment", "sync log segment"];
/// The additional delay of the disk then, so that earlier operations may finish after the snapshot.
const SLOWEST_MS: u64 = 60;

impl Storm {
    /// Starts this fault at the leader, if all replicas are running. Returns `false` if not.
    pub fn overtake(&mut self, fault: &'static str) -> bool {
        let all_up = (0..self.replicas.len()).all(|replica| self.is_up(replica));
        let Some(leader) = self.leader().filter(|_| all_up && !self.plan.far_apart) else { return false };
        let Some(cell) = self.replicas[leader].cell() else { return false };
        // While applications write, the logs of the others would soon be longer.
        self.set_applications_pace(Pace::Stopped);
        let own = self.replicas[leader].host;
        let links: Vec<(HostId, HostId)> =
            self.other_hosts(leader).into_iter().flat_map(|other| [(own, other), (other, own)]).collect();
        self.block("partition", links, HEALED_MS);
        self.engine.also(own, write_in_vain(cell));
        self.later(OVERTAKEN_MS, move |storm| {
            if let Some(other) = (0..storm.replicas.len()).find(|it| *it != leader && storm.is_up(*it)) {
                storm.write_much(other);
            }
        });
        self.later(HEALED_MS, move |storm| storm.meet(leader, fault));
        self.later(OVER_MS, |storm| storm.set_applications_pace(Pace::Rate(1.0)));
        true
    }

    fn set_applications_pace(&mut self, pace: Pace) {
        for host in self.applications.clone() {
            if self.engine.host(host).is_up() {
                self.engine.set_pace(host, pace);
            }
        }
    }

    /// Writes more than a log keeps, through this replica.
    pub(super) fn write_much(&mut self, replica: usize) {
        let Some(cell) = self.replicas[replica].cell() else { return };
        let set = SetContents {
            path: path("/large"),
            contents: vec![7; LARGE_BYTES].into(),
            if_generation: None,
            parents: false,
        };
        let request = Request { identity: Identity::Anonymous, command: Command::SetContents(set) };
        self.engine.also(self.replicas[replica].host, async move {
            let _ = cell.propose(&request, Instant::now() + Duration::from_secs(1)).await;
        });
    }

    /// The old leader can reach the others again.
    fn meet(&mut self, old: usize, fault: &'static str) {
        let Some(own) = self.replicas[old].cell().map(|cell| cell.status()) else { return };
        let others = self.replicas.iter().enumerate().filter(|(other, _)| *other != old);
        let ahead = others.filter_map(|(_, other)| other.cell()).map(|cell| cell.status());
        let Some(ahead) = ahead.max_by_key(|status| status.purged_index) else { return };
        if ahead.purged_index <= own.committed_index || ahead.snapshot_index >= own.last_log_index {
            return;
        }
        let step = self.random.random_range(0..STEPS.len());
        let done = self.random.random_bool(0.7);
        self.replicas[old].disk.slow_down(SLOWEST_MS);
        self.replicas[old].disk.cut_power_at(STEPS[step], 0, done);
        self.later(OVER_MS - HEALED_MS, move |storm| storm.replicas[old].disk.speed_up(SLOWEST_MS));
        self.fired(fault);
    }
}

/// Fills the log of an isolated leader.
async fn write_in_vain(cell: Cell) {
    for calls in CALLS {
        let mut requests = Requests::default();
        for _ in 0..calls {
            let increment =
                Increment { path: path("/in-vain"), delta: 1, create: true, floor: None, ceiling: None };
            let request = Request { identity: Identity::Anonymous, command: Command::Increment(increment) };
            requests.push(&request).expect("it is small");
        }
        cell.submit(requests, Instant::now() + Duration::from_secs(1), Box::new(drop));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn path(text: &str) -> Path {
    Path::parse(text).expect("a name")
}
