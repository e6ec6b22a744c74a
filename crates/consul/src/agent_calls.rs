//! What `bramah agent` sends to the client port of a replica, over HTTP/2.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::records::{Node, Service};
use crate::registrations::LoneCheck;

/// The name of the agent's node. This header tells a request of Consul's API from one of Bramah's own.
pub const NODE: &str = "bramah-consul-node";
/// The request comes from a program on the host, so the agent's certificate gives it no rights.
pub const FORWARDED: &str = "bramah-consul-forwarded";
/// The agent's own token on a forwarded request. It gives the program no rights, but proves that the program is on that node.
pub const VOUCHER: &str = "bramah-consul-agent-token";

/// The paths below `/v1/` of the agent's own calls begin with this. Their bodies may be larger.
pub const PREFIX: &str = "bramah/";
pub const MAX_BODY_BYTES: usize = 8 << 20;
/// Takes a [`Join`].
pub const JOIN: &str = "bramah/join";
/// A blocking query for [`Holdings`].
pub const HOLDINGS: &str = "bramah/holdings";
/// Takes [`Findings`](crate::keeper::Findings).
pub const FINDINGS: &str = "bramah/findings";
/// Takes a DNS query, and returns the answer. The parameter `tcp` allows a long one.
pub const DNS: &str = "bramah/dns";

/// The ephemeral file that shows that the agent of a node runs. It contains the address of the node.
pub fn presence_file(node: &str) -> String {
    format!("/services/.agents/{}", crate::names::of_node(node))
}

/// Registers a node with what its configuration files say. It changes nothing if the cell has all that.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Join {
    pub address: String,
    pub meta: BTreeMap<String, String>,
    pub services: Vec<Service>,
    pub checks: Vec<LoneCheck>,
    /// It counts only if the cell has lost the node, or has been restored.
    pub remembered: Option<Holdings>,
}

/// All that is registered on a node, with the definitions of its checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Holdings {
    /// The id of the cell's history.
    pub history: u64,
    pub node: Node,
    pub services: Vec<Service>,
}
