//! How far a replica may take part in its cell: fully, or less after it began with an empty data folder.
//! `membership::join` explains why.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::VoteOf;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::{PROBE_INTERVAL, UNLINKED_LIMIT};
use crate::raft::CellRaft;
use crate::storage::data_folder::Entrance;

/// What a replica takes part in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "only in `internal`")]
pub enum Part {
    /// Everything, because it has forgotten nothing that it ever said.
    Full,
    /// Nothing, because other replicas may still count on something that it forgot.
    None(Entrance),
    /// It does not vote, and follows only leaders from this term and number on.
    Following {
        /// The term of the leader that has admitted it.
        term: u64,
        /// The number of that leader.
        leader: ReplicaId,
    },
}

impl Part {
    /// Whether it may vote and stand for election.
    pub fn may_vote(self) -> bool {
        self == Part::Full
    }

    /// Whether it may take entries from the leader that has this vote.
    pub fn may_follow(self, vote: &VoteOf<TypeConfig>) -> bool {
        match self {
            Part::Full => true,
            Part::None(_) => false,
            Part::Following { term, leader } => {
                (vote.leader_id.term, vote.leader_id.node_id) >= (term, leader)
            }
        }
    }
}

/// What this replica takes part in. The service for peers asks here before it passes a message to openraft.
pub(crate) struct Participation {
    part: Mutex<Part>,
    /// Whether the replica had voted, or had log entries, when it was started.
    experienced: bool,
    /// Other members of a new cell that have answered, since this replica started, that they are new.
    pub(super) new: Mutex<BTreeSet<ReplicaId>>,
    /// Wakes the task that establishes the cell when another member asks for the first time.
    pub(super) new_member_asked: Notify,
    /// Whether a leader or candidate of this cell has sent something while this replica was establishing the
    /// cell.
    pub(super) called: AtomicBool,
    waits_for: Mutex<String>,
    /// The number of the request to the leader for which this replica waits (`ReadmitRequest`); 0 if there is
    /// none.
    attempt: AtomicU64,
    /// Where another replica answers under this one's number.
    original: Mutex<Option<String>>,
    /// When a copy of this replica last called, and from where.
    copy: Mutex<Option<(Instant, Option<IpAddr>)>>,
}

impl Participation {
    /// `entrance` is what the marker in the data folder says, and `experienced` what the log says.
    pub(crate) fn new(entrance: Option<Entrance>, experienced: bool) -> Self {
        Self {
            experienced,
            part: Mutex::new(entrance.map_or(Part::Full, Part::None)),
            new: Mutex::default(),
            new_member_asked: Notify::new(),
            called: AtomicBool::new(false),
            waits_for: Mutex::default(),
            attempt: AtomicU64::new(0),
            original: Mutex::default(),
            copy: Mutex::default(),
        }
    }

    /// Whether the replica takes part in everything.
    pub(crate) fn is_full(&self) -> bool {
        *self.part.lock() == Part::Full
    }

    /// Whether a leader has admitted the replica, or it needs no admission.
    pub(super) fn is_admitted(&self) -> bool {
        !matches!(*self.part.lock(), Part::None(_))
    }

    /// Whether this replica has ever voted, or has more in its log than the first entry of every new cell.
    pub(crate) fn has_taken_part(&self, raft: &CellRaft) -> bool {
        // openraft's metrics say nothing of the past until it runs.
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        self.experienced
            || metrics.vote.leader_id().term > 0
            || metrics.last_log_index.is_some_and(|last| last > 0)
    }

    /// Whether this replica may still establish a new cell, as far as it knows.
    pub(crate) fn is_establishing(&self) -> bool {
        *self.part.lock() == Part::None(Entrance::Founding)
    }

    /// Notes that another member of a new cell has asked this one whether it is new. It is worth asking it
    /// back at once, unless it has answered already: two members that wait for a third would otherwise ask
    /// each other without a pause. What a member says of itself in a question is ignored, because a network
    /// may deliver a copy of the question long after.
    pub(crate) fn note_question(&self, replica: ReplicaId) {
        if !self.new.lock().contains(&replica) {
            self.new_member_asked.notify_one();
        }
    }

