//! The answers below `agent/`. A replica makes them from the catalog, and during an outage an agent from what its host has.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Serialize;
use twox_hash::XxHash3_64;

use crate::answer::{Answer, object};
use crate::filter::Filter;
use crate::problem::{Kind, Result};
use crate::records::{Health, Node, SERF_HEALTH, Service, worst};
use crate::request::Target;
use crate::shapes::{PlacedCheck, agent_service};

/// Nomad places no job with a service on an older Consul, and expects more of a newer one.
const CONSUL_RELEASE: &str = "1.8.7";
/// The states of a member in Serf.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// An instance, with the checks of its node and its own.
pub struct Checked<'a> {
    pub service: &'a Service,
    pub checks: Vec<PlacedCheck<'a>>,
}

pub fn services<'a>(
    services: impl Iterator<Item = &'a Service>,
    datacenter: &str,
    filter: &Filter,
) -> Answer {
    let shown = services.map(|it| (&it.id, agent_service(it, datacenter, None)));
    Answer::json(BTreeMap::from_iter(shown.filter(|(_, service)| filter.selects(service))))
}

pub fn service(found: Option<&Service>, id: &str, datacenter: &str) -> Result<Answer> {
    let service = found.ok_or_else(|| Kind::NotFound.because(format_args!("unknown service ID: {id}")))?;
    let hash =
        format!("{:x}", XxHash3_64::oneshot(&Answer::json(agent_service(service, datacenter, None)).body));
    Ok(Answer { hash: Some(hash.clone()), ..Answer::json(agent_service(service, datacenter, Some(&hash))) })
}

pub fn checks<'a>(checks: impl Iterator<Item = PlacedCheck<'a>>, filter: &Filter) -> Answer {
    let shown = checks.filter(|check| check.id != SERF_HEALTH && filter.selects(check));
    Answer::json(BTreeMap::from_iter(shown.map(|check| (check.id, check))))
}

impl Checked<'_> {
    /// Its health, and whether maintenance is the cause.
    fn standing(&self) -> (Health, bool) {
        (worst(self.checks.iter().map(|it| it.check)), self.checks.iter().any(|it| it.check.is_maintenance))
    }

    fn summary(&self, datacenter: &str) -> impl Serialize {
        object! {
            "AggregatedStatus": name_of(self.standing()),
            "Service": agent_service(self.service, datacenter, None),
            "Checks": Vec::from_iter(self.checks.iter().filter(|check| check.id != SERF_HEALTH)),
        }
    }
}

fn name_of((health, is_maintenance): (Health, bool)) -> &'static str {
    if is_maintenance { "maintenance" } else { health.name() }
}

/// The status code says how the worst instance is, for load balancers.
fn health(target: &Target, worst: Option<(Health, bool)>, json: impl Serialize) -> Answer {
    let status = match worst {
        None => StatusCode::NOT_FOUND,
        Some((Health::Passing, _)) => StatusCode::OK,
        Some((Health::Warning, _)) => StatusCode::TOO_MANY_REQUESTS,
        Some((Health::Critical, _)) => StatusCode::SERVICE_UNAVAILABLE,
    };
    match target.text("format") {
        Some("text") => Answer::text(worst.map_or("the service was not found", name_of)).with(status),
        _ => Answer::json(json).with(status),
    }
}

pub fn health_by_name(target: &Target, found: &[Checked<'_>], datacenter: &str) -> Answer {
    let summaries = Vec::from_iter(found.iter().map(|it| it.summary(datacenter)));
    health(target, found.iter().map(Checked::standing).max(), summaries)
}

pub fn health_by_id(target: &Target, found: Option<Checked<'_>>, datacenter: &str) -> Answer {
    match found {
        Some(found) => health(target, Some(found.standing()), found.summary(datacenter)),
        None => health(
            target,
            None,
            object! { "AggregatedStatus": Health::Critical, "Service": (), "Checks": () },
        ),
    }
}

pub fn member(node: &Node, datacenter: &str) -> impl Serialize {
    let role = if node.has_agent { "node" } else { "consul" };
    object! {
        "Name": &node.name,
        "Addr": &node.address,
        "Port": 0,
        "Tags": object! { "role": role, "dc": datacenter, "id": &node.id, "build": format!("{CONSUL_RELEASE}:bramah"), "vsn": "2", "segment": "" },
        "Status": if node.is_alive() { ALIVE } else { FAILED },
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2, "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4,
    }
}

pub fn itself(node: &Node, datacenter: &str, cell: &str) -> Answer {
    Answer::json(object! {
        "Config": object! {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": &node.name,
            "NodeID": &node.id,
            "Revision": concat!("bramah-", env!("CARGO_PKG_VERSION")),
            "Server": !node.has_agent,
            "Version": CONSUL_RELEASE,
        },
        // Nomad warns if a port is missing, although it needs them only for the mesh.
        "DebugConfig": object! {
            "Datacenter": datacenter,
            "DNSDomain": "consul.",
            "ConnectEnabled": false,
            "GRPCPort": -1,
            "DNSPort": -1,
            "DNSAddrs": [(); 0],
        },
        "Coord": (),
        "Member": member(node, datacenter),
        "Stats": object! { "bramah": object! { "cell": cell, "version": env!("CARGO_PKG_VERSION") } },
        "Meta": &node.meta,
    })
}
