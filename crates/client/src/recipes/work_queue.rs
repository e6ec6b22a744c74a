//! Queues whose items stay until a worker has acknowledged them (guarantee L-15).

// Each module uses only modules above it.
mod layout;
mod claim;

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use self::claim::{Claim, cause};
pub use self::layout::WorkQueueStatus;
use self::layout::{ATTEMPTS, CLAIMS, DELAYS, FAILED, ITEMS, Layout};
use crate::api::client::{Client, OUTAGE_PAUSE};
use crate::api::lock::Lock;
use crate::api::txn::{Guard, TxnOp, TxnOutcome};
use crate::api::watch::Watch;
use crate::error::Error;
use crate::session::watch_events::{Change, EventKind, WatchEvent};

/// Idle workers wait in so many lines, and the first of each watches. A dead process holds up only its own line.
const LINES: u64 = 2;
/// A delay stops growing here.
const LONGEST_DELAY: Duration = Duration::from_secs(3_600);

/// A queue with acknowledgements, created by [`Client::work_queue`].
///
/// * One worker at a time has an item. Workers do not wait for each other, so the order is only roughly kept.
/// * An item is delivered again if its worker gives it back or dies. It can therefore be worked on twice.
/// * After [`WorkQueue::max_attempts`] deliveries, the next worker moves it to the directory `failed` of the queue.
#[derive(Clone, Debug)]
pub struct WorkQueue {
    layout: Layout,
    max_attempts: u32,
    lock_delay: Duration,
    retry_delay: Duration,
}

/// The result of looking for an item.
enum Search {
    Found(Box<Delivery>),
    Empty { next_due_in: Option<Duration> },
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
    claim: Claim,
}

