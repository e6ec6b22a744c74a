//! The reads below `catalog/` and `health/`. They leave out what the caller may not read.

use std::collections::{BTreeMap, BTreeSet};

use bramah_consul::names;
use bramah_consul::problem::Result;
use bramah_consul::records::{Health, Node};

use super::required;
use crate::answer::{Answer, object};
use crate::blocking::Scene;
use crate::catalog::{File, Host, Instance};
use crate::shapes::{self, PlacedCheck};

impl<'a> Scene<'a> {
    pub(super) fn datacenter(self) -> &'a str {
        &self.call.consul.datacenter
    }

    /// Whether a node has all pairs in `node-meta`.
    fn selects(self, node: &Node) -> bool {
        let mut pairs =
            self.call.target.all("node-meta").map(|pair| pair.split_once(':').unwrap_or((pair, "")));
        pairs.all(|(key, value)| node.meta.get(key).is_some_and(|own| own == value))
    }

    pub(super) fn node_of(self, instance: &'a Instance) -> (&'a Node, &'a File) {
        self.catalog.shown_node_of(instance, self.permissions)
    }

    fn lists(self, instance: &'a Instance) -> bool {
        self.admits(self.catalog.shows(instance, self.permissions)) && self.selects(self.node_of(instance).0)
    }

    pub(super) fn node_at(self, host: &'a Host) -> Option<(&'a Node, &'a File)> {
        let shown = self.catalog.shown_node(host, self.permissions);
        self.admits(shown.is_some() || (host.node.is_none() && host.instances.is_empty()));
        shown.filter(|(node, _)| self.selects(node))
    }

    pub(super) fn instances_at(self, host: &'a Host) -> impl Iterator<Item = &'a Instance> {
        host.instances.values().map(|it| &**it).filter(move |it| self.lists(it))
    }

    pub(super) fn checks_of(self, instance: &'a Instance) -> impl Iterator<Item = PlacedCheck<'a>> {
        PlacedCheck::of_instance(instance, self.node_of(instance).0)
    }

    /// In the order of their ids.
    pub(super) fn checks_at(self, host: &'a Host) -> Vec<PlacedCheck<'a>> {
        let of_node = self.node_at(host).into_iter().flat_map(PlacedCheck::of_node);
        let mut checks =
            Vec::from_iter(of_node.chain(self.instances_at(host).flat_map(|it| self.checks_of(it))));
        checks.sort_by_key(|check| check.id);
        checks
    }

    /// The instances of the service in the path that have all tags in `tag`, by node and id.
    fn instances(self) -> impl Iterator<Item = &'a Instance> {
        let directory = self.catalog.services.get(&*names::of_service(self.call.name()));
        let has = |instance: &Instance, tag: &str| {
            tag.is_empty() || instance.service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag))
        };
        let all = directory.into_iter().flat_map(|it| it.instances.values()).map(|it| &**it);
        let mut found = Vec::from_iter(
            all.filter(|it| self.lists(it) && self.call.target.all("tag").all(|tag| has(it, tag))),
        );
        found.sort_by_key(|it| (&it.host, &it.service.id));
        found.into_iter()
    }
}

pub(super) fn nothing(_: Scene<'_>) -> Result<Answer> {
    Ok(Answer::json([(); 0]))
}

pub(super) fn nodes(scene: Scene<'_>) -> Result<Answer> {
    let nodes = scene.catalog.hosts.values().filter_map(|host| scene.node_at(host));
    Ok(Answer::list(nodes.map(|node| shapes::node(node, scene.datacenter()))))
}

pub(super) fn node(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::json(scene.catalog.host(scene.call.name()).and_then(|host| {
        let services = scene.instances_at(host).map(|it| (&it.service.id, shapes::service(&it.service, Some(&it.file), None)));
        Some(object! { "Node": shapes::node(scene.node_at(host)?, scene.datacenter()), "Services": BTreeMap::from_iter(services) })
    })))
}

pub(super) fn node_services(scene: Scene<'_>) -> Result<Answer> {
    let found = scene.catalog.host(scene.call.name()).and_then(|host| {
        let services = scene.instances_at(host).map(|it| shapes::service(&it.service, Some(&it.file), None));
        Some((shapes::node(scene.node_at(host)?, scene.datacenter()), Vec::from_iter(services)))
    });
    let (node, services) = found.unzip();
    Ok(Answer::json(object! { "Node": node, "Services": services }))
}

pub(super) fn services(scene: Scene<'_>) -> Result<Answer> {
    let mut tags = BTreeMap::<&str, BTreeSet<&String>>::new();
    for Instance { service, .. } in scene.catalog.hosts.values().flat_map(|host| scene.instances_at(host)) {
        tags.entry(&service.name).or_default().extend(&service.tags);
    }
    Ok(Answer::json(tags))
}

pub(super) fn service(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(
        scene.instances().map(|it| shapes::service_node(it, scene.node_of(it).0, scene.datacenter())),
    ))
}

pub(super) fn health_of_service(scene: Scene<'_>) -> Result<Answer> {
    let only_passing = scene.call.target.switch("passing")?;
    let instances =
        scene.instances().filter(|it| !only_passing || scene.catalog.health_of(it) == Health::Passing);
    Ok(Answer::list(instances.map(|instance| {
        let node = scene.node_of(instance);
        object! {
            "Node": shapes::node(node, scene.datacenter()),
            "Service": shapes::service(&instance.service, Some(&instance.file), None),
            "Checks": Vec::from_iter(PlacedCheck::of_node(node).chain(scene.checks_of(instance))),
        }
    })))
}

pub(super) fn checks_of_service(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(scene.instances().flat_map(|it| scene.checks_of(it))))
}

pub(super) fn checks_of_node(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(scene.catalog.host(scene.call.name()).into_iter().flat_map(|host| scene.checks_at(host))))
}

pub(super) fn checks_in_state(scene: Scene<'_>) -> Result<Answer> {
    let state = required(scene.call, "check state")?;
    let checks = scene.catalog.hosts.values().flat_map(|host| scene.checks_at(host));
    Ok(Answer::list(checks.filter(|it| state == "any" || state == it.check.status.name())))
}
