//! The JSON objects of keys and sessions.

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_consul::answer::object;
use bramah_machine::internal::consul::{Entry, Session, Uuid};
use serde::Serialize;

pub(crate) fn entry(key: &str, entry: &Entry, with_value: bool) -> impl Serialize {
    object! {
        "LockIndex": entry.lock_index,
        "Key": key,
        "Flags": entry.flags,
        "Value": (with_value && !entry.value.is_empty()).then(|| BASE64_STANDARD.encode(&entry.value)),
        "Session"?: entry.session.map(|id| id.to_string()),
        "CreateIndex": entry.created,
        "ModifyIndex": entry.modified,
    }
}

pub(crate) fn session((id, Session { terms, created, .. }): (Uuid, &Session)) -> impl Serialize {
    let service_checks =
        Vec::from_iter(terms.service_checks.iter().map(|id| object! { "ID": id, "Namespace": "" }));
    object! {
        "ID": id.to_string(),
        "Name": &terms.name,
        "Node": &terms.node,
        "LockDelay": terms.lock_delay_ns,
        "Behavior": if terms.deletes { "delete" } else { "release" },
        "TTL": &terms.ttl,
        "NodeChecks": &terms.node_checks,
        "ServiceChecks": Some(service_checks).filter(|checks| !checks.is_empty()),
        "CreateIndex": created,
        "ModifyIndex": created,
    }
}
