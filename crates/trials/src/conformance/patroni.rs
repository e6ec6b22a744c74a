//! Patroni with real PostgreSQL servers on three replicas: the leader of the cell fails, and then the primary.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use xtask::http;
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::consul::Datacenter;
use xtask::suite::programs::{self, isolated, port, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::{Missing, Tally};

use super::movable_address::MovableAddress;
use super::pair::Pair;

/// The shortest time that Patroni accepts for the lease of a primary.
const TTL: u64 = 20;

const LIMIT: Duration = Duration::from_secs(120);

/// PostgreSQL refuses to run as root, and leaves its process group. In these namespaces it has another user, and ends
/// with its Patroni, as if their machine had failed.
const OWN_MACHINE: [&str; 7] =
    ["--user", "--map-user=65534", "--map-group=65534", "--ipc", "--pid", "--mount-proc", "--kill-child"];

struct Servers {
    folder: PathBuf,
    python: PathBuf,
    postgres: PathBuf,
    /// For each server, the address of Patroni's API and that of PostgreSQL.
    addresses: Vec<String>,
    processes: [Option<Process>; 3],
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut servers = Servers::install(setting)?;
    let mut cluster = setting.cluster(3)?;
    servers.configure(&cluster)?;
    tally.step("the first server becomes the primary", || {
        servers.start(0)?;
        servers.is(0, "primary")?;
        servers.sql(0, "create table rows (number int)")
    })?;
    tally.step("the second copies it", || {
        servers.start(1)?;
        servers.replicates(0, 1)
    })?;
    tally.step(
        "the primary stays for longer than its lease when the leader of the cell is killed",
        || {
            cluster.kill_leader()?;
            servers.stays_primary(0, TTL + 5)?;
            cluster.revive()?;
            servers.replicates(0, 2)
        },
    )?;
    tally.step("patronictl switches over", || {
        servers.control("switchover --leader server-0 --candidate server-1 --force")?;
        servers.is(1, "primary")?;
        servers.replicates(1, 3)
    })?;
    tally.step("the replica takes over when the primary and the leader of the cell are killed", || {
        servers.processes[1] = None;
        cluster.kill_leader()?;
        servers.is(0, "primary")?;
        cluster.revive()
    })?;
    tally.step("the old primary comes back as a replica, and no row is lost", || {
        servers.start(1)?;
        servers.replicates(0, 4)
    })?;
    tally.step("the replicas of the cell hold the same history", || cluster.same_history())
}

/// Patroni begins on etcd, and keeps its primary through a live move to the cell and back.
pub(super) fn moved(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the live move", "it is a command of Bramah")]);
        return Ok(());
    }
    let mut servers = Servers::install(setting)?;
    let etcd = Cluster::start(&setting.etcd()?, &setting.folder.join("etcd"), 3)?;
    servers.configure(&etcd)?;
    tally.step("two servers run on etcd", || {
        servers.start(0)?;
        servers.is(0, "primary")?;
        servers.sql(0, "create table rows (number int)")?;
        servers.start(1)?;
        servers.replicates(0, 1)
    })?;
    let mut pair = tally.step("bramah etcd follow", || Pair::follow(setting, etcd))?;
    servers.configure(&pair.cell)?;
    // Patroni reads the addresses only when it starts.
    for (server, other, rows) in [(1, 0, 2), (0, 1, 3)] {
        tally.step("the replica restarts with the addresses of the cell, and becomes the primary", || {
            servers.processes[server] = None;
            servers.start(server)?;
            servers.replicates(other, rows)?;
            let switchover =
                format!("switchover --leader server-{other} --candidate server-{server} --force");
            within(60, || {
                servers
                    .control(&switchover)
                    .and_then(|_| within(10, || http::get(&servers.addresses[2 * server], "/primary")))
            })
        })?;
    }
    let timeline =
        |servers: &Servers| anyhow::Ok(http::get(&servers.addresses[0], "/primary")?["timeline"].take());
    let first = servers.replicates(0, 4).and_then(|()| timeline(&servers))?;
    for (order, rows) in [("switch", 5), ("switch --back", 6)] {
        tally.step(order, || within(60, || pair.order(order)))?;
        tally.step("the primary stays for longer than its lease when leaders are killed", || {
            pair.kill_leaders()?;
            servers.stays_primary(0, TTL + 5)?;
            ensure!(timeline(&servers)? == first, "it was promoted anew");
            servers.replicates(0, rows)
        })?;
    }
    Ok(())
}

