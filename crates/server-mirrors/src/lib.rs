//! Mirrors (docs/mirrors.md). `source` serves them to other cells. The leader of a cell that has mirrors runs `follow`.
//!
//! 1. To catch up, `follow` sends checksums to any replica of the source, and gets the buckets that differ
//!    (`machine/mirror/checksums.rs`).
//! 2. That replica keeps the version of the tree that it sent last, and answers each request with the
//!    difference to its current one. For keys it reads the history.
//! 3. One command applies the difference, if the mirror still has the history and revision at which it begins
//!    (`machine/mirror/step.rs`). A large difference is first stored in pieces that no reader sees.
//!
//! # Invariants
//!
//! - **A mirror is a past state of its source** (guarantee I-1). A step names the history and the revision at which it begins, and
//!   the state machine refuses any other. So a step that is repeated, late, or from a deposed leader changes nothing, and
//!   `follow` needs no exclusion.
//! - **The source never waits for a mirror.** Only a replica's memory holds the cursor, and checksums replace one that is lost.
//! - **Revisions of different histories are never compared** (guarantee I-3). A mirror whose source was restored or rolled back
//!   stops, because it may have the only copy of some writes.
//! - **At most one side of a switch is writable** (guarantee I-5). The source first makes its data a paused mirror, and names
//!   its last revision. The other cell takes over only once it has that revision. Each of these is one log entry, and may be
//!   repeated. For example, if east freezes at revision 42 and the operator's machine then dies, both sides are read-only. The
//!   next `bramah mirror switch` waits until west has 42, and makes west writable.
//! - **Numbers rise through a switch or a promotion** (guarantee I-4), so a resource refuses the sequencers of the former source.
//! - **A cell does not trust that its peer remembers.** It declares again and again what it has taken over, because the peer
//!   may have been restored since (guarantee M-3).
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod messages;
mod asking;
mod survey;
mod fence;
mod declarations;
mod pull;
mod follow;
mod source;
mod listing;
mod comparison;
mod manage;
mod service;
mod protocol;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bramah_cell::Requests;
use bramah_cell::internal::next_tick;
use bramah_machine::Request;
use bramah_machine::internal::Reply;
use bramah_machine::mirror::MirrorCommand;
use bramah_server_front::calls::Front;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::{LOOK_EVERY, translate};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub use protocol::MirrorFront;

/// How many mirrors may follow this replica. Each keeps a version of the tree in memory.
const MAX_STREAMS: usize = 256;
/// How many of them may catch up at the same time. Each has a list of all that it lacks.
const MAX_CATCHING_UP: usize = 4;

/// The part of a replica that deals with mirrors.
pub(crate) struct Mirrors {
    pub(crate) front: Arc<Front>,
    dialer: Dialer,
    streams: Arc<Semaphore>,
    catching_up: Semaphore,
    /// The memory of the differences that this replica has received and not yet applied.
    received_bytes: Arc<AtomicU64>,
}

impl Mirrors {
    pub(crate) fn new(front: Arc<Front>, dialer: Dialer) -> Mirrors {
        let streams = Arc::new(Semaphore::new(MAX_STREAMS));
        let catching_up = Semaphore::new(MAX_CATCHING_UP);
        Mirrors { front, dialer, streams, catching_up, received_bytes: Arc::default() }
    }

    fn now_ms(&self) -> u64 {
        self.front.sources.clock.now_ms()
    }

    async fn propose(
        &self,
        by: &Identity,
        command: MirrorCommand,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let identity = translate::caller_identity(by.principal.clone(), &[]);
        let request = Request { identity, command: command.into() };
        let mut requests = Requests::default();
        let encoded = request.encode_with(&self.front.conditions_of(by));
        let pushed = encoded.and_then(|encoded| requests.push_encoded(&request, &encoded));
        pushed.map_err(|error| translate::batch_failure(&error))?;
        let (done, outcomes) = oneshot::channel();
        bramah_cell::internal::submit(
            &self.front.cell,
            requests,
            deadline,
            Box::new(|outcomes| drop(done.send(outcomes))),
        );
        let lost = || Failure {
            may_have_been_done: true,
            ..translate::failure(Code::Unavailable, "this replica is stopping".to_owned())
        };
        let outcomes =
            outcomes.await.map_err(|_| lost())?.map_err(|error| translate::propose_failure(&error))?;
        outcomes.list.into_iter().next().ok_or_else(lost)?.map_err(|failure| match failure {
            bramah_machine::internal::Rejection::Plain(refusal) => messages::refused(&refusal),
            failure => translate::refused_for(failure),
        })
    }
}

/// Keeps one task running for each key that is wanted. Dropping this ends them.
async fn keep_tasks<K: Ord + Clone, F: Future<Output = ()> + Send + 'static>(
    cell: &bramah_cell::Cell,
    wanted: impl Fn() -> Vec<K>,
    task: impl Fn(K) -> F,
) {
    let mut running = BTreeMap::<K, AbortOnDropHandle<()>>::new();
    loop {
        let wanted = wanted();
        running.retain(|key, task| wanted.contains(key) && !task.is_finished());
        for key in wanted {
            running.entry(key.clone()).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(task(key))));
        }
        next_tick(cell, LOOK_EVERY).await;
    }
}
