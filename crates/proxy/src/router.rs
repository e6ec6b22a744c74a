//! The routes in use, each with the directories of its targets (guarantee F-5).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwap;
use bramah_routes::{Backend, Miss, Route, Table};

use crate::catalog::Catalog;
use crate::metrics::{RouteCounts, RouteFigures};
use crate::settings::{HashBy, PolicyKind, Times};
use crate::shared::Shared;
use crate::upstream::directory::Directory;

/// 2⁶⁴ divided by the golden ratio. Its multiples spread evenly, so that even a few requests have the targets' shares.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// A route, with the proxy's settings where it has none.
#[derive(Debug)]
pub(crate) struct ActiveRoute {
    pub(crate) written: Route,
    pub(crate) targets: Vec<(u32, Arc<Directory>)>,
    pub(crate) hash_by: Option<HashBy>,
    pub(crate) affinity_cookie: Option<Arc<str>>,
    pub(crate) times: Times,
    /// They outlast a change of the table. The only route of a proxy without a table has none.
    pub(crate) counts: Option<Arc<RouteCounts>>,
    turns: AtomicU64,
}

impl ActiveRoute {
    /// The target for a request. One without a healthy instance leaves its share to the others.
    pub(crate) fn choose(&self, key: Option<u64>) -> Option<&Arc<Directory>> {
        if let [(_, only)] = &self.targets[..] {
            return Some(only);
        }
        let weighted = || self.targets.iter().filter(|(weight, _)| *weight > 0);
        let any_serves = weighted().any(|(_, directory)| directory.serves());
        let candidates = || weighted().filter(|(_, directory)| !any_serves || directory.serves());
        let total: u64 = candidates().map(|(weight, _)| u64::from(*weight)).sum();
        let fraction = key.unwrap_or_else(|| self.turns.fetch_add(1, Relaxed)).wrapping_mul(GOLDEN) >> 32;
        let (point, mut passed) = ((fraction * total) >> 32, 0);
        let chosen = candidates().find(|(weight, _)| {
            passed += u64::from(*weight);
            point < passed
        });
        chosen.or(weighted().next()).map(|(_, directory)| directory)
    }
}

/// Routes with the same backend and policy share a directory, which keeps its connections when the table changes.
type Directories = HashMap<(Backend, Option<&'static str>), Arc<Directory>>;

#[derive(Debug, Default)]
struct Routes {
    table: Arc<Table>,
    active: Vec<Arc<ActiveRoute>>,
    directories: Directories,
}

#[derive(Debug)]
pub(crate) struct Router {
    shared: Arc<Shared>,
    routes: ArcSwap<Routes>,
    /// The ejections of the directories that are gone.
    past_ejections: AtomicU64,
}

impl Router {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Router { shared, routes: ArcSwap::default(), past_ejections: AtomicU64::new(0) }
    }

    /// The route of a request, and what follows its prefix in the path.
    pub(crate) fn find<'a>(&self, host: &str, path: &'a str) -> Result<(Arc<ActiveRoute>, &'a str), Miss> {
        let routes = self.routes.load();
        routes.table.find(host, path).map(|found| (Arc::clone(&routes.active[found.index]), found.rest))
    }

    /// The directory of a proxy without a table, which stays the same.
    pub(crate) fn only(&self) -> Option<Arc<Directory>> {
        let routes = self.routes.load();
        routes.active.first().filter(|route| route.counts.is_none())?.choose(None).cloned()
    }

    /// Takes over a catalog. This may take long, and only one thread calls it.
    pub(crate) fn update(&self, catalog: &Catalog) {
        let before = self.routes.load_full();
        let is_same = Arc::ptr_eq(&before.table, &catalog.table);
        let after =
            if is_same { Arc::clone(&before) } else { Arc::new(self.routes_of(&catalog.table, &before)) };
        for ((backend, _), directory) in &after.directories {
            catalog.lists.get(backend).into_iter().for_each(|listed| directory.update(listed));
        }
        if !is_same {
            self.routes.store(Arc::clone(&after));
            // Requests that have matched an old route keep its directories, so these stay usable.
            for (_, gone) in before.directories.iter().filter(|(key, _)| !after.directories.contains_key(key))
            {
                self.past_ejections.fetch_add(gone.ejections(), Relaxed);
                gone.endpoints().values().for_each(|endpoint| endpoint.retire());
            }
        }
    }

    fn routes_of(&self, table: &Arc<Table>, before: &Routes) -> Routes {
        let (settings, mut directories) = (&self.shared.settings, Directories::new());
        let counts: HashMap<_, _> =
            before.active.iter().map(|route| (&route.written.name, &route.counts)).collect();
        let active = table.routes().iter().map(|route| {
            let targets = route.to.iter().map(|target| {
                let directory =
                    directories.entry((target.backend.clone(), route.policy)).or_insert_with_key(|key| {
                        before
                            .directories
                            .get(key)
                            .cloned()
                            .unwrap_or_else(|| self.new_directory(route, &target.backend))
                    });
                (target.weight, Arc::clone(directory))
            });
            let known = counts.get(&route.name).copied().cloned().flatten();
            Arc::new(ActiveRoute {
                targets: targets.collect(),
                hash_by: route
                    .hash_by
                    .clone()
                    .map(HashBy::from)
                    .or(settings.hash_by.clone().filter(|_| route.policy.is_none())),
                affinity_cookie: route.affinity_cookie.clone().or(self
                    .shared
                    .options
                    .affinity_cookie
                    .clone()),
                times: Times {
                    request: route.timeout.unwrap_or(settings.times.request),
                    each_try: route.try_timeout.or(settings.times.each_try),
                    stream_idle: route.stream_timeout.unwrap_or(settings.times.stream_idle),
                    ..settings.times
                },
                counts: (!route.name.is_empty()).then(|| known.unwrap_or_default()),
                written: route.clone(),
                turns: AtomicU64::new(0),
            })
        });
        Routes { table: Arc::clone(table), active: active.collect(), directories }
    }

    fn new_directory(&self, route: &Route, backend: &Backend) -> Arc<Directory> {
        let name = match route.policy {
            _ if route.name.is_empty() => String::new(),
            Some(policy) => format!("{backend} by {policy}"),
            None => backend.to_string(),
        };
        let policy = route.policy.and_then(PolicyKind::named).unwrap_or(self.shared.settings.policy);
        Arc::new(Directory::new(name, policy, &self.shared))
    }

    pub(crate) fn for_each_directory(&self, visit: impl FnMut(&Arc<Directory>)) {
        self.routes.load_full().directories.values().for_each(visit);
    }

    pub(crate) fn past_ejections(&self) -> u64 {
        self.past_ejections.load(Relaxed)
    }

    /// The routes that have had a request.
    pub(crate) fn figures(&self) -> Vec<RouteFigures> {
        let routes = self.routes.load_full();
        routes.active.iter().filter_map(|route| route.counts.as_ref()?.figures(&route.written.name)).collect()
    }

    /// Whether some route has an instance, or none needs one.
    pub(crate) fn is_useful(&self) -> bool {
        let directories = &self.routes.load().directories;
        directories.is_empty() || directories.values().any(|directory| directory.choices() > 0)
    }
}
