//! Semaphores, which limit how many clients do something at the same time.

use std::future::IntoFuture;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use rand::RngExt;
use tokio::time::sleep;

use crate::api::client::{Client, OUTAGE_PAUSE};
use crate::api::handle::{Handle, OpenRequest};
use crate::api::locking::LockMode;
use crate::api::locking::LockStatus;
use crate::api::sequencer::Sequencer;
use crate::error::Error;
use crate::node::Kind;
use crate::session::lock_state::LostReason;

/// The most permits of a semaphore.
const MOST: usize = 10_000;
/// In a cell that cannot count permits, a client waits for so many of them at once.
const MOST_QUEUES: usize = 64;
/// The ephemeral file beside the permits that contains their number.
const PERMITS_FILE: &str = "permits";

/// A semaphore whose permits are lock files in a directory, created by [`Client::semaphore`].
///
/// * The cell never grants more than the configured number of permits. Each permit has a sequencer.
/// * If the holder of a permit fails, the permit is free again when its session has expired and
///   [`Semaphore::lock_delay`] is over.
/// * Clients get permits in the order in which they asked. A waiter has one handle, and one place in a queue.
/// * All users hold the directory's lock in shared mode. A client that acquires this lock exclusively, as
///   [`Client::lock`] does, waits for all users of the semaphore, and blocks them while it holds the lock. A
///   client that may write the permit files but not the directory can still use the semaphore.
#[derive(Clone, Debug)]
pub struct Semaphore {
    client: Client,
    path: String,
    permits: usize,
    lock_delay: Duration,
}

/// A permit. Dropping it releases it in the background.
#[derive(Debug)]
#[must_use = "dropping the permit releases it at once"]
pub struct Permit {
    handle: Handle,
    sequencer: Sequencer,
    shared: SharedHandles,
}

/// The nodes that each user of a semaphore has open besides permits.
#[derive(Debug)]
struct SharedHandles {
    /// All users share the lock of the directory. None: the client may not write the directory.
    directory: Option<Handle>,
    /// The file exists as long as one of the users has it open. So nobody can use another number of permits
    /// meanwhile. None: the client may not read it.
    number: Option<Handle>,
}

impl Client {
    /// A semaphore with 1 to 10,000 permits, in the directory at `path`. All concurrent users must pass the same
    /// number.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for any other number of permits.
    pub fn semaphore(&self, path: impl Into<String>, permits: usize) -> Result<Semaphore, Error> {
        if permits == 0 || permits > MOST {
            let message = format!("a semaphore can have 1 to {MOST} permits, not {permits}");
            return Err(Error::InvalidArgument { message });
        }
        Ok(Semaphore { client: self.clone(), path: path.into(), permits, lock_delay: Duration::ZERO })
    }
}

impl Semaphore {
    /// Sets the lock-delay: how long a permit stays blocked if this session expires while holding it
    /// (guarantee L-5). Default: zero; at most 60 s. If there is only one permit, the delay also applies to
    /// the directory's lock.
    #[must_use]
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Waits for a permit, without a timeout. If you drop the future, the client leaves the queue, and
    /// releases a permit that it was granted meanwhile.
    ///
    /// # Errors
    /// The errors of [`Client::open`] and [`Handle::acquire`]; [`Error::WrongKind`] if the node at the path
    /// is not a directory; [`Error::InvalidArgument`] if others use the semaphore with another number of
    /// permits.
    pub async fn acquire(&self) -> Result<Permit, Error> {
        self.client.despite_outages(|| self.take(true)).await
    }

