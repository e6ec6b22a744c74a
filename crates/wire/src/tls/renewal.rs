//! Values that are made from files, and made again when the files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::file_error::TlsError;

/// How often the files are checked for changes. Certificates last for days, but a replacement should take
/// effect promptly.
pub const CHECK_AGAIN: Duration = Duration::from_secs(1);

/// The modification times, lengths and inodes of a set of files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStamps(Vec<Option<Stamp>>);

/// The time in seconds and nanoseconds, the length and the inode.
type Stamp = (i64, i64, u64, u64);

impl FileStamps {
    /// The stamps that these files have now.
    pub fn of<'a>(files: impl IntoIterator<Item = &'a Path>) -> Self {
        Self(files.into_iter().map(stamp).collect())
    }

    /// Whether there are no files.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The time of the last change also tells of new permissions, and no program can set it. That of the last write does
/// neither.
#[cfg(unix)]
fn stamp(path: &Path) -> Option<Stamp> {
    use std::os::unix::fs::MetadataExt;
    let file = std::fs::metadata(path).ok()?;
    Some((file.ctime(), file.ctime_nsec(), file.len(), file.ino()))
}

/// Windows tells only the time of the last write, and no inode.
#[cfg(not(unix))]
fn stamp(path: &Path) -> Option<Stamp> {
    let file = std::fs::metadata(path).ok()?;
    let written = file.modified().ok()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Some((written.as_secs().cast_signed(), written.subsec_nanos().into(), file.len(), 0))
}

type Make<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

/// A value that is loaded from files, and reloaded when they change. If the new files are unusable, the
/// previous value is kept.
pub struct Renewed<T> {
    files: Vec<PathBuf>,
    make: Make<T>,
    current: ArcSwap<T>,
    seen: Mutex<Seen>,
}

/// What the last check found.
struct Seen {
    stamps: FileStamps,
    /// Why the files could not be used.
    refused: Option<String>,
}

impl<T> std::fmt::Debug for Renewed<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Renewed").field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> Renewed<T> {
    /// Loads the initial value. `make` reads the files.
    ///
    /// # Errors
    /// The errors of `make`.
    pub fn new(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        // The stamps are taken first, so that a change during the read is noticed later.
        let stamps = FileStamps::of(files.iter().map(PathBuf::as_path));
        let current = ArcSwap::from_pointee(make()?);
        let seen = Seen { stamps, refused: None };
        Ok(Self { files, make: Box::new(make), current, seen: Mutex::new(seen) })
    }

    /// From now on, changed files are used only if they also pass `check`.
    pub(super) fn only_if(self, check: impl Fn() -> Result<(), TlsError> + Send + Sync + 'static) -> Self {
        let make = self.make;
        Self { make: Box::new(move || check().and_then(|()| make())), ..self }
    }

    /// The value from the latest files that could be used.
    pub fn get(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Reloads the value if the files have changed or were unusable, and logs the outcome. This blocks.
    pub fn renew(&self) {
        // A check may hang with its file system. All others then go on with the present value.
        let Some(mut seen) = self.seen.try_lock() else { return };
        let now = FileStamps::of(self.files.iter().map(PathBuf::as_path));
        if seen.stamps == now && seen.refused.is_none() {
            return;
        }
        seen.stamps = now;
        match (self.make)() {
            Ok(value) => {
                self.current.store(Arc::new(value));
                seen.refused = None;
                tracing::info!(files = ?self.files, "using the new TLS files");
            }
            // If certificate and key are written one after the other, they do not match for a moment. The cause may
            // also be outside the files, such as too many open ones, so they are read until they can be used.
            Err(error) => {
                let error = error.to_string();
                if seen.refused.as_ref() != Some(&error) {
                    tracing::warn!(%error, "the new TLS files cannot be used; keeping the previous ones");
                }
                seen.refused = Some(error);
            }
        }
    }

    /// Like [`Renewed::get`], after a check for changes. For callers that connect rarely.
    pub async fn latest(self: &Arc<Self>) -> Arc<T> {
        let renewed = Arc::clone(self);
        // If the check panics, the previous value is still good.
        let _ = tokio::task::spawn_blocking(move || renewed.renew()).await;
        self.get()
    }

    /// Polls for changes, and never returns.
    pub async fn follow(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_AGAIN).await;
            self.latest().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;
    use std::time::Instant;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    /// Whoever copies a file often corrects its permissions later, and writes nothing then.
    #[test]
    fn new_permissions_are_a_change() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let before = FileStamps::of([file.path()]);
        let until = Instant::now() + LIMIT;
        // The clock of a file system may stand still for some milliseconds.
        while FileStamps::of([file.path()]) == before {
            assert!(Instant::now() < until, "the change is not noticed");
            std::thread::sleep(Duration::from_millis(5));
            let permissions = std::fs::Permissions::from_mode(0o640);
            std::fs::set_permissions(file.path(), permissions).expect("it is mine");
        }
    }

    #[test]
    fn files_are_read_until_they_can_be_used() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let is_good = Arc::new(AtomicBool::new(true));
        let good = Arc::clone(&is_good);
        let made = Renewed::new(vec![file.path().to_owned()], move || match good.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(TlsError::NoSystemRoots),
        });
        let renewed = made.expect("a value");
        let first = renewed.get();
        is_good.store(false, Ordering::Relaxed);
        std::fs::write(file.path(), "new").expect("written");
        renewed.renew();
        assert!(Arc::ptr_eq(&first, &renewed.get()), "the previous value stays");
        is_good.store(true, Ordering::Relaxed);
        renewed.renew();
        assert!(!Arc::ptr_eq(&first, &renewed.get()), "the files are the same, but now they can be read");
    }

    /// A file system that does not answer delays one check, and not each new connection.
    #[test]
    fn a_check_that_hangs_delays_no_other() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (reading, is_read) = mpsc::channel();
        let (answer, answered) = mpsc::channel::<()>();
        let answered = Mutex::new(answered);
        answer.send(()).expect("it listens");
        let made = Renewed::new(vec![file.path().to_owned()], move || {
            let _ = reading.send(());
            let _ = answered.lock().recv();
            Ok(())
        });
        let renewed = Arc::new(made.expect("a value"));
        is_read.recv_timeout(LIMIT).expect("the first value is made");
        std::fs::write(file.path(), "new").expect("written");
        let check = || {
            let (renewed, (done, is_done)) = (Arc::clone(&renewed), mpsc::channel());
            std::thread::spawn(move || {
                renewed.renew();
                let _ = done.send(());
            });
            is_done
        };
        let first = check();
        is_read.recv_timeout(LIMIT).expect("it reads the file");
        check().recv_timeout(LIMIT).expect("it does not wait for the first one");
        answer.send(()).expect("it listens");
        first.recv_timeout(LIMIT).expect("it ends, too");
    }
}
