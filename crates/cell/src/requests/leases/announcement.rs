//! How a leader tells its successor about leases that are longer than their sessions asked for (Chubby §2.9).
//!
//! Before it extends a lease in this way, the leader opens a session of its own, the *announcement*. The
//! announcement covers the sessions that are older than itself, and its client name says how much extra time they
//! may get. The leader keeps it open until no lease has more time left than its session asked for.
//!
//! Earlier programs take any announcement as permission to give every session the longest lease. Until the cell
//! version rules them out, the limit in the name counts only if no other leader came between its author and the reader.

use std::time::Duration;

use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::{MAX_LEASE_MS, Session, SessionId};
use openraft::type_config::alias::CommittedLeaderIdOf;
use tokio::time::Instant;

use crate::consensus::TypeConfig;

/// The principal of announcements. A client that used this name would need a token for it, and would only make
/// the next leader more patient.
pub(crate) const ANNOUNCER: &str = "leader's long leases";

pub(crate) const LONGEST_LEASE: Duration = Duration::from_millis(MAX_LEASE_MS as u64);

type LeaderId = CommittedLeaderIdOf<TypeConfig>;

/// This replica as a leader, and the leader whose entries precede its own in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenure {
    pub(crate) leader: LeaderId,
    pub(crate) predecessor: Option<LeaderId>,
    /// Whether the term of the predecessor began less than the longest lease before this one.
    pub(crate) follows_recent_election: bool,
    /// The cell's time, and a moment just before it was read.
    pub(crate) time_ms: u64,
    pub(crate) asked_at: Instant,
}

/// Whether this session is a leader's announcement that leases may have been extended, and not a client
/// session. It ends at most a minute after the last lease extension.
pub fn is_announcement(session: &Session) -> bool {
    session.principal.name() == ANNOUNCER && session.lease_ms == MAX_LEASE_MS
}

/// An announcement, as the current leader understands it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    pub(super) id: SessionId,
    /// The most extra time that a lease may have; `None` if no limit is known.
    limit: Option<Duration>,
    /// Whether the current leader opened it.
    pub(super) is_own: bool,
}

impl Announcement {
    /// The client name of an announcement that allows at least this much extra time.
    pub(super) fn name(leader: LeaderId, extra: Duration) -> String {
        format!("{}{} s", name_prefix(leader), extra.as_millis().div_ceil(1_000))
    }

    /// Returns `None` for the session of a client.
    pub(super) fn read(id: SessionId, session: &Session, tenure: Tenure, version: u32) -> Option<Self> {
        if !is_announcement(session) {
            return None;
        }
        let is_by = |leader| session.client.starts_with(&name_prefix(leader));
        let is_own = is_by(tenure.leader);
        let counts = is_own || version >= LAPSE_VERSION || tenure.predecessor.is_some_and(is_by);
        let seconds = || session.client.rsplit_once('+')?.1.strip_suffix(" s")?.parse().ok();
        let limit =
            seconds().filter(|_| counts).map(|seconds| Duration::from_secs(seconds).min(LONGEST_LEASE));
        Some(Self { id, limit, is_own })
    }

    /// The most extra time that any lease may have under this announcement.
    pub(super) fn most_extra(&self) -> Duration {
        self.limit.unwrap_or(LONGEST_LEASE)
    }

    /// The most extra time that the lease of this session may have under this announcement.
    pub(super) fn extra_for(&self, session: SessionId) -> Duration {
        if self.limit.is_some() && session > self.id { Duration::ZERO } else { self.most_extra() }
    }
}

fn name_prefix(leader: LeaderId) -> String {
    format!("{ANNOUNCER}: replica {}, term {}, +", leader.node_id, leader.term)
}
