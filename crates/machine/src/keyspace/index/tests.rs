//! Compares the index with a map from the standard library.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The revisions at which a key was created and deleted, alternately.
#[derive(Clone, Debug, PartialEq)]
struct Life(Vec<i64>);

impl Life {
    fn was_live(&self, revision: i64) -> bool {
        self.0.partition_point(|at| *at <= revision) % 2 == 1
    }
}

impl Counted for Life {
    fn is_live(&self) -> bool {
        self.was_live(i64::MAX)
    }

    fn revision(&self) -> i64 {
        self.0[self.0.len() - 1]
    }
}

/// Keys that share long prefixes, have equal heads, or end in zeros.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let part = prop::sample::select(vec![&b"\0"[..], b"a", b"\xff", b"/registry/"]);
    prop::collection::vec(part, 0..6).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn it_has_the_values_and_counts_of_a_map(steps in prop::collection::vec((key(), key(), 0..400i64), 400)) {
        let (mut index, mut map) = (Index::new(), BTreeMap::new());
        for (revision, (key, end, past)) in (1..).zip(steps.iter().chain(&steps)) {
            let (view, seen) = (index.clone(), map.clone());
            if revision > 400 {
                index.remove(key);
                map.remove(key);
            } else {
                map.entry(key.clone()).or_insert(Life(Vec::new())).0.push(revision);
                if index.update(key, |life: &mut Life| life.0.push(revision)).is_none() {
                    index.insert(key.clone().into(), Life(vec![revision]));
                }
            }
            prop_assert!(view.values().eq(seen.values()));
            prop_assert_eq!(index.get(end), map.get(end));
            prop_assert_eq!(index.last_key().map(|key| key.to_vec()), map.keys().next_back().cloned());
            let few = || map.iter().skip(revision as usize % 50).take(5);
            let prefetched = index.prefetch(few().map(|(key, _)| &key[..]).chain([&key[..], &end[..]]));
            prop_assert!(index.live_count() == 0 || prefetched.len() == few().count() + 2);
            let expected = map.range(key.clone()..end.max(key).clone()).map(|(_, life)| life);
            prop_assert!(index.range(key, Some(end)).eq(expected.clone()));
            let counted = index.count(key, Some(end), *past, |life| Some(life.was_live(*past)));
            prop_assert_eq!(counted, Some(expected.filter(|life| life.was_live(*past)).count() as u64));
        }
        prop_assert_eq!(index.live_count(), 0);
    }
}
