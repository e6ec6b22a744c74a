//! `session/`: creates, renews, ends and lists sessions.

use std::sync::Arc;
use std::time::Duration;

use bramah_consul::duration;
use bramah_consul::fields::{self, Fields};
use bramah_consul::problem::{Kind, Result, denied};
use bramah_consul::records::SERF_HEALTH;
use bramah_consul::registrations::refuse_tenants;
use bramah_machine::Right;
use bramah_machine::internal::consul::{Error, Operation, Reply, Terms, Uuid, table};
use serde_json::Value;

use super::required;
use crate::blocking::Scene;
use crate::call::Call;
use crate::{failures, shapes};
use bramah_consul::answer::{Answer, object};

const TTLS: std::ops::RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(86_400);
const LOCK_DELAY: Duration = Duration::from_secs(15);

pub(super) async fn create(call: &Call) -> Result<Answer> {
    let body = if call.body.is_empty() { Value::Null } else { fields::parse(&call.body)? };
    let terms = terms(Fields::of(&body)?, call.own_node())?;
    if !call.may(|rights| !rights.principal.name().is_empty() || rights.may("", Right::Write)).await? {
        return Err(denied("create a session without a token, or the right to write /consul"));
    }
    call.consul.barrier(&call.caller).await?;
    // If a check fails after this, the leader ends the session.
    if let Some(objection) = call.consul.objection(&*call.consul.catalog().await?, &terms) {
        return Err(Kind::Refused.because(objection));
    }
    let id = Uuid(rand::random());
    call.write(Operation::Create(id, Arc::new(terms))).await?.map_err(failures::of_table)?;
    Ok(Answer::json(object! { "ID": id.to_string() }))
}

fn terms(fields: Fields<'_>, own_node: &str) -> Result<Terms> {
    refuse_tenants(fields)?;
    let refused = |text: String| Err(Kind::Refused.because(text));
    let deletes = match &*fields.get::<String>("Behavior")? {
        "" | "release" => false,
        "delete" => true,
        other => return refused(format!("Invalid Behavior setting '{other}'")),
    };
    let ttl: String = fields.get("TTL")?;
    let lifetime_ms = match duration::parse(if ttl.is_empty() { "0" } else { &ttl }) {
        None => return refused(format!("Session TTL '{ttl}' invalid: use a duration such as 30s")),
        Some(Duration::ZERO) => None,
        // As in Consul. Patroni relies on it, and asks for half of the time that it needs.
        Some(ttl) if TTLS.contains(&ttl) => Some(2 * ttl.as_millis() as u64),
        Some(ttl) => {
            return refused(format!(
                "Invalid Session TTL '{}', must be between [10s=24h0m0s]",
                ttl.as_nanos()
            ));
        }
    };
    let lock_delay = match fields.value("LockDelay").map(Value::as_u64) {
        None => LOCK_DELAY,
        Some(Some(seconds @ ..1_000)) => Duration::from_secs(seconds),
        Some(_) => fields.duration("LockDelay")?.unwrap_or_default(),
    };
    let node_checks = match (fields.get::<Option<Vec<String>>>("NodeChecks")?, fields.get("Checks")?) {
        (None, None) => vec![SERF_HEALTH.to_owned()],
        (new, old) => new.into_iter().chain(old).flatten().collect(),
    };
    let service_checks = fields.get::<Vec<Value>>("ServiceChecks")?;
    Ok(Terms {
        name: fields.get("Name")?,
        node: if fields.has("Node") { fields.get("Node")? } else { own_node.to_owned() },
        node_checks,
        service_checks: service_checks
            .iter()
            .map(|check| Fields::of(check)?.get("ID"))
            .collect::<Result<_>>()?,
        deletes,
        lock_delay_ns: lock_delay.as_nanos() as u64,
        ttl,
        lifetime_ms,
    })
}

/// Does an operation on the session in the path. `None` if there is no such session.
async fn operate(call: &Call, operation: fn(Uuid) -> Operation) -> Result<Option<(Uuid, Reply)>> {
    let Some(id) = Uuid::parse(required(call, "session")?) else { return Ok(None) };
    // An unknown id needs no log entry.
    let exists =
        || call.consul.front.cell.read(|state| table(state).is_some_and(|it| it.sessions.get(id).is_some()));
    if !exists() && !call.consul.barrier(&call.caller).await.map(|()| exists())? {
        return Ok(None);
    }
    match call.write(operation(id)).await? {
        Err(Error::NoSession(_)) => Ok(None),
        applied => Ok(Some((id, applied.map_err(failures::of_table)?))),
    }
}

pub(super) async fn destroy(call: &Call) -> Result<Answer> {
    operate(call, Operation::End).await.map(|_| Answer::json(true))
}

pub(super) async fn renew(call: &Call) -> Result<Answer> {
    match operate(call, Operation::Renew).await? {
        Some((id, Reply::Session(session))) => Ok(Answer::json([shapes::session((id, &session))])),
        _ => Err(Kind::NotFound.because(format_args!("Session id '{}' not found", call.name()))),
    }
}

pub(super) fn info(scene @ Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    let found = Uuid::parse(required(call, "session")?).and_then(|id| Some((id, table.sessions.get(id)?)));
    Ok(Answer::list(
        found.into_iter().filter(|(_, session)| scene.admits(rights.owns(session))).map(shapes::session),
    ))
}

pub(super) fn list(scene @ Scene { table, rights, .. }: Scene<'_>) -> Result<Answer> {
    Ok(Answer::list(
        table.sessions.iter().filter(|(_, session)| scene.admits(rights.owns(session))).map(shapes::session),
    ))
}

pub(super) fn of_node(scene @ Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    let node = required(call, "node name")?;
    let found = table
        .sessions
        .iter()
        .filter(|(_, it)| it.terms.node.eq_ignore_ascii_case(node) && scene.admits(rights.owns(it)));
    Ok(Answer::list(found.map(shapes::session)))
}
