//! Changes of the members, translated between gRPC and the cell.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_cell::internal::{make_spare, propose_tagged};
use bramah_cell::{Cell, Change, ChangeError, Member, ReplicaId};
use bramah_machine::internal::{EMBARGO_VERSION, LAPSE_VERSION, NoteMembers, spares};
use bramah_machine::{Principal, State};
use bramah_wire::v1;
use bramah_wire::v1::change_members_request::Change as Wire;
use bramah_wire::v1::failure::Code;
use tokio::time::Instant;

use crate::translate;

/// How long the answer waits until this replica sees the change.
const SEEN_LIMIT: Duration = Duration::from_millis(500);

/// Maximum number of replicas in one change.
const MAX_REPLICAS: usize = 64;

const MAX_SUSPENSION_MS: u64 = 30 * 24 * 3_600_000;

pub fn members(cell: &Cell) -> Vec<v1::Member> {
    let spares = cell.read(spares);
    let member = |(replica, member, voter): (u64, bramah_cell::Member, bool)| v1::Member {
        replica,
        client_address: member.client_address,
        peer_address: member.peer_address,
        voter,
        spare: !voter && spares.contains(&replica),
    };
    cell.members().into_iter().map(member).collect()
}

pub fn leader(cell: &Cell) -> v1::Leader {
    let leadership = cell.leadership().borrow().clone();
    match leadership.leader {
        Some((replica, member)) => {
            v1::Leader { replica, term: leadership.term, address: member.client_address }
        }
        None => v1::Leader { term: leadership.term, ..v1::Leader::default() },
    }
}

/// Refuses a principal that may not change the ACL of `/`, because the members concern the whole cell.
pub async fn permit(cell: &Cell, principal: &Principal, deadline: Instant) -> Result<(), v1::Failure> {
    // An ACL that this replica has not seen yet may forbid the change. Without a leader, there is no change
    // either.
    cell.read_barrier(deadline).await.map_err(|error| translate::propose_failure(&error))?;
    let permitted = cell.read(|state| state.permissions(principal).permit_administration());
    permitted.map_err(|refusal| translate::refused(&refusal))
}

/// Has the leader change the members, wherever it is.
pub async fn change(cell: &Cell, request: v1::ChangeMembersRequest) -> Result<(), v1::Failure> {
    let deadline = translate::deadline(request.deadline_ms);
    if let Some(ms) = request.suspend_spares_ms {
        return match request.change {
            None => suspend_spares(cell, ms, deadline).await,
            Some(_) => {
                Err(translate::invalid("a request cannot both change the members and suspend the spares"))
            }
        };
    }
    let change = translated(request.change)?;
    let spare = request.spare.then(|| new_spare(cell, &change)).transpose()?;
    // Boxed, because this future is nested too deeply for the compiler.
    Box::pin(cell.change_members(change, deadline)).await.map_err(|error| failed(&error))?;
    if let Some(id) = spare {
        let made = make_spare(cell, id, deadline).await;
        drop(made.map_err(|error| v1::Failure {
            may_have_been_done: true,
            ..translate::propose_failure(&error)
        })?);
    }
    // The answer should show the change. A replica that was itself removed never sees it.
    let _ = cell.read_barrier(deadline.min(Instant::now() + SEEN_LIMIT)).await;
    Ok(())
}

async fn suspend_spares(cell: &Cell, ms: u64, deadline: Instant) -> Result<(), v1::Failure> {
    if ms > MAX_SUSPENSION_MS {
        return Err(translate::invalid(
            "spares can be suspended for at most 30 days; to turn them off, set `replace_after` to 0s",
        ));
    }
    if cell.read(State::version) < EMBARGO_VERSION {
        return Err(translate::invalid(
            "suspending spares needs cell version 7: upgrade all replicas, and remove --hold-version",
        ));
    }
    let outcome = propose_tagged(cell, &NoteMembers::Suspend(ms), deadline).await;
    outcome
        .map_err(|error| translate::propose_failure(&error))?
        .map(drop)
        .map_err(|refusal| translate::refused(&refusal))
}

