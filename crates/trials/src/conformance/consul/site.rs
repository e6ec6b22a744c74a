//! Three servers, and the one address at which a program knows them.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask::http;
use xtask::suite::consul::{Addresses, Agent, Datacenter};
use xtask::suite::programs::within;
use xtask::suite::setting::Setting;

use super::backend::Backend;

pub(super) struct Site {
    pub(super) http: String,
    pub(super) dns: String,
    _agent: Option<Agent>,
    pub(super) datacenter: Datacenter,
}

impl Site {
    /// The program talks to a follower, which outlives the first leader.
    pub(super) fn at_follower(setting: &Setting) -> Result<Self> {
        let datacenter = Datacenter::start(&setting.store, &setting.folder.join("store"), 3)?;
        let Addresses { http, dns } = datacenter.servers[(datacenter.leader()? + 1) % 3].clone();
        Ok(Site { http, dns, _agent: None, datacenter })
    }

    /// The program talks to the agent of the node `host`.
    pub(super) fn at_agent(setting: &Setting) -> Result<Self> {
        let datacenter = Datacenter::start(&setting.store, &setting.folder.join("store"), 3)?;
        let agent = datacenter.agent("host")?;
        let Addresses { http, dns } = agent.addresses.clone();
        Ok(Site { http, dns, _agent: Some(agent), datacenter })
    }

    /// Kills the leader, and waits for the next one. A server that was killed earlier comes back first.
    pub(super) fn kill_leader(&mut self) -> Result<()> {
        self.datacenter.revive()?;
        self.datacenter.kill_leader()?;
        self.until_serving()
    }

    pub(super) fn until_serving(&self) -> Result<()> {
        self.datacenter.until_serving()?;
        within(60, || self.get("catalog/nodes?consistent").map(drop))
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        http::get(&self.http, &format!("/v1/{path}"))
    }

    pub(super) fn put(&self, path: &str, body: &str) -> Result<()> {
        http::call(&self.http, "PUT", &format!("/v1/{path}"), body).map(drop)
    }

    /// Starts an instance of the service `web`, and registers it with an HTTP check.
    pub(super) fn register(&self, id: &'static str, tags: &[&str]) -> Result<Backend> {
        let backend = Backend::start(id)?;
        let service = json!({
            "Name": "web", "ID": id, "Tags": tags, "Meta": { "colour": id },
            "Address": "127.0.0.1", "Port": backend.address.port(),
            "Check": { "HTTP": format!("http://{}/health", backend.address), "Interval": "1s" },
        });
        self.put("agent/service/register", &service.to_string())?;
        Ok(backend)
    }

    /// Waits until `health/service/QUERY` has exactly these addresses, separated by spaces.
    pub(super) fn lists(&self, query: &str, addresses: &str) -> Result<()> {
        becomes(addresses, || {
            Ok(sorted(&self.get(&format!("health/service/{query}"))?, |entry| {
                format!("{}:{}", text(&entry["Service"]["Address"]), entry["Service"]["Port"])
            }))
        })
    }
}

/// Waits until `actual` returns `expected`, apart from white space at its ends.
pub(super) fn becomes(expected: &str, mut actual: impl FnMut() -> Result<String>) -> Result<()> {
    within(90, || {
        let actual = actual()?;
        ensure!(actual.trim() == expected, "expected {expected:?}, got {actual:?}");
        Ok(())
    })
}

/// A word for each element of a list, in sorted order and separated by spaces.
pub(super) fn sorted(list: &Value, word: impl Fn(&Value) -> String) -> String {
    let mut words = Vec::from_iter(list.as_array().into_iter().flatten().map(word));
    words.sort();
    words.join(" ")
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
