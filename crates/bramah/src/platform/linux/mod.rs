//! What only Linux has: `/proc`, prctl(2), and sockets with abstract names.

mod descendants;
mod huge_pages;

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::{Signal, set_parent_process_death_signal};

pub(crate) use self::descendants::*;
pub(crate) use self::huge_pages::*;

/// Why a replica should not run in production here.
pub(crate) const NOT_FOR_PRODUCTION: Option<&str> = None;

/// The folder in which the kernel describes processes, as in proc(5).
pub(crate) fn proc_folder() -> io::Result<&'static Path> {
    Ok(Path::new("/proc"))
}

/// The number by which the kernel knows the type of a folder's file system.
pub(crate) fn file_system_type(folder: &Path) -> io::Result<u64> {
    Ok(rustix::fs::statfs(folder)?.f_type as u64 & 0xffff_ffff)
}

/// The executable of this program, even if the file was renamed; without /proc, the name with which it was
/// started.
pub(crate) fn own_executable() -> PathBuf {
    let link = Path::new("/proc/self/exe");
    let name = || std::env::args_os().next().map(PathBuf::from);
    if link.exists() { link.to_owned() } else { name().unwrap_or_else(|| "bramah".into()) }
}

/// From now on, the kernel kills this process when its parent dies. The setting survives exec, unless the new program changes
/// its user, as sudo does.
pub(crate) fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Those of these signals that this process does not ignore; all of them without /proc.
pub(crate) fn not_ignored(signals: &[Signal]) -> Vec<Signal> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    signals.iter().copied().filter(|signal| ignored & (1 << (signal.as_raw() - 1)) == 0).collect()
}

/// The address of a Unix socket that the processes of this machine know by a name.
pub(crate) fn named_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}
