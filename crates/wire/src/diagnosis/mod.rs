//! Diagnoses a cell's problems from the status replies of its replicas.
//!
//! `bramah status`, `bramah top` and the dashboard all show a [`Diagnosis`], so they agree. It does no I/O and reads no
//! clock.

mod problem;
mod replicas;
mod links;
mod leader;
mod settings;
#[cfg(test)]
mod tests;

use self::links::Links;
pub use self::problem::{Problem, Severity};
pub use self::replicas::{Replica, Reply};
pub use crate::v1::{EtcdMove, PeerLink, StatusReply, Warning};

/// A replica that lacks more log entries than this is not merely a moment behind.
const MAX_LAG: u64 = 10_000;

/// A disk is considered slow if its typical sync latency is at least this many microseconds.
pub const SLOW_SYNC_US: u64 = 50_000;

/// The topic of warnings about ports that accept plain text from other machines.
pub const PLAIN_TEXT: &str = "plain_text";

/// The topic of the warning that anonymous callers may write.
pub const ANONYMOUS: &str = "anonymous";

/// The topic of the notice that a replica has repaired its data folder.
pub const REPAIR: &str = "repair";

/// The topic of warnings about withheld locks. A wait ends by itself, and a fail-over has a warning of its own.
pub const LOCKS: &str = "locks";

/// The topic of notices about what spares do: a countdown, a suspension, or a replacement that is done.
pub const REPLACEMENT: &str = "replacement";

/// The topic of the notice that backups have given way to the data, so that a restore reaches less far back than the settings ask.
pub const RETENTION: &str = "retention";

/// Whether a warning needs action soon. Plain text and anonymous access do not, because many cells have them on purpose.
/// Neither does a repair that is done.
pub fn is_urgent(about: &str) -> bool {
    ![PLAIN_TEXT, ANONYMOUS, REPAIR].contains(&about)
}

/// The state of a cell at one moment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The leader. A replica that others still report as the leader does not count if it has resigned, or is
    /// known to be down or to have lost its majority.
    pub leader: Option<u64>,
    /// The newest term that a replica reported.
    pub term: u64,
    /// Each replica once, ordered by number.
    pub replicas: Vec<Replica>,
    /// The problems, the most severe first.
    pub problems: Vec<Problem>,
}

impl Diagnosis {
    /// Diagnoses a cell from the replies at these client addresses. Several addresses may lead to one replica.
    pub fn from_client(replies: Vec<(String, Reply)>) -> Self {
        Self::new(replicas::by_address(replies), None)
    }

    /// Diagnoses a cell from the replies that the replica `observer` got from all members over the peer port.
    pub fn from_member(observer: u64, replies: Vec<(crate::v1::Member, Reply)>) -> Self {
        Self::new(replicas::by_member(replies), Some(observer))
    }

    /// The severity of the worst problem.
    pub fn severity(&self) -> Option<Severity> {
        self.problems.first().map(|problem| problem.severity)
    }

    fn new(replicas: Vec<Replica>, observer: Option<u64>) -> Self {
        let links = Links::new(&replicas, observer);
        let leader = leader::current(&replicas, &links);
        let mut problems = Vec::new();
        if leader.is_none() {
            problems.push(leader::missing(&replicas, &links));
        }
        // Causes come before their effects.
        problems.extend(replicas.iter().filter_map(|replica| links.silence(replica)));
        problems.extend(links.problems());
        problems.extend(replicas.iter().flat_map(own_problems));
        let statuses = || replicas.iter().filter_map(Replica::status);
        // Notices are about the state, so all replicas have the same ones.
        let notices = replicas::newest(statuses()).into_iter().flat_map(|status| &status.notices);
        problems.extend(notices.map(|notice| Problem::new(Severity::Notice, notice.text.clone(), "")));
        problems.extend(settings::differences(statuses()));
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
        let known_leaders = replicas.iter().filter_map(|replica| replica.status()?.leader.as_ref());
        let term = known_leaders.map(|leader| leader.term).max().unwrap_or(0);
        Self { leader, term, replicas, problems }
    }
}

/// The problems of a replica that answered, apart from its links.
fn own_problems(replica: &Replica) -> Vec<Problem> {
    let Some(status) = replica.status() else { return Vec::new() };
    let number = status.replica;
    let mut problems = Vec::new();
    if !replica.trouble.is_empty() {
        let mut problem =
            Problem::new(Severity::Degraded, format!("replica {number}: {}", replica.trouble), "");
        // Other trouble must not hide the reason.
        if !replica.trouble.contains(&status.no_leader_reason) {
            problem.detail = format!("it knows no leader: {}", status.no_leader_reason);
        }
        problems.push(problem.about(Some(number)));
    }
    let mut add = |severity, what: String, advice| {
        problems.push(Problem::new(severity, what, advice).about(Some(number)));
    };
    for warning in status.warnings.iter().filter(|warning| is_urgent(&warning.about)) {
        let severity = if [LOCKS, REPLACEMENT, RETENTION].contains(&&*warning.about) {
            Severity::Notice
        } else {
            Severity::Degraded
        };
        add(severity, format!("replica {number}: {}", warning.text), "");
    }
    if replica.lag > MAX_LAG {
        let what = format!("replica {number} lacks {} log entries", replica.lag);
        add(Severity::Degraded, what, "if the number grows, its disk, its CPU or its network is too slow");
    }
    if !status.not_preferred_reason.is_empty() {
        let what = format!("replica {number} leads for now: {}", status.not_preferred_reason);
        add(Severity::Notice, what, "");
    }
    // Timeouts adapt to such a disk. A replica whose disk stalls reports that as trouble.
    if status.sync_us() >= SLOW_SYNC_US {
        let what = format!("the disk of replica {number} takes {} ms for a sync", status.sync_us() / 1_000);
        add(Severity::Notice, what, "take other load off the disk, or replace the machine");
    }
    problems
}