/// The replica that a change adds as a spare.
fn new_spare(cell: &Cell, change: &Change) -> Result<ReplicaId, v1::Failure> {
    let Change::Add { id, .. } = change else {
        return Err(translate::invalid("only `add` can make a spare"));
    };
    match () {
        () if cell.read(State::version) < LAPSE_VERSION => Err(translate::invalid(
            "spares need cell version 6: upgrade all replicas, and remove --hold-version",
        )),
        () if cell.members().iter().any(|(member, _, votes)| member == id && *votes) => {
            Err(translate::invalid("a voter cannot be a spare: demote it first"))
        }
        () => Ok(*id),
    }
}

pub(crate) fn translated(change: Option<Wire>) -> Result<Change, v1::Failure> {
    let change = change.ok_or_else(|| {
        translate::invalid(
            "this version does not know the requested membership change; is the client newer than the cell?",
        )
    })?;
    Ok(match change {
        Wire::Add(new) => Change::Add { id: new.replica, member: member(new) },
        Wire::Promote(them) => Change::Promote { ids: ids(them)? },
        Wire::Demote(them) => Change::Demote { ids: ids(them)? },
        Wire::Remove(them) => Change::Remove { ids: ids(them)? },
        Wire::Voters(them) => Change::Voters { ids: ids(them)? },
        Wire::SetAddress(moved) => Change::SetAddress { id: moved.replica, member: member(moved) },
        Wire::Replace(v1::ReplaceMember { old, new }) => {
            let new =
                new.ok_or_else(|| translate::invalid("the request does not say which replica to add"))?;
            let known = new.peer_address.is_empty() && new.client_address.is_empty();
            Change::Replace { old, new: new.replica, member: (!known).then(|| member(new)) }
        }
    })
}

fn member(addresses: v1::MemberAddresses) -> Member {
    Member { peer_address: addresses.peer_address, client_address: addresses.client_address }
}

fn ids(them: v1::ReplicaNumbers) -> Result<BTreeSet<ReplicaId>, v1::Failure> {
    match them.replicas.len() {
        0 => Err(translate::invalid("the request names no replica")),
        1..=MAX_REPLICAS => Ok(them.replicas.into_iter().collect()),
        _ => Err(translate::invalid("the request names more than 64 replicas")),
    }
}

/// Translates errors of changes to codes. No other code does.
fn failed(error: &ChangeError) -> v1::Failure {
    let may_have_been_done = error.may_have_been_done();
    let (code, retry_after_ms) = match error.cause() {
        ChangeError::NotLeader | ChangeError::NoLeader { .. } | ChangeError::Stopping => {
            (Code::Unavailable, 50)
        }
        ChangeError::UnderWay => (Code::Overloaded, 500),
        ChangeError::NotCaughtUp { .. } => (Code::DeadlineExceeded, 1_000),
        ChangeError::Deadline { .. } => (Code::DeadlineExceeded, 0),
        ChangeError::NoLiveMajority { .. } => (Code::Unavailable, 1_000),
        // The codes below mean that certainly nothing was done.
        _ if may_have_been_done => (Code::Internal, 0),
        ChangeError::Unknown { .. } => (Code::NotFound, 0),
        ChangeError::Removed { .. } | ChangeError::Exists { .. } | ChangeError::AddressTaken { .. } => {
            (Code::AlreadyExists, 0)
        }
        ChangeError::TooMany => (Code::OutOfRange, 0),
        ChangeError::BadAddress { .. }
        | ChangeError::NoVoterLeft
        | ChangeError::Zero
        | ChangeError::SameReplica { .. } => (Code::InvalidArgument, 0),
        _ => (Code::Internal, 0),
    };
    v1::Failure { may_have_been_done, retry_after_ms, ..translate::failure(code, error.to_string()) }
}
