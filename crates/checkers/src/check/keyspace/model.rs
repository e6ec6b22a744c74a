//! A keyspace that forgets nothing, and is simple enough to be obviously right.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;

use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::pb::event::EventType;
use bramah_etcd::pb::{Event, KeyValue};
use bytes::Bytes;

use super::records::{Change, Reply, Request, Revision, Step};

/// How much of a value a description shows, in characters.
const SHOWN: usize = 600;

/// The keys at one revision.
#[derive(Clone, Default)]
pub(super) struct Keys(BTreeMap<Bytes, KeyValue>);

/// The keys after each revision, and its events.
pub(super) struct Model(BTreeMap<i64, (Keys, Vec<Event>)>);

impl Keys {
    fn within(&self, range: &KeyRange) -> Vec<KeyValue> {
        self.0.values().filter(|it| range.contains(&it.key)).cloned().collect()
    }

    fn apply(&mut self, Change { key, put }: &Change, revision: i64) -> Event {
        let prev_kv = self.0.remove(key);
        let mut kv = KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() };
        if let Some((value, lease)) = put {
            (kv.value, kv.lease) = (value.clone(), *lease);
            kv.create_revision = prev_kv.as_ref().map_or(revision, |previous| previous.create_revision);
            kv.version = prev_kv.as_ref().map_or(1, |previous| previous.version + 1);
            self.0.insert(key.clone(), kv.clone());
        }
        let kind = if put.is_some() { EventType::Put } else { EventType::Delete };
        Event { r#type: kind.into(), kv: Some(kv), prev_kv }
    }
}

impl Model {
    pub(super) fn of(revisions: &BTreeMap<i64, Revision>) -> Self {
        let mut keys = Keys::default();
        let later = revisions.iter().map(|(number, revision)| {
            let events = revision.changes.iter().map(|change| keys.apply(change, *number)).collect();
            (*number, (keys.clone(), events))
        });
        Self(std::iter::once((1, Default::default())).chain(later).collect())
    }

    pub(super) fn has(&self, revision: i64) -> bool {
        self.0.contains_key(&revision)
    }

    /// The events of these revisions.
    pub(super) fn events(&self, revisions: RangeInclusive<i64>) -> impl Iterator<Item = &Event> {
        let from = self.0.range(*revisions.start()..);
        from.take_while(move |(number, _)| revisions.contains(number)).flat_map(|(_, (_, events))| events)
    }

    /// What a request answers and changes when the keyspace has this revision. `None` if it cannot be done then.
    pub(super) fn run(&self, request: &Request, revision: i64) -> Option<(Reply, Vec<Change>)> {
        let mut keys = self.0.get(&revision)?.0.clone();
        let modified = |key| keys.0.get(key).map_or(0, |it| it.mod_revision);
        let succeeded = request.guard.as_ref().is_none_or(|(key, wanted)| modified(key) == *wanted);
        let mut found = Vec::new();
        let mut changes = Vec::new();
        for step in request.branch(succeeded) {
            let (kvs, made) = match step {
                Step::Read(range, 0) => (keys.within(range), Vec::new()),
                Step::Read(_, past) if *past > revision => return None,
                Step::Read(range, past) => (self.0.get(past)?.0.within(range), Vec::new()),
                Step::Put { key, value, lease } => {
                    let previous = keys.0.get(key).cloned();
                    let put =
                        Some((value.clone().or_else(|| Some(previous.as_ref()?.value.clone()))?, *lease));
                    (
                        Vec::from_iter(previous.filter(|_| value.is_some())),
                        vec![Change { key: key.clone(), put }],
                    )
                }
                Step::Delete(range) => {
                    let kvs = keys.within(range);
                    let made = kvs.iter().map(deletion).collect();
                    (kvs, made)
                }
            };
            for change in &made {
                keys.apply(change, revision + 1);
            }
            found.push(kvs);
            changes.extend(made);
        }
        let revision = revision + i64::from(!changes.is_empty());
        Some((Reply { revision, succeeded, found }, changes))
    }

    /// Whether these changes delete exactly the keys that one lease has at this revision.
    pub(super) fn ends_lease(&self, changes: &[Change], revision: i64) -> bool {
        let Some((Keys(keys), _)) = self.0.get(&revision) else { return false };
        let lease = changes.first().and_then(|first| keys.get(&first.key)).map_or(0, |it| it.lease);
        lease != 0 && keys.values().filter(|it| it.lease == lease).map(deletion).eq(changes.iter().cloned())
    }
}

fn deletion(of: &KeyValue) -> Change {
    Change { key: of.key.clone(), put: None }
}

/// A description that stays readable, even with large values.
pub(super) fn brief(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