    /// The number of the request for which this replica waits; 0 if there is none.
    pub(crate) fn attempt(&self) -> u64 {
        self.attempt.load(Ordering::Relaxed)
    }

    pub(super) fn set_attempt(&self, number: u64) {
        self.attempt.store(number, Ordering::Relaxed);
    }

    pub(super) fn set_original(&self, address: Option<String>) {
        *self.original.lock() = address;
    }

    /// Whether another replica answered under this one's number when it was last looked for.
    pub(super) fn stands_aside(&self) -> bool {
        self.original.lock().is_some()
    }

    pub(crate) fn note_copy(&self, from: Option<IpAddr>) {
        *self.copy.lock() = Some((Instant::now(), from));
    }

    /// For the status: that a copy of this replica runs somewhere.
    pub(crate) fn copy(&self) -> Option<String> {
        let (_, from) = self.copy.lock().filter(|(at, _)| at.elapsed() < PROBE_INTERVAL + UNLINKED_LIMIT)?;
        let from = from.map_or_else(|| "another machine".to_owned(), |ip| ip.to_canonical().to_string());
        Some(format!(
            "a process that calls from {from} runs on a copy of this replica's data folder: stop that process"
        ))
    }

    /// The others may find a copy when they look for the original.
    fn check_is_original(&self) -> Result<(), Status> {
        match self.stands_aside() {
            true => Err(Status::unavailable("this replica runs on a copy of the data folder of another")),
            false => Ok(()),
        }
    }

    pub(super) fn set_waits_for(&self, what: String) {
        *self.waits_for.lock() = what;
    }

    pub(super) fn set(&self, part: Part) {
        *self.part.lock() = part;
    }

    /// Refuses to vote, or to stand for election, until this replica is a full member.
    pub(crate) fn check_voting(&self) -> Result<(), Status> {
        self.note_call();
        let may_vote = self.part.lock().may_vote();
        match may_vote {
            true => self.check_is_original(),
            false => Err(Status::unavailable("this replica has not joined its cell yet and does not vote")),
        }
    }

    /// Refuses all leaders while one of them may count on something that this replica forgot.
    pub(crate) fn check_following(&self) -> Result<(), Status> {
        self.note_call();
        match *self.part.lock() {
            Part::None(_) => Err(Status::unavailable(
                "this replica has not joined its cell yet and does not follow a leader",
            )),
            _ => self.check_is_original(),
        }
    }

    /// Also refuses a leader that is older than the one that has let this replica start with an empty log.
    pub(crate) fn check_leader(&self, vote: &VoteOf<TypeConfig>) -> Result<(), Status> {
        self.check_following()?;
        match self.part.lock().may_follow(vote) {
            true => Ok(()),
            false => Err(Status::unavailable(
                "this replica started with an empty log under a later leader and refuses earlier ones",
            )),
        }
    }

    /// Notes that another member of this very cell has called.
    pub(crate) fn note_call(&self) {
        if self.is_establishing() {
            self.called.store(true, Ordering::Relaxed);
        }
    }

    /// For the status: what keeps this replica from taking part in everything; empty if nothing does.
    pub(crate) fn trouble(&self) -> String {
        let waits_for = self.waits_for.lock();
        match *self.part.lock() {
            Part::Full => self.original.lock().as_ref().map_or_else(String::new, |address| {
                format!(
                    "runs on a copy of the data folder of the replica at {address}, and does not take part"
                )
            }),
            Part::None(Entrance::Founding) => {
                format!("new: asking the other members whether the cell is new{waits_for}")
            }
            Part::None(Entrance::Joining) => format!("joining: waiting to be added{waits_for}"),
            Part::None(Entrance::Replacing) => format!(
                "being replaced: waiting for a leader, which needs a majority without this \
                 replica{waits_for}"
            ),
            Part::Following { .. } => "being replaced or joining: catching up with the leader".to_owned(),
        }
    }
}
