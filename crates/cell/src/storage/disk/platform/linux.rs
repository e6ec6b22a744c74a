//! The calls for files that only Linux has.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, StatxFlags, fadvise, fallocate, statx};

/// The mount of a path. Unlike the device, it also tells a bind mount from the folder below it.
pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    (found.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(found.stx_mnt_id)
}

/// Reserves adjacent blocks as *unwritten* ones. Returns false if the file system cannot do that.
pub(crate) fn reserve(file: &File, from: u64, to: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), from, to - from) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::OPNOTSUPP) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Drops a part of a file from the page cache.
pub(crate) fn evict(file: &File, from: u64, to: u64) {
    // Without a length, the advice would cover the rest of the file.
    if let length @ Some(_) = NonZero::new(to.saturating_sub(from)) {
        let _ = fadvise(file, from, length, Advice::DontNeed);
    }
}

/// A writable handle of an open file, which may have no name any more.
pub(crate) fn reopen_for_writing(file: &File) -> io::Result<File> {
    File::options().write(true).open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}
