//! A look at the keyspace that clients of etcd use. They change it through etcd's protocol, or its JSON gateway.

use bramah_etcd::escape;
use bramah_machine::State;
use bramah_machine::keyspace::{Error, KeyRange, Store, Version};
use bramah_server_front::reports::metrics::keyspace_status;
use bramah_wire::v1::failure::Code;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::problem::{Problem, Result};
use crate::route::{Empty, Route};

/// A page ends at this number of keys, or once they have this size.
pub(super) const MAX_PAGE: u32 = 1_000;
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// How much of a value is shown, and how many versions of a key.
pub(super) const SHOWN_BYTES: usize = 64 << 10;
const SHOWN_VERSIONS: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/keyspace", figures)
            .named("keyspace", "Read the revisions and the size of the keyspace"),
        Route::new("GET /v1/keyspace/keys", list).named("list_keys", "List the keys with a prefix"),
        Route::new("GET /v1/keyspace/key", read)
            .named("read_key", "Read the value, the lease and the latest versions of a key"),
    ]
}

#[derive(Serialize, JsonSchema)]
struct KeyspaceFigures {
    revision: u64,
    /// The oldest revision that can be read; 0 if nothing was compacted.
    compacted: u64,
    keys: u64,
    /// The size of the keys, their history and the leases.
    bytes: u64,
    /// The part of that size that compaction can free.
    history_bytes: u64,
    quota_bytes: u64,
    leases: u64,
    /// Whether etcd Auth is enabled.
    auth_enabled: bool,
}

/// In keys and prefixes, `\xNN` stands for any byte, and `\\` for a backslash.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct KeysOptions {
    pub(super) prefix: String,
    /// The last key on the previous page.
    pub(super) after: String,
    /// Maximum number of keys. A page never has more than 1000.
    pub(super) limit: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct KeyPage {
    keys: Vec<ListedKey>,
    /// Whether there is another page.
    more: bool,
    revision: i64,
}

#[derive(Serialize, JsonSchema)]
struct ListedKey {
    /// The key, with `\xNN` for each non-printable byte and `\\` for a backslash.
    key: String,
    #[serde(flatten)]
    facts: KeyVersion,
}

#[derive(Serialize, JsonSchema)]
struct KeyVersion {
    create_revision: i64,
    mod_revision: i64,
    /// The number of puts since the key was created.
    version: i64,
    /// The value size in bytes.
    length: usize,
    /// The lease ID, in hexadecimal.
    lease: Option<String>,
}

impl From<&Version> for KeyVersion {
    fn from(version: &Version) -> Self {
        Self {
            create_revision: version.created,
            mod_revision: version.revision,
            version: version.puts,
            length: version.value.len(),
            lease: (version.lease != 0).then(|| format!("{:016x}", version.lease)),
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct KeyOptions {
    /// `\xNN` stands for any byte, and `\\` for a backslash.
    key: String,
    /// Read the key as of this revision.
    revision: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Key {
    #[serde(flatten)]
    facts: KeyVersion,
    /// The value for display: at most the first 64 KiB, with `\xNN` for each non-printable byte.
    value: String,
    /// Whether `value` is truncated.
    truncated: bool,
    /// The granted TTL of the key's lease, in seconds. Null if the key has no lease, or the lease has ended.
    lease_ttl: Option<i64>,
    /// This version and earlier ones, back to the key's creation or the last compaction. At most 20.
    versions: Vec<KeyVersion>,
}

async fn figures(call: Call, _: Empty, (): ()) -> Result<KeyspaceFigures> {
    call.barrier().await?;
    let state = call.cell().view();
    state.keyspace_access(call.principal(), None).map_err(refused)?;
    let status = keyspace_status(&state);
    Ok(KeyspaceFigures {
        revision: status.revision,
        compacted: status.compacted,
        keys: status.keys,
        bytes: status.bytes,
        history_bytes: status.history_bytes,
        quota_bytes: status.quota_bytes,
        leases: status.leases,
        auth_enabled: status.auth_enabled,
    })
}

async fn list(call: Call, KeysOptions { prefix, after, limit }: KeysOptions, (): ()) -> Result<KeyPage> {
    let mut range = KeyRange::prefix(escape::parse(prefix.as_bytes()).into());
    // No key is empty, so without `after` this is the first possible one.
    range.start = range.start.max([escape::parse(after.as_bytes()), vec![0]].concat().into());
    let limit = limit.unwrap_or(MAX_PAGE).min(MAX_PAGE) as usize;
    look(call, range, move |state, range| {
        let store = state.keyspace().store();
        let mut found = store.scan(range, store.revision()).flatten().peekable();
        let mut keys = Vec::new();
        let mut bytes = 0;
        while let Some(version) = found.next_if(|_| keys.len() < limit && bytes < PAGE_BYTES) {
            bytes += version.key.len();
            keys.push(ListedKey { key: escape::key(&version.key), facts: (&**version).into() });
        }
        Ok(KeyPage { keys, more: found.peek().is_some(), revision: store.revision() })
    })
    .await
}

async fn read(call: Call, KeyOptions { key, revision }: KeyOptions, (): ()) -> Result<Key> {
    let revision = revision.unwrap_or(0).try_into().unwrap_or(i64::MAX);
    look(call, KeyRange::key(escape::parse(key.as_bytes()).into()), move |state, key| {
        let store = state.keyspace().store();
        let leases = state.keyspace().leases();
        let missing = || Problem::new(Code::NotFound, "the key does not exist");
        let version = at(store, key, store.readable(revision).map_err(refused)?).ok_or_else(missing)?;
        let before = |later: &&Version| {
            let is_known = later.puts > 1 && later.revision > store.compacted();
            is_known.then(|| at(store, key, later.revision - 1)).flatten()
        };
        let versions = std::iter::successors(Some(version), before).take(SHOWN_VERSIONS);
        Ok(Key {
            facts: version.into(),
            value: escape::value(&version.value[..version.value.len().min(SHOWN_BYTES)]),
            truncated: version.value.len() > SHOWN_BYTES,
            lease_ttl: leases.get(version.lease).map(|lease| lease.ttl),
            versions: versions.map(KeyVersion::from).collect(),
        })
    })
    .await
}

fn at<'a>(store: &'a Store, key: &KeyRange, revision: i64) -> Option<&'a Version> {
    store.scan(key, revision).flatten().next().map(|version| &**version)
}

/// Reads a range linearizably, if the caller may read all of it.
async fn look<T: Send + 'static>(
    call: Call,
    range: KeyRange,
    read: impl FnOnce(&State, &KeyRange) -> Result<T> + Send + 'static,
) -> Result<T> {
    let reading = call.read_many(move |call, state| {
        let access = state.keyspace_access(call.principal(), None).map_err(refused)?;
        access.permit_read(&range).map_err(refused)?;
        read(state, &range)
    });
    reading.await
}

fn refused(error: Error) -> Problem {
    match error {
        Error::Importing => Problem::new(Code::Unavailable, error.to_string()),
        Error::Compacted => Problem::new(Code::RevisionGone, "this revision has been compacted"),
        Error::FutureRevision => Problem::invalid("the keyspace has not reached this revision"),
        _ => Problem::new(
            Code::PermissionDenied,
            "access to these keys requires an etcd Auth role while Auth is enabled, and otherwise the ACL \
             `etcd`",
        ),
    }
}
