//! Semaphores, which limit how many clients do something at the same time.

use std::future::IntoFuture;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use rand::RngExt;

use crate::api::client::Client;
use crate::api::handle::Handle;
use crate::api::locking::LockMode;
use crate::api::locking::LockStatus;
use crate::api::sequencer::Sequencer;
use crate::error::Error;
use crate::node::Kind;
use crate::session::lock_state::LostReason;

/// The most permits of a semaphore. A client that waits has a handle on each of them.
const MOST: usize = 64;
/// The ephemeral file beside the permits that contains their number.
const PERMITS_FILE: &str = "permits";

/// A semaphore whose permits are lock files in a directory, created by [`Client::semaphore`].
///
/// * The cell never grants more than the configured number of permits. Each permit has a sequencer.
/// * If the holder of a permit fails, the permit is free again when its session has expired and
///   [`Semaphore::lock_delay`] is over.
/// * A client waits in the queue of every permit. The next free permit therefore goes to the client that has
///   waited longest for it, and no other client is woken.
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
    /// A semaphore with 1 to 64 permits, in the directory at `path`. All concurrent users must pass the same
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

    /// Waits for a permit, without a timeout. If you drop the future, the client leaves all queues, and
    /// releases a permit that it was granted meanwhile.
    ///
    /// # Errors
    /// The errors of [`Client::open`] and [`Handle::acquire`]; [`Error::WrongKind`] if the node at the path
    /// is not a directory; [`Error::InvalidArgument`] if others use the semaphore with another number of
    /// permits.
    pub async fn acquire(&self) -> Result<Permit, Error> {
        self.client.despite_outages(|| self.wait()).await
    }

    async fn wait(&self) -> Result<Permit, Error> {
        let (shared, mut handles) = self.open().await?;
        if let Some(directory) = &shared.directory {
            directory.acquire(LockMode::Shared).await?;
        }
        if let Some((sequencer, handle)) = try_all(&mut handles).await? {
            return Ok(Permit { handle, sequencer, shared });
        }
        let waits = handles.iter().map(|handle| Box::pin(handle.acquire(LockMode::Exclusive)));
        let (first, index, others) = select_all(waits).await;
        // This leaves the other queues, and releases permits that came at the same time.
        drop(others);
        Ok(Permit { sequencer: first?, handle: handles.swap_remove(index), shared })
    }

    /// Acquires a permit if one is free.
    ///
    /// # Errors
    /// The errors of [`Semaphore::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Permit>, Error> {
        let (shared, mut handles) = self.open().await?;
        if let Some(directory) = &shared.directory
            && directory.try_acquire(LockMode::Shared).await?.is_none()
        {
            return Ok(None);
        }
        let permit = try_all(&mut handles).await?;
        Ok(permit.map(|(sequencer, handle)| Permit { handle, sequencer, shared }))
    }

    async fn open(&self) -> Result<(SharedHandles, Vec<Handle>), Error> {
        // With several permits, those of the others must stay usable when a holder fails. So the shared lock has no
        // delay.
        let lock_delay = if self.permits == 1 { self.lock_delay } else { Duration::ZERO };
        let directory = self.client.open(&*self.path).write().create().kind(Kind::Directory).parents();
        let directory = directory.lock_delay(lock_delay).into_future();
        let number = self.client.open(format!("{}/{PERMITS_FILE}", self.path)).read().create().ephemeral();
        let number = number.parents().contents(self.permits.to_string()).into_future();
        // Begins with a random permit, so that clients do not all try the same one first.
        let first = rand::rng().random_range(0..self.permits);
        let permits = (0..self.permits).map(|index| {
            let path = format!("{}/{}", self.path, (first + index) % self.permits);
            let open = self.client.open(path).write().create().parents();
            open.lock_delay(self.lock_delay).into_future()
        });
        let (directory, number, permits) = tokio::join!(directory, number, join_all(permits));
        let directory = directory.map_err(|error| match error {
            Error::WrongKind { message } => Error::WrongKind {
                message: format!("{message}; a semaphore keeps its permits in a directory: use another name"),
            },
            other => other,
        });
        let shared = SharedHandles { directory: if_permitted(directory)?, number: if_permitted(number)? };
        let permits = permits.into_iter().collect::<Result<_, _>>()?;
        self.check(&shared).await?;
        Ok((shared, permits))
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
