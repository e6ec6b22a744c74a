//! Finds the route of a request (guarantee F-6).

use std::borrow::Cow;
use std::sync::Arc;

// Requests only look keys up, and so cannot provoke collisions.
use foldhash::HashMap;

use http::{HeaderMap, Method};

use crate::path::{folded, is_dots, is_plain, readings, segments};
use crate::route::{Backend, Route, Target};
use crate::rules::ErrorPages;

/// A valid set of routes. Their order does not matter: the most specific host wins, then an exact path, the longest prefix,
/// and the most specific condition.
#[derive(Clone, Debug, Default)]
pub struct Table {
    routes: Vec<Route>,
    hosts: Hosts,
    /// The routes by their paths in lower case. It is empty if no spelling could evade anything.
    caseless: Hosts,
    /// The table has one route, which gets all requests, however their paths are spelt.
    takes_all: bool,
    has_wildcards: bool,
    /// The TCP routes, by name.
    tcp: HashMap<Arc<str>, usize>,
    pub(crate) error_pages: Arc<ErrorPages>,
}

/// The routes by their host, without the star of a wildcard.
type Hosts = HashMap<Box<str>, Prefixes>;

/// The routes with one host and path, the most specific condition first.
type Place = Vec<usize>;

/// The routes of one host, as a tree of segments.
#[derive(Clone, Debug, Default)]
struct Prefixes {
    routes: Place,
    /// The routes for just this path, without and with a slash at its end.
    exact: [Place; 2],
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
    /// A server that ignores case or a final slash would serve what another route restricts.
    #[error(
        "the path differs from a restricted one only by its case or a final slash; spell it as that route does"
    )]
    Evasion,
}

/// A request, without its path.
struct Asking<'a> {
    host: &'a str,
    method: &'a Method,
    headers: &'a HeaderMap,
}

