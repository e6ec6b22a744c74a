//! `bramah service`: registers, finds, follows and checks the instances of services.

use std::collections::BTreeMap;
use std::sync::Arc;

use bramah_client::discovery::{
    Change, Health, Instance, Registered, Registry, Snapshot, Update, is_same_check,
};
use bramah_client::{Client, Error};
use bramah_server::internal::service_directory;
use serde_json::{Value, json};

use crate::cli::{
    EtcdUser, InstanceArgs, InstanceName, ServiceCommand, Shared, name_in_registry, parse_service_name,
};
use crate::command::helpers::connect::{client, long_client};
use crate::command::helpers::job::Signals;
use crate::command::helpers::stores::Api;
use crate::command::helpers::table;
use crate::log::{self, LogFormat};
use crate::output::{Exit, Failure, Printer, until_reader_is_gone};

/// All replicas of a cell at this version know of drains.
const DRAINS_SINCE: u32 = 6;

/// Runs the command.
pub async fn run(shared: &Shared, mut command: ServiceCommand) -> Result<(), Failure> {
    if let ServiceCommand::Deregister { service, .. }
    | ServiceCommand::Drain(InstanceName { service, .. })
    | ServiceCommand::Undrain(InstanceName { service, .. })
    | ServiceCommand::Lookup { service, .. }
    | ServiceCommand::Watch { service, .. } = &mut command
    {
        *service = directory_of(shared, service).await?;
    }
    match command {
        ServiceCommand::Register { service, id, address, instance } => {
            register(shared, &service, &id, address, &instance).await
        }
        ServiceCommand::Deregister { service, id } => deregister(shared, &service, &id).await,
        ServiceCommand::Drain(name) => drain(shared, &name, true).await,
        ServiceCommand::Undrain(name) => drain(shared, &name, false).await,
        ServiceCommand::Ls => list(shared).await,
        ServiceCommand::Lookup { service, healthy, tag } => {
            lookup(shared, &service, healthy, tag.as_deref()).await
        }
        ServiceCommand::Watch { service, from, count } => watch(shared, &service, from, count).await,
        ServiceCommand::Check { service, .. } => check(shared, service.as_deref()).await,
    }
}

/// Consul's API takes any name, so people may know a service by one that the registry does not have.
async fn directory_of(shared: &Shared, name: &str) -> Result<String, Failure> {
    let Err(rule) = parse_service_name(name) else { return Ok(name.to_owned()) };
    let directory = service_directory(name);
    if given_names(shared).await.contains_key(&directory) {
        return Ok(directory);
    }
    Err(Failure::usage(format!("invalid service name {name:?}: {rule}")).with_next(name_in_registry(name)))
}

/// The names that their owners gave to services, by their directories. Where the cell cannot tell, the directories serve.
async fn given_names(shared: &Shared) -> BTreeMap<String, String> {
    let asking = async { Api::connect(shared, &EtcdUser::default()).await?.get::<Value>("services").await };
    let listed = asking.await.unwrap_or_default();
    let names =
        |it: &Value| Some((it["name"].as_str()?.to_owned(), it["registered_as"].as_str()?.to_owned()));
    listed["services"].as_array().into_iter().flatten().filter_map(names).collect()
}

