//! The state of a simulated disk: files and names, as they are now and as they would be after a power cut.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use super::contents::{self, Contents};

/// An unsynced change of a file.
#[derive(Clone)]
pub(super) enum Change {
    Bytes { offset: u64, bytes: Box<[u8]> },
    Zeros { from: u64, to: u64 },
    Length(u64),
}

impl Change {
    pub(super) fn apply(&self, contents: &mut Contents) {
        match self {
            Change::Bytes { offset, bytes } => contents.write(*offset, bytes),
            Change::Zeros { from, to } => contents.zero(*from, *to),
            Change::Length(length) => contents.set_length(*length),
        }
    }

    /// The bytes that the change may affect.
    pub(super) fn range(&self, length_before: u64) -> (u64, u64) {
        match self {
            Change::Bytes { offset, bytes } => (*offset, offset + bytes.len() as u64),
            Change::Zeros { from, to } => (*from, *to),
            Change::Length(length) => (*length.min(&length_before), length_before),
        }
    }

    pub(super) fn length_after(&self, before: u64) -> u64 {
        match self {
            Change::Bytes { offset, bytes } => before.max(offset + bytes.len() as u64),
            Change::Zeros { to, .. } => before.max(*to),
            Change::Length(length) => *length,
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) now: Contents,
    /// The contents at the last sync.
    pub(super) durable: Contents,
    pub(super) unsynced: Vec<Change>,
    pub(super) stranded: FailedWriteback,
    open: u64,
}

/// Data that failed syncs should have written, and that no later sync has written.
#[derive(Clone, Default)]
pub(super) struct FailedWriteback {
    /// The file as it was at the last failed sync.
    pub(super) contents: Contents,
    /// The affected pages. Empty if no sync has failed.
    pub(super) pages: BTreeSet<u64>,
}

impl FailedWriteback {
    fn add(&mut self, contents: &Contents, ranges: &[(u64, u64)]) {
        self.contents = contents.clone();
        self.pages.extend(ranges.iter().flat_map(|(from, to)| contents::pages(*from, *to)));
    }

    /// A write to a page that is wrongly marked clean causes the whole page to be written.
    fn remove(&mut self, length: u64, ranges: &[(u64, u64)]) {
        if !self.pages.is_empty() {
            self.contents.set_length(length);
            let written = ranges.iter().flat_map(|(from, to)| contents::pages(*from, *to));
            written.for_each(|page| _ = self.pages.remove(&page));
        }
    }
}

impl File {
    /// Whether a power cut could lose something of the file.
    pub(super) fn is_loose(&self) -> bool {
        !self.unsynced.is_empty() || !self.stranded.pages.is_empty()
    }

    /// Gives the file these contents, and leaves nothing unsynced.
    pub(super) fn reset(&mut self, contents: Contents) {
        (self.now, self.durable) = (contents.clone(), contents);
        self.unsynced.clear();
        self.stranded = FailedWriteback::default();
    }

    /// Replaces the contents, including the synced ones.
    pub(super) fn replace(&mut self, bytes: &[u8]) {
        let mut contents = Contents::default();
        contents.write(0, bytes);
        self.reset(contents);
    }

    /// Inverts a bit, also in the synced contents.
    pub(super) fn flip(&mut self, offset: u64, bit: u8) {
        for contents in [&mut self.now, &mut self.durable, &mut self.stranded.contents] {
            if offset < contents.length() {
                let mut byte = [0];
                contents.read(offset, &mut byte);
                contents.write(offset, &[byte[0] ^ (1 << (bit % 8))]);
            }
        }
    }

    pub(super) fn sync(&mut self) {
        let ranges = self.clean();
        self.durable.set_length(self.now.length());
        ranges.iter().for_each(|(from, to)| self.durable.take_over(&self.now, *from, *to));
        self.stranded.remove(self.now.length(), &ranges);
    }

    /// The pages are marked as written, although they aren't, so the next sync finds nothing to do.
    pub(super) fn fail_sync(&mut self) {
        let ranges = self.clean();
        self.stranded.add(&self.now, &ranges);
    }

    /// Forgets the unsynced changes and returns the ranges that they may have affected.
    fn clean(&mut self) -> Vec<(u64, u64)> {
        let mut length = self.durable.length();
        let mut ranges = Vec::new();
        for change in self.unsynced.drain(..) {
            ranges.push(change.range(length));
            length = change.length_after(length);
        }
        ranges
    }
}

/// What a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    File(u64),
    Folder,
}

