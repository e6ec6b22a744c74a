//! Runs three replicas of one system as processes on loopback, with their data on one disk.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use xtask::ports::free_address;
use xtask::processes::{Output, Process};

use super::lan::Lan;
use super::usage::Usage;

pub(crate) const REPLICAS: usize = 3;

/// How long a cell may take to be ready, with an empty folder or after a restart.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// How to start a kind of server, and ask for its status.
pub(crate) trait System {
    fn name(&self) -> &'static str;

    /// The command that runs a replica in the foreground. It is the same for the first start and for
    /// restarts.
    fn server(&self, layout: &Layout, replica: usize) -> Command;

    /// What `bramah` commands need to connect, apart from addresses.
    fn client_flags(&self) -> Vec<OsString> {
        Vec::new()
    }

    /// The status of the replica at this address, within a few seconds.
    fn status(&self, address: &str) -> Result<ReplicaStatus>;

    /// Gives the load generator its permissions in a new cell.
    fn admit_user(&self, _address: &str) -> Result<()> {
        Ok(())
    }
}

/// The addresses and folders of the replicas of a cell.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) folder: PathBuf,
    pub(super) members: Vec<Member>,
}

#[derive(Debug)]
pub(super) struct Member {
    /// Where others reach it.
    pub(super) clients: String,
    pub(super) peers: String,
    pub(super) clients_listen: String,
    pub(super) peers_listen: String,
}

impl Member {
    /// A member that is reached directly.
    pub(super) fn at(clients: String) -> Result<Self> {
        let peers = free_address()?;
        Ok(Member { clients_listen: clients.clone(), peers_listen: peers.clone(), clients, peers })
    }
}

impl Layout {
    /// The data folder of a replica.
    pub(super) fn data(&self, replica: usize) -> PathBuf {
        self.folder.join(format!("replica-{}", replica + 1))
    }

    fn log(&self, replica: usize) -> PathBuf {
        self.folder.join(format!("replica-{}.log", replica + 1))
    }
}

/// The status that a replica reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplicaStatus {
    pub(super) leads: bool,
    /// The leader that it knows, as this system names it; `None` if it knows none.
    pub(super) leader: Option<String>,
    pub(super) applied: u64,
}

/// A running cell. Dropping it ends its processes and removes its data.
pub(crate) struct Cell<'a> {
    system: &'a dyn System,
    layout: Layout,
    processes: Vec<Option<Process>>,
    lan: Option<Lan>,
}

impl<'a> Cell<'a> {
    /// Starts a new cell in `folder`, which must not exist, and waits until it is ready.
    pub(crate) fn start(system: &'a dyn System, folder: &Path) -> Result<Self> {
        Self::start_on(false, system, folder)
    }

    /// The same, perhaps with [slower round trips and syncs](Lan).
    pub(super) fn start_on(is_lan: bool, system: &'a dyn System, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder.parent().unwrap_or(folder))?;
        fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let mut lan = is_lan.then(|| Lan::new(folder)).transpose()?;
        let layout = Layout { folder: folder.to_path_buf(), members: free_members(lan.as_mut())? };
        let mut cell = Cell { system, layout, processes: Vec::new(), lan };
        for replica in 0..REPLICAS {
            let process = cell.launch(replica)?;
            cell.processes.push(Some(process));
        }
        cell.wait_ready()?;
        system.admit_user(cell.client_address(0))?;
        Ok(cell)
    }

    fn launch(&self, replica: usize) -> Result<Process> {
        let server = self.system.server(&self.layout, replica);
        let server = self.lan.as_ref().map(|lan| lan.with_slow_syncs(&server)).unwrap_or(server);
        Process::start(server, &self.layout.log(replica), Output::Log)
    }

