//! The cell of the scenarios. Clients reach it with TLS through the relay; the runner uses plain HTTP and no relay.

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, bail};
use serde_json::{Value, json};

use super::relay::Relay;
use crate::http;
use crate::processes::lock;
use crate::suite::programs::{isolated, within};
use crate::suite::setting::Setting;
use crate::suite::stores::Cluster;

/// How long to wait for something that must happen, in seconds. A stalled cell may extend a lease to a minute.
pub(super) const PATIENCE: u64 = 120;

pub(super) const CA: &str = "ca.pem";
pub(super) const USER: &str = "user.pem";
const MEMBER: &str = "127.0.0.1.pem";

pub(super) struct Cell<'a> {
    pub(super) relay: Relay,
    setting: &'a Setting,
    cluster: Mutex<Cluster>,
    addresses: Vec<String>,
    writes: AtomicU64,
}

impl<'a> Cell<'a> {
    pub(super) fn start(setting: &'a Setting) -> Result<Self> {
        let options = format!("--tls-cert {MEMBER} --tls-ca {CA} --tls-accept-plain-text");
        let mut cluster = Cluster::new(&setting.store, &setting.folder, 3, &options)?;
        let mut relay = Relay::default();
        for member in &mut cluster.members {
            member.advertised = relay.forward_to(&member.clients)?;
        }
        let addresses = cluster.members.iter().map(|member| member.clients.clone()).collect();
        let cell =
            Cell { relay, setting, cluster: Mutex::new(cluster), addresses, writes: AtomicU64::new(0) };
        cell.issue_certificates("old")?;
        [CA, MEMBER, USER].into_iter().try_for_each(|file| cell.deploy(file, &["old"]))?;
        cell.heal()?;
        Ok(cell)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.setting.folder.join(name)
    }

    /// The address at which clients reach the leader.
    pub(super) fn leader_address(&self) -> Result<String> {
        let cluster = lock(&self.cluster);
        Ok(cluster.members[cluster.leader()?].advertised.clone())
    }

    /// Kills the leader, and lets clients reconnect during the election.
    pub(super) fn kill_leader(&self) -> Result<()> {
        lock(&self.cluster).kill_leader()?;
        self.relay.reset();
        Ok(())
    }

    pub(super) fn restart_killed(&self) -> Result<()> {
        lock(&self.cluster).revive()
    }

    /// Ends all faults.
    pub(super) fn heal(&self) -> Result<()> {
        self.relay.reset();
        self.restart_killed()
    }

    /// Repeats an attempt at one replica after another until it succeeds.
    fn at_any<T>(&self, attempt: impl Fn(&str) -> Result<T>) -> Result<T> {
        let (first, others) = (&self.addresses[0], &self.addresses[1..]);
        within(PATIENCE, || {
            others.iter().fold(attempt(first), |result, other| result.or_else(|_| attempt(other)))
        })
    }

    /// Reads a route below `/v1/`, waiting until it exists.
    pub(super) fn get(&self, route: &str) -> Result<Value> {
        self.at_any(|address| http::get(address, &format!("/v1/{route}")))
    }

    /// Writes files in one transaction, exactly once.
    pub(super) fn set(&self, paths: &[String], contents: &str) -> Result<()> {
        let marker = format!("/written/{}", self.writes.fetch_add(1, Ordering::Relaxed));
        let sets = paths
            .iter()
            .chain([&marker])
            .map(|path| json!({ "set": { "path": path, "contents": contents } }));
        let transaction = json!({ "if": [{ "absent": marker }], "then": Value::from_iter(sets) });
        self.at_any(|address| http::post(address, "/v1/transactions", &transaction)).map(drop)
    }

    pub(super) fn end_session(&self, session: &Value) -> Result<()> {
        self.at_any(|address| match http::call(address, "DELETE", &format!("/v1/sessions/{session}"), "") {
            Err(error) if format!("{error:#}").contains("status 404") => Ok(()),
            result => result.map(drop),
        })
    }

    /// Replaces the CA and all certificates as `docs/tls.md` describes, and waits for the replicas after each step.
    pub(super) fn replace_certificates(&self) -> Result<()> {
        self.issue_certificates("new")?;
        self.deploy(CA, &["old", "new"])?;
        self.wait_for_tls("old", "new", true)?;
        self.deploy(MEMBER, &["new"])?;
        self.deploy(USER, &["new"])?;
        self.wait_for_tls("new", "old", true)?;
        self.deploy(CA, &["new"])?;
        self.wait_for_tls("new", "old", false)
    }

    fn issue_certificates(&self, folder: &str) -> Result<()> {
        fs::create_dir(self.file(folder))?;
        let kinds = ["authority", "member --cell conformance 127.0.0.1", "user user"];
        kinds.into_iter().try_for_each(|kind| self.bramah(&format!("cert {kind} --folder {folder}")))
    }

    /// Atomically replaces a file in use with the concatenation of those in `folders`.
    fn deploy(&self, name: &str, folders: &[&str]) -> Result<()> {
        let parts = folders.iter().map(|folder| fs::read_to_string(self.file(folder).join(name)));
        fs::write(self.file("next.pem"), parts.collect::<Result<String, _>>()?)?;
        Ok(fs::rename(self.file("next.pem"), self.file(name))?)
    }

    /// Waits until every replica accepts, or refuses, a client with the CA and the certificate from these folders.
    fn wait_for_tls(&self, ca: &str, user: &str, accepted: bool) -> Result<()> {
        self.addresses.iter().try_for_each(|address| {
            let probe = format!("ready --addresses {address} --ca-file {ca}/{CA} --cert-file {user}/{USER}");
            within(PATIENCE, || match self.bramah(&probe) {
                Ok(()) if !accepted => bail!("{address} still accepts the {user} certificate"),
                Err(error) if accepted => Err(error),
                _ => Ok(()),
            })
        })
    }

    fn bramah(&self, line: &str) -> Result<()> {
        let mut command = isolated(self.setting.store.program(), &self.setting.folder);
        command.args(line.split(' '));
        self.setting.install(command).map(drop)
    }
}
