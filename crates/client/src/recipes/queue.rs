//! Queues of items, each of which is taken once.

mod taking;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use self::taking::Taking;
use crate::api::client::Client;
use crate::api::lock::{Lock, LockRequest};
use crate::error::Error;
use crate::session::watch_events::EventKind;

/// How long a client waits for the lock before it checks again whether the queue has an item.
const CHECK_AGAIN: Duration = Duration::from_millis(100);

/// A queue in a directory, in which each item is a file, created by [`Client::queue`].
///
/// * Clients take items in the order of their numbers. An item is numbered before it is written, so it may
///   appear after an item with a higher number.
/// * At most one client takes each item, even after failures. A client takes an item atomically, and only
///   while it holds the queue's lock.
/// * If a client fails before it has taken the item, the item stays in the queue. If it fails afterwards, the item is
///   gone. If you drop the future, the item keeps its place.
/// * Consumers wait in line for the lock, and only the first one watches for new items.
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    path: String,
}

/// An item that was taken.
#[must_use = "no other client will receive it"]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item {
    /// The number of the item.
    pub number: u64,
    /// The item's contents.
    pub contents: Bytes,
}

impl Client {
    /// A queue in the directory at `path`.
    pub fn queue(&self, path: impl Into<String>) -> Queue {
        Queue { client: self.clone(), path: path.into() }
    }
}

impl Queue {
    /// Appends an item to the queue, and returns the item's number.
    ///
    /// # Errors
    /// The errors of [`Client::set`]. If the call [may have been executed](Error::may_have_been_done), the
    /// item may be in the queue.
    pub async fn put(&self, contents: impl Into<Bytes>) -> Result<u64, Error> {
        let number = self.client.counter(format!("{}/last", self.path)).increment(1).await?;
        let item = format!("{}/{number:019}", self.items());
        self.client.set(item, contents).if_absent().parents().await?;
        Ok(number.unsigned_abs())
    }

    fn items(&self) -> String {
        format!("{}/items", self.path)
    }

    fn lock(&self) -> LockRequest {
        self.client.lock(format!("{}/lock", self.path)).parents()
    }

    /// Takes the first item, waiting for one without a timeout. Clients receive items in request order. You
    /// can drop the future without losing an item: the client puts the item back in the background, and
    /// [`Client::close`] waits for that until the client's deadline.
    ///
    /// # Errors
    /// The errors of [`Client::lock`] and [`Client::watch`]. If the call [may have been
    /// executed](Error::may_have_been_done), an item may have been taken.
    pub async fn take(&self) -> Result<Item, Error> {
        let lock = Arc::new(self.lock().await?);
        if let Some(item) = self.take_first(&lock).await? {
            return Ok(item);
        }
        let created = [EventKind::Created];
        let watch = || self.client.watch(self.items()).subtree().kinds(created).into_future();
        let mut watch = self.client.despite_outages(watch).await?;
        loop {
            if let Some(item) = self.take_first(&lock).await? {
                return Ok(item);
            }
            lock.handle().unless_closing(watch.next()).await??;
        }
    }

    /// Takes the first item, if there is one. Waits up to the client's deadline for other clients that are
    /// taking an item. You can drop the future, as with [`Queue::take`].
    ///
    /// # Errors
    /// The errors of [`Queue::take`].
    pub async fn try_take(&self) -> Result<Option<Item>, Error> {
        let until = Instant::now() + self.client.deadline();
        let mut request = self.lock().at_once();
        loop {
            match request.await {
                Err(Error::LockHeld { .. }) => {}
                lock => return self.take_first(&Arc::new(lock?)).await,
            }
            // A client that holds the lock and finds no item keeps the lock until there is one.
            if Instant::now() >= until || self.first().await?.is_none() {
                return Ok(None);
            }
            request = self.lock().within(CHECK_AGAIN);
        }
    }

    /// The file name of the first item.
    async fn first(&self) -> Result<Option<String>, Error> {
        match self.client.directory_page(self.items()).limit(1).await {
            Err(Error::NotFound { .. }) => Ok(None),
            page => Ok(page?.entries.into_iter().next().map(|entry| entry.name)),
        }
    }

    async fn take_first(&self, lock: &Arc<Lock>) -> Result<Option<Item>, Error> {
        let Some(name) = self.first().await? else { return Ok(None) };
        let path = format!("{}/{name}", self.items());
        let number = number_of(&path)?;
        let contents = self.client.get(&*path).await?.contents;
        let taking = Taking::new(&self.client, lock, &path, &contents);
        match taking.finish().await? {
            true => Ok(Some(Item { number, contents })),
            false => {
                let message = format!("{} was lost before {path} was taken: try again", lock.sequencer());
                Err(Error::LockNotHeld { message })
            }
        }
    }
}

/// The number of the item in this file.
fn number_of(path: &str) -> Result<u64, Error> {
    let number = path.rsplit('/').next().and_then(|name| name.parse().ok());
    number.ok_or_else(|| Error::InvalidArgument { message: format!("{path} is not a queue item: delete it") })
}
