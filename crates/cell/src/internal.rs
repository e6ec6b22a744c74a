//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{LiftFence, RevokeSession, SetSpare, Standby, Tagged, is_revoked};
use bramah_machine::{BatchError, Outcome, SessionId, State};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use crate::backup::file::waive_reserve;
use crate::cell::Cell;
pub use crate::cell::backups::{DataNeeds, data_needs};
pub use crate::clock::retries::{Backoff, Reminder};
use crate::config::{CellConfig, World};
use crate::consensus::ReplicaId;
pub use crate::consul_feed::{ConsulFeed, ConsulMarks, ConsulNews};
use crate::error::{ProposeError, StartError};
pub use crate::leader::while_leading;
pub use crate::membership::Part;
pub use crate::memory::{Gauge, MemoryUse};
pub use crate::peers::CheckRenewal;
pub use crate::policy::{Countdown, Harm, Hindrance, Outlook, Serving};
pub use crate::raft::is_majority;
pub use crate::recovery::roll_call::{BackupsEnd, RollCall, roll_call_with_backups};
use crate::requests::Requests;
pub use crate::requests::{Respond, Responses};
use crate::spans::SpanRecorder;
pub use crate::storage::log::vote_rules::Votes;

/// How long to wait for a new cell to raise its version. After that, a member is probably old or holds it back.
pub const VERSION_LIMIT: Duration = Duration::from_secs(3);

/// How long a duty of the server waits for a read barrier or a proposal, which may be large and wait for caches.
pub const DUTY_LIMIT: Duration = Duration::from_secs(30);

/// Says that a client of this replica waits for log entries. While it exists, the leader tells this replica of commits
/// at once.
#[derive(Debug)]
pub struct AwaitedEntries(watch::Receiver<u64>);

impl AwaitedEntries {
    /// Awaits the entries that this replica applies from now on.
    pub fn of(cell: &Cell) -> Self {
        Self(cell.applied_index())
    }

    /// Waits until an entry was applied since the last call. Cancel-safe.
    pub async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// The same as [`Cell::start_traced`]. With a gauge, it loads no data that does not fit, and waits until the cell's data does.
///
/// # Errors
/// As [`Cell::start`].
pub async fn start(
    config: CellConfig,
    world: World,
    spans: SpanRecorder,
    gauge: Option<Gauge>,
) -> Result<Cell, StartError> {
    Cell::start_gauged(config, world, spans, gauge).await
}

/// The policy's latest verdict on whether clients should use this replica.
pub fn serving(cell: &Cell) -> Serving {
    cell.serving()
}

/// Waits until the state of this replica meets a condition, which is checked after each log entry.
pub async fn until_state(cell: &Cell, condition: impl Fn(&State) -> bool) {
    let mut entries = AwaitedEntries::of(cell);
    while !cell.read(&condition) {
        entries.next().await;
    }
}

/// Waits for at most `period`, until other periodic checks of the replica are due too.
pub fn next_tick(cell: &Cell, period: Duration) -> tokio::time::Sleep {
    cell.as_replica().ticks.next(period)
}

/// The same as [`Cell::submit`], with the replies and failures that the released types lack.
pub fn submit(cell: &Cell, requests: Requests, deadline: Instant, respond: Respond) {
    cell.as_replica().intake.submit(requests.submission_to(deadline, respond));
}

/// Adds an encoded request whose copies the state recognises, so that it can be sent again when the leader changes.
///
/// # Errors
/// As [`Requests::push`].
pub fn push_repeatable(requests: &mut Requests, encoded: &[u8]) -> Result<(), BatchError> {
    requests.push_repeatable(encoded)
}

/// Subscribes to changes of Consul's table, and to the replies to this replica's calls. Call it once.
pub fn follow_consul(cell: &Cell) -> Arc<ConsulFeed> {
    cell.as_replica().machine.follow_consul()
}

/// Receives the heartbeats of TTL checks from all members. Only the most recent receiver gets them.
pub fn check_renewals(cell: &Cell) -> mpsc::Receiver<CheckRenewal> {
    cell.check_renewals().receive()
}

/// Passes heartbeats to the leader, and returns whether it has taken them. The caller applies a timeout.
pub async fn renew_checks(cell: &Cell, leader: ReplicaId, ids: Vec<String>) -> bool {
    cell.check_renewals().renew_at(&cell.as_replica().network, leader, ids).await.is_some()
}

/// Forbids all further renewals of a session's lease. The cell must have the version for that.
///
/// # Errors
/// As [`Cell::propose`].
pub async fn revoke(cell: &Cell, session: SessionId, deadline: Instant) -> Result<Outcome, ProposeError> {
    propose_tagged(cell, &RevokeSession { session }, deadline).await
}

/// Makes a learner a spare. The cell must have the version for that.
///
/// # Errors
/// As [`Cell::propose`].
pub async fn make_spare(cell: &Cell, replica: ReplicaId, deadline: Instant) -> Result<Outcome, ProposeError> {
    propose_tagged(cell, &SetSpare { replica, role: Some(Standby::Spare) }, deadline).await
}

/// The policy's latest decision about spares. Only that of the leader has a countdown.
pub fn outlook(cell: &Cell) -> Outlook {
    cell.as_replica().outlook.lock().clone()
}

/// For how much longer no spare takes over.
pub fn suspension(cell: &Cell) -> Option<Duration> {
    crate::membership::suspension(cell.as_replica())
}

/// The warning about a clone of this replica.
pub fn clone_warning(cell: &Cell) -> Option<String> {
    cell.copy()
}

/// Lets a restored cell accept changes. The cell must have the version for that.
///
/// # Errors
/// As [`Cell::propose`].
pub async fn lift_fence(cell: &Cell, overrules: bool, deadline: Instant) -> Result<Outcome, ProposeError> {
    propose_tagged(cell, &LiftFence { overrules }, deadline).await
}

/// Proposes a command as the replica itself. The cell must have the version for that.
///
/// # Errors
/// As [`Cell::propose`].
pub async fn propose_tagged(
    cell: &Cell,
    command: &impl Tagged,
    deadline: Instant,
) -> Result<Outcome, ProposeError> {
    let requests = Requests::of_tagged(command);
    let requests = requests.map_err(|error| ProposeError::Unreadable { why: error.to_string() })?;
    cell.as_replica().propose_encoded(requests, deadline).await
}

/// Waits until this replica knows that the session is revoked.
pub async fn until_revoked(cell: &Cell, session: SessionId) {
    let machine = &cell.as_replica().machine;
    // The sender is a part of the cell, so this cannot fail.
    let _ =
        machine.revocations.subscribe().wait_for(|()| machine.read(|state| is_revoked(state, session))).await;
}
