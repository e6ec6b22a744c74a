//! The data that the mirrors of a storm copy, and what the storm records of it.
//!
//! A source takes numbered *steps*, each of which is one transaction. Its contents follow from the number alone, so the
//! checker needs only the revision of each step.

use std::collections::BTreeMap;
use std::sync::Arc;

use bramah_checkers::check::Report;
use bramah_checkers::check::mirrors::{self, Contents, Sample};
use bramah_client::Mirrored;
use bramah_etcd::keyspace::KeyRange;
use bramah_machine::{Kind, Path, State};
use bytes::Bytes;
use parking_lot::Mutex;

/// The directory or prefix at the source, and that of the copy.
pub(super) const SOURCE: &str = "/source";
pub(super) const COPY: &str = "/copy";
/// The name of the file or key that contains the number of the step.
pub(super) const STEP: &str = "/step";
/// Two such values make a difference that does not fit into one log entry.
const LARGE_BYTES: usize = 140_000;

/// The contents after a step. An empty value stands for a directory.
pub(super) fn contents(step: u64, of_keys: bool) -> Contents {
    let mut contents = Contents::new();
    if step == 0 {
        return contents;
    }
    contents.insert(STEP.to_owned(), step.to_string().into());
    // Items change at different rates, vanish, and switch between file and directory.
    for period in [1, 2, 3, 5, 11, 40] {
        let name = format!("/item-{period}");
        let version = step / period;
        let value = Bytes::from(version.to_string());
        match version % 5 {
            2 => {}
            4 => contents.extend([(format!("{name}/child"), value), (name, Bytes::new())]),
            _ => contents.extend([(name, value)]),
        }
    }
    // A transaction of the tree can write only one of them.
    for (name, from) in [("/large-a", 20), ("/large-b", if of_keys { 20 } else { 21 })] {
        if (from..26).contains(&(step % 70)) {
            contents.insert(name.to_owned(), vec![7; LARGE_BYTES].into());
        }
    }
    contents
}

/// The deletions (`None`) and writes that follow this step, in an order that a tree accepts.
pub(super) fn changes_after(step: u64, of_keys: bool) -> Vec<(String, Option<Bytes>)> {
    let old = contents(step, of_keys);
    let new = contents(step + 1, of_keys);
    let deleted = old.keys().rev().filter(|name| !new.contains_key(*name)).map(|name| (name, None));
    let written = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let all = deleted.chain(written.map(|(name, value)| (name, Some(value.clone()))));
    all.map(|(name, value)| (format!("{SOURCE}{name}"), value)).collect()
}

pub(super) fn parse_step(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).parse().expect("only numbers are written there")
}

/// One mirror. Clones share the records.
#[derive(Clone)]
pub(in crate::storm) struct MirrorRecords {
    /// Whether it copies keys, and not a subtree.
    pub(super) of_keys: bool,
    /// The names of its cells.
    pub(super) source: &'static str,
    pub(super) target: &'static str,
    records: Arc<Mutex<Records>>,
}

#[derive(Default)]
struct Records {
    /// The steps of the source, by revision.
    steps: BTreeMap<u64, u64>,
    samples: Vec<Sample>,
    /// The number of samples before the promotion began, and the revision that it reported.
    promotion: Option<(usize, Option<u64>)>,
    /// The own revision of each replica and that of its mirror, at its last sample.
    sampled: BTreeMap<u64, (u64, Option<u64>)>,
}

impl MirrorRecords {
    pub(super) fn new(of_keys: bool, source: &'static str, target: &'static str) -> Self {
        Self { of_keys, source, target, records: Arc::default() }
    }

    pub(super) fn scope(&self, name: &'static str) -> Mirrored {
        if self.of_keys { Mirrored::keys(name) } else { Mirrored::tree(name) }
    }

    /// The revision and the number of the latest step.
    pub(super) fn newest_step(&self) -> (u64, u64) {
        self.records.lock().steps.last_key_value().map_or((0, 0), |(revision, step)| (*revision, *step))
    }

    /// The source revision that a replica of the target shows.
    pub(super) fn revision_in(&self, state: &State) -> Option<u64> {
        let is_this = |mirror: &&bramah_machine::mirror::Mirror| mirror.cell == self.source;
        state.mirrors().find(is_this)?.revision
    }

    /// Records the state of a replica of any cell. Call it often enough to see each step of the source.
    pub(super) fn sample(&self, cell: &str, process: (u64, u64), state: &State) {
        let own = if self.of_keys { state.keyspace().store().revision() as u64 } else { state.revision() };
        let revision = self.revision_in(state);
        let mut records = self.records.lock();
        if records.sampled.insert(process.0, (own, revision)) == Some((own, revision)) {
            return;
        }
        if cell == self.source {
            records.steps.extend(self.step_in(state));
        } else if cell == self.target {
            records.samples.push(Sample { process, revision, contents: self.copy_in(state) });
        }
    }

    fn step_in(&self, state: &State) -> Option<(u64, u64)> {
        let name = format!("{SOURCE}{STEP}");
        if self.of_keys {
            let version = state.keyspace().store().get(name.as_bytes())?;
            return Some((version.revision as u64, parse_step(&version.value)));
        }
        let node = state.node(&Path::parse(&name).ok()?)?;
        Some((node.modified_revision, parse_step(&value_of(&node.kind))))
    }

    fn copy_in(&self, state: &State) -> Contents {
        if self.of_keys {
            let store = state.keyspace().store();
            let range = KeyRange::prefix(COPY.into());
            let versions = store.scan(&range, store.revision()).flatten();
            return versions
                .map(|it| (String::from_utf8_lossy(&it.key[COPY.len()..]).into(), it.value.clone()))
                .collect();
        }
        let below = state.nodes().filter_map(|(path, node)| Some((path.as_str().strip_prefix(COPY)?, node)));
        below
            .filter(|(name, _)| !name.is_empty())
            .map(|(name, node)| (name.to_owned(), value_of(&node.kind)))
            .collect()
    }

    pub(super) fn sample_count(&self) -> usize {
        self.records.lock().samples.len()
    }

    pub(super) fn note_promotion(&self, first_sample: usize, revision: Option<u64>) {
        self.records.lock().promotion = Some((first_sample, revision));
    }

    pub(super) fn check(&self) -> Report {
        let mut records = self.records.lock();
        if let Some((first, last)) = records.promotion {
            records.samples[first..].iter_mut().for_each(|sample| sample.revision = sample.revision.or(last));
        }
        let source =
            records.steps.iter().map(|(revision, step)| (*revision, contents(*step, self.of_keys))).collect();
        mirrors::check(&source, &records.samples)
    }
}

fn value_of(kind: &Kind) -> Bytes {
    match kind {
        Kind::File(file) => file.contents().clone(),
        _ => Bytes::new(),
    }
}