    /// Acquires a permit if one is free.
    ///
    /// # Errors
    /// The errors of [`Semaphore::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Permit>, Error> {
        match self.take(false).await {
            Err(Error::LockHeld { .. }) => Ok(None),
            permit => permit.map(Some),
        }
    }

    /// Without `wait`, it fails with [`Error::LockHeld`] unless a permit is free.
    async fn take(&self, wait: bool) -> Result<Permit, Error> {
        let directory = if_permitted(self.enter(wait).await)?;
        let number = self.client.open(format!("{}/{PERMITS_FILE}", self.path)).read().create().ephemeral();
        let number = if_permitted(number.parents().contents(self.permits.to_string()).await)?;
        let shared = SharedHandles { directory, number };
        self.check(&shared).await?;
        let (sequencer, handle) = match &shared.directory {
            Some(directory) => self.take_free(directory, wait).await?,
            None => self.take_any(wait).await?,
        };
        Ok(Permit { handle, sequencer, shared })
    }

    /// Acquires the lock of the directory, which only as many clients share as there are permits.
    async fn enter(&self, wait: bool) -> Result<Handle, Error> {
        // With several permits, those of the others must stay usable when a holder fails. So the shared lock has no
        // delay.
        let lock_delay = if self.permits == 1 { self.lock_delay } else { Duration::ZERO };
        let open = self.client.open(&*self.path).write().create().kind(Kind::Directory).parents();
        let open = open.lock_delay(lock_delay).permits(self.permits as u32).acquiring(true);
        let directory = open.await.map_err(|error| match error {
            Error::WrongKind { message } => Error::WrongKind {
                message: format!("{message}; a semaphore keeps its permits in a directory: use another name"),
            },
            other => other,
        })?;
        directory.take(LockMode::Shared, wait, wait).await?;
        Ok(directory)
    }

    fn open_permit(&self, number: usize) -> OpenRequest {
        let open = self.client.open(format!("{}/{number}", self.path));
        open.write().create().parents().lock_delay(self.lock_delay)
    }

    /// Takes a permit that the cell names. Another round means that somebody else has got that one.
    async fn take_free(&self, directory: &Handle, wait: bool) -> Result<(Sequencer, Handle), Error> {
        loop {
            match directory.free_permit().await {
                Ok(Some(number)) => {
                    let handle = self.open_permit(number as usize).acquiring(false).await?;
                    if let Some(sequencer) = handle.try_acquire(LockMode::Exclusive).await? {
                        return Ok((sequencer, handle));
                    }
                }
                // The remaining permit is in its lock-delay, whose end has no event.
                Ok(None) if wait => {
                    directory
                        .unless_closing(self.client.runtime().run(async { sleep(OUTAGE_PAUSE).await }))
                        .await?;
                }
                Ok(None) => return Err(directory.not_in_time()),
                Err(Error::InvalidArgument { .. }) => return self.take_any(wait).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes a permit without the help of the cell, by joining the queue of each.
    async fn take_any(&self, wait: bool) -> Result<(Sequencer, Handle), Error> {
        // Begins with a random permit, so that clients do not all try the same one first.
        let first = rand::rng().random_range(0..self.permits);
        let numbers = (first..self.permits).chain(0..first).take(MOST_QUEUES);
        let opened = join_all(numbers.map(|number| self.open_permit(number).into_future())).await;
        let mut handles = opened.into_iter().collect::<Result<_, _>>()?;
        match try_all(&mut handles).await? {
            Some(permit) => return Ok(permit),
            None if !wait => return Err(handles[0].not_in_time()),
            None => {}
        }
        let waits = handles.iter().map(|handle| Box::pin(handle.acquire(LockMode::Exclusive)));
        let (first, index, others) = select_all(waits).await;
        // This leaves the other queues, and releases permits that came at the same time.
        drop(others);
        Ok((first?, handles.swap_remove(index)))
    }

    async fn check(&self, shared: &SharedHandles) -> Result<(), Error> {
        let Some(number) = shared.number.as_ref().filter(|number| !number.created()) else { return Ok(()) };
        let there = number.contents().await?.contents;
        if there == self.permits.to_string() {
            return Ok(());
        }
        let there = String::from_utf8_lossy(&there);
        let message = format!(
            "clients are using {} with {there} permits, not {}: use the same number",
            self.path, self.permits
        );
        Err(Error::InvalidArgument { message })
    }
}

/// None: the client's principal may not open the node.
fn if_permitted(opened: Result<Handle, Error>) -> Result<Option<Handle>, Error> {
    match opened {
        Err(Error::PermissionDenied { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

async fn try_all(handles: &mut Vec<Handle>) -> Result<Option<(Sequencer, Handle)>, Error> {
    for index in 0..handles.len() {
        if let Some(sequencer) = handles[index].try_acquire(LockMode::Exclusive).await? {
            return Ok(Some((sequencer, handles.swap_remove(index))));
        }
    }
    Ok(None)
}

impl Permit {
    /// The fencing token that proves to other services that the client holds the permit.
    #[must_use]
    pub fn sequencer(&self) -> &Sequencer {
        self.handle.lock_state.note_user();
        &self.sequencer
    }

    /// The status of the permit, as far as the client knows.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        match self.shared.directory.as_ref().map(Handle::lock_status) {
            Some(lost @ LockStatus::Lost(_)) => lost,
            _ => self.handle.lock_status(),
        }
    }

    /// Waits until the permit is lost, and returns the reason. It is also lost with the lock of the directory, which
    /// another client could then acquire exclusively.
    pub async fn lost(&self) -> LostReason {
        let handles = self.shared.directory.iter().chain([&self.handle]);
        select_all(handles.map(|handle| Box::pin(handle.lost()))).await.0
    }

    /// Releases the permit.
    ///
    /// # Errors
    /// The errors of [`Handle::release`].
    pub async fn release(self) -> Result<(), Error> {
        let SharedHandles { directory, number } = self.shared;
        let shared = join_all([directory, number].into_iter().flatten().map(Handle::close));
        tokio::join!(self.handle.release(), shared).0
    }
}
