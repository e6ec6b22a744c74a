//! Frees the blocks of removed files in the background.
//!
//! The kernel frees a removed file in the thread that closes it. This takes about a second per gigabyte on a file system
//! that discards blocks, and delays the syncs of other files. Any thread may hold the last handle of a snapshot or a log
//! segment, even the consensus thread.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

/// A file is truncated in steps of this size. A smaller file is just closed.
const STEP_BYTES: u64 = 8 << 20;
/// If more files wait, further ones are closed by their last user.
const MAX_WAITING: usize = 1_024;

static WAITING: LazyLock<SyncSender<File>> = LazyLock::new(|| {
    let (sender, files) = sync_channel(MAX_WAITING);
    // After any error, closing a file frees the rest of it.
    let reclaim = move || files.into_iter().for_each(|file| drop(truncate(&file)));
    let _ = thread::Builder::new().name("disk-reclaim".to_owned()).spawn(reclaim);
    sender
});

/// Keeps other handles, in any process, from truncating a file that this handle still reads. Small existing files are
/// left alone, because the data folder's lock file is one of them.
pub(super) fn protect(file: &File, is_new: bool) {
    if is_new || file.metadata().is_ok_and(|metadata| metadata.len() > STEP_BYTES) {
        let _ = file.try_lock_shared();
    }
}

/// Closes a file without waiting for its blocks to be freed.
pub(super) fn close(file: File) {
    if file.metadata().is_ok_and(|metadata| metadata.nlink() == 0 && metadata.len() > STEP_BYTES) {
        let _ = WAITING.try_send(file);
    }
}

fn truncate(file: &File) -> io::Result<()> {
    file.try_lock()?;
    // The handle may be read-only.
    let writable = super::platform::reopen_for_writing(file)?;
    for step in (0..file.metadata()?.len().div_ceil(STEP_BYTES)).rev() {
        let began = Instant::now();
        writable.set_len(step * STEP_BYTES)?;
        writable.sync_data()?;
        thread::sleep(began.elapsed());
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux", not(bramah_portable)))]
mod tests {
    use std::time::Duration;

    use super::super::{Access, Disk, RealDisk};
    use super::*;

    #[test]
    fn only_a_removed_file_without_readers_is_truncated() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["kept", "read", "created", "unused"].map(|name| folder.path().join(name));
        let files = paths.each_ref().map(|path| RealDisk.open(path, Access::Create).unwrap());
        files.iter().for_each(|file| file.set_length(3 * STEP_BYTES).unwrap());
        let observers = paths.each_ref().map(|path| File::open(path).unwrap());
        let [_reader, finished] = [1, 2].map(|at| RealDisk.open(&paths[at], Access::Read).unwrap());
        paths[1..].iter().for_each(|path| RealDisk.remove(path).unwrap());
        let [kept, read, _creator, unused] = files;
        drop([kept, read, finished, unused]);
        let steps = |at: usize| observers[at].metadata().unwrap().len() / STEP_BYTES;
        let began = Instant::now();
        while steps(3) > 0 && began.elapsed() < Duration::from_secs(60) {
            thread::sleep(Duration::from_millis(5));
        }
        assert_eq!([0, 1, 2, 3].map(steps), [3, 3, 3, 0]);
    }
}
