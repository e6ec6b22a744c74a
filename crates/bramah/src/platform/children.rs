//! The children of this process, with calls that every POSIX system has.

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, kill_process, wait, waitid,
};

/// The result of looking for a child that has ended.
pub(crate) enum Child {
    Ended(Pid, WaitStatus),
    AllRunning,
    None,
}

/// Collects the exit status of one child.
pub(crate) fn ended_child() -> Child {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => return Child::Ended(pid, status),
            Ok(None) => return Child::AllRunning,
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return Child::None,
        }
    }
}

/// Waits until a child has ended.
pub(crate) async fn end_of(child: Pid, children: &mut tokio::signal::unix::Signal) {
    loop {
        match ended_child() {
            Child::Ended(ended, _) if ended == child => return,
            Child::Ended(..) => {}
            Child::None => return,
            Child::AllRunning => drop(children.recv().await),
        }
    }
}

/// Kills a child and collects it, unless that has been done.
pub(crate) async fn kill_child(child: Pid, children: &mut tokio::signal::unix::Signal) {
    if is_child(child) && send_signal(child, Signal::KILL) {
        end_of(child, children).await;
    }
}

/// Sends a signal. Processes that have ended are ignored. Returns `false` if the process belongs to another
/// user.
pub(crate) fn send_signal(process: Pid, signal: Signal) -> bool {
    kill_process(process, signal) != Err(rustix::io::Errno::PERM)
}

pub(crate) fn is_child(process: Pid) -> bool {
    has_child(WaitId::Pid(process))
}

pub(crate) fn has_children() -> bool {
    has_child(WaitId::All)
}

fn has_child(which: WaitId<'_>) -> bool {
    waitid(which, WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT).is_ok()
}
