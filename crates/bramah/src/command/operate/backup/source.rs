//! Finds what a path or an `s3://` address stands for: one backup, or the backups and the archive of a cell.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bramah_server::backup::{Backup, Until};
use bramah_server::internal::BackupsEnd;
use bramah_server::{BackupTarget, StoredHistory};
use tokio::task::spawn_blocking;

use crate::cli::StoreArgs;
use crate::command::helpers::scheduled_backups::target;
use crate::input;
use crate::output::Failure;
use crate::settings::backups::BackupPlace;

/// How long a request to an object store is repeated. Nobody else would try again.
const PATIENCE: Duration = Duration::from_secs(180);

/// Whether a file stands for standard input or output.
pub(super) fn is_stream(file: &Path) -> bool {
    file == Path::new("-")
}

/// A place that a person has named, and a file with keys that replace those of the environment.
pub(super) struct Source(pub(super) BackupPlace, pub(super) Option<PathBuf>);

/// The state to restore.
pub(super) struct Found {
    pub(super) backup: Backup,
    /// The backup with which it began, if it was rebuilt from the archive.
    pub(super) base: Option<String>,
    /// Why newer backups could not be used.
    pub(super) passed_over: Vec<String>,
}

impl Source {
    pub(super) fn of(path: &Path, store: &StoreArgs) -> Result<Self, Failure> {
        let endpoint =
            store.backup_endpoint.as_deref().map(input::bare).filter(|endpoint| !endpoint.is_empty());
        BackupPlace::parse(path, endpoint, input::bare(&store.backup_region))
            .map(|place| Self(place, None))
            .map_err(Failure::usage)
    }

    pub(super) fn failed(&self, error: &dyn std::fmt::Display) -> Failure {
        Failure::refused(format!("{}: {error}", self.0))
    }

    /// The place as one that holds many backups.
    pub(super) fn as_folder(&self) -> Result<BackupTarget, Failure> {
        target(self.0.clone(), PATIENCE, |name| match (&self.1, name) {
            (Some(file), "AWS_SHARED_CREDENTIALS_FILE") => Some(file.into()),
            (None, _) | (_, "AWS_CA_BUNDLE") => std::env::var_os(name),
            _ => None,
        })
    }

    /// The place as an object: where it is, and its name. `None` for a path.
    pub(super) fn as_object(&self) -> Result<Option<(BackupTarget, String)>, Failure> {
        let mut place = self.0.clone();
        let BackupPlace::S3 { prefix, .. } = &mut place else { return Ok(None) };
        let name = prefix.split_off(prefix.rfind('/').map_or(0, |slash| slash + 1));
        if name.is_empty() {
            return Err(Failure::usage(format!("{} names no backup; write s3://BUCKET/NAME.backup", self.0)));
        }
        Ok(Some((Self(place, self.1.clone()).as_folder()?, name)))
    }

    /// Whether the place is one backup.
    pub(super) async fn is_one_backup(&self) -> Result<bool, Failure> {
        match &self.0 {
            BackupPlace::Folder(path) => Ok(is_stream(path) || !path.is_dir()),
            BackupPlace::S3 { prefix, .. } if prefix.is_empty() || prefix.ends_with('/') => Ok(false),
            BackupPlace::S3 { prefix, .. } if prefix.ends_with(".backup") => Ok(true),
            BackupPlace::S3 { .. } => {
                let found = self.as_folder()?.has_backups().await;
                found.map(|found| !found).map_err(|error| self.failed(&error))
            }
        }
    }

    /// Reads and checks the place as one backup.
    pub(super) async fn read(&self) -> Result<Backup, Failure> {
        let read = match (self.as_object()?, self.0.clone()) {
            (Some((target, name)), _) => target.read(&name).await,
            (None, BackupPlace::Folder(path)) => {
                spawn_blocking(move || read_file(&path)).await.map_err(io::Error::other).flatten()
            }
            (None, BackupPlace::S3 { .. }) => Err(io::ErrorKind::NotFound.into()),
        };
        read.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.failed(&format!("there is no backup here ({error})")),
            _ => self.failed(&error),
        })
    }

    pub(super) async fn history(&self, id: Option<u64>, until: Until) -> Result<StoredHistory, Failure> {
        self.as_folder()?.history(id, until).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => Failure::usage(format!("{}: {error}", self.0))
                .with_next("give its id as --history, or as `restore.history`"),
            _ => self.failed(&error),
        })
    }

    /// The latest moment of a cell that a folder has. A bucket is not asked, because it is the same for all hosts.
    pub(super) async fn end_of_folder(&self, cell: &str) -> Option<BackupsEnd> {
        let BackupPlace::Folder(folder) = &self.0 else { return None };
        // A restore from this folder reports what is wrong with it.
        let histories = BackupTarget::folder(folder.clone()).histories().await.unwrap_or_default();
        let spans = histories.iter().filter(|history| history.cell() == cell).flat_map(StoredHistory::spans);
        spans.map(|span| BackupsEnd { time_ms: span.to_ms, entry: span.last_entry }).max()
    }

    /// The state of a moment.
    pub(super) async fn find(&self, history: Option<u64>, until: Until) -> Result<Found, Failure> {
        if self.is_one_backup().await? {
            let backup = self.read().await?;
            if until != Until::End || history.is_some() {
                let why = format!("{} is a single backup, so no moment or history can be chosen", self.0);
                return Err(Failure::usage(why).with_next("give the folder or the prefix of `backup.to`"));
            }
            return Ok(Found { backup, base: None, passed_over: Vec::new() });
        }
        let rebuilt = self
            .history(history, until)
            .await?
            .rebuild_for_restore(until)
            .await
            .map_err(|error| self.failed(&error))?;
        Ok(Found { backup: rebuilt.backup, base: Some(rebuilt.base), passed_over: rebuilt.passed_over })
    }
}

/// Blocks.
fn read_file(path: &Path) -> io::Result<Backup> {
    let input: Box<dyn io::Read> = match is_stream(path) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(std::fs::File::open(path)?),
    };
    Backup::read(io::BufReader::new(input)).map_err(io::Error::other)
}