/// Patroni uses one address, which follows each planned switch between two cells some seconds late.
pub(super) fn between_regions(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut servers = Servers::install(setting)?;
    let names = ["north", "south"];
    let ports = free_addresses(4)?;
    let clients = |cell: usize| &ports[2 * cell];
    let start = |cell: usize| {
        let name = names[cell];
        let clients = clients(cell);
        let peers = &ports[2 * cell + 1];
        let line = format!(
            "server --bootstrap --cell {name} --replica 1 --data {name} --members 1={peers}/{clients} --peers-listen {peers} \
             --clients-listen {clients}"
        );
        let mut server = isolated(setting.store.program(), &setting.folder);
        server.args(line.split(' '));
        Process::start(server, &setting.folder.join(format!("{name}.log")), Output::Log)
    };
    let _cells = [start(0)?, start(1)?];
    let address = MovableAddress::to(clients(0))?;
    let in_cell = |cell: usize, line: &str| {
        within(60, || setting.bramah(&format!("--addresses {} {line}", clients(cell))))
    };
    servers.configure_with("etcd3", &json!({ "hosts": address.own, "use_proxies": true }))?;
    tally.step("Patroni runs on a cell that another one mirrors", || {
        for (one, other) in [(0, 1), (1, 0)] {
            in_cell(one, &format!("cell add {} {}", names[other], clients(other)))?;
        }
        in_cell(1, "mirror add --keys --from north /service/")?;
        servers.start(0)?;
        servers.is(0, "primary")?;
        servers.sql(0, "create table rows (number int)")?;
        servers.start(1)?;
        servers.replicates(0, 1)
    })?;
    for (cell, rows) in [(1, 2), (0, 3)] {
        tally.step("Patroni has a primary after a switch, without a restart", || {
            in_cell(cell, "mirror switch --keys /service/")?;
            // Both servers meet the mirror for longer than they retry.
            thread::sleep(Duration::from_secs(12));
            address.move_to(clients(cell));
            // The keys of the former source stay for one more time to live.
            thread::sleep(Duration::from_secs(TTL));
            let is_primary = |server: &usize| http::get(&servers.addresses[2 * server], "/primary").is_ok();
            let primary = within(120, || [0, 1].into_iter().find(is_primary).context("there is no primary"))?;
            servers.replicates(primary, rows)
        })?;
    }
    Ok(())
}

/// A pool of connections goes through the proxy to whichever of three servers is the primary, and that crashes.
pub(super) fn behind_the_proxy(setting: &Setting, tally: &mut Tally) -> Result<()> {
    if let Store::Etcd(_) = setting.store {
        tally.leave_out(&[("the proxy", "it is a command of Bramah")]);
        return Ok(());
    }
    let mut servers = Servers::install(setting)?;
    let cluster = setting.cluster(3)?;
    let front = free_addresses(1)?.remove(0);
    servers.configure(&cluster)?;
    let cell = format!("--addresses {}", cluster.address(0));
    for (server, role) in ["primary", "replica", "replica"].into_iter().enumerate() {
        tally.step("a server starts, and is registered", || {
            servers.start(server)?;
            servers.is(server, role)?;
            let [check, postgres] = [0, 1].map(|index| port(&servers.addresses[2 * server + index]));
            setting.bramah(&format!(
                "{cell} service register pg server-{server} --address 127.0.0.1 --port {postgres} --check-http /primary \
                 --check-port {check} --interval 1s"
            ))
        })?;
    }
    servers.sql(0, "create table rows (number int)")?;
    let start = |program: &Path, line: String, log: &str| {
        let mut command = isolated(program, &setting.folder);
        command.args(line.split(' '));
        Process::start(command, &setting.folder.join(log), Output::Log)
    };
    let _checker = start(setting.store.program(), format!("{cell} service check --all"), "checker.log")?;
    let _proxy = start(
        setting.store.program(),
        format!("{cell} proxy --mode tcp --service pg --close-on-down --listen {front}"),
        "proxy.log",
    )?;
    fs::copy(setting.source("pool.py"), setting.folder.join("pool.py"))?;
    let _pool = start(&servers.python, format!("pool.py {}", port(&front)), "pool.log")?;
    let all_write_at = |ports: &[&str]| {
        within(120, || {
            let log = programs::read(&setting.folder.join("pool.log"));
            let round = log.lines().last().unwrap_or_default();
            ensure!(
                ports.iter().any(|port| round == [*port; 12].join(" ")),
                "the last round of the pool: {round}"
            );
            Ok(())
        })
    };
    let [first, second, third] = [1, 3, 5].map(|index| port(&servers.addresses[index]));
    tally.step("all twelve connections write at the primary", || all_write_at(&[first]))?;
    servers.processes[0] = None;
    tally.step("after its crash, all twelve write at the next one", || all_write_at(&[second, third]))
}

