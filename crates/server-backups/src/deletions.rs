//! Finds the largest deletions in the archive, and so the moment before a mistake.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bramah_cell::backup::{Changes, Replay, Until};
use bramah_machine::Change;
use bramah_machine::internal::access;

use crate::catalog::StoredHistory;

/// A command that deletes this many is reported alone. Smaller ones are added up.
const MANY: u64 = 10;
/// Small deletions belong together until they pause for the first of these times, and at most for the second.
const RUN_MS: (u64, u64) = (2_000, 60_000);

/// Where something was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Store {
    /// Files, directories and counters.
    Tree,
    /// The etcd keyspace.
    Keyspace,
    /// Consul's keys.
    Consul,
}

/// The store of a deletion, as the exhaustive type that tools match on.
pub fn store_of(deletion: &Deletion) -> access::Store {
    match deletion.store {
        Store::Tree => access::Store::Tree,
        Store::Keyspace => access::Store::Etcd,
        Store::Consul => access::Store::Consul,
    }
}

/// The deletions of one command, or small deletions that follow each other for up to a minute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deletion {
    /// When the deletion began, in milliseconds since 1970.
    pub time_ms: u64,
    /// The store that was affected.
    pub store: Store,
    /// The number of deleted nodes or keys.
    pub count: u64,
    /// The common prefix of their names.
    pub prefix: Vec<u8>,
    /// Whether each name is the prefix itself, or goes on with a slash.
    is_subtree: bool,
    /// The point in time just before the deletion.
    pub before: Until,
}

impl Deletion {
    /// Keeps the `limit` largest, and among equal ones the earliest. Returns the others. Both are in chronological order.
    pub fn keep_largest(all: &mut Vec<Deletion>, limit: usize) -> Vec<Deletion> {
        all.sort_by_key(|deletion| (std::cmp::Reverse(deletion.count), deletion.time_ms));
        let mut others = all.split_off(limit.min(all.len()));
        [&mut *all, &mut others].into_iter().for_each(|part| part.sort_by_key(|deletion| deletion.time_ms));
        others
    }

    /// What to copy from a backup to undo it: the prefix of the keys, or the lowest node that has all deleted ones.
    pub fn scope(&self) -> &[u8] {
        match self.prefix.iter().rposition(|byte| *byte == b'/') {
            Some(slash) if self.store == Store::Tree && !self.is_subtree => &self.prefix[..slash.max(1)],
            _ => &self.prefix,
        }
    }

    fn add(&mut self, count: u64, prefix: &[u8], is_subtree: bool) {
        let common = self.prefix.iter().zip(prefix).take_while(|(ours, theirs)| ours == theirs).count();
        let ends_there = |name: &[u8], is_subtree| name.get(common).map_or(is_subtree, |next| *next == b'/');
        self.is_subtree = ends_there(&self.prefix, self.is_subtree) && ends_there(prefix, is_subtree);
        self.count += count;
        self.prefix.truncate(common);
    }
}

/// Keeps the largest deletions.
struct Finder<'a> {
    since_ms: u64,
    prefix: &'a [u8],
    limit: usize,
    found: Vec<Deletion>,
    /// At most two for each store.
    runs: Vec<Run>,
}

/// Small deletions that may go on.
struct Run {
    sum: Deletion,
    last_ms: u64,
    /// The hashes of the names that were written since it began. The state before it lacks their values, so their deletion
    /// belongs to a second run. Only the first run has them: otherwise each short-lived key would get its own.
    written: Option<HashSet<u64>>,
}

fn hash(name: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}

