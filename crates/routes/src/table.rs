//! Finds the route of a request (guarantee F-6).

use std::borrow::Cow;

// Requests only look keys up, and so cannot provoke collisions.
use foldhash::HashMap;

use crate::path::{is_dots, is_plain, readings, segments};
use crate::route::{Backend, Route, Target};

/// A valid set of routes. Their order does not matter: the most specific host wins, and then the longest prefix.
#[derive(Clone, Debug, Default)]
pub struct Table {
    routes: Vec<Route>,
    /// By the host of the routes, without the star of a wildcard.
    hosts: HashMap<Box<str>, Prefixes>,
    /// The table has one route, which gets all requests, however their paths are spelt.
    takes_all: bool,
}

/// The routes of one host, as a tree of segments.
#[derive(Clone, Debug, Default)]
struct Prefixes {
    route: Option<usize>,
    below: HashMap<Box<[u8]>, Prefixes>,
}

/// The route of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Found<'a> {
    /// Its index in [`Table::routes`].
    pub index: usize,
    /// What follows the prefix in the path. It is empty, or begins with a slash.
    pub rest: &'a str,
}

/// Why a request has no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Miss {
    /// None matches.
    #[error("no route matches this host and path")]
    NoRoute,
    /// The path could lead out of its prefix.
    #[error("the path has a segment . or ..; resolve it before you send the request")]
    Dots,
    /// The route depends on how a server reads the path.
    #[error("the path matches another route if %2F, \\ or ; separates its segments; send it without them")]
    Ambiguous,
}

impl Table {
    /// A table that sends all requests to one backend.
    pub fn single(backend: Backend) -> Table {
        let route = Route { to: vec![Target { backend, weight: 1 }], ..Route::default() };
        Table { routes: vec![route], hosts: HashMap::default(), takes_all: true }
    }

    /// The routes, in the order of the file.
    pub fn routes(&self) -> &[Route] {
        &self.routes
    }

    /// The backends of all targets, with repetitions.
    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.routes.iter().flat_map(|route| &route.to).map(|target| &target.backend)
    }

    /// Adds a route, or returns the line of the one that has its host and prefix.
    pub(crate) fn add(&mut self, route: Route) -> Result<(), usize> {
        let mut at = self.hosts.entry(route.host.trim_start_matches('*').into()).or_default();
        for (segment, _) in segments(&route.path) {
            at = at.below.entry(segment.into()).or_default();
        }
        if let Some(other) = at.route {
            return Err(self.routes[other].line);
        }
        at.route = Some(self.routes.len());
        self.routes.push(route);
        Ok(())
    }

    /// The route for a host, without its port, and a path as it was sent, without its query.
    ///
    /// # Errors
    /// If there is none, or if servers could disagree on where the path leads.
    pub fn find<'a>(&self, host: &str, path: &'a str) -> Result<Found<'a>, Miss> {
        if self.takes_all {
            return Ok(Found { index: 0, rest: path });
        }
        if !path.starts_with('/') {
            return Err(Miss::NoRoute);
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        let has_capitals = host.bytes().any(|byte| byte.is_ascii_uppercase());
        let host = if has_capitals { Cow::Owned(host.to_ascii_lowercase()) } else { Cow::Borrowed(host) };
        let found = self.longest(&host, || segments(path));
        if !is_plain(path) {
            let readings = readings(path);
            if readings.iter().flatten().any(|segment| is_dots(segment)) {
                return Err(Miss::Dots);
            }
            let index_of = |reading: &Vec<Vec<u8>>| {
                self.longest(&host, || reading.iter().map(|segment| (segment, 0))).map(|(index, _)| index)
            };
            if readings.iter().any(|reading| index_of(reading) != found.map(|(index, _)| index)) {
                return Err(Miss::Ambiguous);
            }
        }
        found.map(|(index, end)| Found { index, rest: &path[end..] }).ok_or(Miss::NoRoute)
    }

    /// The index of the route, and where its prefix ends.
    fn longest<S: AsRef<[u8]>, I: Iterator<Item = (S, usize)>>(
        &self,
        host: &str,
        segments: impl Fn() -> I,
    ) -> Option<(usize, usize)> {
        let wildcards = host.match_indices('.').map(|(at, _)| &host[at..]);
        let candidates = [host].into_iter().chain(wildcards).chain([""]);
        candidates.filter_map(|candidate| self.hosts.get(candidate)).find_map(|mut at| {
            let mut found = at.route.map(|index| (index, 0));
            for (segment, end) in segments() {
                let Some(below) = at.below.get(segment.as_ref()) else { break };
                (at, found) = (below, below.route.map(|index| (index, end)).or(found));
            }
            found
        })
    }
}
