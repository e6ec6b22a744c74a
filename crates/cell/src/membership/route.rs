//! Takes a change of the members to the leader, from whichever replica it was asked of (guarantees G-7, B-4).

use std::error::Error as _;
use std::time::Duration;

use bramah_wire::v1::{ChangeReply, ChangeRequest};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::change::{Change, ChangeError};
use super::reconfigure::{Reconfiguration, TURN_LIMIT};
use crate::clock::retries::Backoff;
use crate::consensus::ReplicaId;
use crate::peers::Lane;
use crate::replica::Replica;

/// A replica that has known no leader for this long gives up, because another replica may know one.
const LEADERLESS: Duration = Duration::from_secs(2);

/// Has the leader make a change. See [`Cell::change_members`](crate::Cell::change_members).
pub(crate) async fn change_members(
    replica: &Replica,
    reconfiguration: &Reconfiguration,
    change: Change,
    deadline: Instant,
) -> Result<(), ChangeError> {
    let asked = Instant::now();
    let mut backoff = Backoff::default();
    let mut begun = false;
    let mut leader_known = asked;
    while Instant::now() < deadline && leader_known.elapsed() < LEADERLESS {
        let has_leader = replica.leadership.borrow().leader.is_some();
        let tried = timeout_at(deadline, try_change(replica, reconfiguration, &change, deadline)).await;
        if has_leader {
            // After the try, however long the leader took.
            leader_known = Instant::now();
        }
        match tried {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if is_worth_retrying(&error, deadline) && !replica.is_stopping() => {
                begun |= error.may_have_been_done();
            }
            Ok(Err(error)) => return Err(if begun { error.in_part() } else { error }),
            Err(_) => return Err(ChangeError::Deadline { waited: asked.elapsed() }),
        }
        let _ = timeout_at(deadline, backoff.wait()).await;
    }
    let members = replica.network.addresses.describe();
    let none = ChangeError::NoLeader { waited: asked.elapsed(), members };
    Err(if begun { none.in_part() } else { none })
}

/// Whether nothing is wrong with the change itself, so that the next leader may make it, or this one when its
/// turn comes.
fn is_worth_retrying(error: &ChangeError, deadline: Instant) -> bool {
    match error.cause() {
        ChangeError::NotLeader | ChangeError::Stopping => true,
        // With less time left, the next try would end before its turn, and could not say so. Within its turn a change
        // waits only briefly for a new voter, whose progress the leader forgets if it asks to join once more.
        ChangeError::UnderWay | ChangeError::NotCaughtUp { .. } => Instant::now() + TURN_LIMIT * 2 < deadline,
        _ => false,
    }
}

async fn try_change(
    replica: &Replica,
    reconfiguration: &Reconfiguration,
    change: &Change,
    deadline: Instant,
) -> Result<(), ChangeError> {
    let leadership = replica.leadership.borrow().clone();
    match leadership.leader {
        _ if replica.is_stopping() => Err(ChangeError::Stopping),
        Some(_) if leadership.here => reconfiguration.make(change, deadline).await,
        Some((id, _)) => ask_leader(replica, id, change, deadline).await,
        None => Err(ChangeError::NotLeader),
    }
}

async fn ask_leader(
    replica: &Replica,
    id: ReplicaId,
    change: &Change,
    deadline: Instant,
) -> Result<(), ChangeError> {
    let network = &replica.network;
    let refused = |error: &dyn std::fmt::Display| ChangeError::Refused { why: error.to_string() };
    let left = deadline.saturating_duration_since(Instant::now());
    let request = ChangeRequest {
        cell_id: network.cell_id,
        change: postcard::to_stdvec(change).map_err(|error| refused(&error))?.into(),
        deadline_ms: left.as_millis() as u32,
    };
    let mut client = network.client(id, Lane::Sessions).await.map_err(|_| ChangeError::NotLeader)?;
    match client.change(request).await.map(tonic::Response::into_inner) {
        Ok(ChangeReply { failure, .. }) if failure.is_empty() => Ok(()),
        Ok(ChangeReply { failure, in_part }) => {
            let error = postcard::from_bytes(&failure).unwrap_or_else(|error| refused(&error));
            Err(if in_part { error.in_part() } else { error })
        }
        // The leader is lost, and the next one may be asked for the same change.
        Err(status) => {
            tracing::debug!(leader = id, %status, "the leader did not respond to a membership change request");
            Err(match was_sent(&status) {
                true => ChangeError::NotLeader.in_part(),
                false => ChangeError::NotLeader,
            })
        }
    }
}

/// Returns false if there was no connection on which to send the request.
fn was_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return false;
        }
        cause = error.source();
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_may_catch_up_until_the_deadline_is_near() {
        let behind = ChangeError::NotCaughtUp { id: 4, behind: 145 };
        for error in [behind.clone(), behind.in_part()] {
            assert!(is_worth_retrying(&error, Instant::now() + Duration::from_secs(27)));
            assert!(!is_worth_retrying(&error, Instant::now() + TURN_LIMIT));
        }
    }
}
