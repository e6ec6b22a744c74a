//! Runs Bramah or etcd on loopback, and asks either for its state through etcd's JSON gateway.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::programs::{isolated, within};
use crate::http;
use crate::ports::free_addresses;
use crate::processes::{Output, Process};

/// The name of a Bramah cell, unless a test chooses another.
pub const CELL: &str = "conformance";

/// A program that serves etcd's protocol, Consul's, or both.
#[derive(Debug, Clone)]
pub enum Store {
    Bramah(PathBuf),
    Etcd(PathBuf),
    /// Only for a `consul::Datacenter`.
    Consul(PathBuf),
}

#[derive(Debug)]
pub struct Member {
    pub clients: String,
    pub peers: String,
    /// The client address that it reports. If that is another one, etcd serves TLS there.
    pub advertised: String,
    /// The address at which the other replicas of Bramah reach it.
    pub(crate) advertised_peers: String,
    /// Arguments for this member alone.
    pub(crate) options: String,
}

impl Member {
    pub fn new(clients: &str, peers: &str) -> Self {
        Member {
            clients: clients.to_owned(),
            peers: peers.to_owned(),
            advertised: clients.to_owned(),
            advertised_peers: peers.to_owned(),
            options: String::new(),
        }
    }
}

impl Store {
    pub fn program(&self) -> &Path {
        let (Store::Bramah(program) | Store::Etcd(program) | Store::Consul(program)) = self;
        program
    }

    /// The arguments that start or restart a member. They contain no spaces.
    pub fn arguments(&self, members: &[Member], index: usize) -> String {
        self.arguments_in(CELL, members, index)
    }

    pub fn arguments_in(&self, cell: &str, members: &[Member], index: usize) -> String {
        let Member { clients, peers, advertised, .. } = &members[index];
        let number = index + 1;
        let mut listened = format!("http://{clients}");
        let mut url = format!("http://{clients}");
        if advertised != clients {
            url = format!("https://{advertised}");
            listened += &format!(",{url}");
        }
        let all =
            |name: fn((usize, &Member)) -> String| Vec::from_iter((1..).zip(members).map(name)).join(",");
        match self {
            Store::Bramah(_) => format!(
                "server --cell {cell} --bootstrap --replica {number} --data data-{number} \
                 --clients-listen {clients} --peers-listen {peers} --members {}",
                all(|(number, member)| format!("{number}={}/{}", member.advertised_peers, member.advertised))
            ),
            Store::Etcd(_) => format!(
                "--name m{number} --data-dir data-{number} --log-level warn \
                 --listen-client-urls {listened} --advertise-client-urls {url} \
                 --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{peers} \
                 --initial-cluster {}",
                all(|(number, member)| format!("m{number}=http://{}", member.peers))
            ),
            Store::Consul(_) => {
                format!("agent -server -bootstrap-expect {} -data-dir data-{number}", members.len())
            }
        }
    }

    /// The option that says how often an idle watch hears of progress.
    pub fn progress_option(&self) -> &'static str {
        match self {
            Store::Bramah(_) => "--etcd-progress-interval",
            _ => "--watch-progress-notify-interval",
        }
    }
}

/// Running members. Dropping it ends them and removes their data; their logs stay.
pub struct Cluster {
    /// The next three fields apply to members that start from now on.
    pub store: Store,
    pub name: &'static str,
    pub options: String,
    folder: PathBuf,
    pub members: Vec<Member>,
    processes: Vec<Option<Process>>,
}

impl Cluster {
    /// Starts a new cluster with default settings, and waits until it serves.
    pub fn start(store: &Store, folder: &Path, size: usize) -> Result<Self> {
        Self::new(store, folder, size, "")?.started()
    }

    /// Chooses the addresses. Member N finds its data in `data-N` below `folder`.
    pub fn new(store: &Store, folder: &Path, size: usize, options: &str) -> Result<Self> {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let addresses = free_addresses(2 * size)?;
        let members = addresses.chunks(2).map(|two| Member::new(&two[0], &two[1]));
        Ok(Cluster {
            store: store.clone(),
            name: CELL,
            folder: folder.to_owned(),
            options: options.to_owned(),
            members: members.collect(),
            processes: (0..size).map(|_| None).collect(),
        })
    }

    pub fn started(mut self) -> Result<Self> {
        self.revive()?;
        Ok(self)
    }

    /// Starts the members that do not run, and waits until all serve.
    pub fn revive(&mut self) -> Result<()> {
        self.spawn_missing()?;
        self.until_all(|index| self.revision(index).map(drop))
    }

