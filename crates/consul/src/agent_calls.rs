//! What `bramah agent` sends to the client port of a replica, over HTTP/2.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::problem::Result;
use crate::records::{Node, Service};
use crate::registrations::LoneCheck;
use crate::request::Target;
use crate::small_map::SmallMap;

/// The name of the agent's node. This header tells a request of Consul's API from one of Bramah's own.
pub const NODE: &str = "bramah-consul-node";
/// The request comes from a program on the host, so the agent's certificate gives it no rights.
pub const FORWARDED: &str = "bramah-consul-forwarded";
/// The agent's own token on a forwarded request. It gives the program no rights, but proves that the program is on that node.
pub const VOUCHER: &str = "bramah-consul-agent-token";

/// The paths below `/v1/` of the agent's own calls begin with this. Their bodies may be larger.
pub const PREFIX: &str = "bramah/";
pub const MAX_BODY_BYTES: usize = 8 << 20;
/// Takes a [`Join`], and answers [`Joined`]. A replica of release 0.1.2 answers nothing.
pub const JOIN: &str = "bramah/join";
/// A blocking query for [`Holdings`].
pub const HOLDINGS: &str = "bramah/holdings";
/// Takes [`Findings`](crate::keeper::Findings).
pub const FINDINGS: &str = "bramah/findings";
/// Takes a [`Change`](crate::changes::Change), which it makes with the rights of its caller.
pub const CHANGE: &str = "bramah/change";
/// Takes a list of removals, for which the right to the node is enough.
pub const PRUNE: &str = "bramah/prune";
/// Takes a DNS query, and returns the answer. The parameters are a [`DnsPolicy`], `tcp` for a long answer, and `as-caller` for
/// the names that the caller may read. Otherwise it has those that everybody may.
pub const DNS: &str = "bramah/dns";

/// How a host wants its DNS queries answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsPolicy {
    pub only_passing: bool,
    pub node_ttl: u32,
    /// In seconds, by the name of a service in lower case. A name that ends with `*` is a prefix.
    pub service_ttls: BTreeMap<String, u32>,
}

impl DnsPolicy {
    pub fn parameters(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_keys_only::<_, &str>(self.only_passing.then_some("only-passing"));
        query.extend_pairs((self.node_ttl > 0).then(|| ("node-ttl", self.node_ttl.to_string())));
        query
            .extend_pairs(self.service_ttls.iter().map(|(name, ttl)| ("ttl", format!("{ttl}:{name}"))))
            .finish()
    }

    pub fn of(target: &Target) -> Result<DnsPolicy> {
        let ttl = |text: &str| {
            text.split_once(':').and_then(|(ttl, name)| Some((name.to_owned(), ttl.parse().ok()?)))
        };
        Ok(DnsPolicy {
            only_passing: target.has("only-passing"),
            node_ttl: target.number("node-ttl")?.unwrap_or(0),
            service_ttls: target.all("ttl").filter_map(ttl).collect(),
        })
    }

    /// The TTL of a service, or of a node. The name itself counts before the longest prefix.
    pub fn ttl(&self, service: Option<&str>) -> u32 {
        let Some(name) = service else { return self.node_ttl };
        let prefixes = self
            .service_ttls
            .iter()
            .filter(|it| it.0.strip_suffix('*').is_some_and(|it| name.starts_with(it)));
        let longest = || prefixes.max_by_key(|(prefix, _)| prefix.len()).map(|(_, ttl)| ttl);
        self.service_ttls.get(name).or_else(longest).copied().unwrap_or(0)
    }
}

/// The ephemeral file that shows that the agent of a node runs. It contains the address of the node.
pub fn presence_file(node: &str) -> String {
    format!("/services/.agents/{}", crate::names::of_node(node))
}

/// Registers a node with what its configuration files say. It changes nothing if the cell has all that.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Join {
    pub address: String,
    pub meta: SmallMap<String>,
    pub services: Vec<Service>,
    pub checks: Vec<LoneCheck>,
    /// It counts only if the cell has lost the node, or has been restored. A host with an id restores its entries itself.
    pub remembered: Option<Holdings>,
    /// It is empty if the agent has no data folder.
    pub host_id: String,
    /// Whether the host has booted since it last joined, which has ended all its programs.
    pub has_rebooted: bool,
    /// By the ids of the services that are to be registered with other rights than the agent's.
    pub tokens: BTreeMap<String, String>,
    /// Whether the agent reads which services were refused. Otherwise one refusal fails the whole call.
    pub accepts_part: bool,
}

impl Join {
    /// The ids of the services that it registers, or to which it adds a check.
    pub fn service_ids(&self) -> BTreeSet<&String> {
        self.services.iter().map(|it| &it.id).chain(self.checks.iter().flat_map(|it| &it.service)).collect()
    }

    /// Leaves only what the cell has done.
    pub fn reduce_to(&mut self, Joined { refused, refused_tokens }: &Joined) {
        self.services.retain(|it| !refused.contains_key(&it.id));
        self.checks.retain(|it| it.service.as_ref().is_none_or(|id| !refused.contains_key(id)));
        self.tokens.retain(|id, _| !refused_tokens.contains_key(id));
    }
}

/// Why the cell has not done a part of a [`Join`], by the ids of the services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Joined {
    /// These stay as the cell has them.
    pub refused: BTreeMap<String, String>,
    /// For these, the cell has tried the agent's own rights instead.
    pub refused_tokens: BTreeMap<String, String>,
}

/// All that is registered on a node, with the definitions of its checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Holdings {
    /// The id of the cell's history.
    pub history: u64,
    pub node: Node,
    pub services: Vec<Service>,
    /// Replicas that know no host ids leave it out.
    pub cell: Option<CellFacts>,
}

/// What an agent must know of the cell to answer during an outage. Its JSON is a stored format (docs/formats.md).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CellFacts {
    pub name: String,
    pub datacenter: String,
    /// Whether everybody may do everything.
    pub is_open: bool,
}
