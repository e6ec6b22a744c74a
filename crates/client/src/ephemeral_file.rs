//! Keeps an ephemeral file in the cell: the cell deletes the file with each session, and the client creates it again
//! in the next one. Registrations of services and the recipe `EphemeralNode` are built on this.

mod open_file;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tracing::{info, warn};

use self::open_file::{MAX_UNCONFIRMED, OpenFile};
use crate::api::client::Client;
use crate::api::files::File;
use crate::api::handle::Handle;
use crate::error::Error;
use crate::node::Stat;
use crate::session::watch_events::EventKind;

/// The first and the longest pause after an error. It doubles each time.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// What the owner wants to have in the cell.
#[derive(Clone, Debug)]
pub(crate) struct DesiredFile<T> {
    /// What the contents mean to the owner.
    pub(crate) value: T,
    pub(crate) contents: Bytes,
    /// If the cell has no room for these contents, no file is better than the earlier ones.
    pub(crate) must_replace: bool,
    /// The owner does not want the file any more.
    pub(crate) ended: bool,
}

/// What has become of the file, as far as its client knows.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FileStatus {
    /// The file is in the cell, with the desired contents.
    Present { session: u64 },
    /// The file may be missing, or have other contents. The client tries again.
    Away { error: Error },
    /// Another client deleted the file.
    Removed,
    /// Another client has written the file since, or created another one.
    Replaced { error: Error },
    /// The cell refuses the file, and will refuse it again.
    Refused { error: Error },
    /// The owner did not want the file any more.
    Ended,
}

/// What the owner does when another client has deleted or replaced the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnConflict {
    /// It leaves things as they are.
    Yield,
    /// It creates the file again as soon as there is none.
    Recreate,
}

/// Brings the file in the cell into the state that its owner desires, and reports its status.
pub(crate) struct Reconciler<T, S> {
    client: Client,
    path: Arc<str>,
    on_conflict: OnConflict,
    desired: watch::Receiver<DesiredFile<T>>,
    status: watch::Sender<S>,
    /// While the file is not open: what this owner may have written into it. An answer may have been lost.
    possible_contents: Vec<Bytes>,
    last_known: Option<LastKnown>,
}

/// The file when it was last open. It may still exist, because another client has it open.
#[derive(Clone, Copy, Debug)]
struct LastKnown {
    instance: u64,
    generation: u64,
    /// Nobody knows whether the last write was done.
    is_unconfirmed: bool,
}

impl LastKnown {
    /// Whether this is still the same file, and no other client has written it.
    fn matches(self, stat: &Stat) -> bool {
        let is_unchanged = stat.content_generation == self.generation || self.is_unconfirmed;
        stat.instance == self.instance && is_unchanged
    }
}

/// Why the file needs attention.
enum Wake {
    DesiredChanged,
    FileLost(Error),
}

impl<T: Clone, S: From<FileStatus> + PartialEq> Reconciler<T, S> {
    /// Creates the file, or takes over that of a predecessor: of the same process before it was started again, or of
    /// another process that this one replaces.
    pub(crate) async fn begin(
        client: Client,
        path: Arc<str>,
        on_conflict: OnConflict,
        desired: watch::Receiver<DesiredFile<T>>,
    ) -> Result<(impl Future<Output = ()>, watch::Receiver<S>), Error> {
        let contents = desired.borrow().contents.clone();
        let first = OpenFile::create(&client, &path, &contents, |_| true).await?;
        let (status, state) = watch::channel(FileStatus::Present { session: first.handle.session() }.into());
        let possible_contents = vec![contents];
        let reconciler =
            Self { client, path, on_conflict, desired, status, possible_contents, last_known: None };
        Ok((reconciler.run(first), state))
    }

    async fn run(mut self, first: OpenFile) {
        let mut file = Some(first);
        let mut pause = PAUSE.0;
        loop {
            let desired = self.desired.borrow_and_update().clone();
            if desired.ended {
                return self.remove(file).await;
            }
            let error = match self.reconcile(&mut file, &desired).await {
                Ok(()) => {
                    pause = PAUSE.0;
                    match self.wait(&mut file).await {
                        Wake::DesiredChanged => continue,
                        Wake::FileLost(error) => error,
                    }
                }
                Err(error @ Error::QuotaExceeded { .. }) if desired.must_replace => {
                    self.close(&mut file);
                    error
                }
                Err(error) => error,
            };
            let status = self.status_after(&mut file, error).await;
            let is_replaced = matches!(status, FileStatus::Replaced { .. });
            let goes_on = matches!(status, FileStatus::Away { .. })
                || is_replaced && self.on_conflict == OnConflict::Recreate;
            self.status.send_replace(status.into());
            if !goes_on {
                return;
            }
            if is_replaced {
                self.wait_until_free().await;
            }
            self.pause(&mut pause).await;
        }
    }

    /// Creates the file again after its session, or its handle, has ended. Another process may have created one
    /// meanwhile.
    async fn create_again(&mut self, contents: &Bytes) -> Result<OpenFile, Error> {
        if !self.possible_contents.contains(contents) {
            if self.possible_contents.len() >= MAX_UNCONFIRMED {
                self.possible_contents.remove(0);
            }
            self.possible_contents.push(contents.clone());
        }
        let is_own = |file: &File| {
            // Another process may write the same contents.
            let is_same_file = self.on_conflict == OnConflict::Yield
                || self.last_known.is_some_and(|last| last.matches(&file.stat));
            is_same_file && self.possible_contents.contains(&file.contents)
        };
        OpenFile::create(&self.client, &self.path, contents, is_own).await
    }

