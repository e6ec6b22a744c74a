//! Checks that a mirror shows exactly what its source had at the revision that it names, and only moves forward.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Report;

/// The values of nodes or keys, by their names within the mirror.
pub type Contents = BTreeMap<String, Bytes>;

/// A state of a mirror.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The replica, and the number of its process. A new process may begin with an older state.
    pub process: (u64, u64),
    /// The source revision that the mirror names. `None` before its first copy.
    pub revision: Option<u64>,
    /// What it shows.
    pub contents: Contents,
}

/// `source` has the contents after each revision that changed them. `samples` are in the order in which they were taken.
pub fn check(source: &BTreeMap<u64, Contents>, samples: &[Sample]) -> Report {
    let mut report = Report::new("mirrors show states of their source");
    let mut newest = BTreeMap::new();
    let empty = Contents::new();
    for Sample { process, revision, contents } in samples {
        report.checked += u64::from(revision.is_some());
        let replica = process.0;
        if let Some(before) = newest.insert(process, revision).filter(|before| *before > revision) {
            report.anomaly(|| {
                format!("a mirror at replica {replica} went back from {before:?} to {revision:?}")
            });
        }
        let expected = revision.and_then(|revision| source.range(..=revision).next_back());
        let expected = expected.map_or(&empty, |(_, contents)| contents);
        let names = expected.keys().chain(contents.keys());
        let wrong: BTreeSet<_> = names.filter(|name| expected.get(*name) != contents.get(*name)).collect();
        if !wrong.is_empty() {
            report.anomaly(|| {
                format!("a mirror at replica {replica} differs from its source at {revision:?} in {wrong:?}")
            });
        }
    }
    report
}
