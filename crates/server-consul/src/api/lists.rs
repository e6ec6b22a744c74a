//! The reads below `catalog/` and `health/`. They leave out what the caller may not read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bramah_consul::names;
use bramah_consul::problem::Result;
use bramah_consul::records::{Health, Node};
use bramah_consul::shapes::{self, Indexes, PlacedCheck};
use bramah_machine::Right;
use bramah_machine::internal::consul::Uuid;
use serde::Serialize;

use crate::blocking::Scene;
use crate::catalog::{Host, Instance};
use crate::long_lists::List;
use bramah_consul::answer::{Answer, object};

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

    pub(super) fn node_of(self, instance: &'a Instance) -> (&'a Node, Indexes) {
        let (node, file) = self.catalog.shown_node_of(instance, self.permissions);
        (node, file.indexes())
    }

    fn lists(self, instance: &'a Instance) -> bool {
        self.admits(self.catalog.shows(instance, self.permissions)) && self.selects(self.node_of(instance).0)
    }

    pub(super) fn node_at(self, host: &'a Host) -> Option<(&'a Node, Indexes)> {
        let shown = self.catalog.shown_node(host, self.permissions);
        self.admits(shown.is_some() || (host.node.is_none() && host.instances.is_empty()));
        shown.filter(|(node, _)| self.selects(node)).map(|(node, file)| (node, file.indexes()))
    }

    pub(super) fn instances_at(self, host: &'a Host) -> impl Iterator<Item = &'a Instance> {
        host.instances.values().map(|it| &**it).filter(move |it| self.lists(it))
    }

    pub(super) fn checks_of(self, instance: &'a Instance) -> impl Iterator<Item = PlacedCheck<'a>> {
        let (node, _) = self.node_of(instance);
        let service = Some(&instance.service);
        instance.checks().map(move |(id, check)| PlacedCheck {
            id,
            check,
            node,
            service,
            indexes: instance.file.indexes(),
        })
    }

    /// The checks of a node and of some of its instances, in the order of their ids.
    pub(super) fn checks_at(
        self,
        host: &'a Host,
        instances: impl Iterator<Item = &'a Arc<Instance>>,
    ) -> Vec<PlacedCheck<'a>> {
        let of_node = self.node_at(host).into_iter().flat_map(PlacedCheck::of_node);
        let of_instances = instances.filter(|it| self.lists(it)).flat_map(|it| self.checks_of(it));
        let mut checks = Vec::from_iter(of_node.chain(of_instances));
        checks.sort_by_key(|check| check.id);
        checks
    }

    /// The items that the `filter` selects.
    pub(super) fn filtered<T: Serialize>(self, items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        items.filter(move |item| self.call.filter.selects(item))
    }

    /// The host whose node has the name or the id in the path.
    fn named_host(self) -> Option<&'a Arc<Host>> {
        let name = self.call.name();
        let has_id = |host: &&Arc<Host>| host.node().is_some_and(|node| node.id.eq_ignore_ascii_case(name));
        self.catalog
            .host(name)
            .or_else(|| Uuid::parse(name).and_then(|_| self.catalog.hosts.values().find(has_id)))
    }

    /// The services on a host that the `filter` selects, with their ids.
    fn services_at(self, host: &'a Host) -> impl Iterator<Item = (&'a String, impl Serialize)> {
        let all = self
            .instances_at(host)
            .map(|it| (&it.service.id, shapes::service(&it.service, it.file.indexes())));
        all.filter(move |(_, service)| self.call.filter.selects(service))
    }

    fn service_node(self, instance: &'a Instance) -> impl Serialize {
        shapes::service_node(
            &instance.service,
            instance.file.indexes(),
            self.node_of(instance).0,
            self.datacenter(),
        )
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
    Ok(Answer::list(scene.filtered(nodes.map(|node| shapes::node(node, scene.datacenter())))))
}

