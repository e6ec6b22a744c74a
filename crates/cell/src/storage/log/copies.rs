//! Gets entries from other members when a read meets damage before the scrub does (guarantee G-17).

use std::io;

use futures_util::future::BoxFuture;

use super::record::{Entry, LogId};
use super::tail::OnDisk;
use super::{Log, LogError, Shared, reader};
use crate::storage::disk;

/// Finds an intact copy of an entry. Entries with the same id are the same everywhere.
pub(crate) type Copies = Box<dyn Fn(LogId) -> BoxFuture<'static, Option<Entry>> + Send + Sync>;

/// What is damaged, if that is why a read has failed.
pub(super) fn damage_in(error: &io::Error) -> Option<String> {
    let error: &LogError = error.get_ref()?.downcast_ref()?;
    matches!(error, LogError::Damaged { .. }).then(|| error.finding())
}

impl Shared {
    /// Reads from this replica's disk, and has any damage repaired.
    pub(super) async fn read_own(&self, wanted: Vec<OnDisk>) -> io::Result<Vec<Entry>> {
        let read = disk::run(&self.disk, move || reader::read(&wanted)).await;
        // A second finding would make the repair begin again.
        if let Some(what) = read.as_ref().err().and_then(damage_in)
            && self.tail.lock().damage.is_none()
        {
            self.note_damage(what);
        }
        read
    }

    /// The same, but takes copies in place of damaged entries.
    pub(super) async fn read_or_copy(&self, wanted: Vec<OnDisk>) -> io::Result<Vec<Entry>> {
        let copies = match (self.read_own(wanted.clone()).await, self.copies.get()) {
            (Err(error), Some(copies)) if damage_in(&error).is_some() => copies,
            (read, _) => return read,
        };
        let mut entries = Vec::with_capacity(wanted.len());
        for one in wanted {
            let log_id = one.log_id;
            match self.read_own(vec![one]).await {
                Err(error) if damage_in(&error).is_some() => entries.push(copies(log_id).await.ok_or(error)?),
                read => entries.extend(read?),
            }
        }
        Ok(entries)
    }
}

impl Log {
    /// Says where copies come from. Only the first call counts.
    pub(crate) fn use_copies(&self, copies: Copies) {
        let _ = self.shared.copies.set(copies);
    }

    /// The first of these entries, without asking for copies.
    pub(crate) async fn own_entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let plan = self.shared.tail.lock().plan(start..end, self.shared.options.read_bytes);
        let mut entries = self.shared.read_own(plan.on_disk).await?;
        entries.extend(plan.cached);
        Ok(entries)
    }

    /// Resolves when an entry after the `acknowledged` one could not be sent, because nobody has an intact copy. The member
    /// then needs the snapshot, and openraft turns to that only after an error of its connection.
    pub(crate) fn cannot_send_after(
        &self,
        acknowledged: impl Fn() -> u64 + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let mut lost = self.shared.lost.subscribe();
        async move { while lost.changed().await.is_ok() && *lost.borrow() <= acknowledged() {} }
    }
}
