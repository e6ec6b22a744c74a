//! A worker's claim on one item, and the ways in which it ends.

use std::sync::Arc;
use std::time::Duration;

use super::layout::{ATTEMPTS, ITEMS, Layout};
use crate::api::lock::Lock;
use crate::api::txn::{Guard, Txn, TxnOp};
use crate::error::Error;

/// Unwraps the refusal of one operation, because callers know nothing of a recipe's transactions.
pub(super) fn cause(error: Error) -> Error {
    match error {
        Error::InTransaction { error, .. } => *error,
        other => other,
    }
}

/// Dropping it gives the item back.
#[derive(Debug)]
pub(super) struct Claim {
    layout: Layout,
    name: String,
    lock: Arc<Lock>,
    /// How long the item waits if this attempt fails.
    delay: Duration,
    has_ended: bool,
}

impl Claim {
    pub(super) fn new(layout: Layout, name: &str, lock: Lock, delay: Duration) -> Self {
        Claim { layout, name: name.to_owned(), lock: Arc::new(lock), delay, has_ended: false }
    }

    pub(super) fn lock(&self) -> &Lock {
        &self.lock
    }

    /// Deletes the item, and returns whether the claim was still held. A `copy` is written first, because only an item that
    /// exists has a reserve.
    pub(super) async fn remove(&mut self, copy: Option<TxnOp>) -> Result<bool, Error> {
        self.has_ended = true;
        let deletions = [ITEMS, ATTEMPTS].map(|directory| TxnOp::delete(self.node(directory)));
        match self.while_held().then(copy.into_iter().chain(deletions)).commit().await.map_err(cause) {
            Err(Error::NotFound { .. }) => {}
            done => return Ok(done?.held),
        }
        // An operator has deleted one of the two.
        for directory in [ITEMS, ATTEMPTS] {
            let node = self.node(directory);
            let _ =
                self.while_held().when([Guard::exists(&*node)]).then([TxnOp::delete(node)]).commit().await?;
        }
        Ok(true)
    }

    pub(super) async fn give_back(self) {
        let note = self.note_of_return();
        self.release_after(note).await;
    }

    pub(super) async fn requeue(self) {
        let refund = self.refund();
        self.release_after(Some(refund)).await;
    }

    async fn release_after(mut self, note: Option<TxnOp>) {
        self.end(note).await;
        let lock = Arc::clone(&self.lock);
        drop(self);
        if let Some(lock) = Arc::into_inner(lock) {
            lock.handle.close().await;
        }
    }

    fn note_of_return(&self) -> Option<TxnOp> {
        if self.lock.handle.lock_state.now().is_closing {
            return Some(self.refund());
        }
        (!self.delay.is_zero())
            .then(|| TxnOp::set_with_parents(self.layout.delay_node(&self.name, self.delay), ""))
    }

    fn refund(&self) -> TxnOp {
        TxnOp::increment(self.node(ATTEMPTS), -1)
    }

    /// Writes the note, and keeps the lock until then. A client that closes waits for that.
    fn end(&mut self, note: Option<TxnOp>) -> impl Future<Output = ()> + use<> {
        self.has_ended = true;
        let item = self.node(ITEMS);
        let is_intact = [Guard::exists(&*item), Guard::exists(self.node(ATTEMPTS))];
        let write = note.map(|note| self.while_held().when(is_intact).then([note]));
        let unfinished = Arc::clone(&self.layout.client.cells.local.unfinished).try_read_owned();
        let lock = Arc::clone(&self.lock);
        async move {
            if let Some(write) = write
                && let Err(error) = write.commit().await
            {
                tracing::warn!(%error, item, "an item may return without its delay, and this attempt may count");
            }
            drop(unfinished);
            drop(lock);
        }
    }

    fn node(&self, directory: &str) -> String {
        self.layout.node(directory, &self.name)
    }

    fn while_held(&self) -> Txn {
        self.layout.client.txn().when([Guard::held(self.lock.sequencer())])
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(note) = self.note_of_return().filter(|_| !self.has_ended) {
            let ending = self.end(Some(note));
            self.layout.client.runtime().spawn(ending);
        }
    }
}
