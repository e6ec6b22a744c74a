//! The disk of this machine.

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::Instant;

use super::{Access, Disk, DiskFile, Lock, Place, Turn, Wake, Worker, platform, reclaim};

/// How much is written at once when a file is filled with zeros.
const ZEROS: &[u8] = &[0; 256 << 10];

/// The permissions of users who are neither the owner nor in the group.
const OF_OTHERS: u32 = 0o007;
/// In a directory with this bit, such as `/tmp`, everybody may write, but may only change their own files.
/// Such a directory is open to all on purpose.
const STICKY: u32 = 0o1000;

/// The disk of this machine. Each worker runs on a thread. New files belong to their owner alone, and to the
/// group as far as the parent folder and the process's umask allow.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(access != Access::Read);
        options.create(access == Access::Create).truncate(access == Access::Create);
        if access == Access::Create {
            options.mode(0o600 | rights_of_group(path, 0o060));
        }
        let file = options.open(path)?;
        if access == Access::Create {
            hand_group_on(&file, path);
        }
        reclaim::protect(&file, access == Access::Create);
        Ok(Arc::new(RealFile(Some(file))))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        make_directory(path, 0o700).map(drop)
    }

    fn create_directory_within(&self, path: &Path) -> io::Result<()> {
        let is_new = make_directory(path, 0o700 | rights_of_group(path, 0o070))?;
        if is_new {
            hand_group_on(&File::open(path)?, path);
        }
        Ok(())
    }

    fn close_to_others(&self, path: &Path) -> io::Result<bool> {
        let mode = std::fs::metadata(path)?.mode() & 0o7777;
        if mode & OF_OTHERS == 0 {
            return Ok(false);
        }
        if mode & STICKY != 0 {
            return Err(io::Error::other("its sticky bit shows that the folder is shared by all users"));
        }
        std::fs::set_permissions(path, Permissions::from_mode(mode & !OF_OTHERS))?;
        Ok(true)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let statistics = rustix::fs::statvfs(path)?;
        Ok(statistics.f_bavail.saturating_mul(statistics.f_frsize))
    }

    fn size_bytes(&self, path: &Path) -> Option<u64> {
        let statistics = rustix::fs::statvfs(path).ok()?;
        // Some file systems have no size, and report 0.
        Some(statistics.f_blocks.saturating_mul(statistics.f_frsize)).filter(|bytes| *bytes > 0)
    }

    fn place(&self, path: &Path) -> Option<Place> {
        let found = std::fs::metadata(path).ok()?;
        Some(Place {
            mount: platform::mount_id(path).unwrap_or(found.dev()),
            directory: (found.dev(), found.ino()),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.mode(0o600 | rights_of_group(path, 0o060)).open(path)?;
        hand_group_on(&file, path);
        match file.try_lock() {
            Ok(()) => Ok(Box::new(RealLock(file))),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn start(&self, name: &str, worker: Box<dyn Worker>) -> io::Result<Arc<dyn Wake>> {
        let handle = thread::Builder::new().name(name.to_owned()).spawn(move || take_turns(worker))?;
        Ok(Arc::new(RealWake(handle.thread().clone())))
    }

    fn blocks(&self) -> bool {
        true
    }
}

/// The part of `rights` that the group has in the folder that contains `path`.
fn rights_of_group(path: &Path, rights: u32) -> u32 {
    let folder = path.parent().map(std::fs::metadata);
    folder.and_then(Result::ok).map_or(0, |folder| folder.mode() & rights)
}

/// Those who may enter a folder because of its group should be able to read new files in it. A process may
/// give files to groups that it belongs to, and root to any group; other processes need a setgid bit on the
/// folder.
fn hand_group_on(made: &File, path: &Path) {
    let folder = path.parent().map(std::fs::metadata).and_then(Result::ok);
    if let Some(folder) = folder.filter(|folder| folder.mode() & 0o070 != 0) {
        let _ = fchown(made, None, Some(folder.gid()));
    }
}

/// Returns whether the directory was created. Parents get the usual permissions, because they may have
/// nothing to do with the replica.
fn make_directory(path: &Path, mode: u32) -> io::Result<bool> {
    if let Some(above) = path.parent() {
        std::fs::create_dir_all(above)?;
    }
    match DirBuilder::new().mode(mode).create(path) {
        Err(_) if path.is_dir() => Ok(false),
        made => made.map(|()| true),
    }
}

fn take_turns(mut worker: Box<dyn Worker>) {
    let mut rested = false;
    loop {
        match worker.turn(std::mem::take(&mut rested)) {
            Turn::Again => {}
            Turn::Wait => thread::park(),
            Turn::WaitAtMost(time) => {
                let begin = Instant::now();
                thread::park_timeout(time);
                rested = begin.elapsed() >= time;
            }
            Turn::Done => return,
        }
    }
}

struct RealFile(Option<File>);

impl RealFile {
    fn file(&self) -> &File {
        self.0.as_ref().expect("only dropping takes the file")
    }
}

impl Drop for RealFile {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(reclaim::close);
    }
}

impl DiskFile for RealFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file().write_all_at(bytes, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file().read_exact_at(buffer, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file().set_len(length)
    }

    fn fill_with_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        platform::reserve(self.file(), from, to)?;
        let mut offset = from;
        while offset < to {
            let length = (to - offset).min(ZEROS.len() as u64);
            self.file().write_all_at(&ZEROS[..length as usize], offset)?;
            offset += length;
        }
        Ok(())
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        if platform::reserve(self.file(), from, to)? { Ok(()) } else { self.fill_with_zeros(from, to) }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file().sync_data()
    }

    fn evict(&self, from: u64, to: u64) {
        platform::evict(self.file(), from, to);
    }
}

struct RealLock(File);

impl Lock for RealLock {
    fn note(&self, text: &str) -> io::Result<()> {
        // The new note overwrites the old one, because a full disk has no block for another.
        self.0.write_all_at(text.as_bytes(), 0)?;
        self.0.set_len(text.len() as u64)
    }
}

struct RealWake(Thread);

impl Wake for RealWake {
    fn wake(&self) {
        self.0.unpark();
    }
}