impl Client {
    /// A work queue in the directory at `path`.
    pub fn work_queue(&self, path: impl Into<String>) -> WorkQueue {
        let layout = Layout { client: self.clone(), path: path.into() };
        WorkQueue { layout, max_attempts: 5, lock_delay: Duration::ZERO, retry_delay: Duration::ZERO }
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

    /// Sets how long an item waits after its first attempt has failed, while the workers go on with others. The time doubles
    /// with each attempt, up to an hour. Default: zero.
    #[must_use]
    pub fn retry_delay(mut self, first: Duration) -> Self {
        self.retry_delay = first;
        self
    }

    /// Appends an item, and returns its number.
    ///
    /// # Errors
    /// The errors of [`Queue::put`](crate::Queue::put).
    pub async fn put(&self, contents: impl Into<Bytes>) -> Result<u64, Error> {
        self.layout.client.queue(&*self.layout.path).put(contents).await
    }

    /// Waits for an item without a timeout, also through outages. Dropping the future loses no item, but may use up an attempt.
    ///
    /// # Errors
    /// The errors of [`Client::lock`] and [`Client::watch`] that are not temporary.
    pub async fn take(&self) -> Result<Delivery, Error> {
        loop {
            match self.claim_or_wait().await {
                Ok(delivery) => return Ok(delivery),
                Err(error)
                    if error.is_outage()
                        || matches!(
                            error,
                            Error::LockHeld { .. }
                                | Error::QuotaExceeded { .. }
                                | Error::SessionExpired { .. }
                        ) =>
                {
                    tracing::warn!(%error, queue = self.layout.path, "still waiting for an item");
                    self.layout.client.runtime().run(async { sleep(4 * OUTAGE_PAUSE).await }).await;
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
            Ok(Search::Found(delivery)) => Ok(Some(*delivery)),
            Ok(Search::Empty { .. }) | Err(Error::LockHeld { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Counts the items in each state. On a busy queue, the counts are from slightly different moments.
    ///
    /// # Errors
    /// [`Error::NotFound`] if nobody has used the queue yet; the errors of [`Client::list`].
    pub async fn status(&self) -> Result<WorkQueueStatus, Error> {
        self.layout.status().await
    }

    /// Moves the file with this name from the directory `failed` back into the queue, and returns its number. An item keeps
    /// its number, and gets all its attempts again.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such file; [`Error::AlreadyExists`] if the queue has that item.
    pub async fn retry(&self, name: &str) -> Result<u64, Error> {
        let Layout { client, path } = &self.layout;
        let failed = self.layout.node(FAILED, name);
        let contents = client.get(&*failed).await?.contents;
        let number = match name.parse() {
            Ok(number) => number,
            Err(_) => client.counter(format!("{path}/last")).increment(1).await?.unsigned_abs(),
        };
        let item = self.layout.node(ITEMS, &format!("{number:019}"));
        let moving = [TxnOp::delete(failed), TxnOp::set_with_parents(&*item, contents)];
        match client.txn().when([Guard::absent(&*item)]).then(moving).commit().await?.held {
            true => Ok(number),
            false => Err(Error::AlreadyExists { message: format!("{item} is in the queue already") }),
        }
    }

    async fn claim_or_wait(&self) -> Result<Delivery, Error> {
        if let Search::Found(delivery) = self.claim_any().await? {
            return Ok(*delivery);
        }
        let Layout { client, path } = &self.layout;
        let line = client.session().map_or(0, |it| it.session % LINES);
        match client.lock(format!("{path}/idle-{line}")).parents().await {
            Ok(turn) => turn.handle().unless_closing(self.watch_for_item()).await?,
            // The line only saves requests.
            Err(Error::QuotaExceeded { .. } | Error::PermissionDenied { .. } | Error::NodeDeleted { .. }) => {
                self.watch_for_item().await
            }
            Err(error) => Err(error),
        }
    }

    async fn watch_for_item(&self) -> Result<Delivery, Error> {
        let Layout { client, path } = &self.layout;
        let mut watch =
            client.watch(&**path).subtree().kinds([EventKind::Created, EventKind::Deleted]).await?;
        loop {
            let patience = match self.claim_any().await? {
                Search::Found(delivery) => return Ok(*delivery),
                Search::Empty { next_due_in } => next_due_in.unwrap_or(Duration::MAX),
            };
            let waiting = async { timeout(patience, until_item_may_be_free(&mut watch)).await };
            client.runtime().run(waiting).await.unwrap_or(Ok(()))?;
        }
    }

    /// An item may be refused once, because another worker has claimed or finished it. The second refusal is an error, as when
    /// locks are withheld.
    async fn claim_any(&self) -> Result<Search, Error> {
        let mut refused = HashSet::new();
        loop {
            let (names, next_due_in) = self.layout.candidates().await?;
            if names.is_empty() {
                return Ok(Search::Empty { next_due_in });
            }
            for name in names {
                match self.claim(&name).await.map_err(cause) {
                    Ok(None) => {}
                    Ok(Some(delivery)) => return Ok(Search::Found(Box::new(delivery))),
                    Err(Error::LockHeld { .. } | Error::QuotaExceeded { .. })
                        if refused.insert(name.clone()) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }

    /// `None`: the item is gone or delayed, or was set aside.
    async fn claim(&self, name: &str) -> Result<Option<Delivery>, Error> {
        let layout = &self.layout;
        let request = layout.client.lock(layout.node(CLAIMS, name)).ephemeral().parents();
        let lock = request.lock_delay(self.lock_delay).at_once().await?;
        // Another worker may have failed with it since the listing.
        if !self.retry_delay.is_zero() && !layout.end_delay(name).await? {
            return Ok(None);
        }
        let contents = match layout.client.get(layout.node(ITEMS, name)).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            file => file?.contents,
        };
        let count = TxnOp::increment(layout.node(ATTEMPTS, name), 1);
        let counted =
            layout.client.txn().when([Guard::held(lock.sequencer())]).then([count]).commit().await?;
        let [TxnOutcome::Counter(attempt)] = counted.outcomes[..] else { return Ok(None) };
        let attempt = attempt.unsigned_abs();
        let mut claim = Claim::new(layout.clone(), name, lock, self.delay_after(attempt));
        let reason = match name.parse() {
            Ok(number) if attempt <= self.max_attempts.into() => {
                return Ok(Some(Delivery { number, contents, attempt, claim }));
            }
            Ok(_) => "it has used up its attempts",
            Err(_) => "its name is not a number",
        };
        let aside = layout.node(FAILED, name);
        if claim.remove(Some(TxnOp::set_with_parents(&*aside, contents))).await? {
            tracing::warn!(item = aside, "an item was set aside, because {reason}");
        }
        Ok(None)
    }

    /// After its last attempt, an item is set aside at once.
    fn delay_after(&self, attempt: u64) -> Duration {
        if attempt >= self.max_attempts.into() {
            return Duration::ZERO;
        }
        let doubled = self.retry_delay.saturating_mul(1 << attempt.saturating_sub(1).min(31));
        doubled.min(LONGEST_DELAY).max(self.retry_delay)
    }
}

async fn until_item_may_be_free(watch: &mut Watch) -> Result<(), Error> {
    // The claim of a finished item frees nothing.
    let mut finished = String::new();
    while let WatchEvent::Happened(event) = watch.next().await? {
        let is_new = matches!(event.change, Change::Created { .. });
        let mut names = event.path.rsplit('/');
        let name = names.next().unwrap_or_default();
        match (is_new, names.next()) {
            (false, Some(ITEMS)) => name.clone_into(&mut finished),
            (false, Some(CLAIMS)) if name == finished => {}
            (true, Some(ITEMS)) | (false, Some(CLAIMS | DELAYS)) => break,
            _ => {}
        }
    }
    Ok(())
}

impl Delivery {
    /// The lock by which this worker has the item. It reports a loss, and its sequencer fences earlier attempts.
    pub fn claim(&self) -> &Lock {
        self.claim.lock()
    }

    /// Removes the item from the queue. It is no error if somebody has deleted it.
    ///
    /// # Errors
    /// [`Error::LockNotHeld`] if the claim was lost, so that the item is delivered again; the errors of a transaction.
    pub async fn ack(mut self) -> Result<(), Error> {
        if self.claim.remove(None).await? {
            return Ok(());
        }
        let message = format!("{} was lost before its item was acknowledged", self.claim().sequencer());
        Err(Error::LockNotHeld { message })
    }

    /// Lets the item be delivered again after the [`WorkQueue::retry_delay`]. While the client closes, this is
    /// [`Delivery::requeue`].
    pub async fn give_back(self) {
        self.claim.give_back().await;
    }

    /// Lets the item be delivered again at once, and does not count this attempt. Call it when the worker stops.
    pub async fn requeue(self) {
        self.claim.requeue().await;
    }
}
