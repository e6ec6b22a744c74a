//! How `get`, `ls`, `stat` and `tree` show the metadata of a node.

use bramah_client::Stat;
use serde_json::{Value, json};

pub(super) fn stat_json(stat: &Stat) -> Value {
    let mut shown = json!({
        "kind": kind_name(stat),
        "instance": stat.instance,
        "content_generation": stat.content_generation,
        "lock_generation": stat.lock_generation,
        "acl_generation": stat.acl_generation,
        // As text, because JSON readers may store numbers as floating point.
        "checksum": format!("{:016x}", stat.checksum),
        "length": stat.length,
        "children": stat.children,
        "created_revision": stat.created_revision,
        "modified_revision": stat.modified_revision,
        "ephemeral": stat.ephemeral,
        "acl": stat.acl,
    });
    if stat.is_hidden() {
        // The other fields mean nothing then.
        shown["hidden"] = Value::Bool(true);
    }
    shown
}

pub(super) fn kind_name(stat: &Stat) -> &'static str {
    match stat.kind {
        bramah_client::Kind::Directory => "directory",
        bramah_client::Kind::File => "file",
        bramah_client::Kind::Counter => "counter",
        _ => "unknown to this binary",
    }
}

/// The mark after the name of a node in a listing, which shows its kind as `ls -F` does.
pub(super) fn kind_mark(stat: &Stat) -> &'static str {
    match stat.kind {
        bramah_client::Kind::Directory => "/",
        bramah_client::Kind::Counter => "#",
        _ => "",
    }
}
