//! The parts of the table together.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::keys::{Entry, Keys, Row};
use super::sessions::{Sessions, Uuid};
use super::stamps::{Stamps, Subject};
use crate::keyspace::Senders;
use crate::limits::MAX_LOCK_DELAY_MS;
use crate::names::path::Path;
use crate::rules::Rules;
use crate::tree::event::{Change, Event};

#[derive(Clone, Debug, Default)]
pub struct Table {
    /// Counts the changes of keys and sessions.
    pub revision: u64,
    pub keys: Keys,
    pub sessions: Sessions,
    pub stamps: Stamps,
    /// What belongs to a file of the registry, but must not be read or forged through the tree: the definitions of its checks.
    pub(crate) attachments: OrdMap<Path, Bytes>,
    attached_bytes: u64,
    pub(crate) senders: Senders,
}

impl Table {
    /// An empty table, whose indexes begin at these revisions.
    pub(crate) fn at(revision: u64, tree_revision: u64) -> Table {
        let mut table = Table { revision, stamps: Stamps::at(tree_revision), ..Table::default() };
        (table.keys.floor, table.sessions.changed) = (revision, revision);
        table
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> u64 {
        self.keys.bytes + self.sessions.bytes + self.attached_bytes
    }

    /// Only the files that were registered through Consul's API of this cell have one. A directory that the API has created for
    /// a service has an empty one.
    pub fn attachment(&self, file: &Path) -> Option<&Bytes> {
        self.attachments.get(file)
    }

    pub(crate) fn attach(&mut self, file: Path, attachment: Bytes) {
        self.attached_bytes += attachment.len() as u64;
        self.attached_bytes -= self.attachments.insert(file, attachment).map_or(0, |it| it.len() as u64);
    }

    /// Follows a change of the tree.
    pub(crate) fn note(&mut self, event: &Event, rules: Rules, only_changes_health: bool) {
        let wider = match rules.has_wider_stamps() {
            true => {
                Subject::wider(&event.path, self.attachments.contains_key(&event.path), only_changes_health)
            }
            false => Vec::new(),
        };
        self.stamps.note(event, wider);
        if event.change == Change::Deleted {
            self.attached_bytes -= self.attachments.remove(&event.path).map_or(0, |it| it.len() as u64);
        }
    }

    /// Raises the index of every list, because a change of permissions may have changed what it shows (guarantee U-3).
    pub(crate) fn raise_indexes(&mut self, tree_revision: u64) {
        self.revision += 1;
        self.keys.floor = self.revision;
        self.sessions.changed = self.revision;
        self.stamps = Stamps::at(tree_revision);
        self.stamps.acls = tree_revision;
    }

    /// Releases or deletes the keys of a session with one revision, and starts their lock-delay (guarantee U-2).
    pub(crate) fn end_session(&mut self, id: Uuid, now_ms: u64, changed: &mut Vec<Arc<str>>) {
        let Some(session) = self.sessions.remove(id) else { return };
        self.revision += 1;
        self.sessions.changed = self.revision;
        let delay_ms = session.terms.lock_delay_ns.div_ceil(1_000_000).min(MAX_LOCK_DELAY_MS.into());
        for key in Vec::from_iter(self.keys.held_by(id).cloned()) {
            match self.keys.get(&key).filter(|_| !session.terms.deletes) {
                Some(entry) => {
                    let released = Entry { session: None, modified: self.revision, ..Entry::clone(entry) };
                    self.keys.set(Arc::clone(&key), Row::Live(Arc::new(released)));
                }
                None => self.keys.delete(Arc::clone(&key), self.revision),
            }
            if delay_ms > 0 {
                self.keys.delay(Arc::clone(&key), now_ms.saturating_add(delay_ms));
            }
            changed.push(key);
        }
    }

    /// The table of a new history. It has no sessions, no index falls, and no index of the old history matches a key.
    pub(crate) fn continued_at(mut self, count: u64) -> Table {
        for id in Vec::from_iter(self.sessions.iter().map(|(id, _)| id)) {
            self.end_session(id, 0, &mut Vec::new());
        }
        let mut table = Table {
            attachments: self.attachments,
            attached_bytes: self.attached_bytes,
            ..Table::at(count, count)
        };
        table.keys.quotas = self.keys.quotas.emptied();
        for (key, row) in self.keys.rows {
            let Row::Live(entry) = row else { continue };
            // The lost history may have acquired it any number of times.
            let lock_index = if entry.lock_index > 0 { count } else { 0 };
            let entry = Entry { created: count, modified: count, lock_index, ..Arc::unwrap_or_clone(entry) };
            table.keys.set(key, Row::Live(Arc::new(entry)));
        }
        table
    }

    /// Says which invariant is violated.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_sound = |row: &Row| {
            let holder = row.entry().and_then(|entry| entry.session);
            row.revision() <= self.revision && holder.is_none_or(|id| self.sessions.get(id).is_some())
        };
        match self.keys.rows.iter().find(|(_, row)| !is_sound(row)) {
            Some((key, _)) => {
                Err(format!("Consul's key {key:?} has a future revision, or a session that has ended"))
            }
            None if self.revision > u64::MAX / 2 => {
                Err("the revision of Consul's keys is too high".to_owned())
            }
            None => Ok(()),
        }
    }
}
