//! The states in which a disk may be found after a power cut.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::contents::{self, Contents};
use super::tree::{File, Node, Tree};

/// The unit that a disk writes completely or not at all, unless the sector is torn.
pub const SECTOR_BYTES: u64 = 512;

/// Something that was not synced when the power was cut: a sector of a file, or a file's length.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct UnsyncedPiece {
    /// The file, by its name after the crash.
    pub path: PathBuf,
    /// The sector's offset; `None` for the file's length.
    pub offset: Option<u64>,
    /// How often the piece changed since the last sync. The file system may have written it after any of
    /// these changes.
    pub versions: usize,
}

/// What happens to an [`UnsyncedPiece`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Fate {
    /// It is found as it was last written.
    Keep,
    /// It is found as it was last synced.
    Lose,
    /// This many of its first bytes are found as last written, the others as last synced. A length is lost.
    Torn(u64),
    /// It is found as it was after this many of its changes; 0 is the same as [`Fate::Lose`].
    Version(usize),
}

/// A disk at the moment of a power cut, from which every disk that may be found afterwards can be made.
pub struct CrashStates {
    tree: Tree,
    loose: BTreeMap<u64, UnsyncedData>,
}

/// The unsynced part of a file. The first version of each item is the synced one.
struct UnsyncedData {
    lengths: Vec<u64>,
    sectors: Vec<(u64, Vec<Sector>)>,
}

type Sector = [u8; SECTOR_BYTES as usize];

impl CrashStates {
    pub(super) fn of(mut tree: Tree) -> Self {
        let unsynced = tree.files.iter().filter(|(_, file)| file.is_loose());
        let loose = unsynced.map(|(id, file)| (*id, UnsyncedData::of(file))).collect();
        for file in tree.files.values_mut() {
            file.reset(file.durable.clone());
        }
        Self { tree, loose }
    }

    /// How many changes of names were not synced. A journal keeps their order, so the first ones survive.
    pub fn unsynced_names(&self) -> usize {
        self.tree.unsynced_names.len()
    }

    /// What remains to be decided if the first `names_kept` unsynced changes of names survive, always in the
    /// same order. Files that then have no name are left out.
    pub fn pieces(&self, names_kept: usize) -> Vec<UnsyncedPiece> {
        let mut pieces = Vec::new();
        for (path, id) in self.files(names_kept) {
            let Some(loose) = self.loose.get(&id) else { continue };
            let piece = |offset, versions: usize| UnsyncedPiece {
                path: path.clone(),
                offset,
                versions: versions - 1,
            };
            if loose.lengths.len() > 1 {
                pieces.push(piece(None, loose.lengths.len()));
            }
            pieces.extend(loose.sectors.iter().map(|(offset, sector)| piece(Some(*offset), sector.len())));
        }
        pieces
    }

    /// The disk as it is found if `names_kept` changes of names survive and `choice` decides about each of
    /// [`CrashStates::pieces`].
    pub(super) fn found(&self, names_kept: usize, choice: &mut dyn FnMut(&UnsyncedPiece) -> Fate) -> Tree {
        let mut tree = self.tree.clone();
        tree.names = self.names(names_kept);
        tree.durable_names.clone_from(&tree.names);
        tree.unsynced_names.clear();
        for (path, id) in self.files(names_kept) {
            self.settle(tree.file(id), &path, id, choice);
        }
        tree.untouched()
    }

    fn settle(&self, file: &mut File, path: &Path, id: u64, choice: &mut dyn FnMut(&UnsyncedPiece) -> Fate) {
        file.path = path.to_owned();
        let Some(loose) = self.loose.get(&id) else { return };
        let mut ask = |offset, versions| {
            if versions == 1 {
                return Fate::Keep;
            }
            choice(&UnsyncedPiece { path: path.to_owned(), offset, versions: versions - 1 })
        };
        let length = version(&loose.lengths, ask(None, loose.lengths.len()), |last, _| last);
        let mut found = file.durable.clone();
        for (offset, versions) in &loose.sectors {
            let sector = version(versions, ask(Some(*offset), versions.len()), tear);
            found.write(*offset, &sector);
        }
        found.set_length(length);
        file.reset(found);
    }

    fn names(&self, kept: usize) -> BTreeMap<PathBuf, Node> {
        let mut names = self.tree.durable_names.clone();
        let kept = kept.min(self.tree.unsynced_names.len());
        self.tree.unsynced_names[..kept].iter().for_each(|change| change.apply(&mut names));
        // The contents of a lost folder are lost with it.
        let folders: Vec<PathBuf> = names.keys().cloned().collect();
        for path in folders {
            if path.parent().is_some_and(|parent| parent.parent().is_some() && !names.contains_key(parent)) {
                names.remove(&path);
            }
        }
        names
    }

    fn files(&self, names_kept: usize) -> Vec<(PathBuf, u64)> {
        let names = self.names(names_kept).into_iter();
        names
            .filter_map(|(path, node)| if let Node::File(id) = node { Some((path, id)) } else { None })
            .collect()
    }
}

impl UnsyncedData {
    fn of(file: &File) -> Self {
        let mut lengths = vec![file.durable.length()];
        let mut touched: BTreeMap<u64, Vec<Sector>> = BTreeMap::new();
        let mut note_sectors = |contents: &Contents, from: u64, to: u64| {
            for sector in from / SECTOR_BYTES..to.div_ceil(SECTOR_BYTES) {
                let versions =
                    touched.entry(sector).or_insert_with(|| vec![sector_of(&file.durable, sector)]);
                note(versions, sector_of(contents, sector));
            }
        };
        let mut passing = file.durable.clone();
        // Data that a failed sync should have written may have been written after all.
        if !file.stranded.pages.is_empty() {
            passing.set_length(file.stranded.contents.length());
            note(&mut lengths, passing.length());
        }
        for (from, to) in file.stranded.pages.iter().map(|page| contents::range_of(*page)) {
            passing.take_over(&file.stranded.contents, from, to);
            note_sectors(&passing, from, to);
        }
        for change in &file.unsynced {
            let (from, to) = change.range(passing.length());
            change.apply(&mut passing);
            note(&mut lengths, passing.length());
            note_sectors(&passing, from, to);
        }
        touched.retain(|_, versions| versions.len() > 1);
        let sectors = touched.into_iter().map(|(sector, versions)| (sector * SECTOR_BYTES, versions));
        Self { lengths, sectors: sectors.collect() }
    }
}

fn note<T: PartialEq>(versions: &mut Vec<T>, version: T) {
    if versions.last() != Some(&version) {
        versions.push(version);
    }
}

fn sector_of(contents: &Contents, sector: u64) -> Sector {
    let mut bytes = [0; SECTOR_BYTES as usize];
    contents.read(sector * SECTOR_BYTES, &mut bytes);
    bytes
}

fn version<T: Copy>(versions: &[T], fate: Fate, torn: impl Fn(T, (T, u64)) -> T) -> T {
    let first = versions[0];
    let last = versions[versions.len() - 1];
    match fate {
        Fate::Keep => last,
        Fate::Lose => first,
        Fate::Torn(bytes) => torn(first, (last, bytes)),
        Fate::Version(number) => versions[number.min(versions.len() - 1)],
    }
}

fn tear(synced: Sector, (written, bytes): (Sector, u64)) -> Sector {
    let mut sector = synced;
    let bytes = bytes.min(SECTOR_BYTES) as usize;
    sector[..bytes].copy_from_slice(&written[..bytes]);
    sector
}