    /// Kills a member with SIGKILL, and starts it again at once.
    pub fn crash(&mut self, index: usize) -> Result<()> {
        self.processes[index] = None;
        self.spawn_missing()
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.processes[index] = None;
    }

    /// Kills all members with SIGKILL.
    pub fn kill_all(&mut self) {
        self.processes.fill_with(|| None);
    }

    /// Starts the members that do not run.
    pub fn spawn_missing(&mut self) -> Result<()> {
        for (index, process) in self.processes.iter_mut().enumerate().filter(|(_, process)| process.is_none())
        {
            let mut command = isolated(self.store.program(), &self.folder);
            command.args(self.store.arguments_in(self.name, &self.members, index).split(' '));
            command
                .args(self.options.split_whitespace())
                .args(self.members[index].options.split_whitespace());
            let log = self.folder.join(format!("member-{}.log", index + 1));
            *process = Some(Process::start(command, &log, Output::Log)?);
        }
        Ok(())
    }

    /// Waits until `serves` succeeds for all running members.
    pub(super) fn until_all(&self, serves: impl Fn(usize) -> Result<()>) -> Result<()> {
        // An error inside of `Ok` ends the wait at once.
        let serves = within(60, || match self.all_alive() {
            Ok(()) => self.running().try_for_each(|(index, _)| serves(index)).map(Ok),
            ended => Ok(ended),
        });
        serves
            .with_context(|| format!("the store does not serve: see the logs in {}", self.folder.display()))?
    }

    /// Stops a member as an operator would, starts it again, and waits until all serve.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        if let Some(process) = self.processes[index].take() {
            process.terminate()?;
            process.wait(Duration::from_secs(60))?;
        }
        self.revive()
    }

    pub fn all_alive(&self) -> Result<()> {
        for (index, process) in self.running() {
            ensure!(
                process.is_alive()?,
                "member {} ended: see its log in {}",
                index + 1,
                self.folder.display()
            );
        }
        Ok(())
    }

    pub fn running(&self) -> impl Iterator<Item = (usize, &Process)> {
        self.processes.iter().enumerate().filter_map(|(index, process)| Some((index, process.as_ref()?)))
    }

    pub fn address(&self, index: usize) -> &str {
        &self.members[index].clients
    }

    /// The URLs for clients, separated by commas.
    pub fn urls(&self) -> String {
        Vec::from_iter(self.members.iter().map(|member| format!("http://{}", member.clients))).join(",")
    }

    pub fn status(&self, index: usize) -> Result<Value> {
        http::post(self.address(index), "/v3/maintenance/status", &json!({}))
    }

    /// The newest revision, by a linearizable read.
    pub fn revision(&self, index: usize) -> Result<u64> {
        let answer = http::post(self.address(index), "/v3/kv/range", &json!({ "key": "AA==" }))?;
        let revision = answer["header"]["revision"].as_str().and_then(|revision| revision.parse().ok());
        revision.with_context(|| format!("no revision in {answer}"))
    }

    /// HashKV, and the revision of the last compaction.
    pub fn hash(&self, index: usize, revision: u64) -> Result<(Value, Value)> {
        let answer =
            http::post(self.address(index), "/v3/maintenance/hashkv", &json!({ "revision": revision }))?;
        ensure!(answer["hash"].is_number(), "no hash in {answer}");
        Ok((answer["hash"].clone(), answer["compact_revision"].clone()))
    }

    /// Checks that all members hold the same history. It asks again if a compaction comes between.
    pub fn same_history(&self) -> Result<()> {
        within(30, || {
            let revision = self.revision(0)?;
            let hashes =
                self.running().map(|(index, _)| self.revision(index).and(self.hash(index, revision)));
            let hashes = hashes.collect::<Result<Vec<_>>>()?;
            ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "at revision {revision}: {hashes:?}");
            Ok(())
        })
    }

    pub fn leader(&self) -> Result<usize> {
        let leads =
            |status: Value| status["leader"].is_string() && status["leader"] == status["header"]["member_id"];
        within(60, || {
            let mut running = self.running().map(|(index, _)| index);
            running.find(|index| self.status(*index).is_ok_and(leads)).context("nobody leads")
        })
    }

    /// Kills the leader with SIGKILL.
    pub fn kill_leader(&mut self) -> Result<()> {
        self.all_alive()?;
        let leader = self.leader()?;
        self.processes[leader] = None;
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.clear();
        for number in 1..=self.members.len() {
            // It is missing if the member never started.
            let _ = fs::remove_dir_all(self.folder.join(format!("data-{number}")));
        }
    }
}
