//! `txn`: several steps on keys, all or none.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_consul::fields::{self, Fields, undecodable};
use bramah_consul::problem::{Kind, Problem, Result, invalid, unsupported};
use bramah_consul::registrations::refuse_tenants;
use bramah_machine::Right;
use bramah_machine::internal::consul::{Error, MAX_STEPS, Operation, Reply, Rights, Step, Uuid, Verb};
use http::StatusCode;
use serde_json::Value;

use super::kv::{NO_SESSION, session_id};
use crate::call::Call;
use crate::writer::Applied;
use crate::{failures, shapes};
use bramah_consul::answer::{Answer, object};

pub(super) async fn apply(call: &Arc<Call>) -> Result<Answer> {
    let operations: Option<Vec<Value>> =
        serde_json::from_value(fields::parse(&call.body)?).map_err(undecodable)?;
    let operations = operations.unwrap_or_default();
    if operations.len() > MAX_STEPS {
        let count = operations.len();
        return Err(Kind::TooLarge
            .because(format_args!("Transaction contains too many operations ({count} > {MAX_STEPS})")));
    }
    let mut steps = Vec::new();
    let mut refused = Vec::new();
    for (at, operation) in operations.iter().enumerate() {
        match permitted_step(call, operation).await {
            Err(problem) if matches!(problem.kind, Kind::Refused | Kind::Denied) => {
                refused.push((at, text_of(call, problem)))
            }
            step => steps.push(step?),
        }
    }
    if !refused.is_empty() {
        return Ok(conflict(refused));
    }
    if steps.iter().any(|step| step.verb.writes()) {
        let applied = call.write(Operation::Txn(steps.clone())).await?;
        return match steps.iter().any(|step| has_value(step.verb)) {
            true => call.long(move |call, _| answer(call, &steps, applied)).await,
            false => answer(call, &steps, applied),
        };
    }
    call.prepare_read().await?;
    call.long(move |call, state| {
        let applied = Rights { state, principal: &call.caller.identity.principal }.try_out(steps.clone());
        Ok(Answer {
            index: Some(bramah_cell::internal::ConsulMarks::of(state).table),
            ..answer(call, &steps, applied)?
        })
    })
    .await
}

async fn permitted_step(call: &Call, operation: &Value) -> Result<Step> {
    let step = step(Fields::of(operation)?)?;
    if step.verb.writes() {
        call.permit_key(&step.key).await?;
    }
    Ok(step)
}

fn step(operation: Fields<'_>) -> Result<Step> {
    if let Some(other) = ["Node", "Service", "Check", "Session"].into_iter().find(|name| operation.has(name))
    {
        return Err(unsupported(format_args!("{other} operations in a transaction")));
    }
    let fields = operation.object("KV")?;
    refuse_tenants(fields)?;
    let key: String = fields.get("Key")?;
    let session: String = fields.get("Session")?;
    let index = fields.get("Index")?;
    let verb = match &*fields.get::<String>("Verb")? {
        "set" => Verb::Set,
        "cas" => Verb::Cas(index),
        // The step fails, and the answer also has the errors of the others.
        "lock" if session.is_empty() => Verb::Lock(NO_SESSION),
        "lock" => Verb::Lock(session_id(&session)?),
        "unlock" => Verb::Unlock(session_id(&session)?),
        "delete" => Verb::Delete,
        "delete-cas" => Verb::DeleteCas(index),
        "delete-tree" => Verb::DeleteTree,
        "get" => Verb::Get,
        "get-or-empty" => Verb::GetOrEmpty,
        "get-tree" => Verb::GetTree,
        "check-session" => {
            Verb::CheckSession((!session.is_empty()).then(|| session_id(&session)).transpose()?)
        }
        "check-index" => Verb::CheckIndex(index),
        "check-not-exists" => Verb::CheckNotExists,
        other => return Err(Kind::Refused.because(format_args!("unknown KV verb {other:?}"))),
    };
    if key.is_empty() && !matches!(verb, Verb::DeleteTree | Verb::GetTree) {
        return Err(Kind::Refused.because("Must provide key"));
    }
    // The command `base64` breaks its lines.
    let value = BASE64_STANDARD.decode(fields.get::<String>("Value")?.replace(['\r', '\n'], ""));
    let value =
        value.map_err(|error| invalid(format_args!("Failed to parse body: Value is not base64: {error}")))?;
    Ok(Step { verb, key: key.into(), value: value.into(), flags: fields.get("Flags")? })
}

