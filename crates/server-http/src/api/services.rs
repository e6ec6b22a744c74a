//! The registry of services.

use std::collections::BTreeMap;

use bramah_machine::{NodeKind, Path, Permissions, Refusal, State};
use bramah_wire::registry;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::consul_checks::{self, CheckResult, given_name};
use super::ephemeral::{self, OfOthers};
use super::files::{read_file, update};
use crate::call::Call;
use crate::headers::{IDEMPOTENCY_KEY, SESSION};
use crate::problem::{Problem, Result};
use crate::route::{Empty, Json, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/services", list).named("list_services", "List the services"),
        Route::new("GET /v1/services/{service}", look_up).named("look_up", "List the instances of a service"),
        Route::new("PUT /v1/services/{service}/{instance}", register)
            .named(
                "register",
                "Register an instance for the lifetime of the session, or permanently without a session",
            )
            .with(&[SESSION, IDEMPOTENCY_KEY]),
        Route::new("DELETE /v1/services/{service}/{instance}", deregister)
            .named("deregister", "Remove an instance")
            .with(&[SESSION, IDEMPOTENCY_KEY]),
    ]
}

// These three mirror the types of `registry`, which ignore unknown fields. A request must not have any.

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Instance {
    /// An IP address or a host name.
    address: String,
    port: u16,
    /// The load-balancing weight. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    #[serde(default)]
    tags: Vec<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
    #[serde(default)]
    health: Health,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<HealthCheck>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Health {
    #[default]
    Passing,
    Warning,
    Critical,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HealthCheck {
    /// `tcp`, `http` with a `path`, or `grpc` with an optional `service`.
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rise: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fall: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct Services {
    services: Vec<Service>,
}

/// A service, with the number of instances in each health state.
#[derive(Serialize, JsonSchema)]
struct Service {
    name: String,
    /// The name with which it was registered through Consul's API, if that is another.
    #[serde(skip_serializing_if = "Option::is_none")]
    registered_as: Option<String>,
    #[serde(flatten)]
    counts: HealthCounts,
    /// Further instances that get no traffic, because they were registered through Consul's API without a port.
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<HealthCounts>,
    /// Instances have a check that nobody runs, so their health may be wrong.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unchecked: bool,
}

#[derive(Serialize, JsonSchema)]
struct HealthCounts {
    passing: usize,
    warning: usize,
    critical: usize,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct LookUpOptions {
    /// Omit instances whose health is critical.
    healthy: bool,
    /// Only instances with this tag.
    tag: Option<String>,
    /// Only instances in this zone.
    zone: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Instances {
    /// The name with which it was registered through Consul's API, if that is another.
    #[serde(skip_serializing_if = "Option::is_none")]
    registered_as: Option<String>,
    instances: Vec<Registered>,
    /// Further instances that get no traffic, because they were registered through Consul's API without a port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<Registered>,
    /// Instances have a check that nobody runs, so their health may be wrong.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unchecked: bool,
    /// The revision after which a watch of `/services/SERVICE` can start.
    revision: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Registered {
    pub(super) id: String,
    /// Whether the instance is removed when the session that registered it ends.
    ephemeral: bool,
    /// An operator has drained it, so its weight is 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    drained: bool,
    /// The revision at which the instance last changed.
    revision: u64,
    /// If it was registered through Consul's API, the checks of the instance and its node that do not pass.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failing_checks: Vec<CheckResult>,
    #[serde(flatten)]
    #[schemars(with = "Instance")]
    pub(super) instance: registry::Instance,
}

async fn list(call: Call, _: Empty, (): ()) -> Result<Services> {
    let reading = call.read_many(|call, state| {
        let permissions = state.permissions(call.principal());
        let names = children(&permissions, registry::ROOT, NodeKind::Directory)?.into_iter();
        Ok(Services { services: names.filter_map(|name| service(state, &permissions, name).ok()).collect() })
    });
    reading.await
}

/// The services that the caller may read, with their instances.
pub(super) fn readable<'a>(
    permissions: &'a Permissions<'_>,
) -> Result<impl Iterator<Item = (String, Vec<Registered>)> + 'a> {
    let names = children(permissions, registry::ROOT, NodeKind::Directory)?.into_iter();
    Ok(names.filter_map(|name| instances(permissions, &name).ok().map(|all| (name, all))))
}

fn is_unchecked(state: &State, service: &str, all: &[Registered]) -> bool {
    let is_locked = |path: Path| state.lock(&path).is_some_and(|lock| lock.holders().next().is_some());
    all.iter().any(|one| !one.ephemeral && one.instance.check.is_some())
        && !Path::parse(&registry::vouching_path(service)).is_ok_and(is_locked)
}

fn service(state: &State, permissions: &Permissions<'_>, name: String) -> Result<Service> {
    let (all, hidden) = instances_and_hidden(permissions, &name)?;
    let unchecked = is_unchecked(state, &name, &all);
    Ok(Service {
        registered_as: all
            .iter()
            .chain(&hidden)
            .find(|one| one.id.contains('@'))
            .and_then(|one| given_name(permissions, &name, &one.id)),
        name,
        unchecked,
        counts: counts(&all),
        hidden: (!hidden.is_empty()).then(|| counts(&hidden)),
    })
}

fn counts(all: &[Registered]) -> HealthCounts {
    use registry::Health::{Critical, Passing, Warning};
    let count = |health| all.iter().filter(|one| one.instance.health == health).count();
    HealthCounts { passing: count(Passing), warning: count(Warning), critical: count(Critical) }
}

async fn look_up(call: Call, wanted: LookUpOptions, (): ()) -> Result<Instances> {
    let reading = call.read_many(move |call, state| {
        let permissions = state.permissions(call.principal());
        let service = &call.path[1..];
        let (mut instances, mut hidden) = instances_and_hidden(&permissions, service)?;
        let unchecked = is_unchecked(state, service, &instances);
        let of_consul = instances.iter().chain(&hidden).find(|one| one.id.contains('@'));
        let registered_as = of_consul.and_then(|one| given_name(&permissions, service, &one.id));
        for list in [&mut instances, &mut hidden] {
            list.retain(|Registered { instance, .. }| {
                (!wanted.healthy || instance.health.serves())
                    && wanted.tag.as_ref().is_none_or(|tag| instance.tags.contains(tag))
                    && (wanted.zone.is_none() || wanted.zone == instance.zone)
            });
            for one in list.iter_mut().filter(|one| one.instance.health != registry::Health::Passing) {
                one.failing_checks =
                    consul_checks::failing(&permissions, service, &one.id).unwrap_or_default();
            }
        }
        Ok(Instances { registered_as, instances, hidden, unchecked, revision: state.revision() })
    });
    reading.await
}

/// Leaves out files that the caller may not read, or that describe no instance.
pub(super) fn instances(permissions: &Permissions<'_>, service: &str) -> Result<Vec<Registered>> {
    Ok(instances_and_hidden(permissions, service)?.0)
}

fn instances_and_hidden(
    permissions: &Permissions<'_>,
    service: &str,
) -> Result<(Vec<Registered>, Vec<Registered>)> {
    let directory = registry::service_path(service).map_err(Problem::invalid)?;
    let files = children(permissions, &directory, NodeKind::File)?;
    let read = |id: &String| {
        let file =
            permissions.read(&Path::parse(&format!("{directory}/{id}")).ok()?).ok()?.contents().ok()?;
        let mut instance = match registry::is_id(id) {
            true => registry::Instance::decode(&file.contents).ok()?,
            // It is hidden because it would not pass the validation.
            false => serde_json::from_slice(&file.contents).ok()?,
        };
        let drained = files.binary_search(&format!("{}{id}", registry::DRAINED)).is_ok();
        instance.weight *= u32::from(!drained);
        Some(Registered {
            id: id.clone(),
            ephemeral: file.stat.ephemeral,
            drained,
            revision: file.stat.modified_revision,
            failing_checks: Vec::new(),
            instance,
        })
    };
    let named =
        files.iter().filter(|name| registry::is_id(name) || (name.starts_with('.') && name.contains('@')));
    Ok(named.filter_map(read).partition(|one| registry::is_id(&one.id)))
}

/// The sorted names of the nodes of one kind.
pub(super) fn children(
    permissions: &Permissions<'_>,
    directory: &str,
    kind: NodeKind,
) -> Result<Vec<String>> {
    let directory = Path::parse(directory).map_err(Problem::invalid)?;
    let (entries, _) = match permissions.read(&directory).and_then(|node| node.directory(None, usize::MAX)) {
        Err(Refusal::NotFound { .. }) => return Ok(Vec::new()),
        listed => listed?,
    };
    Ok(entries.into_iter().filter(|entry| entry.stat.kind == kind).map(|entry| entry.name).collect())
}

fn instance_path(call: &Call) -> Result<Path> {
    let (service, id) = call.path[1..].split_once('/').unwrap_or_default();
    Path::parse(&registry::instance_path(service, id).map_err(Problem::invalid)?).map_err(Problem::invalid)
}

async fn register(call: Call, _: Empty, Json(instance): Json<Instance>) -> Result<Empty> {
    let has_session = call.headers().contains_key(SESSION.name);
    if has_session && instance.check.is_some() {
        return Err(Problem::invalid(
            "`check` is not run for an instance that has a session: omit it and send `health` yourself, \
             or register the instance without a session",
        ));
    }
    let instance = serde_json::to_value(instance).and_then(serde_json::from_value::<registry::Instance>);
    let contents = instance.map_err(Problem::invalid)?.encode().map_err(Problem::invalid)?.into();
    match has_session {
        // A process that was started again replaces the registration of its predecessor.
        true => drop(ephemeral::write(&call, instance_path(&call)?, contents, OfOthers::Replace).await?),
        false => register_permanently(&call, instance_path(&call)?, contents).await?,
    }
    Ok(Empty {})
}

async fn register_permanently(call: &Call, path: Path, contents: Bytes) -> Result<()> {
    let refuse_ephemeral = |file: &v1::FileContents| match &file.stat {
        Some(stat) if stat.ephemeral => Err(Problem::new(
            Code::AlreadyExists,
            format!(
                "{path} belongs to a session, and is removed with it: deregister it first, or use another id"
            ),
        )),
        _ => Ok(()),
    };
    if call.headers().contains_key(IDEMPOTENCY_KEY.name) {
        read_file(call, path.as_str()).await.map_or(Ok(()), |file| refuse_ephemeral(&file))?;
        let set =
            v1::SetContents { path: path.as_str().to_owned(), contents, if_generation: None, parents: true };
        return call.write(Operation::SetContents(set)).await.map(drop);
    }
    let replace = |file: &v1::FileContents| {
        refuse_ephemeral(file)?;
        let is_newer = file.stat.as_ref().is_some_and(|stat| stat.modified_revision > call.arrival.revision);
        if is_newer && call.arrival.is_long_ago() {
            let why = "this request was delayed, and the instance has changed since; send it again if it is \
                 still needed";
            return Err(Problem::new(Code::Unavailable, why));
        }
        Ok(contents.clone())
    };
    update(call, path.as_str(), replace).await
}

async fn deregister(call: Call, _: Empty, (): ()) -> Result<Empty> {
    let path = instance_path(&call)?;
    if !call.headers().contains_key(SESSION.name) {
        let delete = v1::Delete { path: path.as_str().to_owned(), if_generation: None };
        return call.write(Operation::Delete(delete)).await.map(|_| Empty {});
    }
    let why = "the session has not registered this instance; omit `Bramah-Session` to remove it anyway";
    if ephemeral::delete(&call, path).await? { Ok(Empty {}) } else { Err(Problem::new(Code::NotFound, why)) }
}
