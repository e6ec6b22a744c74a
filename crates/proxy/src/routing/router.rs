//! The routes in use, each with the directories of its targets (guarantee F-5).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwap;
use bramah_routes::{Backend, ErrorPages, FailureStatuses, Miss, Route, Table, Target, TargetTls};
use http::{HeaderMap, Method};

use crate::metrics::RouteFigures;
use crate::routing::active_route::ActiveRoute;
use crate::routing::catalog::Catalog;
use crate::routing::rate_limit::Limiter;
use crate::settings::{HashBy, PolicyKind, Times};
use crate::shared::Shared;
use crate::upstream::directory::Directory;
use crate::upstream::endpoint::Treatment;

/// Targets that agree in this share a directory, which keeps its connections when the table changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct DirectoryKey {
    backend: Backend,
    policy: Option<&'static str>,
    close_on_down: Option<bool>,
    tls: Option<Arc<TargetTls>>,
}

impl DirectoryKey {
    /// For logs and metrics.
    fn name(&self) -> String {
        let policy = self.policy.map(|policy| format!(" by {policy}"));
        let closing = self.close_on_down.map(|closes| format!(" with close_on_down = {closes}"));
        let tls = self.tls.as_ref().map(|tls| match &tls.name {
            Some(name) => format!(" over TLS as {name}"),
            None => if tls.is_on { " over TLS" } else { " without TLS" }.to_owned(),
        });
        [Some(self.backend.to_string()), policy, closing, tls].into_iter().flatten().collect()
    }
}

type Directories = HashMap<DirectoryKey, Arc<Directory>>;

