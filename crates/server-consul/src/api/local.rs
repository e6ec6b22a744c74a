//! The reads below `agent/` and `status/`: about the caller's node, and about the cell.

use std::collections::BTreeMap;

use bramah_consul::problem::{Kind, Result};
use bramah_consul::records::{Health, Node, SERF_HEALTH};
use http::StatusCode;
use serde::Serialize;
use twox_hash::XxHash3_64;

use crate::answer::{Answer, object};
use crate::blocking::Scene;
use crate::call::Call;
use crate::catalog::Instance;
use crate::shapes;

/// Nomad places no job with a service on an older Consul, and expects more of a newer one.
const CONSUL_RELEASE: &str = "1.8.7";
/// The states of a member in Serf.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

fn instances(scene: Scene<'_>) -> impl Iterator<Item = &Instance> {
    let all =
        scene.catalog.host(scene.call.own_node()).into_iter().flat_map(move |host| scene.instances_at(host));
    all.filter(|instance| instance.file.is_registered)
}

fn named(scene: Scene<'_>) -> Option<&Instance> {
    let mut found = scene.catalog.host(scene.call.own_node())?.with_id(scene.call.name());
    found.find(|instance| scene.catalog.shows(instance, scene.permissions))
}

pub(super) fn services(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::json(BTreeMap::from_iter(
        instances(scene).map(|it| (&it.service.id, shapes::service(&it.service, None, None))),
    )))
}

pub(super) fn service(scene: Scene<'_>) -> Result<Answer> {
    let unknown = || Kind::NotFound.because(format_args!("unknown service ID: {}", scene.call.name()));
    let service = &named(scene).ok_or_else(unknown)?.service;
    let hash = format!("{:x}", XxHash3_64::oneshot(&Answer::json(shapes::service(service, None, None)).body));
    Ok(Answer { hash: Some(hash.clone()), ..Answer::json(shapes::service(service, None, Some(&hash))) })
}

pub(super) fn checks(scene: Scene<'_>) -> Result<Answer> {
    let checks = scene.catalog.host(scene.call.own_node()).into_iter().flat_map(|host| {
        scene
            .checks_at(host)
            .into_iter()
            .filter(|check| check.id != SERF_HEALTH && host.check(check.id).is_some())
    });
    Ok(Answer::json(BTreeMap::from_iter(checks.map(|check| (check.id, check)))))
}

/// The health of an instance, and whether maintenance is its cause.
fn standing(scene: Scene<'_>, instance: &Instance) -> (Health, bool) {
    let mut checks = scene.node_of(instance).0.checks.iter().chain(instance.checks());
    (scene.catalog.health_of(instance), checks.any(|(_, check)| check.is_maintenance))
}

fn name_of((health, is_maintenance): (Health, bool)) -> &'static str {
    if is_maintenance { "maintenance" } else { health.name() }
}

fn summary<'a>(scene: Scene<'a>, instance: &'a Instance) -> impl Serialize {
    let of_node =
        shapes::PlacedCheck::of_node(scene.node_of(instance)).filter(|check| check.id != SERF_HEALTH);
    object! {
        "AggregatedStatus": name_of(standing(scene, instance)),
        "Service": shapes::service(&instance.service, None, None),
        "Checks": Vec::from_iter(of_node.chain(scene.checks_of(instance))),
    }
}

/// The status code says how the worst instance is, for load balancers.
fn health(scene: Scene<'_>, worst: Option<(Health, bool)>, json: impl Serialize) -> Answer {
    let status = match worst {
        None => StatusCode::NOT_FOUND,
        Some((Health::Passing, _)) => StatusCode::OK,
        Some((Health::Warning, _)) => StatusCode::TOO_MANY_REQUESTS,
        Some((Health::Critical, _)) => StatusCode::SERVICE_UNAVAILABLE,
    };
    match scene.call.target.text("format") {
        Some("text") => Answer::text(worst.map_or("the service was not found", name_of)).with(status),
        _ => Answer::json(json).with(status),
    }
}

pub(super) fn health_by_name(scene: Scene<'_>) -> Result<Answer> {
    let found = || instances(scene).filter(|it| it.service.name == scene.call.name());
    Ok(health(
        scene,
        found().map(|it| standing(scene, it)).max(),
        Vec::from_iter(found().map(|it| summary(scene, it))),
    ))
}

pub(super) fn health_by_id(scene: Scene<'_>) -> Result<Answer> {
    Ok(match named(scene) {
        Some(found) => health(scene, Some(standing(scene, found)), summary(scene, found)),
        None => {
            health(scene, None, object! { "AggregatedStatus": Health::Critical, "Service": (), "Checks": () })
        }
    })
}

fn member<'a>(scene: Scene<'a>, node: &'a Node) -> impl Serialize {
    let role = if node.has_agent { "node" } else { "consul" };
    object! {
        "Name": &node.name,
        "Addr": &node.address,
        "Port": 0,
        "Tags": object! { "role": role, "dc": scene.datacenter(), "id": &node.id, "build": format!("{CONSUL_RELEASE}:bramah"), "vsn": "2", "segment": "" },
        "Status": if node.is_alive() { ALIVE } else { FAILED },
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2, "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4,
    }
}

pub(super) fn members(scene: Scene<'_>) -> Result<Answer> {
    let nodes = scene.catalog.hosts.values().filter_map(|host| scene.node_at(host)).map(|(node, _)| node);
    Ok(Answer::list(
        nodes
            .filter(|node| node.has_agent || scene.call.consul.is_cell(&node.name))
            .map(|node| member(scene, node)),
    ))
}

pub(super) fn itself(scene: Scene<'_>) -> Result<Answer> {
    let (call, datacenter) = (scene.call, scene.datacenter());
    let hidden =
        Node { name: call.own_node().to_owned(), has_agent: call.agent.is_some(), ..Node::default() };
    let node = scene
        .catalog
        .host(call.own_node())
        .and_then(|host| scene.node_at(host))
        .map_or(&hidden, |(node, _)| node);
    Ok(Answer::json(object! {
        "Config": object! {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": &node.name,
            "NodeID": &node.id,
            "Revision": concat!("bramah-", env!("CARGO_PKG_VERSION")),
            "Server": call.agent.is_none(),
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
        "Member": member(scene, node),
        "Stats": object! { "bramah": object! { "cell": call.consul.front.cell.name(), "version": env!("CARGO_PKG_VERSION") } },
        "Meta": &node.meta,
    }))
}

/// Health checks take an empty address for an outage, so an election does not show here, but a stalled replica does.
pub(super) async fn leader(call: &Call) -> Result<Answer> {
    let serves = call.consul.barrier(&call.caller).await.is_ok();
    let leader = call.consul.front.cell.leadership().borrow().leader.clone().filter(|_| serves);
    Ok(Answer::json(leader.map(|(_, member)| member.peer_address).unwrap_or_default()))
}

pub(super) async fn peers(call: &Call) -> Result<Answer> {
    let voters = call.consul.front.cell.members().into_iter().filter(|(.., votes)| *votes);
    Ok(Answer::list(voters.map(|(_, member, _)| member.peer_address)))
}

pub(super) async fn datacenters(call: &Call) -> Result<Answer> {
    Ok(Answer::json([&call.consul.datacenter]))
}
