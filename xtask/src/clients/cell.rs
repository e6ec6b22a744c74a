//! The cell of the scenarios. Clients reach it with TLS through the relay; the runner uses plain HTTP and no relay.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, bail};
use serde_json::{Value, json};

use crate::http;
use crate::relay::Relay;
use crate::suite::programs::within;
use crate::suite::setting::Setting;
use crate::test_cell::certificates::{self, CA, FIRST, MEMBER, USER};
use crate::test_cell::{Plan, TestCell};

/// How long to wait for something that must happen, in seconds. A stalled cell may extend a lease to a minute.
pub(super) const PATIENCE: u64 = 120;

pub(super) struct Cell<'a> {
    pub(super) relay: Relay,
    setting: &'a Setting,
    cell: TestCell<'a>,
    /// The client addresses of the replicas, without the relay.
    replicas: Vec<String>,
    writes: AtomicU64,
}

impl<'a> Cell<'a> {
    pub(super) fn start(setting: &'a Setting) -> Result<Self> {
        let mut relay = Relay::default();
        let cell = TestCell::start(setting, Plan { replicas: 3, tls: true, relay: Some(&mut relay) })?;
        let replicas = cell.cluster().members.iter().map(|member| member.clients.clone()).collect();
        Ok(Cell { relay, setting, cell, replicas, writes: AtomicU64::new(0) })
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.setting.folder.join(name)
    }