async fn register(
    shared: &Shared,
    service: &str,
    id: &str,
    address: String,
    args: &InstanceArgs,
) -> Result<(), Failure> {
    let mut instance = args.at(address);
    instance.validate().map_err(|invalid| Failure::usage(invalid.to_string()))?;
    let client = client(shared).await?;
    let written = replace(&client.registry(), service, id, &mut instance).await;
    client.close().await;
    let written = written?;
    let text = format!("{service}/{id} is registered at {}", instance.authority());
    let answer = json!({
        "service": service, "id": id, "instance": instance, "revision": written.revision, "created": written.created,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// A registration replaces all fields, except for the result of a check that stays the same.
async fn replace(
    registry: &Registry,
    service: &str,
    id: &str,
    new: &mut Instance,
) -> Result<bramah_client::Written, Error> {
    // Whoever may only write gets no hints.
    let before = registry.lookup(service).await.ok().and_then(|snapshot| snapshot.get(service, id).cloned());
    if let Some(old) =
        before.as_ref().map(|it| &it.instance).filter(|old| old.check.is_some() && is_same_check(old, new))
    {
        new.health = old.health;
    }
    let written = registry.put(service, id, new).await?;
    if let Some(Registered { instance: old, drained, .. }) = before.as_deref() {
        let dropped = [
            ("check", old.check.is_some() && new.check.is_none()),
            ("tags", !old.tags.is_empty() && new.tags.is_empty()),
        ];
        for (what, _) in dropped.iter().filter(|(_, is_dropped)| *is_dropped) {
            eprintln!(
                "warning: {service}/{id} has lost its {what}, because a registration replaces all fields"
            );
        }
        if *drained {
            eprintln!("warning: {service}/{id} stays drained until `bramah service undrain`");
        }
    }
    if new.check.is_some() {
        is_unchecked(registry, service).await;
    }
    Ok(written)
}

/// Whether nobody runs the checks of a service, which is then reported.
async fn is_unchecked(registry: &Registry, service: &str) -> bool {
    let is_unchecked = registry.has_checker(service).await == Ok(false);
    if is_unchecked {
        eprintln!(
            "warning: nobody runs the checks of {service} or can store their results, so its health may be wrong; run `bramah service check --all` of this release, stop older ones, or see its log"
        );
    }
    is_unchecked
}

/// The services whose checks nobody runs.
pub(crate) async fn unchecked(registry: &Registry, snapshot: &Snapshot) -> Vec<Arc<str>> {
    let mut found = Vec::new();
    for (service, instances) in &snapshot.services {
        if instances.values().any(|one| one.needs_checker()) && is_unchecked(registry, service).await {
            found.push(Arc::clone(service));
        }
    }
    found
}

async fn drain(
    shared: &Shared,
    InstanceName { service, id }: &InstanceName,
    drains: bool,
) -> Result<(), Failure> {
    let client = client(shared).await?;
    let registry = client.registry();
    let done = if drains {
        if client.status().await.is_ok_and(|status| status.cell_version < DRAINS_SINCE) {
            eprintln!(
                "warning: replicas of the last release ignore a drain in their DNS and HTTP answers; upgrade them"
            );
        }
        registry.drain(service, id).await.map(|()| true)
    } else {
        registry.undrain(service, id).await
    };
    client.close().await;
    let state = match done? {
        true if drains => "is drained",
        true => "is no longer drained",
        false => "was not drained",
    };
    let answer = json!({ "service": service, "id": id, "drained": drains });
    Printer { json: shared.is_json() }.answer(format!("{service}/{id} {state}"), answer)
}

async fn deregister(shared: &Shared, service: &str, id: &str) -> Result<(), Failure> {
    let client = client(shared).await?;
    let was_there = client.registry().deregister(service, id).await;
    client.close().await;
    if !was_there? {
        return Err(not_found(format!(
            "{service} has no instance {id}; `bramah service lookup` lists its instances"
        )));
    }
    let answer = json!({ "service": service, "id": id, "deregistered": true });
    Printer { json: shared.is_json() }.answer(format!("{service}/{id} is deregistered"), answer)
}

fn not_found(message: String) -> Failure {
    Failure { exit: Exit::Refused, code: "not_found".into(), message, next: None }
}

async fn list(shared: &Shared) -> Result<(), Failure> {
    let client = client(shared).await?;
    let read = services(&client.registry()).await;
    client.close().await;
    let (names, snapshot, unchecked) = read?;
    let mut table = table::new(["service", "instances", "passing", "warning", "critical"]);
    let mut listed = Vec::new();
    let given = given_names(shared).await;
    for name in names {
        let count = |health| snapshot.instances(&name).filter(|one| one.instance.health == health).count();
        let [passing, warning, critical] = [Health::Passing, Health::Warning, Health::Critical].map(count);
        let instances = passing + warning + critical;
        table.add_row([
            &given.get(&name).unwrap_or(&name).escape_debug().to_string(),
            &format!("{instances}"),
            &format!("{passing}"),
            &format!("{warning}"),
            &format!("{critical}"),
        ]);
        listed.push(json!({
            "service": name, "instances": instances, "passing": passing, "warning": warning, "critical": critical,
            "unchecked": unchecked.iter().any(|it| **it == name), "registered_as": given.get(&name),
        }));
    }
    warn_of_invalid(&snapshot);
    let text = if listed.is_empty() { "no services".to_owned() } else { table.trim_fmt() };
    Printer { json: shared.is_json() }.answer(text, json!({ "services": listed }))
}

async fn services(registry: &Registry) -> Result<(Vec<String>, Arc<Snapshot>, Vec<Arc<str>>), Error> {
    let names = registry.services().await?;
    let snapshot = registry.lookup_all().await?;
    let unchecked = unchecked(registry, &snapshot).await;
    Ok((names, snapshot, unchecked))
}

/// Reports files that are not valid instances, because the people who wrote them would miss them in the list.
fn warn_of_invalid(snapshot: &Snapshot) {
    for ((service, id), reason) in &*snapshot.invalid {
        eprintln!("warning: /services/{service}/{id} is not a valid instance: {reason}");
    }
}

async fn lookup(shared: &Shared, service: &str, healthy: bool, tag: Option<&str>) -> Result<(), Failure> {
    let client = client(shared).await?;
    let snapshot = client.registry().lookup(service).await;
    let unchecked = unchecked(&client.registry(), &snapshot.clone().unwrap_or_default()).await;
    client.close().await;
    let snapshot = snapshot?;
    warn_of_invalid(&snapshot);
    let wanted = |one: &&Arc<Registered>| {
        (!healthy || one.instance.health.serves())
            && tag.is_none_or(|tag| one.instance.tags.iter().any(|own| own == tag))
    };
    let found: Vec<&Arc<Registered>> = snapshot.instances(service).filter(wanted).collect();
    if found.is_empty() && !shared.is_json() {
        return Err(not_found(format!("{service} has no matching instance")));
    }
    let mut table = table::new(["instance", "address", "health", "weight", "zone", "tags"]);
    for one in &found {
        let instance = &one.instance;
        let zone = instance.zone.clone().unwrap_or_default();
        table.add_row([
            &*one.id,
            &instance.authority(),
            instance.health.name(),
            &if one.drained { "drained".to_owned() } else { instance.weight.to_string() },
            &zone,
            &instance.tags.join(","),
        ]);
    }
    let instances: Vec<Value> = found.iter().map(|one| as_json(one)).collect();
    let answer = json!({ "service": service, "revision": snapshot.revision, "instances": instances, "unchecked": !unchecked.is_empty() });
    Printer { json: shared.is_json() }.answer(table.trim_fmt(), answer)?;
    if found.is_empty() { Err(Failure::said()) } else { Ok(()) }
}

fn as_json(registered: &Registered) -> Value {
    json!({
        "service": registered.service,
        "id": registered.id,
        "instance": registered.instance,
        "revision": registered.revision,
        "permanent": registered.permanent,
        "drained": registered.drained,
    })
}

async fn watch(shared: &Shared, service: &str, from: Option<u64>, count: Option<u64>) -> Result<(), Failure> {
    let mut signals = Signals::install()?;
    let client = long_client(shared, "bramah service watch").await?;
    let watching = until_reader_is_gone(follow(shared, &client, service, from, count));
    // On SIGINT and SIGTERM, the session ends properly, so that it does not have to expire.
    let result = signals.unless_asked_to_end(watching).await;
    client.close().await;
    result.unwrap_or(Ok(()))
}

async fn follow(
    shared: &Shared,
    client: &Client,
    service: &str,
    from: Option<u64>,
    count: Option<u64>,
) -> Result<(), Failure> {
    let registry = client.registry();
    let mut watch = match from {
        Some(revision) => registry.resume(service, revision).await?,
        None => registry.watch(service).await?,
    };
    let mut told = 0;
    while count.is_none_or(|count| told < count) {
        match watch.next().await? {
            Update::Full(snapshot) => tell_all(shared, service, &snapshot)?,
            Update::Delta { revision, changes } => {
                for change in changes.iter().take(count.map_or(usize::MAX, |count| (count - told) as usize)) {
                    tell(shared, revision, change)?;
                    told += 1;
                }
            }
        }
    }
    Ok(())
}

fn tell_all(shared: &Shared, service: &str, snapshot: &Snapshot) -> Result<(), Failure> {
    let revision = snapshot.revision;
    let instances: Vec<Value> = snapshot.instances(service).map(|one| as_json(one)).collect();
    let mut lines = vec![format!("{revision} {service} has {} instances", instances.len())];
    lines.extend(snapshot.instances(service).map(|one| format!("{revision} is {}", shown(one))));
    let answer = json!({ "event": "full", "revision": revision, "service": service, "instances": instances });
    Printer { json: shared.is_json() }.answer(lines.join("\n"), answer)
}

fn tell(shared: &Shared, revision: u64, change: &Change) -> Result<(), Failure> {
    let (text, answer) = match change {
        Change::Put(one) => {
            let mut answer = as_json(one);
            answer["event"] = json!("put");
            (format!("{revision} put {}", shown(one)), answer)
        }
        Change::Removed { service, id } => {
            let answer = json!({ "event": "removed", "revision": revision, "service": service, "id": id });
            (format!("{revision} removed {service}/{id}"), answer)
        }
    };
    Printer { json: shared.is_json() }.answer(text, answer)
}

fn shown(one: &Registered) -> String {
    let Registered { service, id, instance, .. } = one;
    let weight = if instance.weight == 1 { String::new() } else { format!(", weight {}", instance.weight) };
    format!("{service}/{id} at {}, {}{weight}", instance.authority(), instance.health)
}

/// Without a service, it checks all.
async fn check(shared: &Shared, service: Option<&str>) -> Result<(), Failure> {
    let format = if shared.is_json() { LogFormat::Json(serde_json::Map::new()) } else { LogFormat::Text };
    log::start("warn,bramah_client::discovery::checker=info", format)?;
    let mut signals = Signals::install()?;
    let client = long_client(shared, "bramah service check").await?;
    let registry = client.registry();
    let checking = async {
        match service {
            Some(service) => registry.check_all(service).await,
            None => registry.check_services().await,
        }
    };
    let result = signals.unless_asked_to_end(checking).await;
    client.close().await;
    Ok(result.unwrap_or(Ok(()))?)
}
