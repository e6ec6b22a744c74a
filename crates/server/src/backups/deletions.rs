//! Finds the largest deletions in the archive, and so the moment before a mistake.

use bramah_cell::backup::{Changes, Replay, Until};
use bramah_machine::Change;

use super::catalog::StoredHistory;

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

    fn add(&mut self, count: u64, prefix: &[u8]) {
        self.count += count;
        self.prefix
            .truncate(self.prefix.iter().zip(prefix).take_while(|(ours, theirs)| ours == theirs).count());
    }
}

/// Keeps the largest deletions.
struct Finder<'a> {
    since_ms: u64,
    prefix: &'a [u8],
    limit: usize,
    found: Vec<Deletion>,
    /// The small deletions that may go on, at most one for each store, with the time of the last one.
    small: Vec<(Deletion, u64)>,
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
        let mut finder = Finder { since_ms, prefix, limit, found: Vec::new(), small: Vec::new() };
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
        let nodes = changes.nodes.iter().filter(|event| event.change == Change::Deleted);
        let nodes = nodes.map(|event| (Until::Revision(event.revision - 1), event.path.as_str().as_bytes()));
        self.see_in(Store::Tree, changes.time_ms, nodes);
        let keys = changes.keys.iter().map(|event| &event.version).filter(|version| version.is_deletion());
        let keys = keys.map(|version| (Until::KeyspaceRevision(version.revision - 1), &*version.key));
        self.see_in(Store::Keyspace, changes.time_ms, keys);
    }

    fn see_in<'a>(&mut self, store: Store, time_ms: u64, deleted: impl Iterator<Item = (Until, &'a [u8])>) {
        let deleted: Vec<_> = deleted.filter(|(_, name)| name.starts_with(self.prefix)).collect();
        for of_command in deleted.chunk_by(|one, other| one.0 == other.0) {
            let (before, first) = of_command[0];
            let mut deletion = Deletion { time_ms, store, count: 0, prefix: first.to_vec(), before };
            of_command.iter().for_each(|(_, name)| deletion.add(1, name));
            self.note(deletion);
        }
    }

    fn note(&mut self, deletion: Deletion) {
        let now_ms = deletion.time_ms;
        let is_over = |(small, last_ms): &mut (Deletion, u64)| {
            now_ms.abs_diff(*last_ms) > RUN_MS.0 || now_ms.abs_diff(small.time_ms) > RUN_MS.1
        };
        self.found.extend(self.small.extract_if(.., is_over).map(|(small, _)| small));
        match self.small.iter_mut().find(|(small, _)| small.store == deletion.store) {
            _ if deletion.count >= MANY => self.found.push(deletion),
            Some((small, last_ms)) => {
                small.add(deletion.count, &deletion.prefix);
                *last_ms = now_ms;
            }
            None => self.small.push((deletion, now_ms)),
        }
        if self.found.len() > self.limit.saturating_mul(2) {
            Deletion::keep_largest(&mut self.found, self.limit);
        }
    }

    fn finish(mut self) -> Vec<Deletion> {
        self.found.extend(self.small.into_iter().map(|(small, _)| small));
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
            Finder { since_ms: 0, prefix: b"/r/", limit: 3, found: Vec::new(), small: Vec::new() };
        let mut delete = |time_ms, revision, names: &[&'static str]| {
            let deleted = names.iter().map(|name| (Until::KeyspaceRevision(revision), name.as_bytes()));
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
    fn a_clock_that_was_set_back_hides_no_deletion() {
        let mut finder = Finder { since_ms: 50, prefix: b"", limit: 3, found: Vec::new(), small: Vec::new() };
        assert_eq!([40, 60, 10].map(|time_ms| finder.has_begun(time_ms)), [false, true, true]);
    }
}