/// Patroni uses Consul's API at an agent that has only HTTPS, and a watch of that agent follows the primary.
pub(super) fn through_an_agent(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let Store::Bramah(bramah) = &setting.store else {
        bail!(Missing("its certificates come from Bramah".to_owned()))
    };
    let mut servers = Servers::install(setting)?;
    let mut datacenter = Datacenter::start(&setting.store, &setting.folder, 3)?;
    setting.bramah("cert authority")?;
    setting.bramah("cert member --cell agents --file agent.pem 127.0.0.1")?;
    let https: u16 = port(&free_addresses(1)?[0]).parse()?;
    let files = json!({
        "node_name": "database", "bind_addr": "127.0.0.1", "data_dir": "agent",
        "ports": { "http": -1, "dns": -1, "https": https },
        "tls": { "defaults": { "cert_file": "agent.pem", "key_file": "agent.pem" } },
        "watches": [{ "type": "service", "service": "shop", "tag": "primary", "passingonly": true, "handler": "cat >new && mv new primary" }],
    });
    fs::write(setting.folder.join("agent.json"), files.to_string())?;
    let mut agent = isolated(bramah, &setting.folder);
    agent.args(["agent", "--consul-config", "agent.json", "--addresses", &datacenter.cell_addresses()]);
    let _agent = Process::start(agent, &setting.folder.join("agent.log"), Output::Log)?;
    let access = json!({
        "host": "127.0.0.1", "port": https, "scheme": "https", "cacert": setting.folder.join("ca.pem"), "verify": true,
        "register_service": true, "service_check_interval": "1s",
    });
    servers.configure_with("consul", &access)?;
    let handler_names = |servers: &Servers, server: usize| {
        servers.is(server, "primary")?;
        within(60, || {
            let primaries = http::json(&programs::read(&setting.folder.join("primary")))?;
            let ports = Vec::from_iter(
                primaries.as_array().into_iter().flatten().map(|it| it["Service"]["Port"].to_string()),
            );
            ensure!(
                ports == [port(&servers.addresses[2 * server + 1])],
                "the handler got the ports {ports:?}"
            );
            Ok(())
        })
    };
    tally.step("two servers start, and the handler gets the primary", || {
        servers.start(0)?;
        handler_names(&servers, 0)?;
        servers.sql(0, "create table rows (number int)")?;
        servers.start(1)?;
        servers.replicates(0, 1)
    })?;
    tally.step("the handler follows a switchover", || {
        servers.control("switchover --leader server-0 --candidate server-1 --force")?;
        handler_names(&servers, 1)?;
        servers.replicates(1, 2)
    })?;
    tally.step("the handler follows when the primary and the leader of the cell are killed", || {
        servers.processes[1] = None;
        datacenter.kill_leader()?;
        handler_names(&servers, 0)
    })
}

impl Servers {
    fn install(setting: &Setting) -> Result<Self> {
        let mut probe = isolated("unshare", &setting.folder);
        probe.args(OWN_MACHINE).arg("true");
        if !programs::run(probe, &setting.folder.join("unshare.log"), LIMIT)
            .is_ok_and(|ended| ended.succeeded)
        {
            bail!(Missing("needs `unshare` of util-linux 2.38 or newer, and the right to use it".to_owned()));
        }
        Ok(Servers {
            folder: setting.folder.clone(),
            postgres: setting.debian("postgresql", newest_postgres)?,
            python: setting.python("patroni")?,
            addresses: free_addresses(6)?,
            processes: [None, None, None],
        })
    }

    fn configure(&self, cluster: &Cluster) -> Result<()> {
        self.configure_with(
            "etcd3",
            &json!({ "hosts": Vec::from_iter(cluster.members.iter().map(|member| &member.clients)) }),
        )
    }

