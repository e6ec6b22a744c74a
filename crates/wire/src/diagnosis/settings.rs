//! Finds the settings on which replicas disagree (guarantee A-12).

use std::collections::BTreeMap;

use super::problem::{Problem, Severity};
use crate::v1::{SharedSetting, StatusReply};

/// A difference is only a notice, because every rolling change passes through one. A replica that does not report a
/// setting, such as one of an older release, differs from nobody.
pub(super) fn differences<'a>(
    statuses: impl Iterator<Item = &'a StatusReply>,
) -> impl Iterator<Item = Problem> {
    let mut replicas = BTreeMap::<&str, BTreeMap<&str, Vec<String>>>::new();
    for status in statuses {
        for SharedSetting { key, value } in &status.settings {
            replicas.entry(key).or_default().entry(value).or_default().push(status.replica.to_string());
        }
    }
    replicas.into_iter().filter(|(_, by_value)| by_value.len() > 1).map(|(key, by_value)| {
        let groups = by_value.into_iter().map(|(value, numbers)| {
            let noun = if numbers.len() == 1 { "replica" } else { "replicas" };
            format!("{value} at {noun} {}", numbers.join(", "))
        });
        let what = format!("the replicas disagree on `{key}`: it is {}", Vec::from_iter(groups).join("; "));
        Problem::new(
            Severity::Notice,
            what,
            "give all replicas the same value, unless you are just changing it",
        )
    })
}