    pub(super) fn name(&self) -> &'static str {
        self.system.name()
    }

    pub(super) fn client_flags(&self) -> Vec<OsString> {
        self.system.client_flags()
    }

    /// What each running replica has used so far.
    pub(super) fn usage(&self) -> Result<Vec<Usage>> {
        self.processes.iter().flatten().map(|process| Usage::of(process.pid())).collect()
    }

    /// The client addresses, separated by commas.
    pub(crate) fn addresses(&self) -> String {
        let clients: Vec<&str> = self.layout.members.iter().map(|member| member.clients.as_str()).collect();
        clients.join(",")
    }

    pub(super) fn client_address(&self, replica: usize) -> &str {
        &self.layout.members[replica].clients
    }

    /// The process ids of the running replicas, separated by commas.
    pub(super) fn pids(&self) -> String {
        let pids: Vec<String> =
            self.processes.iter().flatten().map(|process| process.pid().to_string()).collect();
        pids.join(",")
    }

    pub(super) fn data(&self, replica: usize) -> PathBuf {
        self.layout.data(replica)
    }

    /// A file beside the data, for the log of a program that uses the cell.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.layout.folder.join(name)
    }

    /// The replica that leads.
    pub(crate) fn leader(&self) -> Result<usize> {
        let statuses = self.statuses();
        let leader = statuses.iter().position(|status| status.as_ref().is_some_and(|status| status.leads));
        leader.with_context(|| format!("{} has no leader: {statuses:?}", self.name()))
    }

    /// Kills a replica with SIGKILL, and returns when it has ended.
    pub(crate) fn kill(&mut self, replica: usize) {
        if let Some(process) = self.processes[replica].take() {
            process.kill();
        }
    }

    /// Suspends a replica, so that its connections stay open and nothing answers.
    pub(super) fn suspend(&self, replica: usize) -> Result<()> {
        self.processes[replica].as_ref().context("the replica is not running")?.suspend()
    }

    /// Restarts a killed replica, and waits until it has caught up and all replicas know the same leader.
    pub(super) fn restart(&mut self, replica: usize) -> Result<()> {
        self.processes[replica] = Some(self.launch(replica)?);
        self.wait_ready()
    }

    /// Waits until all replicas answer, know the same leader, and have applied what any of them had applied
    /// at the beginning.
    pub(super) fn wait_ready(&self) -> Result<()> {
        let ends = Instant::now() + READY_WITHIN;
        let mut goal = None;
        loop {
            let statuses = self.statuses();
            if let Some(all) = statuses.iter().cloned().collect::<Option<Vec<_>>>() {
                let most = all.iter().map(|status| status.applied).max().unwrap_or(0);
                let goal = *goal.get_or_insert(most);
                if agree(&all) && all.iter().all(|status| status.applied >= goal) {
                    return Ok(());
                }
            }
            self.all_alive()?;
            if Instant::now() > ends {
                let seconds = READY_WITHIN.as_secs();
                bail!(
                    "{} is not ready after {seconds} s: {statuses:?}{}",
                    self.name(),
                    self.last_log_lines()
                );
            }
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Returns an error with the last lines of its log if a replica ended by itself.
    pub(super) fn all_alive(&self) -> Result<()> {
        for (replica, process) in self.processes.iter().enumerate() {
            if let Some(process) = process
                && !process.is_alive()?
            {
                bail!("replica {} of {} ended by itself{}", replica + 1, self.name(), self.last_log_lines());
            }
        }
        Ok(())
    }

    fn statuses(&self) -> Vec<Option<ReplicaStatus>> {
        self.layout.members.iter().map(|member| self.system.status(&member.clients).ok()).collect()
    }

    fn last_log_lines(&self) -> String {
        (0..REPLICAS).map(|replica| last_lines(&self.layout.log(replica), 5)).collect()
    }
}

impl Drop for Cell<'_> {
    fn drop(&mut self) {
        self.processes.clear();
        if let Err(error) = fs::remove_dir_all(&self.layout.folder) {
            eprintln!("xtask: cannot remove {}: {error}", self.layout.folder.display());
        }
    }
}

fn agree(all: &[ReplicaStatus]) -> bool {
    let one_leads = all.iter().filter(|status| status.leads).count() == 1;
    one_leads && all.iter().all(|status| status.leader.is_some() && status.leader == all[0].leader)
}

fn last_lines(file: &Path, count: usize) -> String {
    let text = fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let last = lines[lines.len().saturating_sub(count)..].join("\n  ");
    format!("\n{}:\n  {last}", file.file_name().unwrap_or_default().to_string_lossy())
}

fn free_members(mut lan: Option<&mut Lan>) -> Result<Vec<Member>> {
    let member = |_| {
        let mut member = Member::at(free_address()?)?;
        if let Some(lan) = &mut lan {
            member.clients = lan.forward_to(&member.clients_listen)?;
            member.peers = lan.forward_to(&member.peers_listen)?;
        }
        Ok(member)
    };
    (0..REPLICAS).map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(leads: bool, leader: Option<&str>) -> ReplicaStatus {
        ReplicaStatus { leads, leader: leader.map(str::to_owned), applied: 0 }
    }

    #[test]
    fn replicas_agree_only_on_one_leader_that_all_know() {
        assert!(agree(&[status(true, Some("1")), status(false, Some("1")), status(false, Some("1"))]));
        assert!(!agree(&[status(true, Some("1")), status(false, Some("1")), status(false, None)]));
        assert!(!agree(&[status(true, Some("1")), status(false, Some("1")), status(false, Some("2"))]));
        assert!(!agree(&[status(true, Some("1")), status(true, Some("1")), status(false, Some("1"))]));
        assert!(!agree(&[status(false, Some("1")), status(false, Some("1")), status(false, Some("1"))]));
    }
}
