//! Each cell kept the progress of others, so that it could show them their rollback.

use crate::cells::timeline::Progress;
use crate::names::path::Path;
use crate::state::State;

const RECORDS: &str = "/ls/seen/";

impl State {
    /// Records how far a listed cell has come, and forgets the cells that are no longer listed.
    pub(crate) fn note_progress(&mut self, cell: &str, progress: Progress) {
        if !self.is_version_6() {
            return;
        }
        let encoded = postcard::to_stdvec(&progress).expect("numbers can be encoded");
        self.write_internal(Path::internal(&format!("{RECORDS}{cell}")), encoded.into());
        let names = self.records_in::<Progress>(RECORDS).map(|(path, _)| path.clone());
        for path in
            Vec::from_iter(names.filter(|it| self.cell_map.cell(&it.as_str()[RECORDS.len()..]).is_none()))
        {
            self.tree.nodes.remove(&path);
        }
    }

    /// How far the cell has come.
    #[doc(hidden)]
    pub fn progress(&self) -> Progress {
        let timeline = self.timelines.current();
        let key_revision = self.keyspace.store().revision().unsigned_abs();
        let history = self.history.id;
        let lock_ttl = self.longest_lock_ttl();
        Progress { history, timeline, revision: self.revision(), key_revision, lock_ttl }
    }

    /// Takes what a declaration has shown of a lost past.
    pub(crate) fn learn_of_past(&mut self, proves_rollback: bool, lock_ttl: Option<i64>) {
        let is_proof = proves_rollback && self.is_version_6();
        if let Some(restart) = self.timelines.restart.as_mut().filter(|_| is_proof) {
            restart.is_rollback = true;
            let since_ms = restart.began_ms();
            self.await_leases(bytes::Bytes::new(), since_ms);
            self.derive_embargoes();
        }
        lock_ttl.into_iter().for_each(|ttl| self.learn_lock_ttl(ttl));
    }

    /// The cell time until which no lock is granted, because the cell was rolled back.
    #[doc(hidden)]
    pub fn rollback_delay(&self) -> Option<u64> {
        self.recent_restart().filter(|restart| restart.is_rollback).map(|restart| restart.until_ms)
    }

    pub(super) fn forget_rollbacks(&mut self) {
        self.timelines.restart.iter_mut().for_each(|restart| restart.is_rollback = false);
        for path in Vec::from_iter(self.records_in::<Progress>(RECORDS).map(|(path, _)| path.clone())) {
            self.tree.nodes.remove(&path);
        }
    }

    /// How far this cell has seen another one come.
    #[doc(hidden)]
    pub fn progress_of(&self, cell: &str) -> Option<Progress> {
        postcard::from_bytes(&self.tree.contents(&Path::internal(&format!("{RECORDS}{cell}"))).ok()?.contents)
            .ok()
    }
}
