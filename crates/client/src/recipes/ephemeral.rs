//! The simplest lock: a file that exists as long as its owner is alive.

use bytes::Bytes;

use crate::api::client::Client;
use crate::api::handle::Handle;
use crate::error::Error;
use crate::session::user::User;

/// A simple lock, held by keeping an ephemeral file open. It is created by [`Client::ephemeral_lock`].
/// Dropping it closes the file, and the cell deletes the file.
///
/// * Only one such file can exist at a path. While it exists, no other client can take the lock.
/// * There is no queue, no sequencer and no lock-delay. [`Client::lock`] has all of them.
/// * Others can open the file to read it. It then exists until they have closed it, too.
#[derive(Debug)]
#[must_use = "dropping it releases it at once"]
pub struct EphemeralLock {
    handle: Handle,
}

impl Client {
    /// Creates the ephemeral file at `path`. `contents` should identify the owner. Returns `None` if the file
    /// already exists.
    ///
    /// # Errors
    /// The errors of [`Client::open`].
    pub async fn ephemeral_lock(
        &self,
        path: impl Into<String>,
        contents: impl Into<Bytes>,
    ) -> Result<Option<EphemeralLock>, Error> {
        match self.open(path).write().create_new().ephemeral().contents(contents).await {
            Err(Error::AlreadyExists { .. }) => Ok(None),
            handle => {
                let handle = handle?;
                handle.lock_state.set_user(Some(User::current()));
                Ok(Some(EphemeralLock { handle }))
            }
        }
    }

    /// The contents of the ephemeral file at `path`; `None` if it does not exist.
    ///
    /// # Errors
    /// The errors of [`Client::get`].
    pub async fn ephemeral_lock_holder(&self, path: impl Into<String>) -> Result<Option<Bytes>, Error> {
        match self.get(path).await {
            Err(Error::NotFound { .. }) => Ok(None),
            file => Ok(Some(file?.contents)),
        }
    }
}

impl EphemeralLock {
    /// The handle of the file.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Closes the file, and so releases the lock.
    pub async fn release(self) {
        self.handle.close().await;
    }
}
