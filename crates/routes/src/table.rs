//! Finds the route of a request (guarantee F-6).

use std::borrow::Cow;
use std::sync::Arc;

// Requests only look keys up, and so cannot provoke collisions.
use foldhash::HashMap;

use crate::path::{is_dots, is_plain, readings, segments};
use crate::route::{Backend, Route, Target};
use crate::rules::ErrorPages;

/// A valid set of routes. Their order does not matter: the most specific host wins, then an exact path, and then the longest
/// prefix.
#[derive(Clone, Debug, Default)]
pub struct Table {
    routes: Vec<Route>,
    /// By the host of the routes, without the star of a wildcard.
    hosts: HashMap<Box<str>, Prefixes>,
    /// The table has one route, which gets all requests, however their paths are spelt.
    takes_all: bool,
    has_wildcards: bool,
    /// The TCP routes, by name.
    tcp: HashMap<Arc<str>, usize>,
    pub(crate) error_pages: Arc<ErrorPages>,
}

/// The routes of one host, as a tree of segments.
#[derive(Clone, Debug, Default)]
struct Prefixes {
    route: Option<usize>,
    /// The routes for just this path, without and with a slash at its end.
    exact: [Option<usize>; 2],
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
        let route = Route { to: vec![Target { backend, weight: 1, tls: None }], ..Route::default() };
        Table { routes: vec![route], takes_all: true, ..Table::default() }
    }

    /// The routes, in the order of the file.
    pub fn routes(&self) -> &[Route] {
        &self.routes
    }

    /// The backends of all targets, with repetitions.
    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        let targets = self
            .routes
            .iter()
            .flat_map(|route| route.to.iter().chain(route.forward_auth.iter().map(|it| &it.target)));
        targets.map(|target| &target.backend)
    }

    /// The index of the TCP route with this name.
    pub fn find_tcp(&self, name: &str) -> Option<usize> {
        self.tcp.get(name).copied()
    }

    /// Whether some route has exactly this host, which is in lower case.
    pub fn has_host(&self, host: &str) -> bool {
        !host.is_empty() && !host.starts_with('.') && self.hosts.contains_key(host)
    }

    /// The error pages for a request without a route.
    pub fn error_pages(&self) -> &Arc<ErrorPages> {
        &self.error_pages
    }

    /// Adds a route, or returns the line of the one that has its host and prefix.
    pub(crate) fn add(&mut self, route: Route) -> Result<(), usize> {
        let index = self.routes.len();
        if route.is_tcp {
            self.tcp.insert(Arc::clone(&route.name), index);
        }
        for host in &route.hosts {
            self.has_wildcards |= host.starts_with('*');
            let mut at = self.hosts.entry(host.trim_start_matches('*').into()).or_default();
            for (segment, _) in segments(&route.path) {
                at = at.below.entry(segment.into()).or_default();
            }
            let place = if route.is_exact {
                &mut at.exact[usize::from(route.path.ends_with('/'))]
            } else {
                &mut at.route
            };
            if let Some(other) = place.replace(index).filter(|other| *other != index) {
                return Err(self.routes[other].line);
            }
        }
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
        let found = self.longest(&host, path, || segments(path));
        if !is_plain(path) {
            let readings = readings(path);
            let has_dots = |reading: &Vec<Vec<u8>>| reading.iter().any(|segment| is_dots(segment));
            let [others @ .., literal] = &readings;
            if has_dots(literal) || others.iter().any(has_dots) && !self.has_no_way_out(&host) {
                return Err(Miss::Dots);
            }
            let index_of = |reading: &Vec<Vec<u8>>| {
                self.longest(&host, path, || reading.iter().map(|segment| (segment, 0)))
                    .map(|(index, _)| index)
            };
            if readings.iter().any(|reading| index_of(reading) != found.map(|(index, _)| index)) {
                return Err(Miss::Ambiguous);
            }
        }
        found.map(|(index, end)| Found { index, rest: &path[end..] }).ok_or(Miss::NoRoute)
    }

    /// The routes that may apply to a host, the most specific first.
    fn candidates<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Prefixes> {
        let searched = if self.has_wildcards { host } else { "" };
        let wildcards =
            (0..).zip(searched.bytes()).filter(|(_, byte)| *byte == b'.').map(|(at, _)| &host[at..]);
        [host].into_iter().chain(wildcards).chain([""]).filter_map(|candidate| self.hosts.get(candidate))
    }

    /// Whether one route has all paths of a host, and passes them on as they are.
    fn has_no_way_out(&self, host: &str) -> bool {
        let only = self.candidates(host).next().filter(|it| it.below.is_empty() && it.exact == [None; 2]);
        only.and_then(|it| it.route).is_some_and(|index| self.routes[index].new_prefix.is_empty())
    }

    /// The index of the route, and where its prefix ends.
    fn longest<S: AsRef<[u8]>, I: Iterator<Item = (S, usize)>>(
        &self,
        host: &str,
        path: &str,
        segments: impl Fn() -> I,
    ) -> Option<(usize, usize)> {
        self.candidates(host).find_map(|mut at| {
            let (mut found, mut ends_with_slash) = (at.route.map(|index| (index, 0)), false);
            for (segment, end) in segments() {
                let Some(below) = at.below.get(segment.as_ref()) else { return found };
                (at, found) = (below, below.route.map(|index| (index, end)).or(found));
                ends_with_slash = path.ends_with('/');
            }
            at.exact[usize::from(ends_with_slash)].map(|index| (index, path.len())).or(found)
        })
    }
}
