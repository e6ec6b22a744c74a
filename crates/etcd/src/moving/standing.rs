//! Whether the fence of a move still stands, and if not, which side has to stop (guarantees V-7 and V-8).
//!
//! An operator who gives the cell up leaves a mark in etcd. Without that mark, a missing fence is a fault of etcd.

use bramah_machine::keyspace::Error;

use super::cell_user;
use super::fence::{self, Reliance};
use super::upstream::{Upstream, unless};
use crate::methods::{ALARM, ROLE_ADD, ROLE_DELETE, ROLE_LIST};
use crate::pb::alarm_request::AlarmAction;
use crate::{Status, pb};

/// What etcd shows of the fence of one move.
#[derive(Debug)]
pub enum Standing {
    /// It keeps clients out, and has recorded this.
    Closed(Reliance),
    /// It keeps nobody out. etcd may have been restored, emptied, or opened by hand.
    Open,
    /// It was found open, and the cell has [blocked etcd's writes](block_writes).
    Blocked,
    /// An operator has [given the cell up](abandon).
    Abandoned,
    /// Another cell has begun to switch.
    Foreign,
}

impl Standing {
    /// Whether the cell still decides about the fence.
    pub fn is_own(&self) -> bool {
        !matches!(self, Standing::Abandoned | Standing::Foreign)
    }
}

/// The name of a role without permissions.
fn mark(id: u64) -> String {
    format!("bramah-unfenced-{id:016x}")
}

async fn is_marked(etcd: &Upstream, id: u64) -> Result<bool, Status> {
    Ok(etcd.call(ROLE_LIST, &pb::Empty {}).await?.roles.contains(&mark(id)))
}

async fn is_blocked(etcd: &Upstream, id: u64) -> Result<bool, Status> {
    Ok(etcd.call(ALARM, &pb::AlarmRequest::default()).await?.alarms.iter().any(|it| it.member_id == id))
}

/// Asks etcd about the move with this id.
pub async fn standing(etcd: &Upstream, id: u64) -> Result<Standing, Status> {
    let (moves, was_marked, recorded, is_closed) = tokio::try_join!(biased; cell_user::moves(etcd), is_marked(etcd, id), fence::reliance(etcd), etcd.refuses_strangers())?;
    if moves.iter().any(|other| *other != id) {
        return Ok(Standing::Foreign);
    }
    if let Some(reliance) = recorded.filter(|_| is_closed && !was_marked) {
        return Ok(Standing::Closed(reliance));
    }
    // The mark precedes the lifting, so only a later look is sure to find it.
    Ok(match tokio::try_join!(biased; is_marked(etcd, id), is_blocked(etcd, id))? {
        (true, _) => Standing::Abandoned,
        (false, true) => Standing::Blocked,
        (false, false) => Standing::Open,
    })
}

/// Whether etcd still has what [`fence::prepare`] has added for this move, without which the fence could not be undone.
pub async fn is_prepared(etcd: &Upstream, id: u64) -> Result<bool, Status> {
    let (moves, recorded) = tokio::try_join!(biased; cell_user::moves(etcd), fence::reliance(etcd))?;
    Ok(moves == [id] && recorded.is_some())
}

/// Raises the alarm `CORRUPT`, with the id of the move in place of a member's.
pub async fn block_writes(etcd: &Upstream, id: u64) -> Result<(), Status> {
    let action = AlarmAction::Activate.into();
    let alarm = pb::AlarmType::Corrupt.into();
    etcd.call(ALARM, &pb::AlarmRequest { action, member_id: id, alarm }).await.map(drop)
}

/// Tells the cell, should it return, that it is no longer in charge. The fence stays.
pub async fn abandon(etcd: &Upstream) -> Result<(), Status> {
    for id in cell_user::moves(etcd).await? {
        unless(Error::RoleExists, etcd.call(ROLE_ADD, &pb::Name { name: mark(id) }).await)?;
        cell_user::remove(etcd, id).await?;
    }
    Ok(())
}

/// Removes what a move leaves in an etcd without a fence.
pub async fn clean_up(etcd: &Upstream, id: u64) -> Result<(), Status> {
    unless(Error::RoleNotFound, etcd.call(ROLE_DELETE, &pb::RoleName { role: mark(id) }).await)?;
    cell_user::remove(etcd, id).await
}
