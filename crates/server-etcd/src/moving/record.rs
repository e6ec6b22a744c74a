//! Reads and changes the replicated record of the move, which is its [`Link`].
//!
//! A leader changes the record only by steps that name a *turn*, and the state machine refuses a step of an earlier turn. etcd
//! makes no such check, so the leader [confirms its turn](Etcd::confirm_turn) before it changes etcd's fence.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{Backoff, propose_tagged, until_state};
use bramah_etcd::moving::fence::Reliance;
use bramah_etcd::moving::is_denial;
use bramah_etcd::{Code, Status};
use bramah_machine::internal::moving::{Consequence, Link, Move, MoveCause, MoveStep, Phase};
use bramah_machine::keyspace::Keyspace;
use bramah_machine::{Command, Identity, Request, State};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::etcd::CALL_LIMIT;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::linked::Connections;
use crate::messages::failures;
use crate::service::Etcd;

/// Within this time, etcd replaces a member that has failed. Whatever takes longer is tried anew, or reported.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// When a duty last made progress.
pub(super) type LastProgress = Arc<Mutex<Instant>>;

pub(super) const OVERTAKEN: Status = Status::of(Code::Aborted, "the move has gone on meanwhile");

pub(super) fn refusal(why: impl ToString) -> Status {
    Status::new(Code::FailedPrecondition, why)
}

/// A wrong password shows as a denial of the next login, which may be none at all.
pub(super) fn explained(status: &Status) -> String {
    match is_denial(status) {
        true => format!("etcd refuses the passwords in the folder _etcd of `mirror_credentials` ({status})"),
        false => status.to_string(),
    }
}

impl Etcd {
    /// Repeats a duty for ever. Its errors are reported once it has made no progress for [`PATIENCE`].
    pub(super) async fn persist<F: Future<Output = Option<Status>>>(
        &self,
        trouble: fn(String) -> MoveCause,
        duty: impl Fn(LastProgress) -> F,
    ) {
        let mut backoff = Backoff::up_to(LOOK_EVERY);
        let progressed = Arc::new(Mutex::new(Instant::now()));
        loop {
            match duty(Arc::clone(&progressed)).await.filter(|_| progressed.lock().elapsed() >= PATIENCE) {
                Some(status) => {
                    let _ = self.report(None, Some(trouble(explained(&status)))).await;
                }
                None => backoff.reset(),
            }
            backoff.wait().await;
        }
    }

    pub(super) fn link(&self) -> Option<Arc<Link>> {
        self.front.cell.read(|state| state.etcd_link().cloned())
    }

    /// The record and the keyspace of one state.
    pub(super) fn linked_keyspace(&self) -> Result<(Arc<Link>, Keyspace), Status> {
        self.front
            .cell
            .read(|state| Some((Arc::clone(state.etcd_link()?), state.keyspace().clone())))
            .ok_or(OVERTAKEN)
    }

    pub(super) async fn connections(&self) -> Result<Arc<Connections>, Status> {
        self.linked.to(&*self.link().ok_or(OVERTAKEN)?).await
    }

    /// The connections to etcd, with the credentials as their files have them now. An operator may just have corrected those.
    pub(super) async fn reread_connections(&self) -> Result<Arc<Connections>, Status> {
        self.linked.reread(&*self.link().ok_or(OVERTAKEN)?).await
    }

    /// What `bramah etcd unfence` must know if it has to lift the fence without this cell.
    pub(super) fn reliance(&self) -> Reliance {
        let cell = &self.front.cell;
        let replicas = cell.members().into_iter().map(|(_, member, _)| member.client_address);
        // A member that is leaving has no address.
        let replicas = replicas.filter(|it| !it.is_empty()).collect();
        let is_outdated = self.link().is_some_and(|link| link.phase == Phase::Alone);
        Reliance { replicas, is_outdated, lock_ttl: bramah_machine::internal::HISTORY_DELAY_MS / 1_000 }
    }

