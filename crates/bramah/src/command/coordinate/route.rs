//! `bramah route`: stores and examines the route tables of proxies.

use std::collections::BTreeSet;
use std::path::Path;

use bramah_client::discovery::{Health, Snapshot};
use bramah_client::{Client, Error};
use bramah_proxy::routes::{Backend, DIRECTORY, MAX_TEXT_BYTES, Table, TableError, from_stored, to_stored};
use http::{HeaderMap, Method};
use serde_json::{Value, json};

use super::route_certificates;
use crate::cli::{RouteCommand, Shared};
use crate::command::helpers::connect::with_client;
use crate::input;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// How many backends without instances `apply` names.
const NAMED: usize = 10;
const DRAINED: &str = "drained";

/// Runs the command.
pub async fn run(shared: &Shared, command: RouteCommand) -> Result<(), Failure> {
    let (text, value) = match command {
        RouteCommand::Apply { table, file, dry_run } => {
            let (parsed, contents) = read(&file)?;
            let count = parsed.routes().len();
            if dry_run {
                (
                    format!("{} is valid, with {}", file.display(), with_noun(count as u64, "route")),
                    json!({ "routes": count }),
                )
            } else {
                with_client(shared, async |client| apply(client, &table, &parsed, contents).await).await?
            }
        }
        RouteCommand::Explain { table, url, method, header } => {
            let headers = HeaderMap::from_iter(header);
            with_client(shared, async |client| explain(client, &table, &method, &url, &headers).await).await?
        }
        RouteCommand::List => {
            let names: Vec<String> = with_client(shared, async |client| match client.list(DIRECTORY).await {
                Err(Error::NotFound { .. }) => Ok(Vec::new()),
                listed => Ok(listed?.into_iter().map(|entry| entry.name).collect()),
            })
            .await?;
            (
                if names.is_empty() { "no route tables".to_owned() } else { names.join("\n") },
                json!({ "tables": names }),
            )
        }
        RouteCommand::Show { table } => {
            let text = with_client(shared, async |client| text_of(client, &table).await).await?;
            (text.trim_end().to_owned(), json!({ "table": table, "text": text }))
        }
        RouteCommand::Cert(command) => {
            with_client(shared, async |client| route_certificates::run(client, command).await).await?
        }
        RouteCommand::Remove { table } => {
            with_client(shared, async |client| Ok(client.delete(format!("{DIRECTORY}/{table}")).await?))
                .await?;
            (
                format!("removed the table {table}; running proxies keep its routes"),
                json!({ "removed": table }),
            )
        }
    };
    Printer { json: shared.is_json() }.answer(text, value)
}

/// A table, and the contents of its file in the cell.
fn read(file: &Path) -> Result<(Table, Vec<u8>), Failure> {
    let wrong = |problem: String| Failure::usage(format!("{}: {problem}", file.display()));
    // UTF-16 takes twice the room.
    let limit = 2 * MAX_TEXT_BYTES as u64;
    let bytes = match file == Path::new("-") {
        true => input::read_at_most(std::io::stdin(), limit),
        false => std::fs::File::open(file).and_then(|file| input::read_at_most(file, limit)),
    };
    let bytes = bytes.map_err(|error| wrong(error.to_string()))?;
    let bytes =
        bytes.ok_or_else(|| wrong(format!("a table can have at most {} MiB", MAX_TEXT_BYTES >> 20)))?;
    let text = input::text(&bytes).map_err(wrong)?;
    let explained = |error: TableError| {
        let unusual = error.line.and_then(|line| Some((line, input::not_toml(text.lines().nth(line - 1)?)?)));
        wrong(unusual.map_or_else(|| error.to_string(), |(line, problem)| format!("line {line}: {problem}")))
    };
    let review = Table::review(&text).map_err(explained)?;
    review.warnings.iter().for_each(|warning| eprintln!("warning: {}: {warning}", file.display()));
    if let Some(release) = review.too_new_for {
        eprintln!("note: proxies of release {release} do not understand this table, so upgrade those first");
    }
    Ok((review.table, to_stored(&text).map_err(explained)?))
}

async fn apply(
    client: &Client,
    name: &str,
    table: &Table,
    contents: Vec<u8>,
) -> Result<(String, Value), Failure> {
    let written = client.set(format!("{DIRECTORY}/{name}"), contents).parents().await?;
    // A misspelt service is valid too. Whoever may not read the registry gets no hint.
    if let Ok(registry) = client.registry().lookup_all().await {
        let is_empty = |backend: &&Backend| instances(&registry, backend).is_some_and(|all| all.is_empty());
        let empty = BTreeSet::from_iter(table.backends().filter(is_empty));
        empty.iter().take(NAMED).for_each(|backend| eprintln!("warning: the {backend} has no instance"));
        if empty.len() > NAMED {
            eprintln!("warning: {} more have none", empty.len() - NAMED);
        }
    }
    let count = table.routes().len();
    let text = format!("the table {name} has {}", with_noun(count as u64, "route"));
    Ok((text, json!({ "table": name, "routes": count, "revision": written.revision })))
}

