//! `kv/`: reads and writes single keys and prefixes.

use std::sync::Arc;

use bramah_consul::answer::Answer;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_machine::internal::FLEET_VERSION;
use bramah_machine::internal::consul::{Error, Operation, Step, Uuid, Verb, table};
use bramah_machine::{Right, State};
use futures_util::FutureExt;
use http::{Method, StatusCode};

use super::{Answering, required};
use crate::blocking::Scene;
use crate::call::Call;
use crate::hub::Topic;
use crate::long_lists::List;
use crate::{failures, shapes};

/// No session has this id.
pub(super) const NO_SESSION: Uuid = Uuid([0; 16]);

pub(super) fn answer(method: &Method, mut call: Call) -> Answering {
    // A variable that is not set turns `app/$NAME/` into `app//`, which must not delete `app/`.
    let may_clean =
        call.target.has_doubled_slash && !(method == Method::DELETE && call.target.has("recurse"));
    let is_list = method == Method::GET && (call.target.has("keys") || call.target.has("recurse"));
    let answer = move |method: &Method, call: Call| match *method {
        Method::PUT => put(call).boxed(),
        Method::DELETE => delete(call).boxed(),
        _ => query(call, is_list),
    };
    if !may_clean {
        return answer(method, call);
    }
    let method = method.clone();
    Box::pin(async move {
        clean_key(&mut call, &method, is_list).await?;
        answer(&method, call).await
    })
}

/// Consul takes `app//x` for `app/x`. A key that was stored with its doubled slash stays within reach. Before cell version 8, two
/// replicas could take one name for different locks.
async fn clean_key(call: &mut Call, method: &Method, is_prefix: bool) -> Result<()> {
    if method == Method::GET {
        call.prepare_read().await?;
    } else {
        call.consul.barrier(&call.caller).await?;
    }
    let name = call.name();
    let is_literal = |state: &State| {
        let Some(keys) = table(state).map(|table| &table.keys).filter(|_| state.version() >= FLEET_VERSION)
        else {
            return true;
        };
        if is_prefix {
            keys.below(name).any(|(_, row)| row.entry().is_some())
        } else {
            keys.get(name).is_some()
        }
    };
    if !call.consul.front.cell.read(is_literal) {
        let clean = String::from_iter(name.split_inclusive('/').filter(|part| *part != "/"));
        call.target.path.replace_range(call.name_at.., &clean);
    }
    Ok(())
}

fn query(call: Call, is_list: bool) -> Answering {
    let name = call.name().into();
    match required(&call, "key name") {
        _ if is_list => Arc::new(call).query(Topic::Prefix(name), list).boxed(),
        Ok(_) => Arc::new(call).query(Topic::Key(name), get).boxed(),
        Err(problem) => std::future::ready(Err(problem)).boxed(),
    }
}

fn get(Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    match table.keys.get(call.name()) {
        _ if !rights.may(call.name(), Right::Read) => Err(failures::denied_key(Right::Read, call.name())),
        None => Ok(Answer::default().with(StatusCode::NOT_FOUND)),
        Some(entry) if call.target.has("raw") => Ok(Answer::text(entry.value.clone())),
        Some(entry) => Ok(Answer::json([shapes::entry(call.name(), entry, true)])),
    }
}

fn list(scene @ Scene { call, table, rights, .. }: Scene<'_>) -> Result<Answer> {
    let prefix = call.name();
    let only_keys = call.target.has("keys");
    // Consul also accepts this misspelling.
    let answer = match call.target.text("separator").or(call.target.text("seperator")).filter(|_| only_keys) {
        None => scene.long_list(continue_list),
        Some(separator) => {
            let live =
                table.keys.below(prefix).filter(|(_, row)| row.entry().is_some()).map(|(key, _)| &**key);
            let end_in =
                |key: &str| Some(prefix.len() + key[prefix.len()..].find(separator)? + separator.len());
            let readable = live.filter(|key| scene.admits(rights.may(key, Right::Read)));
            let mut keys = Vec::from_iter(readable.map(|key| &key[..end_in(key).unwrap_or(key.len())]));
            keys.dedup();
            Answer::json(keys)
        }
    };
    let is_missing = answer.body == "[]" && !(only_keys && prefix.is_empty());
    Ok(if is_missing { Answer::default().with(StatusCode::NOT_FOUND) } else { answer })
}

fn continue_list(scene @ Scene { call, table, rights, .. }: Scene<'_>, list: &mut List) -> bool {
    let only_keys = call.target.has("keys");
    let after = list.after.take();
    let rows = table.keys.page(call.name(), after.as_deref().unwrap_or(call.name()));
    rows.skip_while(|(key, _)| Some(*key) == after.as_ref()).any(|(key, row)| {
        match row.entry().filter(|_| scene.admits(rights.may(key, Right::Read))) {
            Some(_) if only_keys => list.push(key),
            Some(entry) => list.push(shapes::entry(key, entry, true)),
            None => {}
        }
        list.is_full_after(key)
    })
}

async fn put(call: Call) -> Result<Answer> {
    required(&call, "key name")?;
    let session = |name| call.target.all(name).next();
    let verb = match (call.target.number("cas")?, session("acquire"), session("release")) {
        (None, None, None) => Verb::Set,
        (Some(index), None, None) => Verb::Cas(index),
        (None, Some(id), None) => Verb::Lock(session_id(id)?),
        // What is no id holds no lock.
        (None, None, Some(id)) if !id.is_empty() => Verb::Unlock(Uuid::parse(id).unwrap_or(NO_SESSION)),
        (None, None, Some(id)) => Verb::Unlock(session_id(id)?),
        _ => return Err(invalid("Conflicting flags: use only one of cas, acquire and release")),
    };
    change(&call, verb).await
}

async fn delete(call: Call) -> Result<Answer> {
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
