//! Recognises a write that changes only the health of an instance or a host, which no quota refuses (guarantee N-10).
//!
//! Clients and Consul's API write the whole file for that, and `critical` is longer than `passing`. The fields are those of the
//! registry in `docs/formats.md`.
//!
//! How `serde_json` reads a file is thus a rule of the replicated state. A test pins its behaviour on odd files.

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
    use super::*;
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

    /// Replicas with different versions or features of `serde_json` must agree on these. If one changes, keep the old result.
    #[test]
    fn odd_files_are_judged_as_in_the_release() {
        let is_same = |old: &[u8], new: &[u8]| {
            let file = |text: &[u8]| Kind::File(bytes::Bytes::copy_from_slice(text).into());
            only_changes_health(&path("/services/web/a"), &file(old), &file(new))
        };
        let nested = |depth| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        let values = [
            ("1", "1.0", false),
            ("100.0", "1e2", true),
            ("0", "-0", false),
            ("0.0", "-0", true),
            ("9007199254740992", "9007199254740993", false),
            // Beyond 64 bits, numbers are rounded.
            ("18446744073709551616", "18446744073709551617", true),
            ("0.1", "0.10000000000000000001", true),
            // The fast way to read a decimal gives these two the same value; the exact way does not.
            ("51.248178375505404", "51.24817837550541", true),
            ("1e-400", "0.0", true),
            ("1e400", "1e400", false),
            ("01", "01", false),
            ("NaN", "NaN", false),
            (r#""a""#, r#""\u0061""#, true),
            (r#""😀""#, r#""\ud83d\ude00""#, true),
            (r#""\u0000""#, r#""\u0000""#, true),
            (r#""\ud83d""#, r#""\ud83d""#, false),
            ("\"\t\"", "\"\t\"", false),
            (r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#, true),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#, true),
            (r#"{"$serde_json::private::Number":"1"}"#, "1", false),
            (r#"{"a":null}"#, "{}", false),
            ("null", "[]", true),
            ("[1,]", "[1,]", false),
            (&nested(126), &nested(126), true),
            (&nested(127), &nested(127), false),
        ];
        for (old, new, expected) in values {
            let before = format!(r#"{{"x":{old}}}"#);
            let after = format!(r#"{{"x":{new},"health":"critical"}}"#);
            assert_eq!(is_same(before.as_bytes(), after.as_bytes()), expected, "{old} and {new}");
        }
        // With its feature `raw_value`, the library would read the text under this key as JSON.
        assert!(!is_same(br#"{"x":1}"#, br#"{"x":{"$serde_json::private::RawValue":"1"}}"#));
        assert!(is_same(b"{}", b" \t\r\n{}\n"));
        for invalid in
            [&b""[..], b"[]", b"null", b"\xef\xbb\xbf{}", b"{}{}", b"{}\0", b"{} // c", b"{\"\xff\":1}"]
        {
            assert!(!is_same(invalid, invalid), "{}", invalid.escape_ascii());
        }
    }
}
