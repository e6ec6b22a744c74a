//! Queues whose items stay until a worker has acknowledged them (guarantee L-15).

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use rand::seq::SliceRandom;
use tokio::time::sleep;

use super::queue::number_of;
use crate::api::client::{Client, OUTAGE_PAUSE};
use crate::api::lock::Lock;
use crate::api::txn::{Guard, TxnOp, TxnOutcome};
use crate::error::Error;
use crate::session::watch_events::EventKind;

/// Among how many of the oldest unclaimed items the workers spread out.
const CANDIDATES: u32 = 32;
/// The size of the largest page of a listing.
const MAX_CLAIMS: u32 = 10_000;

/// A queue with acknowledgements, created by [`Client::work_queue`].
///
/// * One worker at a time has an item. Workers do not wait for each other, so the order is only roughly kept.
/// * An item is delivered again if its worker gives it back or dies. It can therefore be worked on twice.
/// * After [`WorkQueue::max_attempts`] deliveries, the next worker moves it to the directory `failed` of the queue.
#[derive(Clone, Debug)]
pub struct WorkQueue {
    client: Client,
    path: String,
    max_attempts: u32,
    lock_delay: Duration,
}

/// An item that a worker has. Dropping it gives the item back.
#[derive(Debug)]
#[must_use = "dropping it gives the item back"]
pub struct Delivery {
    /// The number of the item, which is the same in each attempt.
    pub number: u64,
    /// The item's contents.
    pub contents: Bytes,
    /// How often the item has been delivered, including this time.
    pub attempt: u64,
    queue: WorkQueue,
    name: String,
    claim: Lock,
}

impl Client {
    /// A work queue in the directory at `path`.
    pub fn work_queue(&self, path: impl Into<String>) -> WorkQueue {
        WorkQueue { client: self.clone(), path: path.into(), max_attempts: 5, lock_delay: Duration::ZERO }
    }
}

impl WorkQueue {
    /// Sets how often an item is delivered before it is set aside. Default: 5; at least 1.
    #[must_use]
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = attempts.max(1);
        self
    }

    /// Sets how long an item waits after this session has expired with it. Default: zero; at most 60 s.
    #[must_use]
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Appends an item, and returns its number.
    ///
    /// # Errors
    /// The errors of [`Queue::put`](crate::Queue::put).
    pub async fn put(&self, contents: impl Into<Bytes>) -> Result<u64, Error> {
        self.client.queue(&*self.path).put(contents).await
    }

    /// Waits for an item without a timeout, also through outages. Dropping the future loses no item, but may use up an attempt.
    ///
    /// # Errors
    /// The errors of [`Client::lock`] and [`Client::watch`] that are not temporary.
    pub async fn take(&self) -> Result<Delivery, Error> {
        loop {
            match self.claim_or_wait().await {
                Ok(Some(delivery)) => return Ok(delivery),
                Ok(None) => {}
                Err(error)
                    if error.is_outage()
                        || matches!(error, Error::LockHeld { .. } | Error::SessionExpired { .. }) =>
                {
                    tracing::warn!(%error, queue = self.path, "still waiting for an item");
                    self.client.runtime().run(async { sleep(4 * OUTAGE_PAUSE).await }).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes an item, if there is one that no other worker has.
    ///
    /// # Errors
    /// The errors of [`Client::lock`].
    pub async fn try_take(&self) -> Result<Option<Delivery>, Error> {
        match self.claim_any().await {
            Err(Error::LockHeld { .. }) => Ok(None),
            taken => taken,
        }
    }

    async fn claim_or_wait(&self) -> Result<Option<Delivery>, Error> {
        // A new watch for each round, because one look answers all earlier events.
        let mut watch =
            self.client.watch(&*self.path).subtree().kinds([EventKind::Created, EventKind::Deleted]).await?;
        match self.claim_any().await? {
            None => watch.next().await.map(|_| None),
            delivery => Ok(delivery),
        }
    }

    /// Fails with [`Error::LockHeld`] if an item is refused twice although nobody has claimed it, as when locks are withheld.
    async fn claim_any(&self) -> Result<Option<Delivery>, Error> {
        let mut refused = HashSet::new();
        loop {
            let claimed: HashSet<_> = self.names("claims", MAX_CLAIMS).await?.into_iter().collect();
            let mut names = self.names("items", claimed.len() as u32 + CANDIDATES).await?;
            names.retain(|name| !claimed.contains(name));
            let Some((_oldest, others)) = names.split_first_mut() else { return Ok(None) };
            others.shuffle(&mut rand::rng());
            for name in names {
                match self.claim(&name).await {
                    Ok(None) => {}
                    Err(Error::LockHeld { .. }) if refused.insert(name) => {}
                    claimed => return claimed,
                }
            }
        }
    }

    async fn names(&self, directory: &str, limit: u32) -> Result<Vec<String>, Error> {
        match self.client.directory_page(format!("{}/{directory}", self.path)).limit(limit).await {
            Err(Error::NotFound { .. }) => Ok(Vec::new()),
            page => Ok(page?.entries.into_iter().map(|entry| entry.name).collect()),
        }
    }

    fn node(&self, directory: &str, name: &str) -> String {
        format!("{}/{directory}/{name}", self.path)
    }

    /// `None`: the item is gone, or was set aside.
    async fn claim(&self, name: &str) -> Result<Option<Delivery>, Error> {
        let item = self.node("items", name);
        let number = number_of(&item)?;
        let request = self.client.lock(self.node("claims", name)).ephemeral().parents();
        let claim = request.lock_delay(self.lock_delay).at_once().await?;
        let contents = match self.client.get(item).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            file => file?.contents,
        };
        let count = TxnOp::increment(self.node("attempts", name), 1);
        let counted = self.client.txn().when([Guard::held(claim.sequencer())]).then([count]).commit().await?;
        let [TxnOutcome::Counter(attempt)] = counted.outcomes[..] else { return Ok(None) };
        let (attempt, queue, name) = (attempt.unsigned_abs(), self.clone(), name.to_owned());
        let delivery = Delivery { number, contents, attempt, queue, name, claim };
        if attempt <= self.max_attempts.into() {
            return Ok(Some(delivery));
        }
        let aside = self.node("failed", &delivery.name);
        if delivery.remove(Some(TxnOp::set_with_parents(&*aside, delivery.contents.clone()))).await? {
            tracing::warn!(item = aside, "an item was set aside, because it has used up its attempts");
        }
        Ok(None)
    }
}

impl Delivery {
    /// The lock by which this worker has the item. It reports a loss, and its sequencer fences earlier attempts.
    pub fn claim(&self) -> &Lock {
        &self.claim
    }

    /// Removes the item from the queue.
    ///
    /// # Errors
    /// [`Error::LockNotHeld`] if the claim was lost, so that the item is delivered again; the errors of a transaction.
    pub async fn ack(self) -> Result<(), Error> {
        if self.remove(None).await? {
            return Ok(());
        }
        let message = format!("{} was lost before its item was acknowledged", self.claim.sequencer());
        Err(Error::LockNotHeld { message })
    }

    /// Lets the item be delivered again at once.
    pub async fn give_back(self) {
        self.claim.handle.close().await;
    }

    /// Returns whether the claim was still held.
    async fn remove(&self, also: Option<TxnOp>) -> Result<bool, Error> {
        let deletions =
            ["items", "attempts"].map(|directory| TxnOp::delete(self.queue.node(directory, &self.name)));
        let txn = self.queue.client.txn().when([Guard::held(self.claim.sequencer())]);
        Ok(txn.then(deletions.into_iter().chain(also)).commit().await?.held)
    }
}
