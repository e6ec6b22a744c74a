//! What a replica knows about itself and the other members at one moment. Times are ages at that moment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::DEFAULT_PRIORITY;
use bramah_wire::v1::IntroduceReply;

use super::limits::{LONGEST_SYNC, SYNCS};
use crate::config::Tuning;
use crate::consensus::ReplicaId;

#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The time since this replica started.
    pub(crate) now: Duration,
    pub(crate) id: ReplicaId,
    pub(crate) tuning: Arc<Tuning>,
    pub(crate) priority: u8,
    pub(crate) role: Role,
    pub(crate) term: u64,
    /// The members whose addresses the log has.
    pub(crate) members: Vec<ReplicaId>,
    /// Two sets during a joint change of the members.
    pub(crate) voter_sets: Vec<BTreeSet<ReplicaId>>,
    /// It votes, or did before a change that is not committed yet, and it has entered the cell.
    pub(crate) may_stand: bool,
    /// The leader of the current vote, unless nothing has come from it yet.
    pub(crate) leader: Option<Heard>,
    /// How long ago the vote or the leader changed.
    pub(crate) vote_age: Duration,
    pub(crate) disk: Disk,
    pub(crate) log: Log,
    pub(crate) state: State,
    pub(crate) peers: Vec<Peer>,
}

/// The role that Raft gives this replica. A leader may have resigned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Candidate,
    #[default]
    Follower,
    Learner,
}

/// The heartbeats and entries of a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heard {
    pub(crate) id: ReplicaId,
    /// The ages of its first and its last message in this term.
    pub(crate) first: Duration,
    pub(crate) last: Duration,
    pub(crate) has_resigned: bool,
    /// A stream on which it sends them is still open.
    pub(crate) is_connected: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Disk {
    /// The longest recent sync, including one in progress.
    pub(crate) sync: Duration,
    /// How long the oldest unwritten entry or vote has waited.
    pub(crate) wait: Duration,
    /// The free and the needed bytes, if the log has no room.
    pub(crate) shortage: Option<(u64, u64)>,
    /// `None` until it has been measured.
    pub(crate) free_bytes: Option<u64>,
    pub(crate) size_bytes: Option<u64>,
    /// Whether the log cannot create its next file.
    pub(crate) log_cannot_grow: bool,
}

/// Positions in the log are entry indexes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Log {
    pub(crate) last: u64,
    pub(crate) committed: u64,
    /// What the leader has committed, which this replica may not even have.
    pub(crate) committed_in_cell: u64,
    pub(crate) applied: u64,
    pub(crate) snapshot: u64,
    pub(crate) purged: u64,
    /// `None` if the cell keeps no archive.
    pub(crate) archived: Option<u64>,
    pub(crate) bytes: u64,
    pub(crate) bytes_since_snapshot: u64,
    pub(crate) unapplied_bytes: u64,
    /// The log has to be purged up to this entry, because it is damaged.
    pub(crate) damaged_until: Option<u64>,
}

/// The state in memory, and the work on it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct State {
    pub(crate) bytes: u64,
    pub(crate) snapshot_bytes: u64,
    pub(crate) snapshot_is_damaged: bool,
    /// A snapshot or a digest is reading all of it.
    pub(crate) is_scanned: bool,
    /// A compaction is still freeing old versions of keys.
    pub(crate) is_swept: bool,
    pub(crate) applies_long_entry: bool,
    /// For how long a snapshot has been throttling writes, because memory is tight.
    pub(crate) throttled_for: Option<Duration>,
    /// How long ago it last did, which is zero meanwhile.
    pub(crate) throttled_ago: Option<Duration>,
    /// A committed entry waits for that snapshot.
    pub(crate) entry_waits: bool,
}

