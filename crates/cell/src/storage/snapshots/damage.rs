//! Finds damage in the newest snapshot, and does without a damaged one until it is replaced (guarantees G-4, G-17).

use std::io;
use std::path::Path;
use std::sync::Arc;

use bramah_machine::planted::{self, Bug};

use super::format::Position;
use super::{SnapshotError, SnapshotFile, SnapshotName, SnapshotStore, place_of, remove};
use crate::storage::disk::{self, Access, Disk};
use crate::storage::log::Identity;

/// While the replica runs.
impl SnapshotStore {
    /// Reads a whole snapshot and returns what is wrong with it. If it is the newest one, the result is recorded.
    pub fn look_for_damage(&self, file: &SnapshotFile) -> Option<String> {
        Some(self.note_damage(file, &file.verify().err()?.finding()))
    }

    /// Checks about this many further bytes of the snapshot with this checksum, or the first ones of the newest snapshot, and
    /// records any damage. Returns `None` at the end, or once that snapshot has been replaced.
    pub(crate) fn scrub(&self, from: Option<(u32, Position)>, bytes: u64) -> Option<(u32, Position)> {
        let file = self.newest().filter(|it| from.is_none_or(|(checksum, _)| checksum == it.checksum()))?;
        if planted::is(Bug::DamageUnnoticed) {
            return None;
        }
        let check = || {
            let mut reader = file.reader()?;
            reader.position = from.map_or(reader.position, |(_, position)| position);
            let begin = reader.position.offset;
            let mut chunk = Vec::new();
            // Otherwise this would check the page cache.
            reader.file.evict(begin, begin + bytes);
            while reader.position.offset < begin + bytes {
                if !reader.chunk(&mut chunk)? {
                    return Ok(None);
                }
            }
            Ok(Some((file.checksum(), reader.position)))
        };
        check().inspect_err(|error: &SnapshotError| drop(self.note_damage(&file, &error.finding()))).ok()?
    }

    /// Records it as damage if the newest snapshot is missing, and restores the folder.
    pub(crate) fn check_files(&self) {
        let inner = &*self.inner;
        let _placing = inner.placing.lock();
        let names = inner.disk.list(&inner.folder).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => disk::make_folder(&*inner.disk, &inner.folder).map(|()| Vec::new()),
            _ => Err(error),
        });
        if let (Ok(names), Some(newest)) = (names, self.newest())
            && !names.iter().any(|name| newest.path().ends_with(name))
        {
            self.note_damage(&newest, &format!("the snapshot {} is missing", newest.path().display()));
        }
    }

    /// The first damage since the last call, even if it is repaired by now.
    pub(crate) fn take_finding(&self) -> Option<String> {
        self.inner.finding.lock().take()
    }

    fn note_damage(&self, file: &SnapshotFile, finding: &str) -> String {
        let damage = format!("{finding}; it is being rewritten from the in-memory state");
        // While this lock is held, no other snapshot can be put in place.
        let newest = self.inner.newest.lock();
        if newest.as_ref().is_some_and(|newest| Arc::ptr_eq(&newest.inner.file, &file.inner.file)) {
            *self.inner.damage.lock() = Some(damage.clone());
            self.inner.finding.lock().get_or_insert_with(|| finding.to_owned());
        }
        damage
    }
}

/// Before the replica can start.
impl SnapshotStore {
    /// A store that has the newest snapshot only if all of it is intact, and the name of that snapshot.
    pub(crate) fn salvage(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
    ) -> io::Result<(SnapshotStore, Option<SnapshotName>)> {
        disk::make_folder(&*disk, folder).map_err(SnapshotError::io("create", folder))?;
        let names = disk.list(folder).map_err(SnapshotError::io("list", folder))?;
        let Some((index, term, name)) = names.iter().filter_map(place_of).max() else {
            return Ok((Self::with_newest(disk, folder, identity.cell_id, None), None));
        };
        let path = folder.join(name);
        let file = disk.open(&path, Access::Read).map_err(SnapshotError::io("open", &path))?;
        let newest =
            match SnapshotFile::open(&path, file, identity.cell_id).and_then(|it| it.verify().map(|()| it)) {
                Err(SnapshotError::Damaged { .. }) => None,
                file => Some(file?),
            };
        Ok((Self::with_newest(disk, folder, identity.cell_id, newest), Some((index, term))))
    }

    /// Removes all snapshots but the newest intact one.
    pub(crate) fn remove_others(&self) -> io::Result<()> {
        let inner = &*self.inner;
        let newest = self.newest();
        for name in inner.disk.list(&inner.folder)?.iter().filter(|name| place_of(name).is_some()) {
            if newest.as_ref().is_none_or(|newest| !newest.path().ends_with(name)) {
                remove(&*inner.disk, &inner.folder.join(name));
            }
        }
        inner.disk.sync_directory(&inner.folder)
    }
}
