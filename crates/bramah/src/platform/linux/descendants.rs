//! Finds everything that this process has started.
//!
//! As a subreaper (prctl(2), PR_SET_CHILD_SUBREAPER), this process becomes the parent of all orphans among
//! its descendants, whatever session or group they are in. So when it has no children any more, nothing is
//! left.

use std::collections::HashMap;
use std::io;

use rustix::process::{Pid, getpid, set_child_subreaper};
use tokio::signal::unix::Signal;

use crate::platform::children::{has_children, is_child};

/// The largest process id in Linux.
const MOST_PROCESSES: i32 = 1 << 22;

/// From now on, a descendant whose parent ends becomes a child of this process.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// A subreaper finds the processes of a command without knowing its id.
pub(crate) fn follow_command(_: Pid) {}

/// Waits until a process that a command has left behind may have ended.
pub(crate) async fn end_of_an_orphan(children: &mut Signal) {
    children.recv().await;
}

/// The process group of a process, if it is known.
pub(crate) fn group_of(process: Pid) -> Option<i32> {
    Process::find(process).map(|process| process.group)
}

/// Whether this process is in the foreground of a terminal.
pub(crate) fn is_in_foreground() -> bool {
    Process::find(getpid()).is_some_and(|own| own.group == own.foreground)
}

/// All descendants that have not ended, without `others` and theirs. Without /proc, only the children are found: when they
/// end, this process becomes the parent of theirs.
pub(crate) fn descendants_beside(others: &[Pid]) -> Vec<Pid> {
    // Reading /proc takes long on a host with many processes.
    if !has_children() {
        return Vec::new();
    }
    let is_ours = |process: &Pid| !others.contains(process);
    let Some(children) = children_by_parent() else {
        return own_children().into_iter().filter(is_ours).collect();
    };
    let mut found = vec![getpid()];
    let mut looked_at = 0;
    while let Some(parent) = found.get(looked_at) {
        let theirs = children.get(&parent.as_raw_nonzero().get());
        found.extend(theirs.into_iter().flatten().copied().filter(is_ours));
        looked_at += 1;
    }
    found.split_off(1)
}

/// A process as /proc shows it.
struct Process {
    parent: i32,
    /// 0: it was created outside the namespace of this process.
    group: i32,
    /// The process group in the foreground of its terminal; less than 0: it has no terminal.
    foreground: i32,
}

impl Process {
    /// `None`: the process has ended, there is no /proc, or /proc shows other processes, as in a container
    /// with that of the host.
    fn find(process: Pid) -> Option<Self> {
        let own = std::fs::read_link("/proc/self").ok()?;
        (own.to_str() == Some(&std::process::id().to_string())).then(|| Self::read(process)).flatten()
    }

    fn read(process: Pid) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).ok()?;
        // The name before may contain parentheses and blanks; proc_pid_stat(5) describes the fields.
        let mut fields = stat.rsplit(')').next()?.split_whitespace().skip(1).map(str::parse::<i32>);
        let parent = fields.next()?.ok()?;
        let group = fields.next()?.ok()?;
        let _session = fields.next()?;
        let _terminal = fields.next()?;
        Some(Self { parent, group, foreground: fields.next()?.ok()? })
    }
}

/// `None`: /proc does not provide it.
fn children_by_parent() -> Option<HashMap<i32, Vec<Pid>>> {
    Process::find(getpid())?;
    let mut children: HashMap<i32, Vec<Pid>> = HashMap::new();
    for entry in std::fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) else {
            continue;
        };
        if let Some(process) = Process::read(pid) {
            children.entry(process.parent).or_default().push(pid);
        }
    }
    Some(children)
}

/// The children of this process, found without /proc. This takes seconds.
fn own_children() -> Vec<Pid> {
    (1..=MOST_PROCESSES).filter_map(Pid::from_raw).filter(|pid| is_child(*pid)).collect()
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// What is found without /proc is found with it, too; and with it what children have started.
    #[test]
    fn children_are_found_with_and_without_proc() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sleep 1000 & echo $!; read line; kill $!"]).stdin(Stdio::piped());
        let mut shell = shell.stdout(Stdio::piped()).spawn().expect("a shell");
        let mut line = String::new();
        let told = shell.stdout.as_mut().expect("it is piped");
        std::io::BufRead::read_line(&mut std::io::BufReader::new(told), &mut line).expect("a line");
        let grandchild = Pid::from_raw(line.trim().parse().expect("a number")).expect("not 0");
        let child = Pid::from_raw(shell.id() as i32).expect("not 0");
        let children = own_children();
        assert!(children.contains(&child) && !children.contains(&grandchild));
        let all = descendants_beside(&[]);
        assert!(all.contains(&child) && all.contains(&grandchild) && !all.contains(&getpid()));
        drop(shell.stdin.take());
        shell.wait().expect("it is our child");
        assert!(!descendants_beside(&[]).contains(&child));
    }
}
