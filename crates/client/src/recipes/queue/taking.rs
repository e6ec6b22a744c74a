//! Takes an item out of a queue for a caller who may give up at any moment.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::api::client::Client;
use crate::api::lock::Lock;
use crate::api::txn::{Guard, TxnOp};
use crate::error::Error;

/// How long the client tries to put an item back.
const PUT_BACK_FOR: Duration = Duration::from_secs(60);
/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// An item that is being taken. The client holds the lock of the queue meanwhile. So nobody takes a later item before
/// one that is put back.
pub(super) struct Taking {
    client: Client,
    lock: Arc<Lock>,
    path: String,
    contents: Bytes,
}

impl Taking {
    pub(super) fn new(client: &Client, lock: &Arc<Lock>, path: &str, contents: &Bytes) -> Self {
        Self { client: client.clone(), lock: lock.clone(), path: path.to_owned(), contents: contents.clone() }
    }

    /// Takes the item. False: the lock was lost before. If the caller does not learn that it has the item, the item
    /// is put back.
    pub(super) async fn finish(self) -> Result<bool, Error> {
        let unfinished = self.client.cells.local.unfinished.clone().read_owned().await;
        let (result, taken) = oneshot::channel();
        let (keep, kept) = oneshot::channel();
        self.client.runtime().clone().spawn(async move {
            let done = self.delete().await;
            let (is_certain, may_be_gone) = match &done {
                Ok(held) => (true, *held),
                Err(error) => (false, error.may_have_been_done()),
            };
            // This fails if the caller has given up. Then `kept` fails, too.
            let _ = result.send(done);
            if kept.await.is_err() && may_be_gone {
                self.put_back(is_certain).await;
            }
            drop(unfinished);
        });
        // The task ends without a result only when its runtime is shut down.
        let taken = taken.await.unwrap_or_else(|_| Err(Error::closed(true)))?;
        // From here on the caller's future does not wait any more, so it cannot be dropped before it returns the
        // item.
        let _ = keep.send(());
        Ok(taken)
    }

    async fn delete(&self) -> Result<bool, Error> {
        let held = Guard::held(self.lock.sequencer());
        Ok(self.client.txn().when([held]).then([TxnOp::delete(&*self.path)]).commit().await?.held)
    }

    /// `is_certain`: this client has certainly taken the item. If not, another client may have taken it after the
    /// lock was lost.
    async fn put_back(&self, mut is_certain: bool) {
        let until = Instant::now() + PUT_BACK_FOR;
        loop {
            let held = (!is_certain).then(|| Guard::held(self.lock.sequencer()));
            let guards = std::iter::once(Guard::absent(&*self.path)).chain(held);
            let set = TxnOp::set_with_parents(&*self.path, self.contents.clone());
            let error = match self.client.txn().when(guards).then([set]).commit().await {
                Ok(done) => {
                    if !done.held
                        && matches!(self.client.stat(&*self.path).await, Err(Error::NotFound { .. }))
                    {
                        // The lock was lost before it was clear whether the item was taken.
                        let item = self.path.as_str();
                        tracing::warn!(
                            item,
                            "an item that was not taken here is gone: another client has taken it, or it is lost"
                        );
                    }
                    return;
                }
                Err(error) => error,
            };
            if Instant::now() >= until || matches!(error, Error::Closed { .. }) {
                tracing::error!(%error, item = self.path, "cannot return an unclaimed item to the queue");
                return;
            }
            is_certain &= !error.may_have_been_done();
            sleep(PAUSE).await;
        }
    }
}