    pub(super) fn revision(&self) -> i64 {
        self.front.cell.read(|state| state.keyspace().store().revision())
    }

    pub(super) async fn until_revision(&self, revision: i64) {
        until_state(&self.front.cell, |state| state.keyspace().store().revision() >= revision).await;
    }

    pub(super) async fn until_turn_ends(&self, turn: u64) {
        until_state(&self.front.cell, |state| state.etcd_link().is_none_or(|link| link.turn != turn)).await;
    }

    /// Fails unless this is still the turn. It asks the present leader, because a deposed one still has the old turn in its own
    /// state. That one could otherwise lift a fence on which the cell relies again.
    pub(super) async fn confirm_turn(&self, turn: u64) -> Result<(), Status> {
        self.barrier().await?;
        self.link().filter(|link| link.turn == turn).map(drop).ok_or(OVERTAKEN)
    }

    /// Waits until this replica has applied a new entry. A barrier is not enough after a restart of all replicas, because only
    /// the first new entry notes that restart. Until then the record says that the cell is in charge, although the fence may be gone.
    pub(super) async fn pass_entry(&self) -> Result<(), Status> {
        let request = Request { identity: Identity::Anonymous, command: Command::PassTime };
        let outcome = self.front.cell.propose(&request, Instant::now() + CALL_LIMIT).await;
        outcome.map(drop).map_err(|error| failures::of_proposal(&error))?;
        self.barrier().await
    }

    /// Proposes a step for this turn, and waits until it is applied.
    pub(super) async fn take_step(&self, turn: u64, step: MoveStep) -> Result<(), Status> {
        let outcome =
            propose_tagged(&self.front.cell, &Move { turn, step }, Instant::now() + CALL_LIMIT).await;
        match outcome.map_err(|error| failures::of_proposal(&error))? {
            Ok(_) => Ok(()),
            Err(_) if self.link().is_some_and(|link| link.turn != turn && !link.phase.is_closed()) => {
                Err(OVERTAKEN)
            }
            Err(why) => Err(refusal(why)),
        }
    }

    /// Takes a step that suits every turn.
    pub(super) async fn note(&self, step: MoveStep) -> Result<(), Status> {
        self.take_step(self.link().ok_or(OVERTAKEN)?.turn, step).await
    }

    pub(super) async fn enter(&self, turn: u64, phase: Phase, why: Option<MoveCause>) -> Result<(), Status> {
        self.take_step(turn, Consequence::Enter(phase).step(why, self.version())).await
    }

    /// Records that the two sides differ, and returns the error for that.
    pub(super) async fn differ(&self, difference: MoveCause) -> Status {
        let error = refusal(&difference);
        self.note(Consequence::Differ.step(Some(difference), self.version())).await.err().unwrap_or(error)
    }

    pub(super) fn version(&self) -> u32 {
        self.front.cell.read(State::version)
    }

    /// Records the revision of etcd and the trouble, if they are news.
    pub(super) async fn report(
        &self,
        reached: Option<i64>,
        trouble: Option<MoveCause>,
    ) -> Result<(), Status> {
        let link = self.link().ok_or(OVERTAKEN)?;
        let trouble = trouble.map(|it| it.in_version(self.version()));
        match reached.unwrap_or(link.reached) {
            reached if reached == link.reached && trouble == link.trouble => Ok(()),
            reached => {
                self.take_step(link.turn, Consequence::Report(reached).step(trouble, self.version())).await
            }
        }
    }

    /// The revision of etcd, by a linearizable read.
    pub(super) async fn revision_of_etcd(&self, etcd: &Connections) -> Result<i64, Status> {
        let header = etcd.inside.header().await?;
        // A new etcd may have been set up at the same addresses. Its revisions have nothing to do with the copy.
        match self.link().ok_or(OVERTAKEN)?.cluster == header.cluster_id {
            true => Ok(header.revision),
            false => Err(refusal("another etcd cluster answers at the addresses of the move")),
        }
    }
}
