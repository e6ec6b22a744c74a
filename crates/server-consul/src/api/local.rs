//! The reads below `agent/` and `status/`: about the caller's node, and about the cell.

use bramah_consul::answer::Answer;
use bramah_consul::local::{self, Checked};
use bramah_consul::problem::Result;
use bramah_consul::records::Node;
use bramah_consul::shapes::PlacedCheck;

use crate::blocking::Scene;
use crate::call::Call;
use crate::catalog::Instance;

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
    Ok(local::services(instances(scene).map(|it| &it.service), scene.datacenter(), &scene.call.filter))
}

pub(super) fn service(scene: Scene<'_>) -> Result<Answer> {
    local::service(named(scene).map(|it| &it.service), scene.call.name(), scene.datacenter())
}

pub(super) fn checks(scene: Scene<'_>) -> Result<Answer> {
    let checks = scene.catalog.host(scene.call.own_node()).into_iter().flat_map(|host| {
        let registered = host.instances.values().filter(|it| it.file.is_registered);
        scene.checks_at(host, registered).into_iter().filter(|check| host.check(check.id).is_some())
    });
    Ok(local::checks(checks, &scene.call.filter))
}

fn checked<'a>(scene: Scene<'a>, instance: &'a Instance) -> Checked<'a> {
    let checks = PlacedCheck::of_node(scene.node_of(instance)).chain(scene.checks_of(instance));
    Checked { service: &instance.service, checks: checks.collect() }
}

pub(super) fn health_by_name(scene: Scene<'_>) -> Result<Answer> {
    let found = instances(scene).filter(|it| it.service.name == scene.call.name());
    let found = Vec::from_iter(found.map(|it| checked(scene, it)));
    Ok(local::health_by_name(&scene.call.target, &found, scene.datacenter()))
}

pub(super) fn health_by_id(scene: Scene<'_>) -> Result<Answer> {
    Ok(local::health_by_id(&scene.call.target, named(scene).map(|it| checked(scene, it)), scene.datacenter()))
}

pub(super) fn members(scene: Scene<'_>) -> Result<Answer> {
    // Only servers take part in Consul's gossip between datacenters.
    let has_agents = !scene.call.target.switch("wan")?;
    let nodes = scene.catalog.hosts.values().filter_map(|host| scene.node_at(host)).map(|(node, _)| node);
    let members =
        nodes.filter(|node| (node.has_agent && has_agents) || scene.call.consul.is_cell(&node.name));
    Ok(Answer::list(scene.filtered(members.map(|node| local::member(node, scene.datacenter())))))
}

pub(super) fn itself(scene @ Scene { call, catalog, .. }: Scene<'_>) -> Result<Answer> {
    let hidden =
        Node { name: call.own_node().to_owned(), has_agent: call.agent.is_some(), ..Node::default() };
    let shown =
        catalog.host(call.own_node()).filter(|host| host.node.is_some()).and_then(|host| scene.node_at(host));
    Ok(local::itself(
        shown.map_or(&hidden, |(node, _)| node),
        scene.datacenter(),
        call.consul.front.cell.name(),
    ))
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
