//! Finds the largest deletions in the archive, and so the moment before a mistake.

use bramah_cell::backup::{Changes, Replay, Until};
use bramah_machine::Change;

use super::catalog::StoredHistory;

/// A command that deletes this many is reported alone. Smaller ones are added up for each second.
const MANY: u64 = 10;

/// Where something was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Store {
    /// Files, directories and counters.
    Tree,
    /// The etcd keyspace.
    Keyspace,
}

/// The deletions of one command, or the small deletions within one second.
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
    /// The small deletions of the present second, at most one for each store.
    small: Vec<Deletion>,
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
    fn see(&mut self, changes: &Changes) {
        if changes.time_ms < self.since_ms {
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
        let second = deletion.time_ms / 1_000;
        self.found.extend(self.small.extract_if(.., |small| small.time_ms / 1_000 != second));
        match self.small.iter_mut().find(|small| small.store == deletion.store) {
            _ if deletion.count >= MANY => self.found.push(deletion),
            Some(small) => small.add(deletion.count, &deletion.prefix),
            None => self.small.push(deletion),
        }
        if self.found.len() > self.limit.saturating_mul(2) {
            self.keep_largest();
        }
    }

    /// Among equal ones, the later stays.
    fn keep_largest(&mut self) {
        self.found.sort_by_key(|deletion| std::cmp::Reverse((deletion.count, deletion.time_ms)));
        self.found.truncate(self.limit);
    }

    fn finish(mut self) -> Vec<Deletion> {
        self.found.append(&mut self.small);
        self.keep_largest();
        self.found.sort_by_key(|deletion| deletion.time_ms);
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_deletion_stands_alone_and_small_ones_add_up() {
        let mut finder =
            Finder { since_ms: 0, prefix: b"/r/", limit: 2, found: Vec::new(), small: Vec::new() };
        let mut delete = |time_ms, revision, names: &[&'static str]| {
            let deleted = names.iter().map(|name| (Until::KeyspaceRevision(revision), name.as_bytes()));
            finder.see_in(Store::Keyspace, time_ms, deleted);
        };
        (0..9).for_each(|second| delete(second * 1_000, 1, &["/r/alone"]));
        delete(9_100, 2, &["/r/pods/a", "/other"]);
        delete(9_200, 3, &["/r/all"; 10]);
        delete(9_300, 4, &["/r/pods/b"]);
        let found: Vec<_> = finder.finish().into_iter().map(|it| (it.count, it.prefix, it.before)).collect();
        let expected = [(2, "/r/pods/", 2), (10, "/r/all", 3)];
        assert_eq!(
            found,
            expected.map(|(count, prefix, before)| (count, prefix.into(), Until::KeyspaceRevision(before)))
        );
    }
}
