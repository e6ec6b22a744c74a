//! The registry of services for DNS (guarantee F-3): the instances under `/services` that everybody may read.
//!
//! A task follows the events of this replica and reads only the instances that changed, so the cost of a
//! change does not depend on their number. DNS gets one immutable view after another, and these share their
//! unchanged parts.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::internal::Backoff;
use bramah_dns::{Instance, Service, View};
use bramah_machine::{Event, NodeKind, Path, State};
use bramah_wire::registry::{self, DRAINED, ROOT};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::Instant;

/// The directory of a service has two components, the file of an instance three.
const SERVICE_DEPTH: usize = 2;
const INSTANCE_DEPTH: usize = 3;

/// A replica that has just started may know an old state. It tries for this long to get the newest one before
/// it provides its own.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// Sends a view after each change, until the replica stops. The first one contains the newest state of the
/// cell; if that cannot be reached, the state of this replica.
pub async fn follow(cell: Cell, views: watch::Sender<View>) {
    catch_up(&cell).await;
    // This comes before reading the whole state: instances that change meanwhile are read again.
    let mut events = cell.events();
    while let Ok(view) = cell.read_long(all).await {
        views.send_replace(view);
        loop {
            match events.recv().await {
                Ok(changed) if changed.iter().any(Event::changes_acls) => break,
                Ok(changed) => update(&cell, &changed, &views),
                Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return,
            }
        }
    }
}

async fn catch_up(cell: &Cell) {
    let deadline = Instant::now() + CATCH_UP_LIMIT;
    let mut backoff = Backoff::default();
    while let Err(error) = cell.read_barrier(deadline).await {
        if Instant::now() >= deadline {
            tracing::warn!(%error, "DNS is answering from this replica's local state, which may be out of date");
            return;
        }
        backoff.wait().await;
    }
}

fn update(cell: &Cell, events: &[Event], views: &watch::Sender<View>) {
    let of_services = events.iter().filter(|event| event.change.is_of_the_node() && is_below(&event.path));
    let changed: BTreeSet<&Path> = of_services.map(|event| &event.path).collect();
    if changed.is_empty() {
        return;
    }
    let state = cell.view();
    views.send_modify(|view| {
        changed.into_iter().for_each(|path| look_up(&state, path, view));
        // The revision of the state may be ahead of the events: those that follow must give the view another
        // revision.
        view.revision = events.last().map_or(view.revision, |event| view.revision.max(event.revision));
    });
}

fn is_below(path: &Path) -> bool {
    path.as_str().strip_prefix(ROOT).is_some_and(|rest| rest.starts_with('/'))
}

fn all(state: &State) -> View {
    let mut view = View { revision: state.revision(), ..View::default() };
    for service in children(state, ROOT) {
        look_up(state, &service, &mut view);
        for instance in children(state, service.as_str()) {
            look_up(state, &instance, &mut view);
        }
    }
    view
}

fn children(state: &State, directory: &str) -> Vec<Path> {
    let Ok(path) = Path::parse(directory) else { return Vec::new() };
    // All entries: DNS lists no names, and each instance is checked by itself.
    let Ok((entries, _)) = state.read_directory(&path, None, usize::MAX) else { return Vec::new() };
    entries.iter().filter_map(|entry| Path::parse(&format!("{directory}/{}", entry.name)).ok()).collect()
}

/// Updates the view with the node of this name in the state.
fn look_up(state: &State, path: &Path, view: &mut View) {
    match (path.depth(), path.parent()) {
        (SERVICE_DEPTH, _) => drop(service(state, path, view)),
        (INSTANCE_DEPTH, Some(directory)) => {
            let Some(service) = service(state, &directory, view) else { return };
            let id = path.name().strip_prefix(DRAINED).unwrap_or(path.name());
            match instance(state, &directory, id) {
                Some(instance) => drop(service.instances.insert(id.into(), Arc::new(instance))),
                None => drop(service.instances.remove(id)),
            }
        }
        _ => {}
    }
}

/// The service of a directory. It is in the view while the directory exists and everybody may read it.
/// Otherwise the answer *no data*, instead of *no such name*, would reveal that it exists.
fn service<'a>(state: &State, directory: &Path, view: &'a mut View) -> Option<&'a mut Service> {
    let stat = state.permissions_of_everybody().read(directory).and_then(|node| node.stat());
    if !stat.is_ok_and(|stat| stat.kind == NodeKind::Directory) {
        view.services.remove(directory.name());
        return None;
    }
    Some(Arc::make_mut(view.services.entry(directory.name().into()).or_default()))
}

/// `None` for a node that is not an instance, that not everybody may read, or whose address is a host name:
/// DNS answers with IP addresses.
fn instance(state: &State, directory: &Path, id: &str) -> Option<Instance> {
    let path = |prefix: &str| Path::parse(&format!("{directory}/{prefix}{id}")).ok();
    let file = state.permissions_of_everybody().read(&path("")?).and_then(|node| node.contents()).ok()?;
    let instance = dns_instance(&registry::Instance::decode(&file.contents).ok()?)?;
    let is_drained = path(DRAINED).is_some_and(|marker| state.node(&marker).is_some());
    Some(Instance { weight: if is_drained { 0 } else { instance.weight }, ..instance })
}

/// Converts a service registry instance for DNS. Returns `None` if its address is a host name.
pub fn dns_instance(registered: &registry::Instance) -> Option<Instance> {
    let address: IpAddr = registered.address.parse().ok()?;
    Some(Instance {
        addresses: vec![address],
        port: registered.port,
        weight: registered.weight.try_into().unwrap_or(u16::MAX),
        tags: registered.tags.iter().cloned().collect(),
        metadata: registered.metadata.clone(),
        healthy: registered.health.serves(),
    })
}
