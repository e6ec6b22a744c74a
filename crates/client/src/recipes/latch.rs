//! Latches: clients wait until something was done a number of times.

use crate::api::client::Client;
use crate::api::counter::{Counter, IncrementOptions};
use crate::api::txn::{Guard, TxnOp};
use crate::error::Error;
use crate::session::watch_events::{Change, EventKind, WatchEvent};

/// A single-use countdown latch, created by [`Client::latch`].
///
/// * Each [`Latch::count_down`] counts exactly once (guarantee K-2), and the count never becomes negative.
/// * Waiting clients track the count through events. They read it only at the start and after a gap.
/// * If a party fails before it counts down, nothing counts down on its behalf.
#[derive(Clone, Debug)]
pub struct Latch {
    client: Client,
    counter: Counter,
}

impl Client {
    /// A latch on the counter at `path`.
    pub fn latch(&self, path: impl Into<String>) -> Latch {
        Latch { client: self.clone(), counter: self.counter(path) }
    }
}

impl Latch {
    /// Sets the initial count. Returns false if the count is already set.
    ///
    /// # Errors
    /// The errors of [`Txn::commit`](crate::Txn::commit).
    pub async fn create(&self, count: u32) -> Result<bool, Error> {
        let path = self.counter.path();
        let set = TxnOp::set_counter(path, count.into());
        Ok(self.client.txn().when([Guard::absent(path)]).then([set]).commit().await?.held)
    }

    /// Counts down by one, and returns the new count.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the count was not set.
    pub async fn count_down(&self) -> Result<u64, Error> {
        let options = IncrementOptions { floor: Some(0), ..IncrementOptions::default() };
        match self.counter.add(-1, options).await {
            Err(Error::OutOfRange { .. }) => Ok(0),
            left => Ok(left?.unsigned_abs()),
        }
    }

    /// Waits until the count is zero.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the count was not set; the errors of [`Client::watch`].
    pub async fn wait(&self) -> Result<(), Error> {
        let kinds = [EventKind::CounterChanged, EventKind::Deleted];
        let mut watch = self.client.watch(self.counter.path()).kinds(kinds).await?;
        let mut left = self.counter.get().await?;
        while left > 0 {
            left = match watch.next().await? {
                WatchEvent::Happened(event) => match event.change {
                    Change::CounterChanged { value } => value,
                    _ => self.counter.get().await?,
                },
                WatchEvent::Gap { .. } => self.counter.get().await?,
            };
        }
        Ok(())
    }
}
