//! Other systems lack these calls, and each caller has a way without its call.

use std::fs::File;
use std::io;
use std::path::Path;

/// Only the device tells mounts apart.
pub(crate) fn mount_id(_: &Path) -> Option<u64> {
    None
}

/// Reserves nothing, so the caller writes zeros. rustix imitates fallocate(2) on macOS, but that cuts the file off at the end
/// of the range.
pub(crate) fn reserve(_: &File, _from: u64, _to: u64) -> io::Result<bool> {
    Ok(false)
}

/// The kernel decides by itself what stays in its cache.
pub(crate) fn evict(_: &File, _from: u64, _to: u64) {}

/// A file without a name cannot be opened again, so it is freed in one step.
pub(crate) fn reopen_for_writing(_: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}