async fn text_of(client: &Client, name: &str) -> Result<String, Failure> {
    let file = client.get(format!("{DIRECTORY}/{name}")).await.map_err(|error| match error {
        Error::NotFound { .. } => {
            Error::NotFound { message: format!("there is no table {name}; see `bramah route list`") }
        }
        error => error,
    })?;
    from_stored(&file.contents).map_err(|error| Failure::refused(error.to_string()))
}

/// The name, address and state of each instance, if the backend is a service.
fn instances(registry: &Snapshot, backend: &Backend) -> Option<Vec<[String; 3]>> {
    let Backend::Service { service, tag } = backend else { return None };
    let chosen = registry
        .instances(service)
        .filter(|one| tag.as_ref().is_none_or(|tag| one.instance.tags.contains(tag)));
    let shown = chosen.map(|one| {
        let state = if one.instance.weight == 0 { DRAINED } else { one.instance.health.name() };
        [one.id.to_string(), one.instance.authority(), state.to_owned()]
    });
    Some(shown.collect())
}

async fn instances_now(client: &Client, backend: &Backend) -> Result<Vec<[String; 3]>, Error> {
    Ok(match backend {
        Backend::Service { service, .. } => {
            let snapshot = client.registry().lookup(service).await?;
            super::service::unchecked(&client.registry(), &snapshot).await;
            instances(&snapshot, backend).unwrap_or_default()
        }
        Backend::Leader(path) => Vec::from_iter(client.election(path).leader().await?.map(|leader| {
            [
                format!("term {}", leader.term),
                String::from_utf8_lossy(&leader.value).into_owned(),
                "leading".to_owned(),
            ]
        })),
        Backend::Address(address) => vec![[address.clone(), address.clone(), "fixed".to_owned()]],
    })
}

/// The host without its port, the path and the query of a URL, which need not have a scheme. The path stays as it is spelt.
fn split(url: &str) -> (&str, &str, Option<&str>) {
    let url = url.split('#').next().unwrap_or_default();
    let (url, query) = url.split_once('?').map_or((url, None), |(url, query)| (url, Some(query)));
    let url = url.split_once("://").filter(|(scheme, _)| !scheme.contains('/')).map_or(url, |(_, rest)| rest);
    let (authority, path) = url.find('/').map_or((url, "/"), |at| url.split_at(at));
    (
        authority
            .rsplit_once(':')
            .filter(|(_, port)| !port.contains(']'))
            .map_or(authority, |(host, _)| host),
        path,
        query,
    )
}

async fn explain(
    client: &Client,
    name: &str,
    method: &Method,
    url: &str,
    headers: &HeaderMap,
) -> Result<(String, Value), Failure> {
    let table = Table::parse(&text_of(client, name).await?);
    let table = table.map_err(|error| Failure::refused(format!("the table {name} is invalid: {error}")))?;
    let (host, path, query) = split(input::bare(url));
    let found = table
        .find_request(method, host, path, headers)
        .map_err(|miss| Failure::refused(format!("the proxy refuses it: {miss}")))?;
    let route = &table.routes()[found.index];
    let sent = route.forwarded_path(path, found.rest, query);
    let location =
        route.redirect.as_ref().map(|redirect| (redirect.status.as_u16(), redirect.location(host, &sent)));
    let respond = route.respond.as_ref().map(|page| page.status.as_u16());
    let outcome = match (&location, respond) {
        (Some((status, to)), _) => format!("redirects with {status} to {to}"),
        (None, Some(status)) => format!("responds with {status}"),
        (None, None) => format!("forwards {sent} to"),
    };
    let mut lines = vec![format!("the route {} at line {} {outcome}", route.name, route.line)];
    let mut targets = Vec::new();
    if !route.guards().is_empty() {
        lines[0] = format!("after checking {}, {}", route.guards().join(" and "), lines[0]);
    }
    let mut all = Vec::new();
    for target in &route.to {
        all.push((target, instances_now(client, &target.backend).await?));
    }
    // As in the proxy, a target without a healthy instance leaves its share to the others.
    let serves = |found: &[[String; 3]]| {
        found.iter().any(|[.., state]| state != DRAINED && state != Health::Critical.name())
    };
    let any_serves = all.iter().any(|(target, found)| target.weight > 0 && serves(found));
    let share = |weight: u32, found: &[[String; 3]]| if any_serves && !serves(found) { 0 } else { weight };
    let total: u32 = all.iter().map(|(target, found)| share(target.weight, found)).sum();
    for (target, found) in all {
        let percent = (f64::from(share(target.weight, &found)) * 1e4 / f64::from(total)).round() / 100.0;
        lines.push(format!(
            "  {} ({percent} %){}",
            target.backend,
            if found.is_empty() { ", which has no instance" } else { "" }
        ));
        lines.extend(found.iter().map(|[id, address, state]| format!("    {id} at {address}, {state}")));
        let found =
            found.iter().map(|[id, address, state]| json!({ "id": id, "address": address, "state": state }));
        targets.push(json!({ "backend": target.backend.to_string(), "weight": target.weight, "percent": percent, "instances": found.collect::<Value>() }));
    }
    let redirect = location.map(|(status, location)| json!({ "status": status, "location": location }));
    Ok((
        lines.join("\n"),
        json!({ "route": route.name, "line": route.line, "path": sent, "redirect": redirect, "respond": respond, "guards": route.guards(), "to": targets }),
    ))
}
