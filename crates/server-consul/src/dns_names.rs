//! Keeps the DNS zone `consul` current. It has what everybody may read, and never a critical instance.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_dns::Name;
use bramah_dns::internal::{ConsulNames, ConsulZone, Endpoint, Host};
use bramah_machine::Permissions;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::catalog::{Catalog, Directory, Instance, unshared};
use crate::service::host_of;

/// A catalog that changes all the time costs a fifth of a core at most, unless that takes a longer pause than this.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Programs without an agent find the API under this name.
const OWN_SERVICE: &str = "consul";

/// `port` is that of Consul's API, if this replica has it.
pub(crate) async fn follow(
    cell: Cell,
    mut catalogs: watch::Receiver<Arc<Catalog>>,
    datacenter: Arc<str>,
    zone: ConsulZone,
    port: Option<u16>,
) {
    let mut known = Arc::<Catalog>::default();
    loop {
        let (catalog, began) = (Arc::clone(&catalogs.borrow_and_update()), Instant::now());
        let before = std::mem::replace(&mut known, Arc::clone(&catalog));
        let (mut names, before) = match zone.load_full().filter(|_| before.stamps.acls == catalog.stamps.acls)
        {
            Some(names) => (ConsulNames::clone(&names), before),
            None => (
                ConsulNames { datacenter: Arc::clone(&datacenter), ..ConsulNames::default() },
                Arc::default(),
            ),
        };
        let (zone, own) = (Arc::clone(&zone), port.and_then(|port| own_endpoint(&cell, &datacenter, port)));
        let updating = cell.read_long(move |state| {
            update(&mut names, &before, &catalog, state.permissions_of_everybody());
            if !catalog.services.contains_key(OWN_SERVICE) {
                names.services.insert(OWN_SERVICE.into(), own.into_iter().collect());
            }
            zone.store(Some(Arc::new(names)));
        });
        let Ok(()) = updating.await else { return };
        sleep((began.elapsed() * 4).min(MAX_PAUSE)).await;
        let Ok(()) = catalogs.changed().await else { return };
    }
}

/// A replica names only itself, because a follower does not know which others are alive.
fn own_endpoint(cell: &Cell, datacenter: &str, port: u16) -> Option<Arc<Endpoint>> {
    let (_, member, _) = cell.members().into_iter().find(|(replica, ..)| *replica == cell.replica())?;
    let host = Host::parse(host_of(&member.client_address))?;
    Some(Arc::new(Endpoint { target: host.name(datacenter)?, host, port, weight: 1, tags: Vec::new() }))
}

fn update(names: &mut ConsulNames, before: &Catalog, now: &Catalog, everybody: Permissions<'_>) {
    for (_, host) in unshared(&before.hosts, &now.hosts) {
        before.shown_node(host, everybody).map(|(node, _)| names.nodes.remove(&*node.name.to_lowercase()));
    }
    for (node, _) in
        unshared(&now.hosts, &before.hosts).filter_map(|(_, host)| now.shown_node(host, everybody))
    {
        names.nodes.extend(Host::parse(&node.address).map(|host| (node.name.to_lowercase(), host)));
    }
    let label = |it: &Directory| {
        it.instances.values().next().map(|it| it.service.name.to_lowercase()).unwrap_or_default()
    };
    for (_, directory) in unshared(&before.services, &now.services) {
        names.services.remove(&*label(directory));
    }
    for (_, directory) in unshared(&now.services, &before.services) {
        let mut instances =
            Vec::from_iter(directory.instances.values().filter(|it| now.shows(it, everybody)));
        instances.sort_by_key(|it| &it.derived.address);
        let endpoints = instances.into_iter().filter_map(|it| endpoint(now, it, names)).collect();
        names.services.insert(label(directory).into(), endpoints);
    }
}

fn endpoint(catalog: &Catalog, instance: &Instance, names: &ConsulNames) -> Option<Arc<Endpoint>> {
    let (service, (node, _), health) =
        (&instance.service, catalog.node_of(instance), catalog.health_of(instance));
    let host = Host::parse(if service.address.is_empty() { &node.address } else { &service.address })?;
    let is_of_node = service.address.is_empty()
        && matches!(names.nodes.get(&*node.name.to_lowercase()), Some(Host::Address(_)));
    let of_node =
        is_of_node.then(|| Name::parse(&format!("{}.node.{}.consul", node.name, names.datacenter)).ok());
    let target = of_node.flatten().or_else(|| host.name(&names.datacenter))?;
    let tags = service.tags.iter().map(|tag| tag.to_lowercase()).collect();
    health.serves().then(|| {
        Arc::new(Endpoint { host, target, port: service.port, weight: service.weights.at(health), tags })
    })
}
