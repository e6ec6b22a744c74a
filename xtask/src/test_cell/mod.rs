//! Starts a cell of real processes in a [`Condition`], and confirms that the condition holds.

pub(crate) mod certificates;

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use self::certificates::{CA, MEMBER, PRINCIPAL, USER};
use crate::ports::free_address;
use crate::processes::{Output, Process, lock};
use crate::relay::Relay;
use crate::suite::condition::Condition;
use crate::suite::programs::{isolated, within};
use crate::suite::setting::Setting;
use crate::suite::stores::{Cluster, Store};
use crate::{http, upgrade};

/// How long to wait for each step of a start, in seconds.
const PATIENCE: u64 = 120;

/// The longest round trip that `docs/network.md` supports with default settings.
const ROUND_TRIP: Duration = Duration::from_millis(300);

/// A directory that is spread over the entry cell and this one. The hashes of the children's names decide where they are.
const MOUNT: &str = "/tests";
const IN_THE_ENTRY: &str = "/tests/a";
const IN_THIS_CELL: &str = "/tests/b";

const TOKEN: &str = "user.token";

/// What a test needs in every condition.
pub(crate) struct Plan<'a> {
    /// A condition that needs three replicas gets them.
    pub(crate) replicas: usize,
    pub(crate) tls: bool,
    /// If there is one, all connections of clients pass through it.
    pub(crate) relay: Option<&'a mut Relay>,
}

impl Plan<'_> {
    /// The address at which clients reach a server.
    fn publish(&mut self, address: &str) -> Result<String> {
        self.relay.as_mut().map_or_else(|| Ok(address.to_owned()), |relay| relay.forward_to(address))
    }

    fn cluster(&mut self, setting: &Setting, folder: &str, size: usize, options: &str) -> Result<Cluster> {
        let mut cluster = Cluster::new(&setting.store, &setting.folder.join(folder), size, options)?;
        for member in &mut cluster.members {
            member.advertised = self.publish(&member.clients)?;
        }
        Ok(cluster)
    }
}

/// A running cell. Dropping it ends all its processes.
pub(crate) struct TestCell<'a> {
    setting: &'a Setting,
    tls: bool,
    token: Option<String>,
    /// What clients connect to.
    front: Front,
    cluster: Mutex<Cluster>,
    /// Delays the traffic between distant replicas.
    links: Relay,
}

enum Front {
    Replicas,
    Proxy { address: String, _process: Process },
    Entry(Cluster),
}

impl<'a> TestCell<'a> {
    /// Starts a cell in the condition of the setting.
    pub(crate) fn start(setting: &'a Setting, mut plan: Plan<'_>) -> Result<Self> {
        let condition = setting.condition;
        let tls = plan.tls || condition == Condition::Secured;
        let options = if tls { certificates::set_up(setting)? } else { String::new() };
        let needs_three = matches!(condition, Condition::Distant | Condition::Upgraded);
        let size = if needs_three { plan.replicas.max(3) } else { plan.replicas };
        let cluster = Mutex::new(plan.cluster(setting, "cell", size, &options)?);
        let links = Relay::with_delay(ROUND_TRIP / 2);
        let mut cell = TestCell { setting, tls, token: None, front: Front::Replicas, cluster, links };
        match condition {
            Condition::New => cell.run(),
            Condition::Restored => cell.restore(),
            Condition::Upgraded => cell.upgrade(),
            Condition::Distant => cell.separate(),
            Condition::Secured => cell.secure(),
            Condition::Proxied => cell.put_behind_proxy(&mut plan),
            Condition::Mounted => cell.mount(plan.cluster(setting, "entry", 1, &options)?),
        }
        .with_context(|| format!("cannot start a cell in the condition {condition}"))?;
        Ok(cell)
    }

