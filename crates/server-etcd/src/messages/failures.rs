//! Translates the failures of the cell to the errors of etcd.
//!
//! etcd has no way to say whether a write may have been done. Here only *request timed out* means that.

use bramah_cell::{ChangeError, Outage, ProposeError};
use bramah_etcd::{Code, Status};
use bramah_machine::internal::{FENCED, Obstacle};
use bramah_machine::keyspace::Error;
use bramah_server_front::calls::outage_failure;
use bramah_server_front::reports::metrics::RequestOutcome;
use bramah_wire::v1::{self, failure};

pub(crate) fn of_proposal(error: &ProposeError) -> Status {
    match error {
        _ if error.may_have_been_done() => Status::TIMED_OUT,
        ProposeError::Overloaded { .. } => Error::TooManyRequests.into(),
        ProposeError::TooLarge { .. } => Error::TooLarge.into(),
        ProposeError::NoSpace { .. } => Error::NoSpace.into(),
        ProposeError::NoLeader { .. } | ProposeError::NotLeader => Status::NO_LEADER,
        ProposeError::Stopping { .. } => Status::STOPPED,
        _ => Status::new(Code::Internal, error),
    }
}

pub(crate) fn of_barrier(failure: &v1::Failure) -> Status {
    match failure.code() {
        failure::Code::Overloaded => Error::TooManyRequests.into(),
        _ => Status::NO_LEADER,
    }
}

/// etcd's Go client resumes a watch or a keep-alive stream at another endpoint after this error. After `no leader` it
/// closes them.
pub(crate) fn of_outage(outage: Outage) -> Status {
    Status::new(Code::Unavailable, format_args!("etcdserver: {}", outage_failure(outage).message))
}

pub(crate) fn of_change(error: &ChangeError) -> Status {
    match error.cause() {
        ChangeError::NotCaughtUp { .. } => Status::LEARNER_NOT_READY,
        _ if error.may_have_been_done() => Status::TIMED_OUT,
        ChangeError::NotLeader | ChangeError::NoLeader { .. } => Status::NO_LEADER,
        ChangeError::Stopping => Status::STOPPED,
        ChangeError::Unknown { .. } | ChangeError::Removed { .. } => Status::MEMBER_NOT_FOUND,
        ChangeError::AddressTaken { .. } => Status::PEER_URL_EXISTS,
        ChangeError::BadAddress { .. } => Status::BAD_MEMBER_URLS,
        ChangeError::NoLiveMajority { .. } => Status::of(Code::Unavailable, "etcdserver: unhealthy cluster"),
        ChangeError::NoVoterLeft => Status::of(
            Code::FailedPrecondition,
            "etcdserver: re-configuration failed due to not enough started members",
        ),
        _ => Status::new(Code::FailedPrecondition, error),
    }
}

/// How the metrics count a call that failed so.
pub(crate) fn outcome(status: &Status) -> RequestOutcome {
    match status.code {
        _ if *status == Status::TIMED_OUT => RequestOutcome::Deadline,
        Code::Unavailable => RequestOutcome::Unavailable,
        Code::ResourceExhausted => RequestOutcome::Overloaded,
        _ => RequestOutcome::Refused,
    }
}

/// For a write that was denied, but would be permitted now. Its code is that of [`of_obstacle`], for the same reason.
pub(crate) const NO_LONGER_DENIED: Status = Status::of(
    Code::Unavailable,
    "etcdserver: the write came just before the end of a mirror or a change of permissions; try again",
);

/// Clients repeat a call after this code, so that they go on when the wait is over or their address leads to the other cell.
/// Patroni would take *permission denied* for a demand to sign in.
pub(crate) fn of_obstacle(obstacle: &Obstacle) -> Status {
    let why = match obstacle {
        Obstacle::Mirror(cell) => format!("the key is in a read-only mirror; write it in the cell {cell}"),
        Obstacle::Fence => FENCED.to_owned(),
        Obstacle::Embargo(notice) => format!("this lock is {notice}"),
    };
    Status::new(Code::Unavailable, format_args!("etcdserver: {why}"))
}
