//! Locks that are released when they are dropped (guarantees L-1 to L-7).

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::client::Client;
use super::handle::{Handle, OpenRequest};
use super::locking::{LockMode, LockStatus};
use super::sequencer::Sequencer;
use super::watch::Watch;
use crate::error::Error;
use crate::session::lock_state::LostReason;
use crate::session::watch_events::EventKind;

/// How long a caller waits for a lock.
#[derive(Clone, Copy, Debug)]
enum WaitLimit {
    Unlimited,
    NoWait,
    AtMost(Duration),
}

/// The settings of a new lock; made by [`Client::lock`]. Awaiting it acquires the lock.
#[derive(Clone, Debug)]
#[must_use = "the lock is acquired when this is awaited"]
pub struct LockRequest {
    client: Client,
    path: String,
    mode: LockMode,
    wait_limit: WaitLimit,
    lock_delay: Duration,
    ephemeral: bool,
    parents: bool,
    read: bool,
    contents: Bytes,
}

impl LockRequest {
    /// Shares the lock with other sessions that also share it.
    pub fn shared(mut self) -> Self {
        self.mode = LockMode::Shared;
        self
    }

    /// Does not wait. If the lock is not free, the call fails with [`Error::LockHeld`].
    pub fn at_once(mut self) -> Self {
        self.wait_limit = WaitLimit::NoWait;
        self
    }

    /// As [`LockRequest::at_once`].
    #[deprecated(note = "renamed to `at_once`")]
    pub fn try_(self) -> Self {
        self.at_once()
    }

    /// Limits the wait. If the lock was not free in this time, the call fails with [`Error::LockHeld`].
    pub fn within(mut self, limit: Duration) -> Self {
        self.wait_limit = WaitLimit::AtMost(limit);
        self
    }

    /// How long nobody gets the lock if this session expires while it holds the lock; at most 60 s (guarantee L-5).
    /// Default: zero.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// If the lock file is created, makes it ephemeral: the cell deletes it when no handle is open on it. Default: the
    /// file stays.
    pub fn ephemeral(mut self) -> Self {
        self.ephemeral = true;
        self
    }

    /// Creates missing directories, too.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }

    /// Lets [`Lock::handle`] also read the node, which needs the right to read it. Default: it can only write.
    pub fn read(mut self) -> Self {
        self.read = true;
        self
    }

    /// The initial contents of a lock file that is created. Default: none.
    pub fn contents(mut self, contents: impl Into<Bytes>) -> Self {
        self.contents = contents.into();
        self
    }

    async fn acquire(self) -> Result<Lock, Error> {
        let handle = self.open().await?;
        let acquired = match self.wait_limit {
            WaitLimit::Unlimited => Some(handle.acquire(self.mode).await?),
            WaitLimit::NoWait => handle.try_acquire(self.mode).await?,
            WaitLimit::AtMost(limit) => handle.acquire_within(self.mode, limit).await?,
        };
        let path = handle.path();
        match acquired {
            Some(sequencer) => Ok(Lock { handle, sequencer }),
            None => {
                Err(Error::LockHeld { message: format!("the lock of {path} could not be acquired in time") })
            }
        }
    }

    async fn open(&self) -> Result<Handle, Error> {
        let existing = || {
            let open = self.client.open(&*self.path).write().lock_delay(self.lock_delay);
            if self.read { open.read() } else { open }
        };
        let create = |open: OpenRequest| {
            let open = open.create().contents(self.contents.clone());
            let open = if self.ephemeral { open.ephemeral() } else { open };
            if self.parents { open.parents() } else { open }
        };
        match create(existing()).await {
            // The node is a directory or a counter, which has a lock too.
            Err(Error::WrongKind { .. }) => existing().await,
            opened => opened,
        }
    }
}

impl IntoFuture for LockRequest {
    type Output = Result<Lock, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire())
    }
}

impl Client {
    /// Acquires the lock of the node at `path`. Creates a file there if the node does not exist.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// use std::time::Duration;
    ///
    /// let lock = client.lock("/shop/till").lock_delay(Duration::from_secs(5)).await?;
    /// println!("show this to those you work with: {}", lock.sequencer());
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::open`] and [`Handle::acquire`]; [`Error::LockHeld`] if the lock was not free in time.
    pub fn lock(&self, path: impl Into<String>) -> LockRequest {
        LockRequest {
            client: self.clone(),
            path: path.into(),
            mode: LockMode::default(),
            wait_limit: WaitLimit::Unlimited,
            lock_delay: Duration::ZERO,
            ephemeral: false,
            parents: false,
            read: false,
            contents: Bytes::new(),
        }
    }
}

/// A lock that a client has acquired. It is advisory: show [`Lock::sequencer`] to those who act for the holder, or
/// make their writes depend on it. Dropping the lock releases it in the background.
#[derive(Debug)]
#[must_use = "dropping the lock releases it at once"]
pub struct Lock {
    handle: Handle,
    sequencer: Sequencer,
}

impl Lock {
    /// Describes the lock at the moment at which it was acquired (guarantee L-4).
    #[must_use]
    pub fn sequencer(&self) -> &Sequencer {
        &self.sequencer
    }

    /// The handle that holds the lock.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The status of the lock, as far as the client knows. This does not ask the cell.
    #[must_use]
    pub fn status(&self) -> LockStatus {
        self.handle.lock_status()
    }

    /// Whether the status is [`LockStatus::Held`].
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.status() == LockStatus::Held
    }

    /// Waits until the lock is lost, and returns the reason. It does not return while the client has the lock.
    pub async fn lost(&self) -> LostReason {
        self.handle.lost().await
    }

    /// Reports when another session waits for the lock, even if it is already waiting. So a holder can keep the lock
    /// between two uses, and release it when it is wanted (guarantee L-7).
    ///
    /// # Errors
    /// As [`Client::watch`], which needs the right to read the node, and [`Client::lock_page`].
    pub async fn wanted(&self) -> Result<Wanted, Error> {
        let watch = self.handle.watch().kinds([EventKind::LockWanted]).await?;
        let locks = self.handle.client().lock_page().below(self.handle.path()).limit(1).await?.locks;
        let already_wanted =
            locks.iter().any(|lock| lock.path == self.handle.path() && lock.waiter_count > 0);
        Ok(Wanted { watch, already_wanted })
    }

    /// Releases the lock, which then goes to the next waiter.
    ///
    /// # Errors
    /// As [`Handle::release`], if the lock was already lost.
    pub async fn release(self) -> Result<(), Error> {
        self.handle.release().await
    }
}

/// Reports when another session wants a lock; made by [`Lock::wanted`].
#[derive(Debug)]
pub struct Wanted {
    watch: Watch,
    /// Somebody already waited when the watch began.
    already_wanted: bool,
}

impl Wanted {
    /// Waits until another session waits for the lock. The first call returns at once if one already does. Later
    /// calls return once for each new one, or once for several if events are missing. Cancel-safe.
    ///
    /// # Errors
    /// As [`Watch::next`].
    pub async fn next(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.already_wanted) {
            self.watch.next().await?;
        }
        Ok(())
    }
}