/// An unsynced change of names.
#[derive(Clone)]
pub(super) enum NameChange {
    Set(PathBuf, Node),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl NameChange {
    pub(super) fn apply(&self, names: &mut BTreeMap<PathBuf, Node>) {
        match self {
            NameChange::Set(path, node) => {
                names.insert(path.clone(), *node);
            }
            NameChange::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
            NameChange::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn is_in(&self, folder: &Path) -> bool {
        match self {
            NameChange::Set(path, _) | NameChange::Remove(path) => path.parent() == Some(folder),
            NameChange::Rename(from, to) => from.parent() == Some(folder) || to.parent() == Some(folder),
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Tree {
    pub(super) files: BTreeMap<u64, File>,
    pub(super) names: BTreeMap<PathBuf, Node>,
    pub(super) durable_names: BTreeMap<PathBuf, Node>,
    pub(super) unsynced_names: Vec<NameChange>,
    pub(super) locked: Vec<u64>,
    pub(super) capacity: Option<u64>,
    pub(super) serial: u64,
    pub(super) refused: u64,
    /// The smallest amount of free space reported for each folder since the capacity was set.
    pub(super) told: BTreeMap<PathBuf, u64>,
    pub(super) power_is_cut: bool,
    next_file: u64,
}

/// Names are compared as text, so `./a` becomes `a`.
pub(super) fn tidy(path: &Path) -> PathBuf {
    path.components().filter(|component| *component != Component::CurDir).collect()
}

impl Tree {
    /// How many bytes the files take, including files that have lost their name but are still open.
    pub(super) fn used(&self) -> u64 {
        let named = |id: &u64| self.names.get(&self.files[id].path) == Some(&Node::File(*id));
        let counted = self.files.iter().filter(|(id, file)| file.open > 0 || named(id));
        counted.map(|(_, file)| file.now.used()).sum()
    }

    pub(super) fn free(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used()))
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<u64> {
        match self.names.get(path) {
            Some(Node::File(id)) => Ok(*id),
            Some(Node::Folder) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn is_folder(&self, path: &Path) -> bool {
        // The root of the disk, or the current directory.
        path.parent().is_none() || self.names.get(path) == Some(&Node::Folder)
    }

    fn require_folder(&self, path: &Path) -> io::Result<()> {
        if self.is_folder(path) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    /// A file that has a name or is open.
    pub(super) fn file(&mut self, id: u64) -> &mut File {
        self.files.get_mut(&id).expect("only unreachable files are forgotten")
    }

    pub(super) fn opened(&mut self, id: u64) -> u64 {
        self.file(id).open += 1;
        id
    }

    pub(super) fn closed(&mut self, id: u64) {
        self.file(id).open -= 1;
        if self.file(id).open == 0 {
            self.forget_unreachable();
        }
    }

    /// Creates a file or empties an existing one.
    pub(super) fn create(&mut self, path: &Path) -> io::Result<u64> {
        match self.find(path) {
            Ok(id) => self.change(id, Change::Length(0)).map(|()| id),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) => self.make(path),
        }
    }

    /// Returns the file with this name, which is created if necessary.
    pub(super) fn find_or_make(&mut self, path: &Path) -> io::Result<u64> {
        self.find(path).or_else(|_| self.make(path))
    }

    fn make(&mut self, path: &Path) -> io::Result<u64> {
        self.require_folder(path.parent().unwrap_or(path))?;
        let id = self.next_file;
        self.next_file += 1;
        self.files.insert(id, File { path: path.to_owned(), ..File::default() });
        self.change_names(NameChange::Set(path.to_owned(), Node::File(id)));
        Ok(id)
    }

    pub(super) fn create_folder(&mut self, path: &Path) -> io::Result<()> {
        for folder in path.ancestors().collect::<Vec<_>>().into_iter().rev() {
            match self.names.get(folder) {
                Some(Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None if !self.is_folder(folder) => {
                    self.change_names(NameChange::Set(folder.to_owned(), Node::Folder));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        self.require_folder(folder)?;
        let inside = self.names.keys().filter(|name| name.parent() == Some(folder));
        let names = inside.filter_map(|name| Some(name.file_name()?.to_string_lossy().into_owned()));
        let mut names: Vec<String> = names.collect();
        names.sort_unstable();
        Ok(names)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let id = self.find(from)?;
        self.require_folder(to.parent().unwrap_or(to))?;
        self.file(id).path = to.to_owned();
        self.change_names(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.find(path)?;
        self.change_names(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
    }

    /// Makes the names in this folder survive a power cut. Names in other folders need a sync of their own,
    /// as in POSIX.
    pub(super) fn sync_folder(&mut self, folder: &Path) -> io::Result<()> {
        self.require_folder(folder)?;
        for change in self.unsynced_names.extract_if(.., |change| change.is_in(folder)) {
            change.apply(&mut self.durable_names);
        }
        self.forget_unreachable();
        Ok(())
    }

    pub(super) fn change(&mut self, id: u64, change: Change) -> io::Result<()> {
        let free = self.free();
        let file = self.files.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        let missing = match &change {
            Change::Bytes { offset, bytes } => file.now.missing(*offset, offset + bytes.len() as u64),
            Change::Zeros { from, to } => file.now.missing(*from, *to),
            Change::Length(_) => 0,
        };
        if missing > free {
            self.refused += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }
        change.apply(&mut file.now);
        file.unsynced.push(change);
        Ok(())
    }

    /// Drops files that are not open and that no name refers to, now or after a power cut.
    fn forget_unreachable(&mut self) {
        let Self { files, names, durable_names, unsynced_names, .. } = self;
        files.retain(|id, file| {
            let node = Node::File(*id);
            file.open > 0
                || names.get(&file.path) == Some(&node)
                || durable_names.values().any(|named| *named == node)
                || unsynced_names
                    .iter()
                    .any(|change| matches!(change, NameChange::Set(_, named) if *named == node))
        });
    }

    /// The disk as another machine, or the next start of the process, finds it: nothing is open or locked.
    pub(super) fn untouched(mut self) -> Self {
        self.locked.clear();
        self.files.values_mut().for_each(|file| file.open = 0);
        self.power_is_cut = false;
        self.forget_unreachable();
        self
    }
}
