//! Runs a Prometheus on loopback, and calls its HTTP API.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::http;
use xtask::ports::free_address;
use xtask::processes::{Output, Process};

/// The job that scrapes the replicas.
pub(super) const JOB: &str = "bramah";

/// Dropping it ends the process.
pub(super) struct Prometheus {
    _process: Process,
    address: SocketAddr,
}

impl Prometheus {
    /// It scrapes the targets and evaluates the rules every second, and keeps its files in `folder`.
    pub(super) fn start(folder: &Path, rules: &Path, targets: &[&str]) -> Result<Self> {
        // JSON is valid YAML.
        let configuration = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [rules],
            "scrape_configs": [{ "job_name": JOB, "static_configs": [{ "targets": targets }] }],
        });
        fs::write(folder.join("prometheus.yml"), configuration.to_string())?;
        let address = free_address()?.parse()?;
        let mut command = Command::new("prometheus");
        command.current_dir(folder).args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        command.arg(format!("--web.listen-address={address}"));
        Ok(Self { _process: Process::start(command, &folder.join("prometheus.log"), Output::Log)?, address })
    }

    /// Whether a query gives at least one number now.
    pub(super) fn has_data(&self, query: &str) -> Result<bool> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("query?query={encoded}")).with_context(|| query.to_owned())?;
        Ok(data["result"].as_array().into_iter().flatten().any(|series| series["value"][1] != "NaN"))
    }

    /// All rules, each with its `name`, `query`, `health` and `state`.
    pub(super) fn rules(&self) -> Result<Vec<Value>> {
        let data = self.get("rules")?;
        let groups = data["groups"].as_array().into_iter().flatten();
        Ok(groups.filter_map(|group| group["rules"].as_array()).flatten().cloned().collect())
    }

    fn get(&self, path: &str) -> Result<Value> {
        let mut answer = http::get(&self.address.to_string(), &format!("/api/v1/{path}"))?;
        ensure!(answer["status"] == "success", "Prometheus answered {answer}");
        Ok(answer["data"].take())
    }
}
