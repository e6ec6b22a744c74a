//! Keeps the DNS zone `consul` current. It never has a critical instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_consul::records::Health;
use bramah_dns::Name;
use bramah_dns::internal::{ClosedBy, ConsulNames, ConsulZone, Endpoint, Host};
use bramah_machine::{AclNames, Path, Permissions, Right};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::catalog::{self, Catalog, Directory, Instance, OWN_SERVICE};
use crate::service::host_of;

/// A catalog that changes all the time costs a fifth of a core at most, unless that takes a longer pause than this.
const MAX_PAUSE: Duration = Duration::from_millis(250);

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
        let catalog = Arc::clone(&catalogs.borrow_and_update());
        let began = Instant::now();
        let before = std::mem::replace(&mut known, Arc::clone(&catalog));
        let (mut names, before) = match zone.load_full().filter(|_| before.stamps.acls == catalog.stamps.acls)
        {
            Some(names) => (ConsulNames::clone(&names), before),
            None => (
                ConsulNames { datacenter: Arc::clone(&datacenter), ..ConsulNames::default() },
                Arc::default(),
            ),
        };
        let zone = Arc::clone(&zone);
        let own = port.and_then(|port| own_endpoint(&cell, &datacenter, port));
        let updating = cell.read_long(move |state| {
            update(&mut names, &before, &catalog, state.permissions_of_everybody());
            // Programs without an agent find the API under this name.
            if catalog
                .services
                .get(OWN_SERVICE)
                .is_none_or(|it| it.instances.values().all(|it| it.is_of_cell()))
            {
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
    Some(Arc::new(Endpoint {
        id: OWN_SERVICE.into(),
        target: host.name(datacenter)?,
        host,
        port,
        weight: 1,
        tags: Vec::new(),
        is_passing: true,
        closed_by: ClosedBy::default(),
    }))
}

fn update(names: &mut ConsulNames, before: &Catalog, now: &Catalog, everybody: Permissions<'_>) {
    let mut changed = BTreeMap::<Arc<str>, BTreeSet<Path>>::new();
    for change in now.changes_since(before) {
        let first = change.before.instances.values().next().map(|it| before.node_of(it).0);
        if let Some(node) = change.before.node().or(first) {
            names.nodes.remove(&*node.name.to_lowercase());
        }
        names.nodes.extend(node_name(now, &change.after, everybody));
        for instance in change.instances() {
            changed.entry(Arc::clone(&instance.directory)).or_default().insert(instance.file.path.clone());
        }
    }
    let label = |it: &Arc<Directory>| it.instances.values().next().map(|it| it.service.name.to_lowercase());
    for (name, paths) in changed {
        let known =
            before.services.get(&name).and_then(label).and_then(|label| names.services.remove(&*label));
        let Some(directory) = now.services.get(&name) else { continue };
        let outdated = BTreeSet::from_iter(
            paths.iter().map(Path::name).chain((*name == *OWN_SERVICE).then_some(OWN_SERVICE)),
        );
        let kept = known.iter().flat_map(|all| all.iter()).filter(|it| !outdated.contains(&*it.id)).cloned();
        let instances =
            paths.iter().filter_map(|path| directory.instances.get(path)).filter(|it| !it.is_of_cell());
        let mut endpoints =
            Vec::from_iter(kept.chain(instances.filter_map(|it| endpoint(now, it, names, everybody))));
        endpoints.sort_by_key(|it| if let Host::Address(address) = it.host { Some(address) } else { None });
        names.services.extend(label(directory).map(|label| (label, endpoints)));
    }
}

fn closed_by<'a>(acls: impl IntoIterator<Item = &'a Arc<AclNames>>, everybody: Permissions<'_>) -> ClosedBy {
    acls.into_iter().filter(|acl| !everybody.may(acl, Right::Read)).map(|acl| Arc::clone(&acl.read)).collect()
}

fn node_name(
    catalog: &Catalog,
    host: &catalog::Host,
    everybody: Permissions<'_>,
) -> Option<(String, (Host, ClosedBy))> {
    let (node, file) = host
        .node
        .as_deref()
        .map(|(node, file)| (node, file))
        .or_else(|| catalog.shown_node(host, everybody))?;
    Some((node.name.to_lowercase(), (Host::parse(&node.address)?, closed_by([&file.acl], everybody))))
}

fn endpoint(
    catalog: &Catalog,
    instance: &Instance,
    names: &ConsulNames,
    everybody: Permissions<'_>,
) -> Option<Arc<Endpoint>> {
    let Instance { service, file, directory, .. } = instance;
    let (node, _) = catalog.node_of(instance);
    let health = Some(catalog.health_of(instance)).filter(|health| health.serves())?;
    let host = Host::parse(if service.address.is_empty() { &node.address } else { &service.address })?;
    let is_of_node = service.address.is_empty()
        && matches!(names.nodes.get(&*node.name.to_lowercase()), Some((Host::Address(_), closed)) if closed.is_empty());
    let of_node =
        is_of_node.then(|| Name::parse(&format!("{}.node.{}.consul", node.name, names.datacenter)).ok());
    Some(Arc::new(Endpoint {
        id: file.path.name().into(),
        target: of_node.flatten().or_else(|| host.name(&names.datacenter))?,
        host,
        port: service.port,
        weight: service.weights.at(health),
        tags: service.tags.iter().map(|tag| tag.to_lowercase()).collect(),
        is_passing: health == Health::Passing,
        closed_by: closed_by([&file.acl, &catalog.services.get(directory)?.acl], everybody),
    }))
}