#[derive(Debug, Default)]
struct Routes {
    table: Arc<Table>,
    active: Vec<Arc<ActiveRoute>>,
    directories: Directories,
    /// Kept apart, so that the maintenance need not visit every route.
    limiters: Vec<Arc<Limiter>>,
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
    pub(crate) fn find<'a>(
        &self,
        method: &Method,
        host: &str,
        path: &'a str,
        headers: &HeaderMap,
    ) -> Result<(Arc<ActiveRoute>, &'a str), Miss> {
        let routes = self.routes.load();
        routes
            .table
            .find_request(method, host, path, headers)
            .map(|found| (Arc::clone(&routes.active[found.index]), found.rest))
    }

    /// The route of a proxy without a table, which stays the same.
    pub(crate) fn only(&self) -> Option<Arc<ActiveRoute>> {
        self.routes.load().active.first().filter(|route| route.counts.is_none()).cloned()
    }

    pub(crate) fn find_tcp(&self, name: &str) -> Option<Arc<ActiveRoute>> {
        let routes = self.routes.load();
        routes.table.find_tcp(name).map(|index| Arc::clone(&routes.active[index]))
    }

    /// The error pages for a request without a route.
    pub(crate) fn error_pages(&self) -> Arc<ErrorPages> {
        Arc::clone(self.routes.load().table.error_pages())
    }

    /// Takes over a catalog. This may take long, and only one thread calls it.
    pub(crate) fn update(&self, catalog: &Catalog) {
        let before = self.routes.load_full();
        let is_same = Arc::ptr_eq(&before.table, &catalog.table);
        let after =
            if is_same { Arc::clone(&before) } else { Arc::new(self.routes_of(&catalog.table, &before)) };
        for (DirectoryKey { backend, .. }, directory) in &after.directories {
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
        let mut directories = Directories::new();
        let earlier: HashMap<_, _> =
            before.active.iter().map(|route| (&route.written.name, &**route)).collect();
        let mut directory = |route: &Route, target: &Target| {
            let key = DirectoryKey {
                backend: target.backend.clone(),
                policy: route.policy,
                close_on_down: route.close_on_down,
                tls: target.tls.clone(),
            };
            let known = |key: &DirectoryKey| {
                before.directories.get(key).cloned().unwrap_or_else(|| self.new_directory(route, key))
            };
            Arc::clone(directories.entry(key).or_insert_with_key(known))
        };
        // One user's errors must not move the others. Routes share their instances, so this holds for all routes of a backend.
        let Shared { settings, options, .. } = &*self.shared;
        let binds = |route: &&Route| {
            let has_key = route.hash_by.is_some() || settings.hash_by.is_some() && settings.policy.hashes();
            has_key
                || route.affinity_cookie.is_some()
                || options.affinity_cookie.is_some()
                || route.to.len() > 1
        };
        let bound: HashSet<_> =
            table.routes().iter().filter(binds).flat_map(|route| &route.to).map(|it| &it.backend).collect();
        let active = table.routes().iter().map(|route| {
            let mut route = route.clone();
            if options.failure_statuses.is_none()
                && route.to.iter().any(|target| bound.contains(&target.backend))
            {
                route.failure_statuses.get_or_insert(FailureStatuses::UNAVAILABLE);
            }
            let approver = route.forward_auth.as_ref().map(|auth| {
                let mut own = Route::default();
                (own.name, own.to) = (Arc::clone(&route.name), vec![auth.target.clone()]);
                Box::new(self.activate(own, None, &mut directory))
            });
            let earlier = earlier.get(&route.name).copied();
            Arc::new(ActiveRoute { approver, ..self.activate(route, earlier, &mut directory) })
        });
        let active: Vec<_> = active.collect();
        let limiters = active.iter().filter_map(|route| route.limiter.clone()).collect();
        Routes { table: Arc::clone(table), active, directories, limiters }
    }

    /// Its counters and limits continue those of the `earlier` route with its name.
    fn activate(
        &self,
        route: Route,
        earlier: Option<&ActiveRoute>,
        directory: &mut impl FnMut(&Route, &Target) -> Arc<Directory>,
    ) -> ActiveRoute {
        let Shared { settings, options, .. } = &*self.shared;
        let limiter = |limit| {
            let same = earlier.and_then(|it| it.limiter.clone()).filter(|it| it.limit == limit);
            same.unwrap_or_else(|| Arc::new(Limiter::new(limit)))
        };
        ActiveRoute {
            targets: route.to.iter().map(|target| (target.weight, directory(&route, target))).collect(),
            hash_by: route
                .hash_by
                .clone()
                .map(HashBy::from)
                .or(settings.hash_by.clone().filter(|_| route.policy.is_none())),
            affinity_cookie: route.affinity_cookie.clone().or(options.affinity_cookie.clone()),
            times: Times {
                request: route.timeout.unwrap_or(settings.times.request),
                each_try: route.try_timeout.or(settings.times.each_try),
                stream_idle: route.stream_timeout.unwrap_or(settings.times.stream_idle),
                ..settings.times
            },
            counts: (!route.name.is_empty())
                .then(|| earlier.and_then(|it| it.counts.clone()).unwrap_or_default()),
            failure_statuses: route
                .failure_statuses
                .or(options.failure_statuses)
                .unwrap_or(FailureStatuses::ERRORS),
            has_placeholders: route.has_placeholders(),
            limiter: route.rate_limit.map(limiter),
            approver: None,
            turns: AtomicU64::new(0),
            written: route,
        }
    }

    fn new_directory(&self, route: &Route, key: &DirectoryKey) -> Arc<Directory> {
        let name = if route.name.is_empty() { String::new() } else { key.name() };
        let policy = route.policy.and_then(PolicyKind::named).unwrap_or(self.shared.settings.policy);
        let treatment = Treatment {
            security: self.shared.tls.for_target(key.tls.as_ref()),
            closes_on_down: key.close_on_down.unwrap_or(self.shared.options.close_on_down),
        };
        Arc::new(Directory::new(name, policy, treatment, &self.shared))
    }

    /// Does what depends on time.
    pub(crate) fn maintain(&self) {
        let routes = self.routes.load_full();
        routes.directories.values().for_each(|directory| directory.maintain());
        routes.limiters.iter().for_each(|limiter| limiter.maintain(self.shared.clock.now()));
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
