//! `kv/`: reads and writes single keys and prefixes.

use bramah_consul::problem::{Kind, Result, invalid};
use bramah_machine::Right;
use bramah_machine::internal::consul::{Error, Operation, Step, Uuid, Verb};
use http::StatusCode;

use super::required;
use crate::answer::Answer;
use crate::blocking::{Render, Scene};
use crate::call::Call;
use crate::hub::Topic;
use crate::{failures, shapes};

pub(super) fn query(call: &Call) -> Result<(Topic, Render)> {
    match call.target.has("keys") || call.target.has("recurse") {
        true => Ok((Topic::Prefix(call.name().into()), list)),
        false => Ok((Topic::Key(required(call, "key name")?.into()), get)),
    }
}

fn get(Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    match table.keys.get(call.name()) {
        _ if !rights.may(call.name(), Right::Read) => Err(failures::denied_key("read", call.name())),
        None => Ok(Answer::default().with(StatusCode::NOT_FOUND)),
        Some(entry) if call.target.has("raw") => Ok(Answer::text(entry.value.clone())),
        Some(entry) => Ok(Answer::json([shapes::entry(call.name(), entry, true)])),
    }
}

fn list(scene @ Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    let (prefix, only_keys) = (call.name(), call.target.has("keys"));
    let live = table.keys.below(prefix).filter_map(|(key, row)| Some((&**key, &**row.entry()?)));
    let found = Vec::from_iter(live.filter(|(key, _)| scene.admits(rights.may(key, Right::Read))));
    if found.is_empty() && !(only_keys && prefix.is_empty()) {
        return Ok(Answer::default().with(StatusCode::NOT_FOUND));
    }
    if !only_keys {
        call.check_room(found.iter().map(|(key, entry)| (key.len() + entry.value.len()) as u64).sum())?;
        return Ok(Answer::list(found.into_iter().map(|(key, entry)| shapes::entry(key, entry, true))));
    }
    // Consul also accepts this misspelling.
    let separator = call.target.text("separator").or(call.target.text("seperator"));
    let end_in = |key: &str| Some(prefix.len() + key[prefix.len()..].find(separator?)? + separator?.len());
    let mut keys = Vec::from_iter(found.into_iter().map(|(key, _)| &key[..end_in(key).unwrap_or(key.len())]));
    keys.dedup();
    Ok(Answer::json(keys))
}

pub(super) async fn put(call: Call) -> Result<Answer> {
    required(&call, "key name")?;
    let session = |name| call.target.all(name).next();
    let verb = match (call.target.number("cas")?, session("acquire"), session("release")) {
        (None, None, None) => Verb::Set,
        (Some(index), None, None) => Verb::Cas(index),
        (None, Some(id), None) => Verb::Lock(session_id(id)?),
        (None, None, Some(id)) => Verb::Unlock(session_id(id)?),
        _ => return Err(invalid("Conflicting flags: use only one of cas, acquire and release")),
    };
    change(&call, verb).await
}

pub(super) async fn delete(call: Call) -> Result<Answer> {
    let verb = match (call.target.has("recurse"), call.target.number("cas")?) {
        (true, Some(_)) => return Err(invalid("Conflicting flags: use only one of cas and recurse")),
        (true, None) => Verb::DeleteTree,
        (false, cas) => required(&call, "key name").map(|_| cas.map_or(Verb::Delete, Verb::DeleteCas))?,
    };
    change(&call, verb).await
}

pub(super) fn session_id(text: &str) -> Result<Uuid> {
    let why =
        || if text.is_empty() { "missing session".to_owned() } else { format!("invalid session {text:?}") };
    Uuid::parse(text).ok_or_else(|| Kind::Refused.because(why()))
}

async fn change(call: &Call, verb: Verb) -> Result<Answer> {
    let flags = call.target.number("flags")?.unwrap_or(0);
    call.permit_key(call.name()).await?;
    match call
        .write(Operation::Txn(vec![Step { verb, key: call.name().into(), value: call.body.clone(), flags }]))
        .await?
    {
        Ok(_) => Ok(Answer::json(true)),
        Err(Error::Steps(failed)) if matches!(failed[..], [(_, Error::Delayed)]) => {
            Ok(Answer { cause: call.consul.embargo(), ..Answer::json(false) })
        }
        Err(Error::Steps(failed)) if matches!(failed[..], [(_, Error::Mismatch(_))]) => {
            Ok(Answer::json(false))
        }
        Err(error) => Err(failures::of_table(error)),
    }
}
