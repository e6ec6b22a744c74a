//! The route tables of proxies.

use bramah_machine::{NodeKind, Path, Permissions, State};
use bramah_routes::internal::{Record, Summary, certificates_of, is_record};
use bramah_routes::{Backend, DIRECTORY, Table, from_stored};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::services::{children, instances};
use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::route::{Empty, Route};

/// How many routes an answer has.
const SHOWN: usize = 200;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/routes", list).named("list_route_tables", "List the route tables"),
        Route::new("GET /v1/routes/{table}", show)
            .named("show_route_table", "List the routes of a table, with their instances"),
    ]
}

#[derive(Serialize, JsonSchema)]
struct RouteTables {
    tables: Vec<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct RouteOptions {
    /// Only routes whose name, host, path or target contains this text.
    filter: String,
}

#[derive(Default, Serialize, JsonSchema)]
struct RouteTable {
    /// Why the table is invalid, so that proxies keep their previous one.
    error: Option<String>,
    /// How many routes pass the filter.
    count: usize,
    /// The first 200 of them.
    routes: Vec<ShownRoute>,
    /// The first 200 certificates whose name passes the filter and that the caller may read. Those with a problem come first.
    certificates: Vec<ShownCertificate>,
}

#[derive(Serialize, JsonSchema)]
struct ShownCertificate {
    name: String,
    /// `valid`, `expiring` or `expired`; or, before the first certificate, `ordering` or `failing`.
    state: String,
    /// The directory of its authority; null if it was stored by hand.
    authority: Option<String>,
    /// In seconds since 1970.
    expires: Option<u64>,
    /// The same; null if it was stored by hand.
    next_order: Option<u64>,
    /// The last error since it was issued.
    error: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct ShownRoute {
    name: String,
    /// Empty for all hosts.
    host: String,
    /// All its hosts. A TCP route has none.
    hosts: Vec<String>,
    path: String,
    /// Whether it matches only this path.
    exact: bool,
    /// The methods and the names of the headers that it matches; empty for all requests.
    condition: String,
    redirect: Option<String>,
    /// The keys by which it may refuse a client, such as `allow` or `basic_auth`.
    guards: Vec<String>,
    /// The status of its fixed response.
    respond: Option<u16>,
    to: Vec<ShownTarget>,
}

#[derive(Serialize, JsonSchema)]
struct ShownTarget {
    description: String,
    service: Option<String>,
    weight: u32,
    /// The addresses of the instances that are neither critical nor drained.
    serving: Vec<String>,
}

async fn list(call: Call, _: Empty, (): ()) -> Result<RouteTables> {
    let reading = call.read_many(|call, state| {
        Ok(RouteTables { tables: children(&state.permissions(call.principal()), DIRECTORY, NodeKind::File)? })
    });
    reading.await
}

async fn show(call: Call, RouteOptions { filter }: RouteOptions, (): ()) -> Result<RouteTable> {
    let reading = call.read_many(move |call, state| {
        let permissions = state.permissions(call.principal());
        let path = Path::parse(&format!("{DIRECTORY}{}", call.path)).map_err(Problem::invalid)?;
        let table = match from_stored(&permissions.read(&path)?.contents()?.contents)
            .and_then(|text| Table::parse(&text))
        {
            Ok(table) => table,
            Err(error) => return Ok(RouteTable { error: Some(error.to_string()), ..RouteTable::default() }),
        };
        let passes = |route: &&bramah_routes::Route| {
            route
                .hosts
                .iter()
                .map(|host| &**host)
                .chain([&*route.name, &route.path])
                .any(|text| text.contains(&filter))
                || route.to.iter().any(|target| target.backend.to_string().contains(&filter))
        };
        let target = |bramah_routes::Target { backend, weight, .. }: &bramah_routes::Target| ShownTarget {
            description: backend.to_string(),
            service: if let Backend::Service { service, .. } = backend {
                Some(service.clone())
            } else {
                None
            },
            weight: *weight,
            serving: serving(state, &permissions, backend).unwrap_or_default(),
        };
        let shown = |route: &bramah_routes::Route| ShownRoute {
            name: route.name.to_string(),
            host: route.host.clone(),
            hosts: route.hosts.clone(),
            path: route.path.clone(),
            exact: route.is_exact,
            condition: route.condition.to_string(),
            guards: route.guards().into_iter().map(str::to_owned).collect(),
            respond: route.respond.as_ref().map(|page| page.status.as_u16()),
            redirect: route.redirect.as_ref().map(|redirect| redirect.template.clone()),
            to: route.to.iter().map(target).collect(),
        };
        let routes = table.routes().iter().filter(passes);
        Ok(RouteTable {
            error: None,
            count: routes.clone().count(),
            routes: routes.take(SHOWN).map(shown).collect(),
            certificates: certificates(&permissions, &call.path[1..], &filter),
        })
    });
    reading.await
}

fn certificates(permissions: &Permissions<'_>, table: &str, filter: &str) -> Vec<ShownCertificate> {
    let directory = certificates_of(table);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let read = |file: String| {
        let contents = permissions
            .read(&Path::parse(&format!("{directory}/{file}")).ok()?)
            .ok()?
            .contents()
            .ok()?
            .contents;
        let Summary { name, state, authority, expires, next_order, error, .. } =
            Record::decode(&contents).ok()?.summary(&file, now)?;
        Some(ShownCertificate { name, state: state.to_owned(), authority, expires, next_order, error })
    };
    let files = children(permissions, &directory, NodeKind::File).unwrap_or_default();
    let mut all = Vec::from_iter(
        files.into_iter().filter(|file| is_record(file) && file.contains(filter)).filter_map(read),
    );
    all.sort_by_key(|it| it.state == "valid" && it.error.is_none());
    all.truncate(SHOWN);
    all
}

fn serving(state: &State, permissions: &Permissions<'_>, backend: &Backend) -> Option<Vec<String>> {
    match backend {
        Backend::Service { service, tag } => {
            let all = instances(permissions, service).ok()?.into_iter().map(|one| one.instance);
            let chosen = all.filter(|one| tag.as_ref().is_none_or(|tag| one.tags.contains(tag)));
            Some(
                chosen
                    .filter(|one| one.health.serves() && one.weight > 0)
                    .map(|one| one.authority())
                    .collect(),
            )
        }
        Backend::Leader(path) => {
            let path = Path::parse(path).ok()?;
            let file = permissions.read(&path).ok()?.contents().ok()?;
            let (term, value) = bramah_wire::election::parse(&file.contents)?;
            let is_held = term == file.stat.lock_generation && state.lock(&path)?.holders().next().is_some();
            is_held.then(|| vec![String::from_utf8_lossy(&value).into_owned()])
        }
        Backend::Address(address) => Some(vec![address.clone()]),
    }
}
