//! A look at the keys and sessions that clients of Consul use. They change them through Consul's API.

use bramah_etcd::escape;
use bramah_machine::Right;
use bramah_machine::internal::consul::{Entry, Rights, Table, Uuid, table};
use bramah_wire::v1::failure::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::keyspace::{KeysOptions, MAX_PAGE, PAGE_BYTES, SHOWN_BYTES};
use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::route::{Empty, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/consul", figures).named("consul", "Count the keys and sessions of Consul's API"),
        Route::new("GET /v1/consul/keys", list).named("list_consul_keys", "List Consul's keys with a prefix"),
        Route::new("GET /v1/consul/key", read).named("read_consul_key", "Read one of Consul's keys"),
        Route::new("GET /v1/consul/sessions", sessions)
            .named("list_consul_sessions", "List Consul's sessions"),
    ]
}

/// Like the metrics, these count the whole cell, and everybody may read them.
#[derive(Serialize, JsonSchema)]
struct ConsulFigures {
    /// Whether a replica has ever served Consul's API.
    opened: bool,
    keys: usize,
    sessions: usize,
    /// The size of the keys, the sessions and the definitions of checks.
    bytes: u64,
}

#[derive(Serialize, JsonSchema)]
struct ConsulKeyPage {
    /// Only keys that the caller may read.
    keys: Vec<ListedConsulKey>,
    /// Whether there is another page.
    more: bool,
}

#[derive(Serialize, JsonSchema)]
struct ListedConsulKey {
    /// The key, with `\xNN` for each non-printable byte and `\\` for a backslash.
    key: String,
    /// The value size in bytes.
    length: usize,
    /// In decimal. It is text, because Consul's locks use more bits than a double has.
    flags: String,
    /// How often the key was acquired.
    lock_index: u64,
    /// The session that holds the key.
    session: Option<String>,
    /// The name of that session, if the caller may see the session.
    session_name: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ConsulKeyOptions {
    /// `\xNN` stands for any byte, and `\\` for a backslash.
    key: String,
}

#[derive(Serialize, JsonSchema)]
struct ConsulKey {
    #[serde(flatten)]
    facts: ListedConsulKey,
    /// The value for display: at most the first 64 KiB, with `\xNN` for each non-printable byte.
    value: String,
    /// Whether `value` is truncated.
    truncated: bool,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ConsulSessionsOptions {
    /// The id of the last session on the previous page.
    after: Option<String>,
    /// Maximum number of sessions. A page never has more than 1000.
    limit: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct ConsulSessionPage {
    /// The caller's own sessions, or all for an administrator.
    sessions: Vec<ConsulSession>,
    /// Whether there is another page.
    more: bool,
}

#[derive(Serialize, JsonSchema)]
struct ConsulSession {
    id: String,
    name: String,
    node: String,
    /// As its creator wrote it. Empty if the session has none.
    ttl: String,
    /// The session ends when one of these checks fails.
    checks: Vec<String>,
    /// The number of keys that it holds.
    holding: usize,
}

async fn figures(call: Call, _: Empty, (): ()) -> Result<ConsulFigures> {
    look(call, |all, rights| {
        let opened = table(rights.state).is_some();
        Ok(ConsulFigures {
            opened,
            keys: all.keys.count(),
            sessions: all.sessions.count(),
            bytes: all.bytes(),
        })
    })
    .await
}

async fn list(
    call: Call,
    KeysOptions { prefix, after, limit }: KeysOptions,
    (): (),
) -> Result<ConsulKeyPage> {
    look(call, move |table, rights| {
        let prefix = unescape(&prefix);
        let found = table.keys.page(&prefix, &(unescape(&after) + "\0")).filter_map(|(key, row)| {
            let entry = row.entry().filter(|_| rights.may(key, Right::Read))?;
            Some(describe(key, entry, table, rights))
        });
        let (keys, more) = page(found, limit);
        Ok(ConsulKeyPage { keys, more })
    })
    .await
}

async fn read(call: Call, ConsulKeyOptions { key }: ConsulKeyOptions, (): ()) -> Result<ConsulKey> {
    look(call, move |table, rights| {
        let key = unescape(&key);
        if !rights.may(&key, Right::Read) {
            let why = "this key requires the right to read the nearest existing directory of `/consul/KEY`";
            return Err(Problem::new(Code::PermissionDenied, why));
        }
        let entry =
            table.keys.get(&key).ok_or_else(|| Problem::new(Code::NotFound, "the key does not exist"))?;
        Ok(ConsulKey {
            facts: describe(&key, entry, table, rights),
            value: escape::value(&entry.value[..entry.value.len().min(SHOWN_BYTES)]),
            truncated: entry.value.len() > SHOWN_BYTES,
        })
    })
    .await
}

async fn sessions(call: Call, options: ConsulSessionsOptions, (): ()) -> Result<ConsulSessionPage> {
    let parse =
        |id: String| Uuid::parse(&id).ok_or_else(|| Problem::invalid("`after` is not a session's id"));
    let after = options.after.filter(|id| !id.is_empty()).map(parse).transpose()?;
    look(call, move |table, rights| {
        let found = table.sessions.iter().filter(|(id, session)| Some(*id) > after && rights.owns(session));
        let shown = found.map(|(id, session)| ConsulSession {
            id: id.to_string(),
            name: session.terms.name.clone(),
            node: session.terms.node.clone(),
            ttl: session.terms.ttl.clone(),
            checks: session.terms.checks().cloned().collect(),
            holding: table.keys.held_by(id).count(),
        });
        let (sessions, more) = page(shown, options.limit);
        Ok(ConsulSessionPage { sessions, more })
    })
    .await
}

fn describe(key: &str, entry: &Entry, table: &Table, rights: Rights<'_>) -> ListedConsulKey {
    let holder = entry.session.and_then(|id| table.sessions.get(id)).filter(|session| rights.owns(session));
    ListedConsulKey {
        key: escape::key(key.as_bytes()),
        length: entry.value.len(),
        flags: entry.flags.to_string(),
        lock_index: entry.lock_index,
        session: entry.session.map(|id| id.to_string()),
        session_name: holder.map(|session| session.terms.name.clone()),
    }
}

/// Keys are UTF-8. Other bytes become the last character, so that `after=a/\xff` skips the keys below `a/`.
fn unescape(text: &str) -> String {
    let bytes = escape::parse(text.as_bytes());
    bytes
        .utf8_chunks()
        .flat_map(|it| it.valid().chars().chain(it.invalid().iter().map(|_| char::MAX)))
        .collect()
}

/// The first rows, and whether there are more.
pub(super) fn page<T: Serialize>(rows: impl Iterator<Item = T>, limit: Option<u32>) -> (Vec<T>, bool) {
    let limit = limit.unwrap_or(MAX_PAGE).min(MAX_PAGE) as usize;
    let mut rows = rows.peekable();
    let mut page = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.next_if(|_| page.len() < limit && bytes < PAGE_BYTES) {
        bytes += serde_json::to_vec(&row).map_or(0, |json| json.len());
        page.push(row);
    }
    (page, rows.peek().is_some())
}

/// Reads the table linearizably. It is empty in a cell that has never served Consul's API.
async fn look<T: Send + 'static>(
    call: Call,
    read: impl FnOnce(&Table, Rights<'_>) -> Result<T> + Send + 'static,
) -> Result<T> {
    let reading = call.read_many(move |call, state| {
        read(&table(state).cloned().unwrap_or_default(), Rights { state, principal: call.principal() })
    });
    reading.await
}