impl StoredHistory {
    /// Returns the `limit` largest deletions since `since_ms` of names that start with `prefix`, in chronological
    /// order. Also returns the reasons why parts of the history could not be searched.
    pub async fn deletions(
        &self,
        since_ms: u64,
        prefix: &[u8],
        limit: usize,
    ) -> (Vec<Deletion>, Vec<String>) {
        let mut finder = Finder { since_ms, prefix, limit, found: Vec::new(), runs: Vec::new() };
        let mut problems = Vec::new();
        let mut searched = None;
        for stored in self.backups_since(since_ms) {
            if stored.index <= searched {
                continue;
            }
            match self.read(stored).await {
                Ok(backup) => {
                    let mut replay = Replay::new(backup, Until::End);
                    let ended = self.replay(&mut replay, Until::End, |changes| finder.see(&changes)).await;
                    problems.extend(ended.err().map(|error| error.to_string()));
                    searched = Some(replay.index());
                }
                Err(error) => problems.push(format!("{}: {error}", stored.name)),
            }
        }
        (finder.finish(), problems)
    }
}

impl Finder<'_> {
    /// After one entry that is late enough, all are, even if the clock was set back.
    fn has_begun(&mut self, time_ms: u64) -> bool {
        if time_ms >= self.since_ms {
            self.since_ms = 0;
        }
        self.since_ms == 0
    }

    fn see(&mut self, changes: &Changes) {
        if !self.has_begun(changes.time_ms) {
            return;
        }
        let nodes = changes.nodes.iter().filter(|event| {
            matches!(
                event.change,
                Change::Created { .. }
                    | Change::ContentsModified { .. }
                    | Change::CounterChanged { .. }
                    | Change::Deleted
            )
        });
        let nodes = nodes.map(|event| {
            (
                Until::Revision(event.revision - 1),
                event.path.as_str().as_bytes(),
                event.change == Change::Deleted,
            )
        });
        let keys = changes.keys.iter().map(|event| &event.version);
        let keys = keys.map(|it| (Until::KeyspaceRevision(it.revision - 1), &*it.key, it.is_deletion()));
        let before = Until::Entry(changes.index - 1);
        let of_consul =
            changes.consul_keys.iter().map(|(key, is_deleted)| (before, key.as_bytes(), *is_deleted));
        for store in access::Store::ALL {
            match store {
                access::Store::Tree => self.see_in(Store::Tree, changes.time_ms, nodes.clone()),
                access::Store::Etcd => self.see_in(Store::Keyspace, changes.time_ms, keys.clone()),
                access::Store::Consul => self.see_in(Store::Consul, changes.time_ms, of_consul.clone()),
            }
        }
    }

    /// Each change has the moment before it, a name, and whether it is a deletion.
    fn see_in<'a>(
        &mut self,
        store: Store,
        time_ms: u64,
        changes: impl Iterator<Item = (Until, &'a [u8], bool)>,
    ) {
        let is_over = |run: &mut Run| {
            time_ms.abs_diff(run.last_ms) > RUN_MS.0 || time_ms.abs_diff(run.sum.time_ms) > RUN_MS.1
        };
        self.found.extend(self.runs.extract_if(.., is_over).map(|run| run.sum));
        let changes: Vec<_> = changes.filter(|(_, name, _)| name.starts_with(self.prefix)).collect();
        for of_command in changes.chunk_by(|one, other| one.0 == other.0) {
            let names =
                |deleted| of_command.iter().filter(move |it| it.2 == deleted).map(|(_, name, _)| *name);
            if let Some(first) = names(true).next() {
                let before = of_command[0].0;
                let mut deletion =
                    Deletion { time_ms, store, count: 0, prefix: first.to_vec(), is_subtree: true, before };
                names(true).for_each(|name| deletion.add(1, name, true));
                self.note(deletion, |written| names(true).any(|name| written.contains(&hash(name))));
            }
            let runs = self.runs.iter_mut().filter(|run| run.sum.store == store);
            runs.filter_map(|run| run.written.as_mut())
                .for_each(|written| written.extend(names(false).map(hash)));
        }
    }

    fn note(&mut self, deletion: Deletion, is_among: impl Fn(&HashSet<u64>) -> bool) {
        let is_first = self.runs.iter().all(|run| run.sum.store != deletion.store);
        let takes =
            |run: &&mut Run| run.sum.store == deletion.store && !run.written.as_ref().is_some_and(&is_among);
        match self.runs.iter_mut().find(takes) {
            _ if deletion.count >= MANY => self.found.push(deletion),
            Some(run) => {
                run.sum.add(deletion.count, &deletion.prefix, deletion.is_subtree);
                run.last_ms = deletion.time_ms;
            }
            None => {
                self.runs.push(Run {
                    last_ms: deletion.time_ms,
                    sum: deletion,
                    written: is_first.then(HashSet::new),
                });
            }
        }
        if self.found.len() > self.limit.saturating_mul(2) {
            Deletion::keep_largest(&mut self.found, self.limit);
        }
    }

    fn finish(mut self) -> Vec<Deletion> {
        self.found.extend(self.runs.into_iter().map(|run| run.sum));
        Deletion::keep_largest(&mut self.found, self.limit);
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_deletion_stands_alone_and_small_ones_add_up() {
        let mut finder =
            Finder { since_ms: 0, prefix: b"/r/", limit: 3, found: Vec::new(), runs: Vec::new() };
        let mut delete = |time_ms, revision, names: &[&'static str]| {
            let deleted = names.iter().map(|name| (Until::KeyspaceRevision(revision), name.as_bytes(), true));
            finder.see_in(Store::Keyspace, time_ms, deleted);
        };
        delete(0, 0, &["/r/alone"]);
        (3..6).for_each(|second| delete(second * 1_000, 1, &["/r/slow"]));
        delete(9_100, 2, &["/r/pods/a", "/other"]);
        delete(9_200, 3, &["/r/all"; 10]);
        delete(9_300, 4, &["/r/pods/b"]);
        let found: Vec<_> = finder.finish().into_iter().map(|it| (it.count, it.prefix, it.before)).collect();
        let expected = [(3, "/r/slow", 1), (2, "/r/pods/", 2), (10, "/r/all", 3)];
        assert_eq!(
            found,
            expected.map(|(count, prefix, before)| (count, prefix.into(), Until::KeyspaceRevision(before)))
        );
    }

    #[test]
    fn the_scope_in_the_tree_is_a_whole_node() {
        for (names, scope) in [
            (["/a/b", "/a"], "/a"),
            (["/a/b1", "/a/b2"], "/a"),
            (["/a/b", "/a/bc"], "/a"),
            (["/a/b", "/a/c"], "/a"),
            (["/a", "/b"], "/"),
        ] {
            let mut finder =
                Finder { since_ms: 0, prefix: b"", limit: 3, found: Vec::new(), runs: Vec::new() };
            finder.see_in(Store::Tree, 0, names.iter().map(|name| (Until::End, name.as_bytes(), true)));
            assert_eq!(finder.finish()[0].scope(), scope.as_bytes());
        }
    }

    #[test]
    fn a_clock_that_was_set_back_hides_no_deletion() {
        let mut finder = Finder { since_ms: 50, prefix: b"", limit: 3, found: Vec::new(), runs: Vec::new() };
        assert_eq!([40, 60, 10].map(|time_ms| finder.has_begun(time_ms)), [false, true, true]);
    }

    #[test]
    fn what_was_written_after_a_run_began_gets_a_later_moment() {
        let mut finder = Finder { since_ms: 0, prefix: b"", limit: 9, found: Vec::new(), runs: Vec::new() };
        let changes = [("a", true), ("a", false), ("a", true), ("b", true), ("c", false), ("c", true)];
        for (revision, (name, is_deletion)) in (0..).zip(changes) {
            let change = (Until::KeyspaceRevision(revision), name.as_bytes(), is_deletion);
            finder.see_in(Store::Keyspace, revision as u64, [change].into_iter());
        }
        let found: Vec<_> = finder.finish().into_iter().map(|it| (it.count, it.before)).collect();
        assert_eq!(found, [(2, Until::KeyspaceRevision(0)), (2, Until::KeyspaceRevision(2))]);
    }
}
