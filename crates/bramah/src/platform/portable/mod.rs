//! What macOS uses in the place of Linux's own interfaces.

mod descendants;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Signal, getpid, getppid};

pub(crate) use self::descendants::*;
use super::children::send_signal;

/// Why a replica should not run in production here.
pub(crate) const NOT_FOR_PRODUCTION: Option<&str> = Some(
    "on this system, a replica is only for development: run it on Linux in production, where it is tested under faults and \
     keeps within its memory",
);

/// How often to look for the end of a process that is not a child. No signal reports it.
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(crate) fn proc_folder() -> io::Result<&'static Path> {
    Err(only_on_linux())
}

pub(crate) fn file_system_type(_: &Path) -> io::Result<u64> {
    Err(only_on_linux())
}

fn only_on_linux() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this needs Linux")
}

/// The executable of this program, unless the file was renamed.
pub(crate) fn own_executable() -> PathBuf {
    std::env::current_exe().unwrap_or_else(|_| "bramah".into())
}

/// From now on, a thread kills this process when its parent dies. The thread does not survive exec.
pub(crate) fn die_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            thread::sleep(LOOK_EVERY);
        }
        send_signal(getpid(), Signal::KILL);
    };
    thread::Builder::new().name("parent".to_owned()).spawn(watch).map(drop)
}

/// Those of these signals that this process does not ignore; all of them without a shell.
///
/// sigaction(2) would need unsafe code. But a shell inherits what is ignored, and POSIX forbids it to trap such a signal. So
/// a shell sends each signal to itself, and prints those that arrive.
pub(crate) fn not_ignored(signals: &[Signal]) -> Vec<Signal> {
    let number = |signal: &Signal| signal.as_raw().to_string();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"for s; do trap "echo $s" $s; kill -$s $$; done; exit 0"#, "sh"]);
    let Some(arrived) = output_of(shell.args(signals.iter().map(number))) else { return signals.to_vec() };
    signals.iter().copied().filter(|signal| arrived.lines().any(|line| line == number(signal))).collect()
}

/// Runs a short program of the system out of reach of the terminal's signals, and of the user's locale.
fn output_of(program: &mut Command) -> Option<String> {
    let output = program.env_clear().process_group(0).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The address of a Unix socket that the processes of this machine know by a name. It is a file, which its users must remove.
/// `TMPDIR` may be too long for an address, which has 104 bytes on macOS.
pub(crate) fn named_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(Path::new("/tmp").join(OsStr::from_bytes(name)))
}

/// There is no setting for huge pages to suspend, defer or pass on.
pub(crate) fn suspend_huge_pages() -> bool {
    false
}

pub(crate) fn defer_huge_pages(_limit: u64) {}

pub(crate) fn spawn_as_inherited(command: &mut Command) -> io::Result<Child> {
    command.spawn()
}
