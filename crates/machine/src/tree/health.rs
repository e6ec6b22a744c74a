//! Recognises a write that changes only the health of an instance or a host, which no quota refuses (guarantee N-10).
//!
//! Clients and Consul's API write the whole file for that, and `critical` is longer than `passing`. The fields are those of the
//! registry in `docs/formats.md`.

use serde_json::Value;

use crate::names::path::Path;
use crate::tree::node::Kind;

/// No valid file in the registry is larger, which bounds the excess over a quota.
const MAX_BYTES: usize = 64 << 10;

pub(crate) fn only_changes_health(path: &Path, old: &Kind, new: &Kind) -> bool {
    path.as_str().starts_with("/services/")
        && path.depth() == 3
        && without_health(old).is_some_and(|old| Some(old) == without_health(new))
}

fn without_health(kind: &Kind) -> Option<Value> {
    let mut record: Value = match kind {
        Kind::File(file) if file.contents().len() <= MAX_BYTES => {
            serde_json::from_slice(file.contents()).ok()?
        }
        _ => return None,
    };
    for pointer in ["/checks", "/consul/service/checks"] {
        if let Some(Value::Object(checks)) = record.pointer_mut(pointer) {
            checks.retain(|_, check| check["is_maintenance"] != true);
            checks.values_mut().for_each(|check| remove(check, ["status", "output"]));
        }
    }
    if let Some(metadata) = record.get_mut("metadata") {
        remove(metadata, ["check-failure", "check-failing-since"]);
    }
    remove(&mut record, ["health", "weight"]);
    // Writers differ in which defaults they leave out, also in the settings of a check.
    remove(&mut record, ["check"]);
    record.as_object_mut()?.retain(|_, field| !is_empty(field));
    Some(record)
}

fn remove<const COUNT: usize>(object: &mut Value, fields: [&str; COUNT]) {
    if let Value::Object(object) = object {
        object.retain(|name, _| !fields.contains(&name.as_str()));
    }
}

fn is_empty(field: &Value) -> bool {
    field.is_null()
        || field.as_array().is_some_and(Vec::is_empty)
        || field.as_object().is_some_and(|it| it.is_empty())
}

#[cfg(test)]
mod tests {
    use crate::testing::{Cell, path, set, set_with};
    use crate::tree::quota::Quota;

    #[test]
    fn a_used_up_quota_allows_a_change_of_health_and_no_other_growth() {
        let failing = r#"{"port":80,"health":"critical","tags":[],"metadata":{"check-failure":"refused"}}"#;
        let mut cell = Cell::newest();
        for file in ["/services/web/a", "/other/web/a"] {
            cell.run(set_with(file, r#"{"port":80}"#, None, true)).unwrap();
        }
        cell.state.tree.set_quota(path("/"), Quota { nodes: None, bytes: Some(1) }).unwrap();
        cell.refused(set("/other/web/a", failing));
        cell.refused(set("/services/web/a", r#"{"port":80,"metadata":{"more":"data"}}"#));
        cell.state.rules = crate::rules::Rules::of(7);
        cell.refused(set("/services/web/a", failing));
        cell.state.rules = crate::rules::Rules::of(8);
        cell.run(set("/services/web/a", failing)).unwrap();
    }
}
