//! Records the longest lease of a lock in etcd's fence before the cell grants or renews that lock (guarantee V-7).
//!
//! The standby may never get the lock itself, and `bramah etcd unfence` must still wait for it.

use bramah_cell::internal::Backoff;
use bramah_etcd::moving::Standing;
use bramah_etcd::moving::fence::{self, Reliance};
use bramah_etcd::{Code, Status};
use bramah_machine::State;
use bramah_machine::internal::moving::MoveStep;
use bramah_machine::keyspace::Operation;
use bramah_server_front::LOOK_EVERY;
use tokio::time::{Instant, timeout};

use super::record::{OVERTAKEN, PATIENCE, explained, refusal};
use crate::service::{Etcd, Handler};

fn unrecorded(ttl: i64, why: &Status) -> Status {
    let need = format_args!("a lock with a lease of {ttl} s must first be recorded in the fence of etcd");
    let why = explained(why);
    Status::new(
        Code::Unavailable,
        format_args!("etcdserver: {need}: {why}; if etcd is gone, run `bramah etcd finish --force`"),
    )
}

impl Handler {
    /// Returns at once unless the operation asks for a lock with the longest lease so far.
    pub(super) async fn announce_lock(&self, operation: &Operation, deadline: Instant) -> Result<(), Status> {
        let due = |state: &State| Some((state.unrecorded_lock_ttl(operation)?, state.etcd_link()?.turn));
        let mut backoff = Backoff::up_to(LOOK_EVERY);
        while let Some((ttl, turn)) = self.cell().read(due) {
            self.permit(|access| operation.permit(&access)).await?;
            let recorded = timeout(PATIENCE, self.etcd.record_lock_ttl(turn, ttl)).await;
            match recorded.unwrap_or(Err(Status::TIMED_OUT)) {
                Ok(()) => break,
                Err(why) if Instant::now() + PATIENCE >= deadline => return Err(unrecorded(ttl, &why)),
                Err(_) => backoff.wait().await,
            }
        }
        Ok(())
    }
}

impl Etcd {
    /// What a new fence must record, as far as that is known before calls wait.
    pub(super) async fn first_reliance(&self) -> Result<Reliance, Status> {
        let known = self.reliance();
        let longest = self.longest_copied_lock(known.lock_ttl as i64).await?;
        Ok(Reliance { lock_ttl: longest.unsigned_abs(), ..known })
    }

    /// Records the locks that etcd has granted since.
    pub(super) async fn announce_copied_locks(&self, turn: u64) -> Result<(), Status> {
        let recorded = self.link().ok_or(OVERTAKEN)?.lock_ttl;
        match self.longest_copied_lock(recorded).await? {
            longest if longest > recorded => self.record_lock_ttl(turn, longest).await,
            _ => Ok(()),
        }
    }

    async fn longest_copied_lock(&self, known: i64) -> Result<i64, Status> {
        let keyspace = self.linked_keyspace()?.1;
        self.long(move || keyspace.longest_lock_ttl(known)).await
    }

    async fn record_lock_ttl(&self, turn: u64, ttl: i64) -> Result<(), Status> {
        let reliance = Reliance { lock_ttl: ttl.unsigned_abs(), ..Reliance::default() };
        match self.check_fence().await? {
            Standing::Closed(known) => {
                fence::extend(&self.connections().await?.inside, &known, &reliance).await?
            }
            // `bramah etcd unfence` does not open this etcd.
            Standing::Blocked => {}
            _ => return Err(refusal("etcd has no fence")),
        }
        self.take_step(turn, MoveStep::SetLockTtl(ttl)).await
    }
}