    async fn reconcile(
        &mut self,
        file: &mut Option<OpenFile>,
        desired: &DesiredFile<T>,
    ) -> Result<(), Error> {
        match file {
            Some(file) => {
                file.watch(&self.client).await?;
                file.write(&desired.contents).await?;
            }
            None => *file = Some(self.create_again(&desired.contents).await?),
        }
        let session = file.as_ref().map_or(0, |file| file.handle.session());
        let status = FileStatus::Present { session }.into();
        self.status.send_if_modified(|before| {
            let is_new = *before != status;
            *before = status;
            is_new
        });
        Ok(())
    }

    async fn wait(&mut self, file: &mut Option<OpenFile>) -> Wake {
        let lost = async {
            match file {
                Some(file) => file.lost().await,
                None => Error::closed(false),
            }
        };
        tokio::select! {
            // The owner ends the file by `DesiredFile::ended`, so this does not fail before.
            _ = self.desired.changed() => Wake::DesiredChanged,
            error = lost => Wake::FileLost(error),
        }
    }

    /// The status that follows from an error. Closes the file if the error says that it is lost.
    async fn status_after(&mut self, file: &mut Option<OpenFile>, error: Error) -> FileStatus {
        let path = Arc::clone(&self.path);
        match error {
            Error::NodeDeleted { .. } if self.on_conflict == OnConflict::Yield => {
                warn!(%path, "another client deleted the node: it is not created again");
                FileStatus::Removed
            }
            Error::GenerationMismatch { .. } => {
                // The file must end when the other process closes it, so it must not stay open here.
                if let Some(handle) = self.close(file) {
                    handle.close().await;
                }
                // A successor would have it open.
                if self.on_conflict == OnConflict::Yield
                    && matches!(self.client.stat(&*path).await, Err(Error::NotFound { .. }))
                {
                    let message = format!("{path} was overwritten, but only its owner can change it");
                    warn!("{message}; creating it again");
                    return FileStatus::Away { error: Error::GenerationMismatch { message, current: None } };
                }
                warn!(%path, %error, "another process has taken over the node");
                FileStatus::Replaced { error }
            }
            Error::AlreadyExists { .. } | Error::WrongKind { .. }
                if self.on_conflict == OnConflict::Recreate =>
            {
                warn!(%path, %error, "another node was created with this name");
                FileStatus::Replaced { error }
            }
            Error::Closed { .. } => FileStatus::Ended,
            Error::InvalidArgument { .. }
            | Error::AlreadyExists { .. }
            | Error::HandleLacksRight { .. }
            | Error::TooLarge { .. }
            | Error::WrongKind { .. } => {
                warn!(%path, %error, "the cell refused the node");
                FileStatus::Refused { error }
            }
            Error::SessionExpired { .. } | Error::UnknownHandle { .. } | Error::NodeDeleted { .. } => {
                info!(%path, %error, "the node is gone; creating it again");
                self.close(file);
                FileStatus::Away { error }
            }
            // This includes a refused token and a withdrawn right. Both have worked at the start, so somebody can mend them.
            error => {
                warn!(%path, %error, "cannot keep the node now; trying again");
                FileStatus::Away { error }
            }
        }
    }

    /// Dropping the handle closes it.
    fn close(&mut self, file: &mut Option<OpenFile>) -> Option<Handle> {
        let lost = file.take()?;
        let instance = lost.handle.instance();
        let generation = lost.generation;
        let is_unconfirmed = !lost.unconfirmed.is_empty();
        self.last_known = Some(LastKnown { instance, generation, is_unconfirmed });
        self.possible_contents = lost.unconfirmed;
        self.possible_contents.push(lost.contents);
        Some(lost.handle)
    }

    /// Waits until there is no node at the path, or the owner does not want the file any more.
    async fn wait_until_free(&mut self) {
        let free = async {
            let mut watch = self.client.watch(&*self.path).kinds([EventKind::Deleted]).buffer(1).await?;
            loop {
                match self.client.stat(&*self.path).await {
                    Err(Error::NotFound { .. }) => return Ok::<_, Error>(()),
                    stat => drop(stat?),
                }
                watch.next().await?;
            }
        };
        tokio::select! {
            // After an error the next attempt to create the file shows whether there is a node.
            _ = free => {}
            _ = self.desired.wait_for(|desired| desired.ended) => {}
        }
    }

    /// Waits before the next attempt, unless the owner does not want the file any more.
    async fn pause(&mut self, pause: &mut Duration) {
        let ended = self.desired.wait_for(|desired| desired.ended);
        let _ = tokio::time::timeout(*pause, ended).await;
        *pause = (*pause * 2).min(PAUSE.1);
    }

    async fn remove(self, file: Option<OpenFile>) {
        if let Some(file) = file {
            file.remove().await;
        }
        self.status.send_replace(FileStatus::Ended.into());
    }
}