fn place_of<'a>(
    hosts: &'a mut Hosts,
    host: &str,
    route: &Route,
    spell: fn(Cow<'_, [u8]>) -> Cow<'_, [u8]>,
) -> &'a mut Place {
    let mut at = hosts.entry(host.trim_start_matches('*').into()).or_default();
    for (segment, _) in segments(&route.path) {
        at = at.below.entry(spell(segment).into()).or_default();
    }
    if route.is_exact { &mut at.exact[usize::from(route.path.ends_with('/'))] } else { &mut at.routes }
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

    /// Adds a route, or returns the line of the one that has its host, path and condition.
    pub(crate) fn add(&mut self, route: Route) -> Result<(), usize> {
        let index = self.routes.len();
        if route.is_tcp {
            self.tcp.insert(Arc::clone(&route.name), index);
        }
        for host in &route.hosts {
            self.has_wildcards |= host.starts_with('*');
            let place = place_of(&mut self.hosts, host, &route, |segment| segment);
            if place.contains(&index) {
                continue;
            }
            if let Some(other) =
                place.iter().map(|it| &self.routes[*it]).find(|it| it.condition.repeats(&route.condition))
            {
                return Err(other.line);
            }
            let at = place.partition_point(|it| self.routes[*it].condition.rank() <= route.condition.rank());
            place.insert(at, index);
        }
        self.routes.push(route);
        Ok(())
    }

    /// Prepares for [`Miss::Evasion`], after all routes were added.
    pub(crate) fn index_spellings(&mut self) {
        if self.routes.iter().any(|route| route.allow_http || route.is_restricted() && !route.path.is_empty())
        {
            for (index, route) in self.routes.iter().enumerate() {
                route
                    .hosts
                    .iter()
                    .for_each(|host| place_of(&mut self.caseless, host, route, folded).push(index));
            }
        }
    }

    /// The route of a GET without headers.
    ///
    /// # Errors
    /// As [`Table::find_request`].
    pub fn find<'a>(&self, host: &str, path: &'a str) -> Result<Found<'a>, Miss> {
        self.find_request(&Method::GET, host, path, &HeaderMap::new())
    }

    /// The route of a request. Its host has no port, and its path is as it was sent, without the query.
    ///
    /// # Errors
    /// If there is none, or if servers could disagree on where the path leads.
    pub fn find_request<'a>(
        &self,
        method: &Method,
        host: &str,
        path: &'a str,
        headers: &HeaderMap,
    ) -> Result<Found<'a>, Miss> {
        if self.takes_all {
            return Ok(Found { index: 0, rest: path });
        }
        if !path.starts_with('/') {
            return Err(Miss::NoRoute);
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        let has_capitals = host.bytes().any(|byte| byte.is_ascii_uppercase());
        let host = if has_capitals { Cow::Owned(host.to_ascii_lowercase()) } else { Cow::Borrowed(host) };
        let asking = &Asking { host: &host, method, headers };
        let slash = path.ends_with('/');
        let first_of = |(place, end): (&Place, usize)| Some((self.matching(place, asking).next()?, end));
        let found = self.longest(&self.hosts, asking, slash, || segments(path)).and_then(first_of);
        let index = found.map(|(index, _)| index);
        let is_evasion = if is_plain(path) {
            self.evades(index, asking, slash, || segments(path).map(|(segment, _)| segment))
        } else {
            let readings = readings(path);
            let has_dots = |reading: &Vec<Vec<u8>>| reading.iter().any(|segment| is_dots(segment));
            let [others @ .., literal] = &readings;
            if has_dots(literal) || others.iter().any(has_dots) && !self.has_no_way_out(&host) {
                return Err(Miss::Dots);
            }
            let index_of = |reading: &Vec<Vec<u8>>| {
                let place =
                    self.longest(&self.hosts, asking, slash, || reading.iter().map(|segment| (segment, 0)));
                place.and_then(first_of).map(|(index, _)| index)
            };
            if readings.iter().any(|reading| index_of(reading) != index) {
                return Err(Miss::Ambiguous);
            }
            readings.iter().any(|reading| self.evades(index, asking, slash, || reading.iter().map(Cow::from)))
        };
        match found {
            None => Err(Miss::NoRoute),
            Some(_) if is_evasion => Err(Miss::Evasion),
            Some((index, end)) => {
                Ok(Found { index, rest: if self.routes[index].is_exact { "" } else { &path[end..] } })
            }
        }
    }

    /// Whether a request would get a restricted route in place of the one that was `found`, if case and a final slash were
    /// ignored. A spelling that has a route of its own evades nothing.
    fn evades<'s, I: Iterator<Item = Cow<'s, [u8]>>>(
        &self,
        found: Option<usize>,
        asking: &Asking<'_>,
        slash: bool,
        segments: impl Fn() -> I,
    ) -> bool {
        let Some(index) =
            found.filter(|index| !self.caseless.is_empty() && !self.routes[*index].to.is_empty())
        else {
            return false;
        };
        let own = &self.routes[index];
        let others = |slash| {
            let place = self.longest(&self.caseless, asking, slash, || segments().map(|it| (folded(it), 0)));
            let elsewhere = place.filter(|(place, _)| !place.contains(&index));
            elsewhere
                .into_iter()
                .flat_map(|(place, _)| self.matching(place, asking))
                .map(|other| &self.routes[other])
        };
        let by_slash = others(!slash).filter(|other| other.is_exact && !own.is_exact);
        others(slash).chain(by_slash).any(|other| other.is_stricter_than(own))
    }

    fn matching(&self, place: &Place, asking: &Asking<'_>) -> impl Iterator<Item = usize> {
        place
            .iter()
            .copied()
            .filter(|index| self.routes[*index].condition.is_met(asking.method, asking.headers))
    }

    /// The routes that may apply to a host, the most specific first.
    fn candidates<'a>(&self, hosts: &'a Hosts, host: &str) -> impl Iterator<Item = &'a Prefixes> {
        let searched = if self.has_wildcards { host } else { "" };
        let wildcards =
            (0..).zip(searched.bytes()).filter(|(_, byte)| *byte == b'.').map(|(at, _)| &host[at..]);
        [host].into_iter().chain(wildcards).chain([""]).filter_map(|candidate| hosts.get(candidate))
    }

    /// Whether one route has all requests of a host, and passes their paths on as they are.
    fn has_no_way_out(&self, host: &str) -> bool {
        let takes_all = |route: &Route| route.new_prefix.is_empty() && route.condition.is_empty();
        self.candidates(&self.hosts, host).next().is_some_and(|it| {
            it.below.is_empty()
                && it.exact.iter().all(Vec::is_empty)
                && matches!(it.routes[..], [only] if takes_all(&self.routes[only]))
        })
    }

    /// The most specific place with a matching route, and where its prefix ends. `slash` says whether the path ends with one.
    fn longest<'a, S: AsRef<[u8]>, I: Iterator<Item = (S, usize)>>(
        &self,
        hosts: &'a Hosts,
        asking: &Asking<'_>,
        slash: bool,
        segments: impl Fn() -> I,
    ) -> Option<(&'a Place, usize)> {
        let if_matching = |place: &'a Place, end| self.matching(place, asking).next().map(|_| (place, end));
        self.candidates(hosts, asking.host).find_map(|mut at| {
            let mut found = if_matching(&at.routes, 0);
            let mut exact = &at.exact[0];
            for (segment, end) in segments() {
                let Some(below) = at.below.get(segment.as_ref()) else { return found };
                at = below;
                found = if_matching(&at.routes, end).or(found);
                exact = &at.exact[usize::from(slash)];
            }
            if_matching(exact, 0).or(found)
        })
    }
}
