//! Starts, kills and replaces the replicas of a run, and adds up what their processes use.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::http;
use xtask::processes::{self, Output, Process, lock};

use super::client::Client;
use super::run::{PATIENCE, Run};
use crate::bench::cell::{Layout, Member, System};
use crate::bench::report::PEER;
use crate::bench::usage::Usage;

/// etcd's default of 2 GiB is too small, and it has no way to turn the quota off.
const ETCD_QUOTA: &str = "--quota-backend-bytes=1000000000000";

/// What a replica has used, over all its processes. Memory and disk writes are in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Used {
    pub(super) cpu_seconds: f64,
    pub(super) disk_writes: f64,
    pub(super) resident: f64,
    pub(super) peak: f64,
}

#[derive(Default)]
struct Replica {
    process: Option<Process>,
    earlier: Used,
}

impl Replica {
    fn used(&self) -> Result<Used> {
        let Some(process) = &self.process else { return Ok(Used { resident: 0.0, ..self.earlier }) };
        ensure!(process.is_alive()?, "it ended by itself, or the kernel killed it for lack of memory");
        let figure = |file: &str, name: &str| -> Result<f64> {
            let text = fs::read_to_string(format!("/proc/{}/{file}", process.pid()))?;
            let figure = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
            Ok(figure.with_context(|| format!("the kernel reports no {name} it may be exiting"))?.parse()?)
        };
        let usage = Usage::of(process.pid())?;
        Ok(Used {
            cpu_seconds: self.earlier.cpu_seconds + usage.cpu_seconds,
            disk_writes: self.earlier.disk_writes + figure("io", "write_bytes:")?,
            resident: usage.resident_bytes,
            peak: self.earlier.peak.max(1024.0 * figure("status", "VmHWM:")?),
        })
    }
}

pub(super) struct Replicas<'a> {
    run: &'a Run,
    system: &'a (dyn System + Sync),
    layout: Layout,
    logs: PathBuf,
    all: Vec<Mutex<Replica>>,
}

impl<'a> Replicas<'a> {
    pub(super) fn new(
        run: &'a Run,
        system: &'a (dyn System + Sync),
        data: &Path,
        logs: &Path,
    ) -> Result<Self> {
        let members = run.endpoints.iter().map(|endpoint| Member::at(endpoint.address.clone()));
        let layout = Layout { folder: data.to_owned(), members: members.collect::<Result<_>>()? };
        let all = run.endpoints.iter().map(|_| Mutex::default()).collect();
        Ok(Replicas { run, system, layout, logs: logs.to_owned(), all })
    }

    pub(super) fn start(&self) -> Result<()> {
        (0..self.all.len()).try_for_each(|replica| self.launch(replica, "new"))?;
        (0..self.all.len()).try_for_each(|replica| self.wait_ready(replica))?;
        if let Some(quota) = self.run.plan.quota.as_ref().filter(|_| !self.is_etcd()) {
            let mut command = Command::new(self.system.server(&self.layout, 0).get_program());
            command.args(["quota", "set", "/", "--bytes", quota, "--addresses", self.run.address(0)?]);
            processes::output(command, &self.logs.join("quota.log"), PATIENCE)?;
        }
        Ok(())
    }

    pub(super) fn used(&self) -> Result<Vec<Used>> {
        (1..)
            .zip(&self.all)
            .map(|(number, replica)| lock(replica).used().with_context(|| format!("replica {number}")))
            .collect()
    }

    pub(super) fn leader(&self) -> Result<usize> {
        let leads =
            |status: Value| status["leader"].is_string() && status["leader"] == status["header"]["member_id"];
        self.run.retry(|| {
            (0..self.all.len())
                .find(|replica| self.status(*replica).is_ok_and(leads))
                .context("no replica leads")
        })
    }

    /// Kills a replica with SIGKILL.
    pub(super) fn kill(&self, replica: usize) -> Result<()> {
        let mut killed = lock(&self.all[replica]);
        killed.earlier = killed.used()?;
        self.run.endpoints[replica].is_ready.store(false, Relaxed);
        killed.process = None;
        Ok(())
    }

    /// Starts a killed replica, and waits until it has caught up.
    pub(super) fn revive(&self, replica: usize) -> Result<()> {
        self.launch(replica, "existing")?;
        self.wait_ready(replica)
    }

    /// Kills a replica and removes its data. A replica of Bramah then rejoins by itself, but etcd needs a new member.
    pub(super) fn erase(&self, replica: usize) -> Result<()> {
        let id = self.run.retry(|| self.status(replica))?["header"]["member_id"].take();
        self.kill(replica)?;
        // Deleting gigabytes would stall the disk of the other replicas, which the loss of a machine does not.
        fs::rename(self.layout.data(replica), self.layout.folder.join("lost"))?;
        if self.is_etcd() {
            let url = format!("http://{}", self.layout.members[replica].peers);
            for (change, body, done) in [
                ("remove", json!({ "ID": id }), "not found"),
                ("add", json!({ "peerURLs": [url] }), "already exist"),
            ] {
                self.run.retry(|| {
                    match http::post(self.run.address(0)?, &format!("/v3/cluster/member/{change}"), &body) {
                        Err(error) if !format!("{error:#}").contains(done) => Err(error),
                        _ => Ok(()),
                    }
                })?;
            }
            // The new member exits if it asks one that has not applied the change.
            (0..self.all.len())
                .try_for_each(|other| self.run.call(other, "read", Client::revision).map(drop))?;
        }
        Ok(())
    }

    fn is_etcd(&self) -> bool {
        self.system.name() == PEER
    }

    fn launch(&self, replica: usize, cluster_state: &str) -> Result<()> {
        let mut command = self.system.server(&self.layout, replica);
        if self.is_etcd() {
            command.args([ETCD_QUOTA, "--initial-cluster-state", cluster_state]);
        }
        let log = self.logs.join(format!("{}-{}.log", self.system.name(), replica + 1));
        lock(&self.all[replica]).process = Some(Process::start(command, &log, Output::Log)?);
        Ok(())
    }

    /// Waits until the replica votes and answers linearizable reads.
    fn wait_ready(&self, replica: usize) -> Result<()> {
        let endpoint = &self.run.endpoints[replica];
        self.run.retry(|| {
            let mut client = Client::open(&endpoint.address)?;
            // The second read waits for the writes that arrived during the first.
            client.revision()?;
            client.revision()?;
            ensure!(self.status(replica)?["isLearner"] != true, "replica {} does not vote", replica + 1);
            Ok(())
        })?;
        endpoint.is_ready.store(true, Relaxed);
        Ok(())
    }

    fn status(&self, replica: usize) -> Result<Value> {
        http::post(&self.run.endpoints[replica].address, "/v3/maintenance/status", &json!({}))
    }
}
