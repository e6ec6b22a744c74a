//! The registry of services.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_machine::{NodeKind, Path, Permissions, Refusal};
use bramah_wire::registry;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::on_handle::Verb;
use bramah_wire::v1::operation::Operation;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::files::update;
use super::handles::{Handles, Purpose, new_file};
use crate::http::call::Call;
use crate::http::headers::{IDEMPOTENCY_KEY, SESSION};
use crate::http::problem::{Problem, Result};
use crate::http::route::{Empty, Json, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/services", list).named("list_services", "List the services"),
        Route::new("GET /v1/services/{service}", look_up).named("look_up", "List the instances of a service"),
        Route::new("PUT /v1/services/{service}/{instance}", register)
            .named(
                "register",
                "Register an instance: for as long as the session lives, or permanently without one",
            )
            .with(&[SESSION]),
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
    /// Its share of the calls. Default: 1.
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

/// A service, and how many of its instances have each health.
#[derive(Serialize, JsonSchema)]
struct Service {
    name: String,
    passing: usize,
    warning: usize,
    critical: usize,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LookUpOptions {
    /// Leave out instances whose health is critical.
    #[serde(default)]
    healthy: bool,
    /// Only instances with this tag.
    tag: Option<String>,
    /// Only instances in this zone.
    zone: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Instances {
    instances: Vec<Registered>,
    /// A watch of `/services/SERVICE` can begin after this.
    revision: u64,
}

#[derive(Serialize, JsonSchema)]
struct Registered {
    id: String,
    /// It ends with the session that registered it.
    ephemeral: bool,
    #[serde(flatten)]
    #[schemars(with = "Instance")]
    instance: registry::Instance,
}

async fn list(call: Call, _: Empty, (): ()) -> Result<Json<Services>> {
    let reading = call.read_many(|permissions, _| {
        let names = children(permissions, registry::ROOT, NodeKind::Directory)?;
        Ok(names.into_iter().filter_map(|name| service(permissions, name)).collect())
    });
    Ok(Json(Services { services: reading.await? }))
}

/// `None` if the caller may not read it.
fn service(permissions: &Permissions<'_>, name: String) -> Option<Service> {
    use registry::Health::{Critical, Passing, Warning};
    let all = instances(permissions, &name).ok()?;
    let count = |health| all.iter().filter(|one| one.instance.health == health).count();
    Some(Service { name, passing: count(Passing), warning: count(Warning), critical: count(Critical) })
}

async fn look_up(
    call: Call,
    LookUpOptions { healthy, tag, zone }: LookUpOptions,
    (): (),
) -> Result<Json<Instances>> {
    let service = call.path[1..].to_owned();
    let reading = call.read_many(move |permissions, revision| {
        let mut instances = instances(permissions, &service)?;
        instances.retain(|Registered { instance, .. }| {
            (!healthy || instance.health.serves())
                && tag.as_ref().is_none_or(|tag| instance.tags.contains(tag))
                && (zone.is_none() || zone == instance.zone)
        });
        Ok(Instances { instances, revision })
    });
    reading.await.map(Json)
}

/// Leaves out files that the caller may not read, or that describe no instance.
fn instances(permissions: &Permissions<'_>, service: &str) -> Result<Vec<Registered>> {
    let directory = registry::service_path(service).map_err(Problem::invalid)?;
    let read = |id: String| {
        let file =
            permissions.read(&Path::parse(&format!("{directory}/{id}")).ok()?).ok()?.contents().ok()?;
        Some(Registered {
            id,
            ephemeral: file.stat.ephemeral,
            instance: registry::Instance::decode(&file.contents).ok()?,
        })
    };
    Ok(children(permissions, &directory, NodeKind::File)?.into_iter().filter_map(read).collect())
}

fn children(permissions: &Permissions<'_>, directory: &str, kind: NodeKind) -> Result<Vec<String>> {
    let directory = Path::parse(directory).map_err(Problem::invalid)?;
    let (entries, _) = match permissions.read(&directory).and_then(|node| node.directory(None, usize::MAX)) {
        Err(Refusal::NotFound { .. }) => return Ok(Vec::new()),
        listed => listed?,
    };
    let entries =
        entries.into_iter().filter(|entry| entry.stat.kind == kind && registry::is_name(&entry.name));
    Ok(entries.map(|entry| entry.name).collect())
}

fn instance_path(call: &Call) -> Result<Path> {
    let (service, id) = call.path[1..].split_once('/').unwrap_or_default();
    Path::parse(&registry::instance_path(service, id).map_err(Problem::invalid)?).map_err(Problem::invalid)
}

async fn register(call: Call, _: Empty, Json(instance): Json<Instance>) -> Result<Json<Empty>> {
    let instance = serde_json::to_value(instance).and_then(serde_json::from_value::<registry::Instance>);
    let contents = instance.map_err(Problem::invalid)?.encode().map_err(Problem::invalid)?.into();
    match call.headers().contains_key(SESSION.name) {
        true => register_for_session(&call, instance_path(&call)?, contents).await?,
        false => register_permanently(&call, instance_path(&call)?, contents).await?,
    }
    Ok(Json(Empty {}))
}

async fn register_for_session(call: &Call, path: Path, contents: Bytes) -> Result<()> {
    let mut handles = Handles::of(call, path, Purpose::EphemeralFile, Duration::ZERO).await?;
    loop {
        match handles.look().await?.first() {
            // A process that was started again replaces the registration of its predecessor.
            None if let Ok(stat) = handles.state.stat(&handles.path)
                && stat.ephemeral =>
            {
                let delete = v1::Delete {
                    path: handles.path.as_str().to_owned(),
                    if_generation: Some(stat.content_generation),
                };
                match handles.step(Operation::Delete(delete)).await {
                    Err(problem) if matches!(problem.code(), Code::NotFound | Code::GenerationMismatch) => {}
                    deleted => deleted?,
                }
            }
            None => {
                handles
                    .open(Some(v1::Creation { must: true, contents: contents.clone(), ..new_file(true) }), 0)
                    .await?
            }
            Some((id, handle)) if handles.is_deleted(handle) => handles.close(&[*id]).await?,
            Some(_) if handles.state.get_contents(&handles.path)?.contents == contents => return Ok(()),
            Some((id, _)) => {
                let set = v1::SetContents { contents: contents.clone(), ..v1::SetContents::default() };
                handles
                    .step(Operation::OnHandle(v1::OnHandle {
                        handle: id.0,
                        verb: Some(Verb::SetContents(set)),
                    }))
                    .await?;
            }
        }
    }
}

async fn register_permanently(call: &Call, path: Path, contents: Bytes) -> Result<()> {
    let replace = |file: &v1::FileContents| match file.stat.as_ref().is_some_and(|stat| stat.ephemeral) {
        true => Err(Problem::new(
            Code::AlreadyExists,
            format!(
                "{path} belongs to a session, and is removed with it: deregister it first, or use another id"
            ),
        )),
        false => Ok(contents.clone()),
    };
    update(call, path.as_str(), replace).await
}

async fn deregister(call: Call, _: Empty, (): ()) -> Result<Json<Empty>> {
    let path = instance_path(&call)?;
    if !call.headers().contains_key(SESSION.name) {
        let delete = v1::Delete { path: path.as_str().to_owned(), if_generation: None };
        return call.write(Operation::Delete(delete)).await.map(|_| Json(Empty {}));
    }
    let mut handles = Handles::of(&call, path, Purpose::EphemeralFile, Duration::ZERO).await?;
    let Some(&(id, _)) = handles.look().await?.first() else {
        let why = "the session has not registered this instance; leave out `Bramah-Session` to remove that of another";
        return Err(Problem::new(Code::NotFound, why));
    };
    // Closing alone would leave the file while another session has it open.
    while handles.state.handle(handles.session.id, id).is_some_and(|handle| !handles.is_deleted(handle)) {
        let delete = v1::OnHandle { handle: id.0, verb: Some(Verb::Delete(v1::Delete::default())) };
        handles.step(Operation::OnHandle(delete)).await?;
        handles.look().await?;
    }
    handles.close(&[id]).await.map(|()| Json(Empty {}))
}
