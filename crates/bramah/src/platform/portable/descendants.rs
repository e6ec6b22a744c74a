//! Finds what this process has started, in the output of ps(1).
//!
//! An orphan becomes a child of process 1, so its parent no longer shows where it came from. It is still found if an earlier
//! look has seen it, or if it is in a process group that the command leads. A daemon is neither, and escapes.

use std::fs::File;
use std::io;
use std::process::Command;

use parking_lot::Mutex;
use rustix::process::{Pid, getpgid, getpgrp, getpid, test_kill_process};
use rustix::termios::tcgetpgrp;
use tokio::signal::unix::Signal;

use super::{LOOK_EVERY, output_of};

/// Prints its own id, by which the listing can be left out of itself, and then a line for each process.
const LISTING: &str = "echo $$; exec /bin/ps -A -o pid= -o ppid= -o pgid= -o stat= -o lstart=";

static FAMILY: Mutex<Family> = Mutex::new(Family { command: None, seen: Vec::new() });

/// Orphans cannot be adopted, only remembered.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// From now on, this command and the group that it leads count as descendants, whoever their parents are.
pub(crate) fn follow_command(command: Pid) {
    FAMILY.lock().command = Some(command);
}

/// Waits until a process that a command has left behind may have ended. SIGCHLD would only report the last `ps`.
pub(crate) async fn end_of_an_orphan(_children: &mut Signal) {
    tokio::time::sleep(LOOK_EVERY).await;
}

/// The process group of a process, if it is known.
pub(crate) fn group_of(process: Pid) -> Option<i32> {
    getpgid(Some(process)).ok().map(Pid::as_raw_pid)
}

/// Whether this process is in the foreground of a terminal.
pub(crate) fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// All descendants that have not ended, without `others` and theirs. If `ps` fails, only the command is found.
pub(crate) fn descendants_beside(others: &[Pid]) -> Vec<Pid> {
    let mut family = FAMILY.lock();
    match output_of(Command::new("/bin/sh").args(["-c", LISTING])) {
        Some(listing) => family.look(&listing, getpid(), others),
        None => Vec::from_iter(family.command.filter(|command| test_kill_process(*command).is_ok())),
    }
}

/// What this process remembers of its descendants.
struct Family {
    command: Option<Pid>,
    seen: Vec<Process>,
}

impl Family {
    /// Finds the descendants of `own` in the output of [`LISTING`], and remembers them.
    fn look(&mut self, listing: &str, own: Pid, others: &[Pid]) -> Vec<Pid> {
        let mut lines = listing.lines();
        let lister = lines.next().and_then(parse_id);
        let mut rest = Vec::from_iter(lines.filter_map(Process::parse));
        rest.retain(|process| Some(process.id) != lister && !others.contains(&process.id));
        // Once the command and its group are gone, a stranger may get their id.
        self.command.take_if(|command| !rest.iter().any(|process| process.belongs_to(*command)));

        let mut found =
            Vec::from_iter(rest.extract_if(.., |process| process.parent == own || self.knows(process)));
        let mut looked_at = 0;
        while let Some(parent) = found.get(looked_at).map(|process| process.id) {
            found.extend(rest.extract_if(.., |process| process.parent == parent));
            looked_at += 1;
        }
        self.seen = found;
        self.seen.iter().map(|process| process.id).collect()
    }

    fn knows(&self, process: &Process) -> bool {
        self.command.is_some_and(|command| process.belongs_to(command))
            || self.seen.iter().any(|seen| seen.id == process.id && seen.started == process.started)
    }
}

struct Process {
    id: Pid,
    parent: Pid,
    /// `None`: the group was created outside the container of this process.
    group: Option<Pid>,
    /// The time of its start tells it from a later process with the same id.
    started: String,
}

impl Process {
    /// `None` for a process that has ended, or that has no parent.
    fn parse(line: &str) -> Option<Self> {
        let fields = Vec::from_iter(line.split_whitespace());
        let [id, parent, group, state, started @ ..] = fields.as_slice() else { return None };
        if state.starts_with('Z') {
            return None;
        }
        Some(Self {
            id: parse_id(id)?,
            parent: parse_id(parent)?,
            group: parse_id(group),
            started: started.join(" "),
        })
    }

    fn belongs_to(&self, command: Pid) -> bool {
        self.id == command || self.group == Some(command)
    }
}

fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This process is 10, and its `ps` is 99. Process 50 is a child that the caller excludes.
    fn look(family: &mut Family, processes: &[&str]) -> Vec<i32> {
        let listing = format!("99\n 1 0 1 Ss Mon\n10 1 10 S Mon\n99 10 99 R Mon\n{}", processes.join("\n"));
        let found = family.look(&listing, parse_id("10").unwrap(), &[parse_id("50").unwrap()]);
        found.into_iter().map(Pid::as_raw_pid).collect()
    }

    #[test]
    fn an_orphan_is_found_by_its_group_or_because_it_was_seen() {
        let mut family = Family { command: parse_id("20"), seen: Vec::new() };
        let running = ["20 10 20 S Mon", "21 20 21 Ss Mon", "50 10 10 S Mon", "51 50 10 S Mon"];
        assert_eq!(look(&mut family, &running), [20, 21]);
        let left = ["20 10 20 Z Mon", "21 1 21 Ss Mon", "22 1 20 S Mon", "23 21 21 S Mon", "30 1 30 S Mon"];
        assert_eq!(look(&mut family, &left), [21, 22, 23]);
    }

    #[test]
    fn a_stranger_that_gets_the_id_of_a_descendant_is_left_alone() {
        let mut family = Family { command: parse_id("20"), seen: Vec::new() };
        assert_eq!(look(&mut family, &["21 10 21 S Mon"]), [21]);
        assert_eq!(look(&mut family, &["20 1 20 S Tue", "21 1 21 S Tue"]), [0; 0]);
    }
}
