//! `bramah etcd status`: the figures of the keyspace.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_client::ReplicaStatus;
use bramah_client::diagnosis::{EtcdMove, StatusReply};
use serde_json::{Value, json};

use crate::cli::Shared;
use crate::command::helpers::connect::{status_builder, status_replies_of_all};
use crate::command::helpers::wording::nobody;
use crate::numbers::{bytes, with_noun, with_separators};
use crate::output::{Failure, Printer};

/// Shows the keyspace of the replica with the newest state. Like `bramah status`, this needs no leader.
pub(super) async fn run(shared: &Shared) -> Result<(), Failure> {
    let (newest, all) = statuses(shared).await?;
    let moving = newest.etcd_move.clone();
    let keyspace = ReplicaStatus::from(newest).keyspace.ok_or_else(|| {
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
    let mut value = json!(keyspace);
    if let Some(moving) = moving {
        rows.extend(move_rows(&moving));
        value["move"] = move_json(&moving);
        let not_ready = not_ready(&all);
        value["move"]["not_ready"] = json!(not_ready);
        rows.extend(not_ready.into_iter().map(|text| ("not ready", text)));
    }
    let lines: Vec<_> = rows.iter().map(|(name, value)| format!("{name:<11}{value}")).collect();
    Printer { json: shared.is_json() }.answer(lines.join("\n"), value)
}

/// The status of the replica with the newest state.
pub(super) async fn newest(shared: &Shared) -> Result<StatusReply, Failure> {
    Ok(statuses(shared).await?.0)
}

/// The same, and those of all replicas that answer.
async fn statuses(shared: &Shared) -> Result<(StatusReply, Vec<StatusReply>), Failure> {
    let timeout = shared.timeout.min(Duration::from_secs(5));
    let replies = status_replies_of_all(&status_builder(shared), &shared.addresses, false, timeout).await;
    let all = Vec::from_iter(replies.iter().filter_map(|(_, reply)| reply.as_ref().ok()).cloned());
    let newest = all.iter().max_by_key(|status| (status.keyspace.is_some(), status.applied_index)).cloned();
    newest.map(|newest| (newest, all)).ok_or_else(|| {
        let replies = replies.into_iter().map(|(address, reply)| (address, reply.map(ReplicaStatus::from)));
        nobody(&shared.addresses, &Vec::from_iter(replies))
    })
}

/// The warnings of the replicas about themselves. The leader also warns of the problem of the move.
fn not_ready(all: &[StatusReply]) -> BTreeSet<String> {
    let of_each = all.iter().flat_map(|status| {
        let is_shared = |text: &String| status.etcd_move.as_ref().is_some_and(|it| it.problem == *text);
        let own = status.warnings.iter().filter(move |it| it.about == "move" && !is_shared(&it.text));
        own.map(|it| format!("replica {}: {}", status.replica, it.text))
    });
    of_each.collect()
}

fn move_rows(moving: &EtcdMove) -> Vec<(&'static str, String)> {
    let state = match moving.state.as_str() {
        "following" => "following: etcd is in charge".to_owned(),
        "leading" => "leading: the cell is in charge, and etcd is its fenced standby".to_owned(),
        "discarded" => {
            "discarded: the keyspace is closed until `bramah etcd follow` or `bramah etcd finish`".to_owned()
        }
        other => other.replace('_', " "),
    };
    let compared = match moving.compared_revision {
        _ if moving.differs => "DIFFERENT".to_owned(),
        0 => "not yet".to_owned(),
        revision => format!("equal at revision {}", with_separators(revision)),
    };
    let rows = [
        ("move", state),
        ("etcd", moving.addresses.join(",")),
        ("lag", with_noun(moving.lag, "revision")),
        ("compared", compared),
        ("problem", moving.problem.clone()),
        ("given up", moving.given_up.clone()),
    ];
    rows.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

pub(super) fn move_json(moving: &EtcdMove) -> Value {
    let EtcdMove { state, addresses, lag, compared_revision, differs, problem, given_up } = moving;
    json!({
        "state": state,
        "addresses": addresses,
        "lag": lag,
        "compared_revision": compared_revision,
        "differs": differs,
        "problem": Some(problem).filter(|it| !it.is_empty()),
        "given_up": Some(given_up).filter(|it| !it.is_empty()),
    })
}