fn has_value(verb: Verb) -> bool {
    matches!(verb, Verb::Get | Verb::GetOrEmpty | Verb::GetTree)
}

fn answer(call: &Call, steps: &[Step], applied: Applied) -> Result<Answer> {
    let found = match applied {
        Ok(Reply::Entries(found)) => found,
        Ok(Reply::Done | Reply::Session(_)) => Vec::new(),
        Err(Error::Steps(mut failed)) => {
            // Consul examines the lock-delays before it takes any step.
            if failed.iter().any(|(_, error)| *error == Error::Delayed) {
                failed.retain(|(_, error)| *error == Error::Delayed);
            }
            return Ok(conflict(
                failed.into_iter().map(|(at, error)| (at, explain(call, &steps[at], error))).collect(),
            ));
        }
        Err(error) => return Err(failures::of_table(error)),
    };
    let render = || {
        call.check_room(
            found.iter().filter(|it| has_value(steps[it.0].verb)).map(|it| it.2.value.len() as u64).sum(),
        )?;
        let results = found
            .iter()
            .map(|(at, key, entry)| object! { "KV": shapes::entry(key, entry, has_value(steps[*at].verb)) });
        call.charged(Answer::json(object! { "Results": Vec::from_iter(results), "Errors": () }))
    };
    render().map_err(|problem| {
        Kind::Refused.because(format_args!("the transaction was done, but {}", problem.text))
    })
}

fn text_of(call: &Call, problem: Problem) -> String {
    failures::explained(&call.consul.front, &call.caller.identity.principal, problem).text
}

fn conflict(failed: Vec<(usize, String)>) -> Answer {
    let errors = Vec::from_iter(failed.into_iter().map(|(at, what)| object! { "OpIndex": at, "What": what }));
    Answer::json(object! { "Results": (), "Errors": errors }).with(StatusCode::CONFLICT)
}

/// Programs look for parts of these texts, so they are Consul's.
fn explain(call: &Call, Step { verb, key, .. }: &Step, error: Error) -> String {
    let found = match error {
        Error::Mismatch(found) => found,
        Error::Delayed => {
            let cause = call.consul.embargo().map(|cause| format!(": {cause}")).unwrap_or_default();
            return format!("failed to lock key {key:?} due to lock delay{cause}");
        }
        Error::NoSession(NO_SESSION) => return "missing session".to_owned(),
        Error::Denied
            if matches!(verb, Verb::Get | Verb::GetOrEmpty | Verb::CheckIndex(_) | Verb::CheckNotExists) =>
        {
            return text_of(call, failures::denied_key(Right::Read, key));
        }
        error => return failures::of_table(error).text,
    };
    let text = |id: Option<Uuid>| id.map(|id| id.to_string()).unwrap_or_default();
    match (*verb, found) {
        (Verb::Cas(_), _) => format!("failed to set key {key:?}, index is stale"),
        (Verb::DeleteCas(_), _) => format!("failed to delete key {key:?}, index is stale"),
        (Verb::Lock(_), _) => format!("failed to lock key {key:?}, lock is already held"),
        (Verb::Unlock(_), _) => {
            format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
        }
        (Verb::CheckSession(_), None) => format!("failed to check session, key {key:?} doesn't exist"),
        (Verb::CheckSession(id), Some(entry)) => {
            format!(
                "failed session check for key {key:?}, current session {:?} != {:?}",
                text(entry.session),
                text(id)
            )
        }
        (Verb::CheckIndex(_), None) => format!("failed to check index, key {key:?} doesn't exist"),
        (Verb::CheckIndex(index), Some(entry)) => {
            format!("failed index check for key {key:?}, current modify index {} != {index}", entry.modified)
        }
        (_, Some(_)) => format!("key {key:?} exists"),
        (_, None) => format!("key {key:?} doesn't exist"),
    }
}
