//! A record of the audit log, and its JSON.

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_etcd::escape;
use bramah_machine::keyspace::KeyRange;
use bramah_machine::{Path, Principal};
use chrono::{DateTime, SecondsFormat};
use serde::Serialize;

use super::Origin;

/// About how many bytes a record takes besides its paths.
const RECORD_BYTES: usize = 300;

/// Who sent a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    pub principal: Principal,
    /// Where its connection comes from.
    pub address: Option<SocketAddr>,
    pub session: Option<u64>,
    /// It uses the HTTP API, and not gRPC.
    pub over_http: bool,
}

/// What a change does: never contents, values or secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub operation: &'static str,
    pub path: Option<Path>,
    /// The handle through which the change was made.
    pub handle: Option<u64>,
    /// The members that the change concerns.
    pub members: Vec<u64>,
    /// The operations of a transaction.
    pub parts: Vec<(&'static str, Path)>,
    pub keyspace: Option<Box<KeyspaceChange>>,
    /// What was done to which of Consul's keys or sessions.
    pub consul: Vec<(&'static str, Arc<str>)>,
    /// The store and the prefix of a quota.
    pub prefix: Option<(&'static str, String)>,
}

/// What a change of the keyspace concerns. The names of these fields are public (docs/logging.md).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct KeyspaceChange {
    /// The user of etcd's Auth who made it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The revision of the keyspace after it.
    pub revision: i64,
    /// What was done to which keys.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_ranges")]
    pub keys: Vec<(&'static str, KeyRange)>,
    /// The lease, the user or the role.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

impl KeyspaceChange {
    /// Sets the names of the leases, users or roles, and returns the operation.
    pub fn about(
        &mut self,
        names: impl IntoIterator<Item: ToString>,
        operation: &'static str,
    ) -> &'static str {
        self.names = names.into_iter().map(|name| name.to_string()).collect();
        operation
    }
}

impl KeyspaceChange {
    fn bytes(&self) -> usize {
        let keys = self.keys.iter().map(|(_, range)| 96 + range.start.len() + range.end.len());
        keys.chain(self.names.iter().chain(&self.user).map(String::len)).sum()
    }
}

/// An acknowledged change.
#[derive(Clone, Debug)]
pub struct Record {
    pub(crate) unix_ms: u64,
    pub sender: Arc<Sender>,
    /// The number of the call in its session. If a change was acknowledged twice, both records have it.
    pub call: Option<u64>,
    pub change: Change,
    pub revision: Option<u64>,
}

impl Record {
    /// About how much memory it takes.
    pub(super) fn bytes(&self) -> usize {
        let part = |(_, path): &(_, Path)| 64 + path.as_str().len();
        let path = self.change.path.as_ref().map_or(0, |path| path.as_str().len());
        RECORD_BYTES
            + path
            + self.change.parts.iter().map(part).sum::<usize>()
            + self.change.consul.iter().map(|(_, name)| 64 + name.len()).sum::<usize>()
            + self.change.prefix.as_ref().map_or(0, |(_, prefix)| prefix.len())
            + 8 * self.change.members.len()
            + self.change.keyspace.as_deref().map_or(0, KeyspaceChange::bytes)
    }
}

/// Writes records as lines of JSON.
///
/// A line is one object with the fields of a [`Head`] and of the [`Details`]. The changes of one client are acknowledged in batches, so
/// under load most lines have the head of the one before, which is encoded only once.
pub(super) struct Encoder<'a> {
    origin: &'a Origin,
    /// The time and the sender that `head` is for.
    latest: Option<(u64, Arc<Sender>)>,
    /// An object without its closing brace.
    head: Vec<u8>,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(origin: &'a Origin) -> Self {
        Encoder { origin, latest: None, head: Vec::new() }
    }

    /// Adds the line for a record.
    pub(super) fn encode(&mut self, record: &Record, lines: &mut Vec<u8>) {
        let Change { operation, path, handle, members, parts, keyspace, consul, prefix } = &record.change;
        let details = Details {
            call: record.call,
            operation,
            path: path.as_ref(),
            handle: *handle,
            members: members.clone(),
            operations: parts.iter().map(|(operation, path)| Part { operation, path }).collect(),
            revision: record.revision,
            etcd: keyspace.as_deref(),
            consul: consul.iter().map(|(operation, name)| Named { operation, name }).collect(),
            store: prefix.as_ref().map(|(store, _)| *store),
            prefix: prefix.as_ref().map(|(_, prefix)| prefix.as_str()),
            records: None,
        };
        self.push(record.unix_ms, &record.sender, &details, lines);
    }

    /// Adds the line that says how many records are missing here.
    pub(super) fn encode_lost(&mut self, unix_ms: u64, records: u64, lines: &mut Vec<u8>) {
        let details = Details { operation: "records_lost", records: Some(records), ..Details::default() };
        self.push(unix_ms, &Arc::default(), &details, lines);
    }

    fn push(&mut self, unix_ms: u64, sender: &Arc<Sender>, details: &Details<'_>, lines: &mut Vec<u8>) {
        if !self.latest.as_ref().is_some_and(|(time, latest)| *time == unix_ms && latest == sender) {
            let head = Head {
                time: rfc_3339(unix_ms),
                cell: &self.origin.cell,
                replica: self.origin.replica,
                principal: Some(sender.principal.name()).filter(|name| !name.is_empty()),
                address: sender.address,
                session: sender.session,
            };
            self.head.clear();
            push_json(&mut self.head, &head);
            self.head.pop();
            self.latest = Some((unix_ms, Arc::clone(sender)));
        }
        lines.extend_from_slice(&self.head);
        let opening_brace = lines.len();
        push_json(lines, details);
        lines[opening_brace] = b',';
        lines.push(b'\n');
    }
}

fn push_json(bytes: &mut Vec<u8>, object: &impl Serialize) {
    serde_json::to_writer(bytes, object).expect("text and numbers can always be written to memory");
}

#[derive(Serialize)]
struct Named<'a> {
    operation: &'a str,
    name: &'a str,
}

/// When a change was made, and by whom. The names of these fields are public (docs/logging.md).
#[derive(Serialize)]
struct Head<'a> {
    time: String,
    cell: &'a str,
    replica: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<u64>,
}

/// What a change did. The names of these fields are public (docs/logging.md).
#[derive(Default, Serialize)]
struct Details<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    call: Option<u64>,
    operation: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a Path>,
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    handle: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    members: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    operations: Vec<Part<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd: Option<&'a KeyspaceChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consul: Vec<Named<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<u64>,
}

#[derive(Serialize)]
struct Part<'a> {
    operation: &'static str,
    path: &'a Path,
}

#[derive(Serialize)]
struct Range {
    key: String,
    operation: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    range_end: Option<String>,
}

fn as_ranges<S: serde::Serializer>(
    keys: &[(&'static str, KeyRange)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(keys.iter().map(|(operation, range)| Range {
        key: escape::key(&range.start),
        operation,
        range_end: (!range.is_key()).then(|| escape::key(&range.end)),
    }))
}

/// The time that is this many milliseconds after the beginning of 1970, such as `2026-01-31T09:05:00.250Z`.
fn rfc_3339(unix_ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (unix_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_767_225_599_001, "2025-12-31T23:59:59.001Z"),
            (1_767_225_600_000, "2026-01-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc_3339(unix_ms), text);
        }
    }
}
