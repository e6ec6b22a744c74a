//! An ephemeral file that is open in the cell. Its owner recognises it by its content generation.

use std::time::Duration;

use bytes::Bytes;
use tracing::debug;

use crate::api::client::Client;
use crate::api::files::{File, Written};
use crate::api::handle::Handle;
use crate::api::watch::Watch;
use crate::error::Error;
use crate::session::watch_events::{Change, EventKind, WatchEvent};

/// The pause before the file is checked again after an error.
const PAUSE: Duration = Duration::from_millis(50);
/// How often the owner tries again to take over a file, because the predecessor has deleted or written it meanwhile.
const MOST_CONFLICTS: usize = 8;
/// The most contents that are remembered of writes that may have been done.
pub(super) const MAX_UNCONFIRMED: usize = 16;

pub(super) struct OpenFile {
    pub(super) handle: Handle,
    pub(super) contents: Bytes,
    /// The content generation of the owner's last write.
    pub(super) generation: u64,
    /// Contents that may be in the cell, because the answer to the write is missing.
    pub(super) unconfirmed: Vec<Bytes>,
    /// Tells when the file is deleted or written. None: the watch failed, and must begin again.
    changes: Option<Watch>,
    /// An event came that the owner has not checked yet.
    must_check: bool,
}

impl OpenFile {
    /// Creates the file, or takes over that of a predecessor if `may_take_over` allows it.
    pub(super) async fn create(
        client: &Client,
        path: &str,
        contents: &Bytes,
        may_take_over: impl Fn(&File) -> bool,
    ) -> Result<Self, Error> {
        let mut conflicts = 0;
        loop {
            let open = client.open(path).read().write().create().ephemeral().parents();
            let handle = open.contents(contents.clone()).await?;
            let created = handle.created();
            match Self::take(client, handle, contents, &may_take_over).await {
                // A predecessor has deleted its file before this owner could take it over.
                Err(Error::NodeDeleted { .. }) if !created && conflicts < MOST_CONFLICTS => conflicts += 1,
                file => return file,
            }
        }
    }

    async fn take(
        client: &Client,
        handle: Handle,
        contents: &Bytes,
        may_take_over: impl Fn(&File) -> bool,
    ) -> Result<Self, Error> {
        let (generation, unconfirmed) = match handle.created() {
            // The generation of a new file depends on the cell's past. The first check learns it.
            true => (0, vec![contents.clone()]),
            false => (take_over(&handle, contents, may_take_over).await?, Vec::new()),
        };
        let contents = contents.clone();
        let mut file = Self { handle, contents, generation, unconfirmed, changes: None, must_check: true };
        file.watch(client).await?;
        Ok(file)
    }

    /// Begins the watch on the file, unless there is one.
    pub(super) async fn watch(&mut self, client: &Client) -> Result<(), Error> {
        if self.changes.is_none() {
            // The watch begins after the file was created, so that the file exists as early as possible. A check
            // finds what happened before.
            let kinds = [EventKind::Deleted, EventKind::ContentsModified];
            self.changes = Some(client.watch(self.handle.path()).kinds(kinds).buffer(16).await?);
            self.check().await?;
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, contents: &Bytes) -> Result<(), Error> {
        while self.contents != *contents || !self.unconfirmed.is_empty() {
            // The owner must know all contents that may be in the cell. If these are too many, one of them is written
            // again.
            let is_full = self.unconfirmed.len() >= MAX_UNCONFIRMED;
            let written = if is_full { self.unconfirmed[0].clone() } else { contents.clone() };
            // The condition protects the file of a successor.
            match self.handle.set_contents(written.clone()).if_generation(self.generation).await {
                Ok(Written { generation, .. }) => self.note_written(written, generation),
                Err(Error::GenerationMismatch { .. }) => self.check().await?,
                Err(error) => {
                    if error.may_have_been_done() && !self.unconfirmed.contains(&written) {
                        self.unconfirmed.push(written);
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    fn note_written(&mut self, contents: Bytes, generation: u64) {
        (self.contents, self.generation) = (contents, generation);
        self.unconfirmed.clear();
    }

    /// Checks that the file still exists, and that the owner wrote it last. Otherwise this fails, with
    /// [`Error::GenerationMismatch`] if another process wrote it.
    async fn check(&mut self) -> Result<(), Error> {
        let file = self.handle.contents().await?;
        let generation = file.stat.content_generation;
        if generation != self.generation {
            if !self.unconfirmed.contains(&file.contents) {
                return Err(written_by_another(self.handle.path(), generation));
            }
            self.note_written(file.contents, generation);
        }
        self.must_check = false;
        Ok(())
    }

    /// Waits until the file is gone, or belongs to another process, and returns the error that says so. Cancel-safe.
    pub(super) async fn lost(&mut self) -> Error {
        loop {
            if self.must_check {
                match self.check().await {
                    Ok(()) => {}
                    Err(error) if error.is_retryable() && !matches!(error, Error::SessionExpired { .. }) => {
                        tokio::time::sleep(PAUSE).await;
                        continue;
                    }
                    Err(error) => return error,
                }
            }
            let next = async {
                match &mut self.changes {
                    Some(changes) => changes.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.handle.ended() => {
                    self.must_check = true;
                    tokio::time::sleep(PAUSE).await;
                }
                event = next => match event {
                    Ok(WatchEvent::Happened(event)) => self.must_check |= !self.is_own(&event.change),
                    Ok(WatchEvent::Gap { .. }) => self.must_check = true,
                    Err(error) => {
                        (self.changes, self.must_check) = (None, true);
                        return error;
                    }
                },
            }
        }
    }

    fn is_own(&self, change: &Change) -> bool {
        matches!(*change, Change::ContentsModified { generation } if generation <= self.generation)
    }

    /// Deletes the file, unless another process has written it since.
    pub(super) async fn remove(mut self) {
        if !self.unconfirmed.is_empty() {
            let _ = self.check().await;
        }
        if let Err(error) = self.handle.delete().if_generation(self.generation).await {
            debug!(%error, path = self.handle.path(), "could not delete the node; it disappears once no client has it open");
        }
        self.handle.close().await;
    }
}

/// Takes over the file of a predecessor by writing it. Returns its new content generation.
async fn take_over(
    handle: &Handle,
    contents: &Bytes,
    may_take_over: impl Fn(&File) -> bool,
) -> Result<u64, Error> {
    let mut conflicts = 0;
    loop {
        let file = handle.contents().await?;
        if !file.stat.ephemeral {
            let message = format!(
                "{} is a permanent node and does not end with a session: delete it first, or use another name",
                handle.path()
            );
            return Err(Error::AlreadyExists { message });
        }
        let generation = file.stat.content_generation;
        if !may_take_over(&file) {
            return Err(written_by_another(handle.path(), generation));
        }
        // Only the contents that `may_take_over` has seen may be overwritten.
        match handle.set_contents(contents.clone()).if_generation(generation).await {
            Err(Error::GenerationMismatch { .. }) if conflicts < MOST_CONFLICTS => conflicts += 1,
            written => return Ok(written?.generation),
        }
    }
}

fn written_by_another(path: &str, current: u64) -> Error {
    let message = format!("{path} has since been written by another process and belongs to it");
    Error::GenerationMismatch { message, current: Some(current) }
}
