//! Runs Bramah or Consul on loopback, with ports for Consul's HTTP API and its DNS.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::conda;
use super::programs::{isolated, port, within};
use super::setting::on_path;
use super::stores::{Cluster, Store};
use crate::ports::{free_address, free_addresses};
use crate::processes::{Output, Process};
use crate::{go_programs, http};

/// The real Consul: the one in the cache or on the `PATH`, or else conda-forge's.
pub fn program(root: &Path) -> Result<PathBuf> {
    let kept = Some(go_programs::cache(root)?.join("consul")).filter(|kept| kept.is_file());
    kept.or_else(|| on_path("consul")).map_or_else(|| conda::program(root, "consul=1.7.3", "consul"), Ok)
}

/// Where a server or an agent answers Consul's clients.
#[derive(Debug, Clone)]
pub struct Addresses {
    pub http: String,
    pub dns: String,
}

impl Addresses {
    fn free() -> Result<Self> {
        Ok(Addresses { http: free_address()?, dns: free_address()? })
    }
}

/// The servers of the datacenter `dc1`. Those of Consul are the nodes `server-N`; a cell is one node.
pub struct Datacenter {
    /// The processes. For Consul, a member's `peers` is its address for Raft, and `clients` that for gossip.
    pub cluster: Cluster,
    pub servers: Vec<Addresses>,
    folder: PathBuf,
}

/// The agent of a host. Dropping it kills it.
pub struct Agent {
    pub addresses: Addresses,
    pub process: Process,
}

impl Datacenter {
    /// Starts new servers of `Store::Bramah` or `Store::Consul`, and waits until they serve.
    pub fn start(store: &Store, folder: &Path, size: usize) -> Result<Self> {
        Self::with_options(store, folder, size, "")
    }

    /// The same with further arguments for each server.
    pub fn with_options(store: &Store, folder: &Path, size: usize, options: &str) -> Result<Self> {
        let mut this = Datacenter {
            cluster: Cluster::new(store, folder, size, options)?,
            servers: (0..size).map(|_| Addresses::free()).collect::<Result<_>>()?,
            folder: folder.to_owned(),
        };
        for (index, own) in this.servers.iter().enumerate() {
            let member = &this.cluster.members[index];
            this.cluster.members[index].options = if this.is_consul() {
                this.configure_consul(&format!("server-{}", index + 1), own, &member.clients, &member.peers)?
            } else {
                format!("--consul-listen {} --dns-listen {}", own.http, own.dns)
            };
        }
        this.revive()?;
        Ok(this)
    }

    pub fn is_consul(&self) -> bool {
        matches!(self.cluster.store, Store::Consul(_))
    }

    pub fn http(&self, index: usize) -> &str {
        &self.servers[index].http
    }

    /// The addresses for Bramah's own clients, separated by commas.
    pub fn cell_addresses(&self) -> String {
        Vec::from_iter(self.cluster.members.iter().map(|member| &*member.clients)).join(",")
    }

    /// Starts the servers that do not run, and waits until all serve.
    pub fn revive(&mut self) -> Result<()> {
        self.cluster.spawn_missing()?;
        self.until_serving()?;
        if self.is_consul() {
            within(60, || self.all_vote())?;
        }
        Ok(())
    }

    /// Waits until all running servers answer consistent reads.
    pub fn until_serving(&self) -> Result<()> {
        self.cluster.until_all(|index| {
            let nodes = http::get(self.http(index), "/v1/catalog/nodes?consistent")?;
            ensure!(nodes[0].is_object(), "the catalog has no node");
            Ok(())
        })
    }

    fn all_vote(&self) -> Result<()> {
        let voters = self.raft_servers(0)?.iter().filter(|server| server["Voter"] == true).count();
        ensure!(voters == self.servers.len(), "only {voters} servers vote");
        Ok(())
    }

    fn raft_servers(&self, index: usize) -> Result<Vec<Value>> {
        let mut configuration = http::get(self.http(index), "/v1/operator/raft/configuration")?;
        Ok(serde_json::from_value(configuration["Servers"].take())?)
    }

    pub fn leader(&self) -> Result<usize> {
        if !self.is_consul() {
            return self.cluster.leader();
        }
        let leads = |index: &usize| {
            let leader = http::get(self.http(*index), "/v1/status/leader");
            leader.is_ok_and(|leader| leader == self.cluster.members[*index].peers)
        };
        within(60, || self.cluster.running().map(|(index, _)| index).find(leads).context("nobody leads"))
    }

    /// Kills the leader with SIGKILL, and returns its index at once.
    pub fn kill_leader(&mut self) -> Result<usize> {
        self.cluster.all_alive()?;
        let leader = self.leader()?;
        self.cluster.kill(leader);
        Ok(leader)
    }

    /// Starts an agent, and waits until its node is healthy.
    pub fn agent(&self, node: &str) -> Result<Agent> {
        let own = Addresses::free()?;
        let options = if self.is_consul() {
            let inner = free_addresses(2)?;
            format!("-data-dir {node} {}", self.configure_consul(node, &own, &inner[0], &inner[1])?)
        } else {
            let cell = self.cell_addresses();
            let Addresses { http, dns } = &own;
            format!(
                "--addresses {cell} --node {node} --advertise 127.0.0.1 --listen {http} --dns-listen {dns}"
            )
        };
        let mut command = isolated(self.cluster.store.program(), &self.folder);
        command.arg("agent").args(options.split(' '));
        let log = self.folder.join(format!("{node}.log"));
        let process = Process::start(command, &log, Output::Log)?;
        let healthy = within(60, || {
            let checks = http::get(&own.http, &format!("/v1/health/node/{node}"))?;
            ensure!(checks[0]["Status"] == "passing", "its checks are {checks}");
            Ok(())
        });
        healthy.with_context(|| format!("the agent does not serve: see {}", log.display()))?;
        Ok(Agent { addresses: own, process })
    }

    /// Writes the file for a server or an agent of Consul, and returns the option that names it.
    fn configure_consul(&self, node: &str, own: &Addresses, gossip: &str, raft: &str) -> Result<String> {
        let number = |address: &str| port(address).parse::<u16>();
        let configuration = json!({
            "node_name": node, "datacenter": "dc1", "log_level": "warn",
            "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "advertise_addr": "127.0.0.1",
            "ports": {
                "http": number(&own.http)?, "dns": number(&own.dns)?,
                "serf_lan": number(gossip)?, "server": number(raft)?, "serf_wan": -1, "grpc": -1,
            },
            "retry_join": Vec::from_iter(self.cluster.members.iter().map(|member| &member.clients)),
            "retry_interval": "1s",
            "disable_update_check": true, "disable_anonymous_signature": true,
            "disable_coordinates": true, "disable_remote_exec": true,
            // The timing that Consul recommends for production.
            "performance": { "raft_multiplier": 1 },
            // A killed server comes back, and all clients have the same address.
            "autopilot": { "cleanup_dead_servers": false },
            "limits": { "http_max_conns_per_client": 0 },
        });
        fs::write(self.folder.join(format!("{node}.json")), configuration.to_string())?;
        Ok(format!("-config-file {node}.json"))
    }
}
