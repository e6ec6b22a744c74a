//! What a replica is given when it starts: its settings, and its access to files, connections and time.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::{NEWEST_VERSION, OLDEST_VERSION};
use bramah_wire::transport::Transport;

use crate::clock::WallClock;
use crate::consensus::{Member, ReplicaId};
use crate::error::StartError;
use crate::storage::disk::Disk;
use crate::storage::log::LogOptions;

/// The parts of the outside world that a replica uses. A simulation replaces them.
#[derive(Clone)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct World {
    /// File access.
    pub disk: Arc<dyn Disk>,
    /// Network connections.
    pub transport: Arc<dyn Transport>,
    /// The wall-clock time, which a new cell's time starts from.
    pub clock: WallClock,
}

/// The settings of one replica.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CellConfig {
    /// The cell's name, the `<cell>` of `/ls/<cell>/…`.
    pub cell: String,
    /// This replica's number: greater than 0, and never used for another replica.
    pub replica: ReplicaId,
    /// The folder that holds the log, the vote and the snapshots.
    pub data: PathBuf,
    /// The members that the cell starts with, this replica among them. Once the cell exists, the list only
    /// serves to find members that are no longer at the address that the cell has for them.
    pub members: Vec<(ReplicaId, Member)>,
    /// Start a new cell of these members if the data folder is empty. Every member of a new cell is started
    /// this way, with the same list.
    pub bootstrap: bool,
    /// Begin with an empty data folder and copy the data from the other members, because this replica's own
    /// folder is lost, or was damaged and moved away. Takes precedence over `bootstrap`.
    pub replace: bool,
    /// Join an existing cell if the data folder is empty. These are the peer addresses of some of its
    /// replicas; `members` may be empty then. The replica waits until somebody adds it to the cell under its
    /// number.
    pub join: Vec<String>,
    /// The listen address of the peer port.
    pub peers_listen: String,
    /// Timeouts and size limits.
    pub tuning: Tuning,
}

/// Timeouts and size limits. The election timeouts are minimums: they grow with the round-trip time of each
/// link.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Tuning {
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    /// After a heartbeat, a follower refuses to vote for another replica for this long.
    pub election_min: Duration,
    /// The first follower starts an election after a silence halfway between `election_min` and this value. A
    /// leader steps down when no majority has responded for this long.
    pub election_max: Duration,
    /// A snapshot is written after this many bytes of log, or after as many as the last snapshot takes, if
    /// that is more.
    pub snapshot_log_bytes: u64,
    /// How much log is kept from before a snapshot, so that a replica that was away briefly needs no
    /// snapshot.
    pub log_keep_bytes: u64,
    /// How many log entries may be replicated at once. Fewer make each entry larger; more hide the disk's
    /// delay.
    pub batches_in_flight: usize,
    /// How many requests may wait or be in progress at once. Further ones are refused as *overloaded*.
    pub queue_requests: usize,
    /// How many bytes of requests may wait or be in progress at once.
    pub queue_bytes: usize,
    /// How many connections from other replicas are accepted.
    pub max_peer_connections: usize,
    /// How long a replica of a new cell waits for members that don't answer before a majority starts the cell
    /// without them. It waits six times as long for the member with the lowest number.
    pub founding_wait: Duration,
    /// How often the leader compares the replicas' state digests; zero disables the comparison.
    pub digest_interval: Duration,
    /// A leader hands over leadership when its log has waited this long for the disk; zero disables this.
    pub slow_disk: Duration,
    /// The newest cell version that this replica advertises. A version older than the binary's own holds the
    /// whole cell at that version, so that a rollback to the previous binary remains possible.
    pub newest_version: u32,
    /// How many recent events this replica keeps in memory for watches that begin in the past (guarantee
    /// E-3).
    pub events_kept: usize,
    /// How many bytes those events may take, by estimate.
    pub events_kept_bytes: usize,
    /// The log's segment and cache settings.
    pub log: LogOptions,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(250),
            snapshot_log_bytes: 64 << 20,
            log_keep_bytes: 32 << 20,
            batches_in_flight: 8,
            queue_requests: 65_536,
            queue_bytes: 64 << 20,
            max_peer_connections: 64,
            founding_wait: Duration::from_secs(5),
            digest_interval: Duration::from_secs(60),
            slow_disk: Duration::from_secs(1),
            newest_version: NEWEST_VERSION,
            events_kept: 65_536,
            events_kept_bytes: 32 << 20,
            log: LogOptions::default(),
        }
    }
}

impl CellConfig {
    /// The lowest number among the members.
    pub(crate) fn first_member(&self) -> ReplicaId {
        self.members.iter().map(|(id, _)| *id).min().unwrap_or(self.replica)
    }

    /// Finds mistakes in the settings before any file is opened.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let problem = |text: String| Err(StartError::Config(text));
        if self.cell.is_empty() || self.cell.len() > 255 || self.cell.contains('/') {
            return problem(format!(
                "the cell name {:?} must be 1 to 255 bytes long and must not contain '/'",
                self.cell
            ));
        }
        if self.replica == 0 {
            return problem("a replica number must be greater than 0".to_owned());
        }
        let mut seen = std::collections::BTreeSet::new();
        if let Some((twice, _)) = self.members.iter().find(|(id, _)| !seen.insert(*id)) {
            return problem(format!("the member list contains replica {twice} twice"));
        }
        if !seen.contains(&self.replica) && self.join.is_empty() {
            return problem(format!(
                "the member list {seen:?} does not contain this replica, {}",
                self.replica
            ));
        }
        if self.replace && self.members.len() < 3 && self.join.is_empty() {
            return problem(format!(
                "a cell of {} cannot repair a replica, because the others are not a majority without it. If the \
                 data folder is lost, so is the cell; start without --replace",
                seen.len()
            ));
        }
        if self.bootstrap && !self.join.is_empty() {
            return problem(
                "a replica either starts a new cell or joins one: remove --bootstrap or --join".to_owned(),
            );
        }
        if self.tuning.election_min >= self.tuning.election_max
            || self.tuning.election_min <= self.tuning.heartbeat * 2
        {
            return problem(format!(
                "the election timeouts, {:?} to {:?}, must be a range above twice the heartbeat interval of \
                 {:?}",
                self.tuning.election_min, self.tuning.election_max, self.tuning.heartbeat
            ));
        }
        if !(OLDEST_VERSION..=NEWEST_VERSION).contains(&self.tuning.newest_version) {
            return problem(format!(
                "this binary cannot keep the cell at version {}: it supports versions {OLDEST_VERSION} to {NEWEST_VERSION}",
                self.tuning.newest_version
            ));
        }
        Ok(())
    }

    /// The number that identifies the cell. Every member of a new cell computes the same one from the list of
    /// first members, so that replicas of different cells recognise that they don't belong together.
    pub(crate) fn cell_id(&self) -> u64 {
        let mut members = self.members.clone();
        members.sort_by_key(|(id, _)| *id);
        let text = members.iter().fold(self.cell.clone(), |text, (id, member)| {
            format!("{text}\n{id} {} {}", member.peer_address, member.client_address)
        });
        // Two different checksums side by side: the number tells cells apart and protects nothing.
        let bytes = text.as_bytes();
        u64::from(crc32c::crc32c(bytes)) << 32 | u64::from(crc32c::crc32c_append(0x4272_616d, bytes))
    }
}
