//! Compares the store with a list of whole maps, one for each revision.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Action {
    Put(u8),
    Delete(u8, u8),
    /// So many revisions back.
    Compact(i64),
    Sweep(usize),
    Restore,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (0..6u8).prop_map(Action::Put),
        3 => (0..6u8, 0..8u8).prop_map(|(from, to)| Action::Delete(from, to)),
        1 => (0..8i64).prop_map(Action::Compact),
        2 => (0..6usize).prop_map(Action::Sweep),
        1 => Just(Action::Restore),
    ]
}

fn key(number: u8) -> Bytes {
    Bytes::from(vec![b'a' + number])
}

fn restored(store: &Store) -> Store {
    let mut copy = Store::default();
    store.swept().for_each(|version| copy.restore_swept((**version).clone().into()).unwrap());
    store.unswept().for_each(|version| copy.restore((**version).clone().into()).unwrap());
    copy.restore_revisions(store.revision(), store.compacted()).unwrap();
    assert_eq!((copy.bytes(), copy.history_bytes()), (store.bytes(), store.history_bytes()));
    copy
}

proptest! {
    /// Guarantees V-1, V-3.
    #[test]
    fn every_revision_since_the_compaction_reads_as_it_was(actions in prop::collection::vec(action(), 1..80)) {
        let (mut store, mut events) = (Store::default(), Vec::<KeyEvent>::new());
        let mut maps = vec![BTreeMap::<Bytes, Version>::new(); 2];
        for action in actions {
            let (mut map, revision) = (maps[maps.len() - 1].clone(), maps.len() as i64);
            store.begin();
            match action {
                Action::Put(number) => {
                    let (key, value) = (key(number), bytes(&revision.to_string()));
                    let (created, puts) = map.get(&key).map_or((revision, 1), |old| (old.created, old.puts + 1));
                    events.push(store.put(key.clone(), value.clone(), 0));
                    map.insert(key.clone(), Version { key, value, revision, created, puts, ..Version::default() });
                }
                Action::Delete(from, to) => {
                    let range = KeyRange { start: key(from), end: key(to) };
                    events.extend(map.extract_if(.., |key, _| range.contains(key)).map(|(key, _)| store.delete(key)));
                }
                Action::Compact(back) => _ = store.compact(store.revision() - back),
                Action::Sweep(most) => store.sweep(most),
                Action::Restore => store = restored(&store),
            }
            maps.extend((map != maps[maps.len() - 1]).then_some(map));
            prop_assert_eq!(store.revision(), maps.len() as i64 - 1);
            let first = store.compacted().max(1);
            for revision in first..=store.revision() {
                let found = store.read(&Query { range: range("a", "\0"), revision, ..Query::default() }).unwrap();
                prop_assert!(found.versions.iter().map(|version| &**version).eq(maps[revision as usize].values()));
                let query = Query { range: range("a", "\0"), revision, count_only: true, ..Query::default() };
                prop_assert_eq!(store.read(&query).unwrap().count, found.count);
            }
            let expected = events.iter().filter(|event| event.version.revision >= first).map(|event| KeyEvent {
                previous: event.previous.clone().filter(|_| event.version.revision > store.compacted()),
                ..event.clone()
            });
            prop_assert!(store.events_from(first, |_| true).eq(expected));
        }
    }
}

#[test]
fn a_key_that_is_written_very_often_has_all_its_versions() {
    let mut store = Store::default();
    for _ in 0..2_000 {
        store.begin();
        store.put(key(0), Bytes::new(), 0);
    }
    store.compact(700).unwrap();
    store.sweep(usize::MAX);
    for revision in 700..=store.revision() {
        assert_eq!(store.scan(&KeyRange::key(key(0)), revision).flatten().next().unwrap().revision, revision);
    }
    assert_eq!(store.readable(699), Err(Error::Compacted));
    assert_eq!(store.history_bytes(), 1_302 * store.get(b"a").unwrap().bytes());
}

#[test]
fn a_page_of_a_long_list_is_a_short_read_while_its_keys_are_updated() {
    let mut store = Store::default();
    let mut write = |numbers: std::ops::Range<u32>| {
        store.begin();
        numbers.for_each(|number| drop(store.put(bytes(&format!("k{number:05}")), Bytes::new(), 0)));
        store.revision()
    };
    let revision = write(0..5_000);
    write(0..5_003);
    store.delete(bytes("k03000"));
    for (revision, count) in [(revision, 4_900), (0, 4_902)] {
        let query = Query { range: range("k00100", "l"), revision, limit: 500, ..Query::default() };
        let Ok(Reading::Done(found)) = store.begin_read(&query) else { panic!("it visits all keys") };
        assert_eq!((found.versions.len(), found.more, found.count), (500, true, count));
    }
}