pub(super) fn node(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::json(scene.named_host().and_then(|host| {
        let node = shapes::node(scene.node_at(host)?, scene.datacenter());
        Some(object! { "Node": node, "Services": BTreeMap::from_iter(scene.services_at(host)) })
    })))
}

pub(super) fn node_services(scene: Scene<'_>) -> Result<Answer> {
    let found = scene.named_host().and_then(|host| {
        let services = scene.services_at(host).map(|(_, service)| service);
        Some((shapes::node(scene.node_at(host)?, scene.datacenter()), Vec::from_iter(services)))
    });
    let (node, services) = found.unzip();
    Ok(Answer::json(object! { "Node": node, "Services": services }))
}

pub(super) fn services(scene @ Scene { call, catalog, permissions, .. }: Scene<'_>) -> Result<Answer> {
    let is_selective = call.target.has("node-meta") || !call.filter.selects_all();
    let is_selected =
        |it: &Instance| scene.selects(scene.node_of(it).0) && call.filter.selects(&scene.service_node(it));
    let mut tags = BTreeMap::<&str, BTreeSet<&String>>::new();
    for directory in
        catalog.services.values().filter(|it| scene.admits(permissions.may(&it.acl, Right::Read)))
    {
        for instance in directory.instances.values() {
            let acl = &instance.file.acl;
            let is_readable =
                Arc::ptr_eq(acl, &directory.acl) || scene.admits(permissions.may(acl, Right::Read));
            if is_readable && (!is_selective || is_selected(instance)) {
                tags.entry(&instance.service.name).or_default().extend(&instance.service.tags);
            }
        }
    }
    Ok(Answer::json(tags))
}

pub(super) fn service(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(scene.filtered(scene.instances().map(|it| scene.service_node(it)))))
}

pub(super) fn health_of_service(scene: Scene<'_>) -> Result<Answer> {
    let only_passing = scene.call.target.switch("passing")?;
    let instances =
        scene.instances().filter(|it| !only_passing || scene.catalog.health_of(it) == Health::Passing);
    Ok(Answer::list(scene.filtered(instances.map(|instance| {
        let node = scene.node_of(instance);
        object! {
            "Node": shapes::node(node, scene.datacenter()),
            "Service": shapes::service(&instance.service, instance.file.indexes()),
            "Checks": Vec::from_iter(PlacedCheck::of_node(node).chain(scene.checks_of(instance))),
        }
    }))))
}

pub(super) fn checks_of_service(scene: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(scene.filtered(scene.instances().flat_map(|it| scene.checks_of(it)))))
}

pub(super) fn checks_of_node(scene: Scene<'_>) -> Result<Answer> {
    let host = scene.catalog.host(scene.call.name());
    Ok(Answer::list(
        scene.filtered(host.into_iter().flat_map(|host| scene.checks_at(host, host.instances.values()))),
    ))
}

pub(super) fn checks_in_state(scene: Scene<'_>) -> Result<Answer> {
    Ok(scene.long_list(continue_checks))
}

fn continue_checks(scene @ Scene { call, catalog, .. }: Scene<'_>, list: &mut List) -> bool {
    let state = call.name();
    let rest = (list.after.take().map_or(Unbounded, Excluded), Unbounded);
    let mut add = |name: &Arc<str>, checks: Vec<PlacedCheck<'_>>| {
        let in_state = checks.into_iter().filter(|it| state == "any" || state == it.check.status.name());
        scene.filtered(in_state).for_each(|check| list.push(check));
        list.is_full_after(name)
    };
    if matches!(state, "any" | "passing") {
        return catalog
            .hosts
            .range(rest)
            .any(|(name, host)| add(name, scene.checks_at(host, host.instances.values())));
    }
    let mut failing = catalog.failing.range(rest).filter_map(|name| catalog.hosts.get_key_value(name));
    failing.any(|(name, host)| add(name, scene.checks_at(host, host.failing.values())))
}