    fn configure_with(&self, store: &str, access: &serde_json::Value) -> Result<()> {
        for (server, addresses) in self.addresses.chunks(2).enumerate() {
            let user = |name| json!({ "username": name, "password": "test" });
            let settings = json!({
                "scope": "shop",
                "name": format!("server-{server}"),
                store: access,
                "restapi": { "listen": addresses[0], "connect_address": addresses[0] },
                "bootstrap": {
                    "dcs": { "ttl": TTL, "loop_wait": 2, "retry_timeout": 9, "postgresql": { "use_pg_rewind": true } },
                    "initdb": ["data-checksums", "no-sync"],
                },
                "postgresql": {
                    "listen": addresses[1],
                    "connect_address": addresses[1],
                    "bin_dir": self.postgres,
                    "data_dir": self.folder.join(format!("server-{server}")),
                    "pgpass": self.folder.join(format!("pgpass-{server}")),
                    "authentication": { "superuser": user("postgres"), "replication": user("replicator") },
                    "pg_hba": ["host all all 127.0.0.1/32 md5", "host replication all 127.0.0.1/32 md5"],
                    // Nothing outside of the folder, where it would stay after SIGKILL.
                    "parameters": { "unix_socket_directories": "", "dynamic_shared_memory_type": "mmap" },
                    "basebackup": { "checkpoint": "fast" },
                },
                "watchdog": { "mode": "off" },
            });
            fs::write(self.folder.join(format!("server-{server}.yml")), settings.to_string())?;
        }
        Ok(())
    }

    fn start(&mut self, server: usize) -> Result<()> {
        let mut patroni = isolated("unshare", &self.folder);
        patroni.args(OWN_MACHINE).arg(&self.python).args(["-m", "patroni", &format!("server-{server}.yml")]);
        let log = self.folder.join(format!("server-{server}.log"));
        self.processes[server] = Some(Process::start(patroni, &log, Output::Log)?);
        Ok(())
    }

    /// Waits until Patroni says that a server has this role.
    fn is(&self, server: usize, role: &str) -> Result<()> {
        within(180, || http::get(&self.addresses[2 * server], &format!("/{role}")).map(drop))
    }

    fn stays_primary(&self, server: usize, seconds: u64) -> Result<()> {
        let timeline = || anyhow::Ok(http::get(&self.addresses[2 * server], "/primary")?["timeline"].take());
        let before = timeline()?;
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            ensure!(timeline()? == before, "it was promoted anew");
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    /// Writes the row with this number, and waits until the other server has all rows up to it.
    fn replicates(&self, primary: usize, row: usize) -> Result<()> {
        self.is(1 - primary, "replica")?;
        // Patroni has the lock a moment before PostgreSQL takes writes.
        within(60, || self.sql(primary, &format!("insert into rows values ({row})")))?;
        within(120, || {
            let rows = self.sql(1 - primary, "select count(distinct number) from rows")?;
            ensure!(rows.trim() == row.to_string(), "the replica has {} of {row} rows", rows.trim());
            let list = self.control("list")?;
            ensure!(list.contains("Leader") && list.contains("streaming"), "{list}");
            Ok(())
        })
    }

    fn sql(&self, server: usize, statement: &str) -> Result<String> {
        let mut psql = isolated(self.postgres.join("psql"), &self.folder);
        psql.args(["--host=127.0.0.1", "--username=postgres", "--tuples-only", "--command", statement]);
        psql.args(["--port", port(&self.addresses[2 * server + 1])]).env("PGPASSWORD", "test");
        self.output(psql)
    }

    fn control(&self, line: &str) -> Result<String> {
        let mut control = isolated(self.python.with_file_name("patronictl"), &self.folder);
        control.args(["--config-file", "server-0.yml"]).args(line.split(' '));
        self.output(control)
    }

    fn output(&self, command: Command) -> Result<String> {
        let ended = programs::run(command, &self.folder.join("last.log"), LIMIT)?;
        ended.succeeded.then(|| ended.text.clone()).context(ended.text)
    }
}

/// The folder with the programs of the server, where Debian has it.
fn newest_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten().map(|entry| entry.path().join("bin"));
    versions.filter(|folder| folder.join("initdb").exists()).max()
}