    /// The replicas that store what is below [`TestCell::directory`].
    pub(crate) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        lock(&self.cluster)
    }

    /// The cell that clients connect to, if it is not this one. It stores the paths outside [`TestCell::directory`].
    pub(crate) fn entry(&self) -> Option<&Cluster> {
        if let Front::Entry(entry) = &self.front { Some(entry) } else { None }
    }

    /// The addresses to give to clients.
    pub(crate) fn addresses(&self) -> Vec<String> {
        match &self.front {
            Front::Replicas => advertised(&self.cluster()),
            Front::Proxy { address, .. } => vec![address.clone()],
            Front::Entry(entry) => advertised(entry),
        }
    }

    /// The prefix for the paths of tests, which is empty for the root.
    pub(crate) fn directory(&self) -> &'static str {
        if self.entry().is_some() { IN_THIS_CELL } else { "" }
    }

    /// Calls the HTTP API of a replica, with the user's rights.
    pub(crate) fn http(&self, address: &str, method: &str, route: &str, body: &str) -> Result<Value> {
        let answer = http::call_as(self.token.as_deref(), address, method, &format!("/v1/{route}"), body)?;
        http::json(&answer)
    }

    /// The variable that describes the cell to tests in other programs. `clients/README.md` explains its fields.
    pub(crate) fn variable(&self) -> (&'static str, String) {
        let file =
            |exists: bool, name: &str| if exists { self.setting.folder.join(name) } else { PathBuf::new() };
        let addresses = self.addresses();
        let cluster = self.cluster();
        let local = self.entry().unwrap_or(&cluster);
        let description = json!({
            "condition": self.setting.condition.to_string(),
            "name": local.name,
            "addresses": addresses,
            "peers": Vec::from_iter(local.members.iter().map(|member| &member.peers)),
            "ca_file": file(self.tls, CA),
            "cert_file": file(self.tls, USER),
            "token_file": file(self.token.is_some(), TOKEN),
            "directory": self.directory(),
            "local_directory": self.entry().map_or("", |_| IN_THE_ENTRY),
            "owner": self.entry().map_or("", |_| cluster.name),
            "owner_addresses": self.entry().map_or(Vec::new(), |_| advertised(&cluster)),
        });
        ("BRAMAH_TEST_CELL", description.to_string())
    }

    fn run(&self) -> Result<()> {
        self.cluster().revive()
    }

    fn restore(&self) -> Result<()> {
        let original = Cluster::start(&self.setting.store, &self.setting.folder.join("original"), 1)?;
        leave_a_past(&original)?;
        self.command(&original, "snapshot save backup")?;
        drop(original);
        self.cluster().options += " --restore-from ../backup --restore-lock-delay 0s";
        self.run()?;
        self.wait_until_settled()?;
        self.find_the_past()?;
        let generation = self.call("PUT", "files/past/restored")?["generation"].take();
        ensure!(generation.as_u64() > Some(1), "a new file has the generation {generation}");
        Ok(())
    }

    fn upgrade(&self) -> Result<()> {
        let released =
            self.setting.released.clone().map_or_else(|| upgrade::released(&self.setting.root), Ok)?;
        let mut cluster = self.cluster();
        cluster.store = Store::Bramah(released);
        cluster.revive()?;
        leave_a_past(&cluster)?;
        cluster.store = self.setting.store.clone();
        (0..cluster.members.len()).try_for_each(|index| cluster.restart(index))?;
        drop(cluster);
        self.wait_until_settled()?;
        self.find_the_past()
    }

    fn separate(&mut self) -> Result<()> {
        for member in &mut lock(&self.cluster).members {
            member.advertised_peers = self.links.forward_to(&member.peers)?;
        }
        self.run()?;
        self.wait_until_settled()?;
        let began = Instant::now();
        self.call("PUT", "files/past/far")?;
        ensure!(began.elapsed() >= ROUND_TRIP, "a write took only {:?}", began.elapsed());
        Ok(())
    }

    fn secure(&mut self) -> Result<()> {
        self.setting.bramah("token key token.key")?;
        let token = self.setting.bramah(&format!("token create {PRINCIPAL} --key-file token.key"))?;
        fs::write(self.setting.folder.join(TOKEN), &token)?;
        self.token = Some(token.trim().to_owned());
        self.cluster().options += " --token-key-file ../token.key";
        self.run()?;
        let cluster = self.cluster();
        // `Cluster` asks for the state of replicas through the etcd API, and has no identity.
        let lines = [
            &format!("acl init --admin {PRINCIPAL}"),
            "set /acl/etcd *",
            &format!("set /acl/testers {PRINCIPAL}"),
            "acl set / --read testers --write testers",
        ];
        lines
            .into_iter()
            .try_for_each(|line| self.command(&cluster, &format!("{line} --token-file {TOKEN}")))?;
        ensure!(http::get(cluster.address(0), "/v1/directories/").is_err(), "everybody may read the root");
        Ok(())
    }

    fn put_behind_proxy(&mut self, plan: &mut Plan<'_>) -> Result<()> {
        self.run()?;
        let listen = free_address()?;
        let replicas = direct(&self.cluster());
        let mut proxy = isolated(self.setting.store.program(), &self.setting.folder);
        proxy.args(["proxy", "--cell", "--listen", &listen, "--addresses", &replicas]);
        let mut probe = format!("ls / --addresses {listen}");
        if self.tls {
            proxy.args(["--tls-cert", MEMBER, "--tls-key", MEMBER, "--ca-file", CA]);
            probe += &format!(" --ca-file {CA}");
        }
        let process = Process::start(proxy, &self.setting.folder.join("proxy.log"), Output::Log)?;
        within(PATIENCE, || self.setting.bramah(&probe))?;
        self.front = Front::Proxy { address: plan.publish(&listen)?, _process: process };
        Ok(())
    }

    fn mount(&mut self, mut entry: Cluster) -> Result<()> {
        self.run()?;
        entry.name = "entry";
        entry.revive()?;
        let (name, addresses) = {
            let cluster = self.cluster();
            (cluster.name, advertised(&cluster).join(","))
        };
        // A new cell gets its history, which the list of cells needs, shortly after its first election.
        for line in
            [format!("cell add {name} {addresses}"), format!("mount add {MOUNT} {} {name}", entry.name)]
        {
            within(PATIENCE, || self.command(&entry, &line))?;
        }
        // A cell refuses a path that it does not own.
        self.call("PUT", &format!("directories{IN_THIS_CELL}"))?;
        self.http(entry.address(0), "PUT", &format!("directories{IN_THE_ENTRY}"), "")?;
        self.front = Front::Entry(entry);
        Ok(())
    }

    /// Waits until all members vote, and the cell has the newest version.
    fn wait_until_settled(&self) -> Result<()> {
        let (address, size) = {
            let cluster = self.cluster();
            (cluster.address(0).to_owned(), cluster.members.len())
        };
        let is_settled = |replica: &&Value| {
            let version = &replica["figures"]["cell_version"];
            let newest = &replica["figures"]["newest_version"];
            replica["voter"] == true && version.is_number() && version == newest
        };
        within(PATIENCE, || {
            let status = http::get(&address, "/v1/status")?;
            let settled = status["replicas"].as_array().into_iter().flatten().filter(is_settled).count();
            ensure!(settled == size, "the cell has not settled: {status}");
            Ok(())
        })
    }

    fn find_the_past(&self) -> Result<()> {
        let counter = self.call("GET", "counters/past/counter")?;
        ensure!(counter["value"].as_u64() > Some(0), "the earlier counter is now {counter}");
        Ok(())
    }

    /// Makes a request that may be repeated.
    fn call(&self, method: &str, route: &str) -> Result<Value> {
        let address = self.cluster().address(0).to_owned();
        within(PATIENCE, || self.http(&address, method, route, ""))
    }

    fn command(&self, cluster: &Cluster, line: &str) -> Result<()> {
        self.setting.bramah(&format!("{line} --timeout 60s --addresses {}", direct(cluster))).map(drop)
    }
}

/// Gives a cell some data and a session, as if it had been in use.
fn leave_a_past(cluster: &Cluster) -> Result<()> {
    let requests =
        [("PUT", "files/past/file", "text"), ("POST", "counters/past/counter", ""), ("POST", "sessions", "")];
    requests.into_iter().try_for_each(|(method, route, body)| {
        within(PATIENCE, || http::call(cluster.address(0), method, &format!("/v1/{route}"), body)).map(drop)
    })
}

fn advertised(cluster: &Cluster) -> Vec<String> {
    cluster.members.iter().map(|member| member.advertised.clone()).collect()
}

/// The client addresses without a relay, separated by commas.
fn direct(cluster: &Cluster) -> String {
    Vec::from_iter(cluster.members.iter().map(|member| &*member.clients)).join(",")
}
