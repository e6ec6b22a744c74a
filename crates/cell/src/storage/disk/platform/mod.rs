//! What differs between Linux and other systems in the use of files.
//!
//! Syncs are not here. On macOS, fsync(2) leaves the data in the cache of the drive, but the standard library's `sync_data`
//! and `sync_all` use `F_FULLFSYNC`, which does not.

#[cfg(all(target_os = "linux", not(bramah_portable)))]
mod linux;
#[allow(dead_code, reason = "Linux compiles it too, for its lints and tests")]
mod portable;

#[cfg(all(target_os = "linux", not(bramah_portable)))]
pub(crate) use linux::*;
#[cfg(not(all(target_os = "linux", not(bramah_portable))))]
pub(crate) use portable::*;
