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

/// How often a lock is opened as a file and then as another kind of node, because ephemeral directories come and go.
const OPEN_ROUNDS: usize = 8;

/// How long a caller waits for a lock.
#[derive(Clone, Copy, Debug)]
enum WaitLimit {
    Unlimited,
    NoWait,
    AtMost(Duration),
}

/// A request for a lock, created by [`Client::lock`]. Await it to acquire the lock.
#[derive(Clone, Debug)]
#[must_use = "the lock is acquired when this is awaited"]
pub struct LockRequest {
    pub(crate) client: Client,
    pub(crate) path: String,
    pub(crate) mode: LockMode,
    wait_limit: WaitLimit,
    lock_delay: Duration,
    pub(crate) ephemeral: bool,
    parents: bool,
    read: bool,
    contents: Bytes,
}

impl LockRequest {
    /// Acquires the lock in shared mode, so that other sessions can hold it in shared mode too.
    pub fn shared(mut self) -> Self {
        self.mode = LockMode::Shared;
        self
    }

    /// Does not wait. If the lock is not free, the call fails with [`Error::LockHeld`].
    pub fn at_once(mut self) -> Self {
        self.wait_limit = WaitLimit::NoWait;
        self
    }

    /// Like [`LockRequest::at_once`].
    #[deprecated(note = "renamed to `at_once`")]
    pub fn try_(self) -> Self {
        self.at_once()
    }

    /// Sets a timeout. If the lock is not acquired in this time, the call fails with [`Error::LockHeld`].
    pub fn within(mut self, limit: Duration) -> Self {
        self.wait_limit = WaitLimit::AtMost(limit);
        self
    }

    /// Sets the lock-delay: how long the lock stays blocked if this session expires while holding it
    /// (guarantee L-5). Default: zero; at most 60 s.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Makes a newly created lock file ephemeral, so that the cell deletes it when no handle is open on it.
    /// The directories that are created for it go once they are empty. Default: the file is permanent.
    pub fn ephemeral(mut self) -> Self {
        self.ephemeral = true;
        self
    }

    /// Also creates missing directories.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }

    /// Also opens [`Lock::handle`] for reading, which requires read permission on the node. Default: write
    /// access only.
    pub fn read(mut self) -> Self {
        self.read = true;
        self
    }

    /// Sets the initial contents of a newly created lock file. Default: empty.
    pub fn contents(mut self, contents: impl Into<Bytes>) -> Self {
        self.contents = contents.into();
        self
    }

    /// Calls `admitted` once the cell has let the client open the node.
    pub(crate) async fn acquire(self, admitted: impl FnOnce()) -> Result<Lock, Error> {
        let handle = match self.wait_limit {
            WaitLimit::Unlimited => self.client.despite_outages(|| self.open()).await?,
            _ => self.open().await?,
        };
        admitted();
        let sequencer = match self.wait_limit {
            WaitLimit::Unlimited => handle.acquire(self.mode).await?,
            WaitLimit::NoWait => handle.take(self.mode, false, false).await?,
            WaitLimit::AtMost(limit) => {
                handle.acquire_within(self.mode, limit).await?.ok_or_else(|| handle.not_in_time())?
            }
        };
        Ok(Lock { handle, sequencer })
    }

    async fn open(&self) -> Result<Handle, Error> {
        let existing = || {
            let open = self.client.open(&*self.path).write().lock_delay(self.lock_delay);
            let open = open.acquiring(self.mode == LockMode::Shared);
            if self.read { open.read() } else { open }
        };
        let create = |open: OpenRequest| {
            let open = open.create().contents(self.contents.clone());
            let open = if self.ephemeral { open.ephemeral().ephemeral_parents() } else { open };
            if self.parents { open.parents() } else { open }
        };
        let mut obstacle = String::new();
        for _ in 0..OPEN_ROUNDS {
            obstacle = match create(existing()).await {
                Err(Error::WrongKind { message }) => message,
                opened => return opened,
            };
            // A directory or a counter has a lock too. If there is none, the obstacle is above the node.
            match existing().await {
                Err(Error::NotFound { .. }) => {}
                opened => return opened,
            }
        }
        Err(Error::WrongKind { message: format!("cannot create the lock {}: {obstacle}", self.path) })
    }
}

impl IntoFuture for LockRequest {
    type Output = Result<Lock, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire(|| ()))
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
    /// The errors of [`Client::open`] and [`Handle::acquire`]; [`Error::LockHeld`] if the lock was not free
    /// in time.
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

/// A lock that a client has acquired. Locks are advisory: pass [`Lock::sequencer`] to the services that act
/// for the holder, or make their writes conditional on it. Dropping the lock releases it in the background.
#[derive(Debug)]
#[must_use = "dropping the lock releases it at once"]
pub struct Lock {
    pub(crate) handle: Handle,
    sequencer: Sequencer,
}

impl Lock {
    /// The fencing token for this acquisition of the lock (guarantee L-4).
    #[must_use]
    pub fn sequencer(&self) -> &Sequencer {
        self.handle.lock_state.note_user();
        &self.sequencer
    }

    /// The handle that holds the lock.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The status of the lock, as far as the client knows. This does not contact the cell.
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

    /// Subscribes to notifications that another session is waiting for the lock, including one that is
    /// already waiting. A holder can use this to keep the lock between uses, and release it on demand
    /// (guarantee L-7).
    ///
    /// # Errors
    /// The errors of [`Client::watch`], which needs read permission on the node, and [`Client::lock_page`].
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
    /// The errors of [`Handle::release`], if the lock was already lost.
    pub async fn release(self) -> Result<(), Error> {
        self.handle.release().await
    }
}

/// Reports when another session wants a lock, created by [`Lock::wanted`].
#[derive(Debug)]
pub struct Wanted {
    watch: Watch,
    /// Somebody already waited when the watch began.
    already_wanted: bool,
}

impl Wanted {
    /// Waits until another session is waiting for the lock. The first call returns immediately if there is
    /// already a waiter. Later calls return once for each new waiter, or once for several if events were
    /// missed. Cancel-safe.
    ///
    /// # Errors
    /// The errors of [`Watch::next`].
    pub async fn next(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.already_wanted) {
            self.watch.next().await?;
        }
        Ok(())
    }
}