    /// The prefix for the paths of scenarios.
    pub(super) fn directory(&self) -> &'static str {
        self.cell.directory()
    }

    /// What sequencers have before their paths.
    pub(super) fn sequencer_prefix(&self) -> String {
        self.cell.entry().map_or(String::new(), |_| format!("/ls/{}", self.cell.cluster().name))
    }

    /// The addresses to give to clients.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.cell.addresses()
    }

    /// The address at which clients reach the leader, or what stands in front of it.
    pub(super) fn leader_address(&self) -> Result<String> {
        let mut addresses = self.addresses();
        let index = if addresses.len() == 1 { 0 } else { self.cell.cluster().leader()? };
        Ok(addresses.swap_remove(index))
    }

    /// How many sessions are connected to each replica.
    pub(super) fn connected_sessions(&self) -> Result<Vec<u64>> {
        let at = |address: &String| {
            let metrics = http::get_text(address, "/metrics")?;
            let count = metrics.lines().find_map(|line| line.strip_prefix("bramah_connected_sessions "));
            Ok(count.context("the metrics do not count sessions")?.parse()?)
        };
        self.replicas.iter().map(at).collect()
    }

    /// Kills the leader, and lets clients reconnect during the election.
    pub(super) fn kill_leader(&self) -> Result<()> {
        self.cell.cluster().kill_leader()?;
        self.relay.reset();
        Ok(())
    }

    pub(super) fn restart(&self, replica: usize) -> Result<()> {
        self.cell.cluster().restart(replica)
    }

    pub(super) fn restart_killed(&self) -> Result<()> {
        self.cell.cluster().revive()
    }

    /// Ends all faults.
    pub(super) fn heal(&self) -> Result<()> {
        self.relay.reset();
        self.restart_killed()
    }

    /// Repeats a request at one replica after another until it succeeds.
    fn at_any(&self, replicas: &[String], method: &str, route: &str, body: &str) -> Result<Value> {
        let attempt = |address: &str| match self.cell.http(address, method, route, body) {
            // An earlier attempt may have deleted it.
            Err(error) if method == "DELETE" && format!("{error:#}").contains("status 404") => {
                Ok(Value::Null)
            }
            result => result,
        };
        within(PATIENCE, || {
            replicas[1..]
                .iter()
                .fold(attempt(&replicas[0]), |result, other| result.or_else(|_| attempt(other)))
        })
    }

    /// The replicas of the cell in which clients open their first session.
    fn local_replicas(&self) -> Vec<String> {
        self.cell.entry().map_or_else(|| self.replicas.clone(), |entry| vec![entry.address(0).to_owned()])
    }

    /// Reads a route below `/v1/`, waiting until it exists.
    pub(super) fn get(&self, route: &str) -> Result<Value> {
        let replicas = if route.contains(self.directory()) { &self.replicas } else { &self.local_replicas() };
        self.at_any(replicas, "GET", route, "")
    }

    /// Writes files below [`Cell::directory`] in one transaction, exactly once.
    pub(super) fn set(&self, paths: &[String], contents: &str) -> Result<()> {
        let marker = format!("{}/written/{}", self.directory(), self.writes.fetch_add(1, Ordering::Relaxed));
        let sets = paths
            .iter()
            .chain([&marker])
            .map(|path| json!({ "set": { "path": path, "contents": contents } }));
        let transaction = json!({ "if": [{ "absent": marker }], "then": Value::from_iter(sets) });
        self.at_any(&self.replicas, "POST", "transactions", &transaction.to_string()).map(drop)
    }

    /// Ends the session that a driver has reported, and its session behind a mount.
    pub(super) fn end_session(&self, session: &Value) -> Result<()> {
        let end = |replicas: &[String], id| {
            self.at_any(replicas, "DELETE", &format!("sessions/{id}"), "").map(drop)
        };
        let Some(behind) = self.session_behind_the_mount(session)? else {
            return end(&self.local_replicas(), session);
        };
        // Each may take until its lease has run out.
        thread::scope(|scope| {
            let local = scope.spawn(|| end(&self.local_replicas(), session));
            end(&self.replicas, &behind).and(local.join().map_err(|_| anyhow!("ending a session panicked"))?)
        })
    }

    /// Waits until the cell renews the lease of the session no more, and the same behind a mount.
    pub(super) fn until_revoked(&self, session: &Value) -> Result<()> {
        let wait = |replicas: &[String], id: &Value| {
            within(PATIENCE, || {
                let all = self.at_any(replicas, "GET", "sessions", "")?;
                let exists = all["sessions"].as_array().into_iter().flatten().any(|one| one["id"] == *id);
                if exists && self.at_any(replicas, "GET", &format!("sessions/{id}"), "")?["revoked"] != true {
                    bail!("session {id} is not revoked");
                }
                Ok(())
            })
        };
        let behind = self.session_behind_the_mount(session)?;
        wait(&self.local_replicas(), session)?;
        behind.map_or(Ok(()), |behind| wait(&self.replicas, &behind))
    }

    /// A client has the same name in all cells, and that name contains its process ID. Either session may have expired.
    fn session_behind_the_mount(&self, local: &Value) -> Result<Option<Value>> {
        if self.cell.entry().is_none() {
            return Ok(None);
        }
        let find = |replicas: &[String], field: &str, value: &Value| {
            let all = self.at_any(replicas, "GET", "sessions", "")?;
            anyhow::Ok(
                all["sessions"].as_array().into_iter().flatten().find(|one| one[field] == *value).cloned(),
            )
        };
        let Some(local) = find(&self.local_replicas(), "id", local)? else { return Ok(None) };
        Ok(find(&self.replicas, "client", &local["client"])?.map(|mut behind| behind["id"].take()))
    }

    /// Replaces the CA and all certificates as `docs/tls.md` describes, and waits for the replicas after each step.
    pub(super) fn replace_certificates(&self) -> Result<()> {
        let deploy = |name, folders: &[&str]| certificates::deploy(self.setting, name, folders);
        certificates::issue(self.setting, "new")?;
        deploy(CA, &[FIRST, "new"])?;
        self.wait_for_tls(FIRST, "new", true)?;
        deploy(MEMBER, &["new"])?;
        deploy(USER, &["new"])?;
        self.wait_for_tls("new", FIRST, true)?;
        deploy(CA, &["new"])?;
        self.wait_for_tls("new", FIRST, false)
    }

    /// Waits until every replica accepts, or refuses, a client with the CA and the certificate from these folders.
    fn wait_for_tls(&self, ca: &str, user: &str, accepted: bool) -> Result<()> {
        let entry = self.cell.entry().map(|entry| entry.address(0));
        self.replicas.iter().map(String::as_str).chain(entry).try_for_each(|address| {
            let probe = format!("ready --addresses {address} --ca-file {ca}/{CA} --cert-file {user}/{USER}");
            within(PATIENCE, || match self.setting.bramah(&probe) {
                Ok(_) if !accepted => bail!("{address} still accepts the {user} certificate"),
                Err(error) if accepted => Err(error),
                _ => Ok(()),
            })
        })
    }
}
