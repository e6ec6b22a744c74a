//! What is registered. The JSON of these types is a stored format (docs/formats.md).

use std::net::IpAddr;
use std::time::Duration;

pub use bramah_wire::registry::Health;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::small_map::SmallMap;

/// The check that says whether the agent of a node runs.
pub const SERF_HEALTH: &str = "serfHealth";
pub const MAX_OUTPUT_BYTES: usize = 4_096;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub id: String,
    pub name: String,
    pub address: String,
    pub tagged_addresses: SmallMap<String>,
    pub meta: SmallMap<String>,
    /// Whether it belongs to a `bramah agent`.
    pub has_agent: bool,
    /// The id in the data folder of its agent, if that has one. A host with another id inherits nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub host_id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub locality: Option<Box<Locality>>,
    pub checks: Checks,
}

impl Node {
    /// Makes it the node of an agent that runs, or of the cell. Its id follows from its name.
    pub fn settle(&mut self, name: &str, address: &str) {
        let half = |seed| twox_hash::XxHash3_64::oneshot_with_seed(seed, name.as_bytes());
        let id = format!("{:016x}{:016x}", half(1), half(2));
        self.id = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
        self.name = name.to_owned();
        self.address = address.to_owned();
        let family = if matches!(address.parse(), Ok(IpAddr::V6(_))) { "_ipv6" } else { "_ipv4" };
        let tags =
            ["lan", "wan"].into_iter().flat_map(|network| [network.to_owned(), format!("{network}{family}")]);
        self.tagged_addresses = tags.map(|tag| (tag, address.to_owned())).collect();
        self.checks.insert(SERF_HEALTH.to_owned(), Check::of_agent(true));
    }

    /// Whether its agent runs, if it has one.
    pub fn is_alive(&self) -> bool {
        self.checks.get(SERF_HEALTH).is_none_or(|check| check.status.serves())
    }
}

/// An instance of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    pub id: String,
    pub name: String,
    /// If it is empty, that of the node applies.
    pub address: String,
    pub port: u16,
    pub weights: Weights,
    #[serde(skip_serializing_if = "is_default")]
    pub socket_path: String,
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: SmallMap<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub tagged_addresses: SmallMap<(String, u16)>,
    #[serde(skip_serializing_if = "is_default")]
    pub enable_tag_override: bool,
    /// Whether it comes from a configuration file of the agent, and ends with that.
    #[serde(skip_serializing_if = "is_default")]
    pub is_from_file: bool,
    /// Whether it was registered through the agent of its node, and so ends when the host no longer knows it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_of_host: bool,
    /// Whether it says that it speaks the protocol of Consul's mesh itself. That has no effect here.
    #[serde(skip_serializing_if = "is_default")]
    pub is_connect_native: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub locality: Option<Box<Locality>>,
    pub checks: Checks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Locality {
    pub region: String,
    pub zone: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    pub passing: u16,
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

impl Weights {
    pub fn at(self, health: Health) -> u16 {
        if health == Health::Warning { self.warning } else { self.passing }
    }
}

/// By their ids, which are unique on a node.
pub type Checks = SmallMap<Check>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Check {
    pub name: String,
    pub status: Health,
    #[serde(skip_serializing_if = "is_default")]
    pub output: String,
    #[serde(skip_serializing_if = "is_default")]
    pub notes: String,
    #[serde(skip_serializing_if = "is_default")]
    pub is_maintenance: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_from_file: bool,
    /// Without one, whoever registers the check also sets its status.
    #[serde(skip_serializing_if = "is_default")]
    pub definition: Option<Box<Definition>>,
    /// The `Definition` of an external check, for the monitor that runs it. Whoever may read the check sees it.
    #[serde(skip_serializing_if = "is_default")]
    pub external: Option<Box<Value>>,
}

/// How the keeper of the node finds the status of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Definition {
    pub probe: Probe,
    /// The time between two probes, or the TTL.
    pub interval: Duration,
    pub timeout: Option<Duration>,
    pub successes_before_passing: u32,
    pub failures_before_warning: u32,
    pub failures_before_critical: u32,
    /// The service is removed when the check has been critical for this long.
    pub deregister_after: Option<Duration>,
    pub tls_server_name: String,
    pub tls_skip_verify: bool,
    /// The address from which it was registered, which the cell may probe.
    pub caller: Option<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Probe {
    #[default]
    Ttl,
    Http(HttpProbe),
    Tcp {
        address: String,
        tls: bool,
    },
    Grpc {
        address: String,
        service: String,
        tls: bool,
    },
    /// The command never leaves the agent, so nothing in the cell can make a host run one.
    Script {
        #[serde(skip)]
        command: Vec<String>,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpProbe {
    pub url: String,
    pub method: String,
    pub headers: SmallMap<Vec<String>>,
    pub body: String,
    pub follows_redirects: bool,
}

impl Check {
    /// Its `Type` in Consul's API.
    pub fn kind(&self) -> &'static str {
        match self.probe() {
            None if self.is_maintenance => "maintenance",
            None => "",
            Some(Probe::Ttl) => "ttl",
            Some(Probe::Http(_)) => "http",
            Some(Probe::Tcp { .. }) => "tcp",
            Some(Probe::Grpc { .. }) => "grpc",
            Some(Probe::Script { .. }) => "script",
        }
    }

    pub fn probe(&self) -> Option<&Probe> {
        self.definition.as_ref().map(|definition| &definition.probe)
    }

    pub fn of_agent(runs: bool) -> Check {
        let (status, output) = match runs {
            true => (Health::Passing, "Agent alive and reachable"),
            false => (Health::Critical, "Agent not live or unreachable"),
        };
        Check { name: "Serf Health Status".into(), status, output: output.into(), ..Check::default() }
    }
}

pub fn worst<'a>(checks: impl IntoIterator<Item = &'a Check>) -> Health {
    checks.into_iter().map(|check| check.status).max().unwrap_or_default()
}