/// Another member, and the link to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    pub(crate) id: ReplicaId,
    /// How long the link has been down.
    pub(crate) down_for: Option<Duration>,
    /// The link was up before, and the same port refuses connections now.
    pub(crate) refuses: bool,
    pub(crate) drops_large_packets: bool,
    /// The mean of the recent round trips.
    pub(crate) round_trip: Option<Duration>,
    /// The round trip that counts for choosing a leader. `None` unless the link carries entries.
    pub(crate) cost: Option<Duration>,
    /// The share of round trips that stalled, as after a lost packet, and the most that chance could make of it.
    pub(crate) stall_percent: u32,
    pub(crate) max_stall_percent: u32,
    /// How much longer than configured to wait for this member.
    pub(crate) allowance: Duration,
    /// The timeout for a call that it answers at once.
    pub(crate) answer_limit: Duration,
    /// At a leader: the age of the latest message that it has acknowledged.
    pub(crate) answer_age: Option<Duration>,
    /// At a leader: the last entry that it has.
    pub(crate) matched: Option<u64>,
    /// At a leader: it needs a snapshot, and that can be expected to arrive.
    pub(crate) gets_snapshot: bool,
    /// The part of this replica's log that it has yet to apply.
    pub(crate) unapplied_bytes: u64,
    /// What it said in its answer to the latest probe, and the age of that. `peer.proto` describes the fields.
    pub(crate) condition: Arc<IntroduceReply>,
    pub(crate) condition_age: Option<Duration>,
}

impl Peer {
    pub(crate) fn is_up(&self) -> bool {
        self.down_for.is_none()
    }

    pub(crate) fn carries_entries(&self) -> bool {
        self.is_up() && !self.drops_large_packets
    }

    /// Whether the link has been down for longer than a call may take, or drops large packets.
    pub(crate) fn is_unusable(&self) -> bool {
        self.down_for >= Some(self.answer_limit) || self.drops_large_packets
    }

    pub(super) fn priority(&self) -> u8 {
        self.condition.leader_priority.map_or(DEFAULT_PRIORITY, |it| it.try_into().unwrap_or(u8::MAX))
    }

    pub(super) fn sync(&self) -> Option<Duration> {
        self.condition.sync_us.map(Duration::from_micros)
    }

    pub(super) fn majority_cost(&self) -> Option<Duration> {
        self.condition.majority_cost_us.map(Duration::from_micros)
    }

    /// A member whose disk is stalled still answers heartbeats, but helps no commit.
    pub(super) fn commit_cost(&self) -> Option<Duration> {
        if self.condition.disk_is_stalled { None } else { self.cost }
    }
}

impl View {
    pub(crate) fn peer(&self, id: ReplicaId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// The other voters.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &Peer> + Clone {
        self.peers.iter().filter(|peer| self.voter_sets.iter().any(|voters| voters.contains(&peer.id)))
    }

    /// Whether the voters that `count` are a majority. While the members change, they must be one of both sets.
    pub(crate) fn is_majority(&self, counts: impl Fn(ReplicaId) -> bool) -> bool {
        self.voter_sets
            .iter()
            .all(|voters| voters.iter().filter(|id| counts(**id)).count() * 2 > voters.len())
    }

    /// The value of the worst link that this replica's best majority needs. `None` if too few links have a value.
    pub(crate) fn of_majority<T: Copy + Default + Ord>(
        &self,
        value: impl Fn(&Peer) -> Option<T>,
    ) -> Option<T> {
        let of_voter =
            |id: &ReplicaId| if *id == self.id { Some(T::default()) } else { value(self.peer(*id)?) };
        self.voter_sets.iter().try_fold(T::default(), |worst, voters| {
            let mut values: Vec<T> = voters.iter().filter_map(of_voter).collect();
            values.sort();
            Some(worst.max(*values.get(voters.len() / 2)?))
        })
    }

    /// The packet loss of the best majority that could commit and forward requests, by one of its two measures.
    pub(crate) fn majority_stalls(&self, percent: fn(&Peer) -> u32) -> Option<u32> {
        let counts = |peer: &Peer| peer.commit_cost().is_some() && !peer.condition.cannot_forward;
        self.of_majority(|peer| counts(peer).then(|| percent(peer)))
    }

    /// Whether every such majority needs a link that loses packets.
    pub(crate) fn loses_packets(&self) -> bool {
        self.majority_stalls(|peer| peer.stall_percent) > Some(0)
    }

    /// What the links to a majority add to a timeout.
    pub(super) fn allowance(&self) -> Duration {
        self.of_majority(|peer| peer.is_up().then_some(peer.allowance)).unwrap_or_default()
    }

    /// What the links and the disk add to the timeout of a hand-over, or of the calls that are under way at a stop.
    pub(crate) fn slack(&self) -> Duration {
        self.allowance() + self.disk.sync.min(LONGEST_SYNC) * SYNCS
    }
}
