//! Ends lock-delays when their time has passed (guarantee L-5), and closes handles that ACLs don't allow any
//! more (guarantee A-3), while this replica leads.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{Cause, Notice, notices};
use bramah_machine::{Command, HandleId, Identity, Request, RevokeHandle, SessionId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::duty::while_leading;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::requests::leases::PROPOSAL_LIMIT;
use crate::storage::disk;

/// How often the leader checks whether a lock-delay has begun. A shorter lock-delay may last this long. It is also
/// the pause after a proposal that failed or changed nothing.
const TICK: Duration = Duration::from_millis(100);

/// How far the time in the state may be behind while a lock-delay runs. A change of leader may prolong the
/// delay by this much.
const LONGEST_QUIET: Duration = Duration::from_secs(1);

/// How many handles one log entry closes.
const HANDLES_AN_ENTRY: usize = 1_000;

/// The longest pause between two checks of all handles, however many ACLs change meanwhile.
const LONGEST_REST: Duration = Duration::from_secs(2);

fn push(requests: &mut Requests, command: Command) {
    let request = Request { identity: Identity::Anonymous, command };
    if let Err(error) = requests.push(&request) {
        tracing::error!(%error, "cannot encode a leader command");
    }
}

/// Proposes that time has passed, when a lock-delay is over and no other entry has told the state so. While a
/// lock-delay runs, proposes it once in a while, too: a new leader goes on from the time in the state, and
/// would otherwise begin the delay anew.
pub(crate) async fn end_lock_delays(replica: Arc<Replica>) {
    while_leading(replica.leadership.clone(), |term| watch_lock_delays(&replica, term)).await;
}

async fn watch_lock_delays(replica: &Replica, term: u64) {
    let mut last = None;
    let mut logged = Vec::new();
    loop {
        log_embargoes(&mut logged, replica.machine.read(notices));
        let (end_ms, said_ms) = replica.machine.read(|state| (state.next_lock_delay_ms(), state.time_ms()));
        let Some(end_ms) = end_ms else {
            replica.ticks.next(TICK).await;
            continue;
        };
        let now_ms = replica.time_ms(term);
        let left_ms = end_ms.saturating_sub(now_ms);
        let quiet_for = Duration::from_millis(now_ms.saturating_sub(said_ms));
        if left_ms > 0 && quiet_for < LONGEST_QUIET {
            tokio::time::sleep(Duration::from_millis(left_ms).min(TICK)).await;
            continue;
        }
        // Many delays may end at the same time, and one command ends only some of them.
        let ended = last.replace(end_ms) == Some(end_ms);
        if !pass_time(replica).await || ended {
            tokio::time::sleep(TICK).await;
        }
    }
}

/// Logs when each cause begins and ends (guarantee L-10).
fn log_embargoes(logged: &mut Vec<Cause>, notices: Vec<Notice>) {
    for cause in logged.extract_if(.., |cause| notices.iter().all(|it| it.embargo.cause != *cause)) {
        tracing::info!(cause = cause.name(), cell = cause.cell(), "locks are no longer withheld");
    }
    for notice in notices {
        if !logged.contains(&notice.embargo.cause) {
            tracing::warn!(cause = notice.embargo.cause.name(), "locks are {notice}");
            logged.push(notice.embargo.cause);
        }
    }
}

async fn pass_time(replica: &Replica) -> bool {
    let mut requests = Requests::default();
    push(&mut requests, Command::PassTime);
    replica.propose_as_leader(requests, Instant::now() + PROPOSAL_LIMIT).await.is_ok()
}

/// Closes the handles that are not allowed any more, after each change of an ACL and when this replica begins
/// to lead.
pub(crate) async fn close_handles(replica: Arc<Replica>) {
    while_leading(replica.leadership.clone(), |_| watch_acls(&replica)).await;
}

async fn watch_acls(replica: &Replica) {
    let mut acls = replica.machine.acl_changes();
    loop {
        acls.mark_unchanged();
        let began = Instant::now();
        let done = close_those_not_allowed(replica).await;
        tokio::time::sleep((began.elapsed() * 3).clamp(TICK, LONGEST_REST)).await;
        if done && acls.changed().await.is_err() {
            return;
        }
    }
}

/// Returns false if it could not close them all.
async fn close_those_not_allowed(replica: &Replica) -> bool {
    let mut after = None;
    loop {
        let Some(found) = not_allowed(replica, after).await else { return false };
        let Some(last) = found.last() else { return true };
        after = Some(*last);
        tracing::info!(handles = found.len(), "an ACL changed: closing the handles that it no longer allows");
        // A submission for each session: one that waits for a cache holds up the later writes of its sessions.
        let revoking = found.chunk_by(|(one, _), (next, _)| one == next).map(|of_session| {
            let mut requests = Requests::default();
            for &(session, handle) in of_session {
                push(&mut requests, Command::RevokeHandle(RevokeHandle { session, handle }));
            }
            replica.propose_as_leader(requests, Instant::now() + PROPOSAL_LIMIT)
        });
        // A refusal says that the handle or its session has ended meanwhile.
        if join_all(revoking).await.iter().any(Result::is_err) {
            return false;
        }
    }
}

/// The next handles that are not allowed. Runs where blocking is allowed, because there may be a million
/// handles and long ACLs.
async fn not_allowed(
    replica: &Replica,
    after: Option<(SessionId, HandleId)>,
) -> Option<Vec<(SessionId, HandleId)>> {
    let view = replica.view();
    if !view.uses_acls() {
        return Some(Vec::new());
    }
    let look = move || Ok(view.handles_not_allowed(after).take(HANDLES_AN_ENTRY).collect());
    disk::run(&replica.world.disk, look).await.ok()
}
