//! `bramah etcd status`: the figures of the keyspace.

use std::time::Duration;

use serde_json::json;

use crate::cli::Shared;
use crate::command::connect::{status_builder, status_of_all};
use crate::command::status::{bytes, nobody};
use crate::numbers::{with_noun, with_separators};
use crate::output::{Failure, Printer};

/// Shows the keyspace of the replica with the newest state. Like `bramah status`, this needs no leader.
pub(super) async fn run(shared: &Shared) -> Result<(), Failure> {
    let timeout = shared.timeout.min(Duration::from_secs(5));
    let replies = status_of_all(&status_builder(shared), &shared.addresses, false, timeout).await;
    let answers = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    let newest = answers.max_by_key(|status| (status.keyspace.is_some(), status.applied_index));
    let keyspace = newest.ok_or_else(|| nobody(&shared.addresses, &replies))?.keyspace.ok_or_else(|| {
        Failure::refused("the replicas run a binary that does not support the etcd keyspace")
            .with_next("upgrade all replicas")
    })?;
    let compacted = match keyspace.compacted {
        0 => "never".to_owned(),
        revision => format!("at revision {}", with_separators(revision)),
    };
    let size = format!(
        "{} of {}; {} of that is history",
        bytes(keyspace.bytes),
        bytes(keyspace.quota_bytes),
        bytes(keyspace.history_bytes)
    );
    let auth = format!(
        "{}; {}, {}",
        if keyspace.auth_enabled { "enabled" } else { "disabled" },
        with_noun(keyspace.users, "user"),
        with_noun(keyspace.roles, "role")
    );
    let mut rows = vec![
        ("revision", with_separators(keyspace.revision)),
        ("compacted", compacted),
        ("keys", with_separators(keyspace.keys)),
        ("size", size),
        ("leases", with_separators(keyspace.leases)),
        ("auth", auth),
    ];
    rows.extend(keyspace.importing.then(|| ("import", "under way; clients have to wait".to_owned())));
    let lines: Vec<_> = rows.iter().map(|(name, value)| format!("{name:<11}{value}")).collect();
    Printer { json: shared.is_json() }.answer(lines.join("\n"), json!(keyspace))
}
