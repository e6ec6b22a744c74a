//! Old data that is freed when the replica needs its memory, even if its owner is blocked on a client.

use std::sync::Arc;

use bramah_cell::{ViewPermit, ViewRevoked};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

/// A value that is dropped when its permit is revoked.
#[derive(Debug)]
pub struct Revocable<T> {
    value: Arc<Mutex<Result<T, ViewRevoked>>>,
    task: AbortHandle,
}

impl<T: Send + 'static> Revocable<T> {
    pub fn new(value: T, permit: ViewPermit) -> Self {
        let value = Arc::new(Mutex::new(Ok(value)));
        let watched = Arc::downgrade(&value);
        let task = tokio::spawn(async move {
            let revoked = permit.guard(std::future::pending::<T>()).await;
            // The value is dropped after the lock is released.
            drop(watched.upgrade().map(|value| std::mem::replace(&mut *value.lock(), revoked)));
        });
        Self { value, task: task.abort_handle() }
    }

    pub fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> Result<R, ViewRevoked> {
        self.value.lock().as_mut().map(access).map_err(|revoked| *revoked)
    }
}

impl<T> Drop for Revocable<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
