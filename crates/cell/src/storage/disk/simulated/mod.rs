//! A disk for simulations and tests. It loses data that was not synced, and fails when it is told to.
//!
//! It models what file systems promise and nothing more (POSIX, and what ext4 and XFS do):
//!
//! - Written data survives a power cut once the file is synced. Until then, each sector of 512 bytes may be
//!   found as it was at the last sync, as it was after any later write, or partly written. The same holds for
//!   the file's length. A lost sector after the old end reads as zeros.
//! - The name of a file or folder survives once the folder that contains it is synced. Of the unsynced
//!   changes of names, the first ones survive up to some point, as a journal keeps their order.
//! - Data that a failed sync should have written may be lost, although it can be read and although the next
//!   sync succeeds.
//! - Written zeros take space, a hole takes none. No operation is done in part for want of space.
//! - A lock lasts until it is dropped or the machine stops.
//!
//! A [`Faults`] object is asked before each operation, so a test can stop the machine between any two steps.
//! A [`Scheduler`] gives the workers their turns. After a power cut, every operation fails and no worker gets
//! a turn; [`SimulatedDisk::crash`] returns the disk that the next start finds.

mod contents;
mod faults;
mod tree;
mod turns;
mod crash_states;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use crash_states::{CrashStates, Fate, SECTOR_BYTES, UnsyncedPiece};
pub use faults::{CutBefore, Faults, Kind, NoFaults, Operation, PowerCut, Verdict};
pub(crate) use turns::simulated_delay;
pub use turns::{Inline, Latency, Scheduler, Tasks};

use self::tree::{Change, Tree, tidy};
use super::{Access, Disk, DiskFile, Lock, Turn, Wake, Worker};

/// The disk of one machine. Clones refer to the same disk.
#[derive(Clone)]
pub struct SimulatedDisk {
    tree: Arc<Mutex<Tree>>,
    faults: Arc<dyn Faults>,
    scheduler: Arc<dyn Scheduler>,
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.files().into_iter().map(|path| (path.clone(), self.contents(&path).len())))
            .finish()
    }
}

/// The byte and bit to invert in data that is read or written.
type Flip = Option<(u64, u8)>;

/// The part of a [`Verdict`] that the operation itself has to carry out.
#[derive(Clone, Copy, Default)]
struct InjectedFault {
    flip: Flip,
    pretend: bool,
    /// The operation fails after this many bytes were written ([`Verdict::FailInPart`]).
    fails_after: Option<u64>,
}

impl InjectedFault {
    /// How many of `length` bytes are written.
    fn landed(&self, length: u64) -> u64 {
        self.fails_after.map_or(length, |landed| landed % (length + 1))
    }
}

impl SimulatedDisk {
    /// An empty disk.
    pub fn new(faults: Arc<dyn Faults>, scheduler: Arc<dyn Scheduler>) -> Self {
        Self { tree: Arc::default(), faults, scheduler }
    }

    /// Another handle to the same disk, with its own faults.
    pub fn with_faults(&self, faults: Arc<dyn Faults>) -> Self {
        Self { faults, ..self.clone() }
    }

    /// Another handle to the same disk, with its own scheduler for workers.
    pub fn with_scheduler(&self, scheduler: Arc<dyn Scheduler>) -> Self {
        Self { scheduler, ..self.clone() }
    }

    /// The disk as the trait object that a replica takes.
    pub fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    /// Limits the capacity to this many bytes; `None` removes the limit. Nothing is lost if more is already
    /// used.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        let mut tree = self.tree();
        tree.capacity = bytes;
        tree.told.clear();
    }

    /// How many bytes its files take, in blocks of 4 KiB.
    pub fn used(&self) -> u64 {
        self.tree().used()
    }

    /// How many writes have been refused for want of space.
    pub fn refused(&self) -> u64 {
        self.tree().refused
    }

    /// The smallest amount of free space that was reported for this folder since the capacity was set.
    pub fn least_told(&self, folder: &Path) -> Option<u64> {
        self.tree().told.get(&tidy(folder)).copied()
    }

    /// How many operations have been requested.
    pub fn operations(&self) -> u64 {
        self.tree().serial
    }

    /// Cuts the power now.
    pub fn cut_power(&self) {
        self.tree().power_is_cut = true;
    }

    /// Whether the power was cut.
    pub fn power_is_cut(&self) -> bool {
        self.tree().power_is_cut
    }

    /// Cuts the power, unless that has happened, and returns the states in which the disk may be found.
    pub fn crash_states(&self) -> CrashStates {
        self.cut_power();
        CrashStates::of(self.tree().clone())
    }

    /// The earlier name of [`SimulatedDisk::crash_states`].
    #[deprecated(note = "use `crash_states`")]
    pub fn wreck(&self) -> CrashStates {
        self.crash_states()
    }

    /// The disk as it is found if the first `names_kept` unsynced changes of names survive, and `choice`
    /// decides about everything else that was not synced. It keeps the faults and the scheduler of this disk.
    pub fn found(
        &self,
        crash_states: &CrashStates,
        names_kept: usize,
        choice: &mut dyn FnMut(&UnsyncedPiece) -> Fate,
    ) -> SimulatedDisk {
        self.of(crash_states.found(names_kept, choice))
    }

    /// Cuts the power and returns a disk as it may be found afterwards. `draw` returns a number below its
    /// argument; the same numbers lead to the same disk.
    pub fn crash(&self, draw: &mut dyn FnMut(u64) -> u64) -> SimulatedDisk {
        let crash_states = self.crash_states();
        let names_kept = draw(crash_states.unsynced_names() as u64 + 1) as usize;
        // Usually a file survives as a whole or not at all; the other cases are the interesting ones.
        let mut of_file = (PathBuf::new(), 0);
        self.found(&crash_states, names_kept, &mut |piece| {
            if of_file.0 != piece.path {
                of_file = (piece.path.clone(), draw(4));
            }
            match of_file.1 {
                0 => Fate::Lose,
                1 => Fate::Keep,
                _ => random_fate(piece, draw),
            }
        })
    }

    /// The disk as it is found if the process dies but the machine doesn't: nothing is lost, and the old
    /// process can't change it any more.
    pub fn kill(&self) -> SimulatedDisk {
        self.cut_power();
        self.copy()
    }

    /// Another disk with the same contents, including unsynced ones. Nothing is open on it.
    pub fn copy(&self) -> SimulatedDisk {
        let tree = self.tree().clone();
        self.of(tree.untouched())
    }

    fn of(&self, tree: Tree) -> Self {
        Self { tree: Arc::new(Mutex::new(tree)), ..self.clone() }
    }

    /// The paths of all files, sorted.
    pub fn files(&self) -> Vec<PathBuf> {
        let tree = self.tree();
        let files = tree.names.iter().filter(|(_, node)| matches!(node, tree::Node::File(_)));
        files.map(|(path, _)| path.clone()).collect()
    }

    /// The contents of a file, or nothing if there is no such file.
    pub fn contents(&self, path: &Path) -> Vec<u8> {
        let tree = self.tree();
        tree.find(&tidy(path)).map_or_else(|_| Vec::new(), |id| tree.files[&id].now.all())
    }

    /// Replaces the contents of a file, including the synced ones. Returns false if there is no such file.
    pub fn set_contents(&self, path: &Path, bytes: &[u8]) -> bool {
        self.damage(path, |file| file.replace(bytes))
    }

    /// Inverts a bit of a file, also in its synced contents. Returns false if there is no such file.
    pub fn flip(&self, path: &Path, offset: u64, bit: u8) -> bool {
        self.damage(path, |file| file.flip(offset, bit))
    }

    fn damage(&self, path: &Path, damage: impl FnOnce(&mut tree::File)) -> bool {
        let mut tree = self.tree();
        let Ok(id) = tree.find(&tidy(path)) else { return false };
        tree.files.get_mut(&id).map(damage).is_some()
    }

    fn tree(&self) -> MutexGuard<'_, Tree> {
        self.tree.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails once the power is cut.
    fn powered_tree(&self) -> io::Result<MutexGuard<'_, Tree>> {
        let tree = self.tree();
        if tree.power_is_cut { Err(io::Error::other(PowerCut)) } else { Ok(tree) }
    }

    /// Carries out an operation that returns nothing, unless it is only to be pretended.
    fn change(
        &self,
        path: &Path,
        kind: Kind<'_>,
        change: impl FnOnce(&mut Tree, InjectedFault) -> io::Result<()>,
    ) -> io::Result<()> {
        self.operate(path, kind, |tree, asked| if asked.pretend { Ok(()) } else { change(tree, asked) })
    }

    /// Asks the faults what is to happen, and does it.
    fn operate<R>(
        &self,
        path: &Path,
        kind: Kind<'_>,
        operate: impl FnOnce(&mut Tree, InjectedFault) -> io::Result<R>,
    ) -> io::Result<R> {
        let serial = {
            let mut tree = self.powered_tree()?;
            tree.serial += 1;
            tree.serial - 1
        };
        let verdict = self.faults.before(&Operation { serial, kind, path });
        // Another thread, or the faults themselves, may have cut the power meanwhile.
        let mut tree = self.powered_tree()?;
        let mut asked = InjectedFault::default();
        let mut told = Ok(());
        match verdict {
            Verdict::Proceed => {}
            Verdict::Pretend => asked.pretend = true,
            Verdict::Flip { byte, bit } => asked.flip = Some((byte, bit)),
            Verdict::Fail(error) => return Err(error),
            Verdict::FailInPart { error, landed } if kind.leaves_a_trace() => {
                (asked.fails_after, told) = (Some(landed), Err(error));
            }
            Verdict::FailInPart { error, .. } => return Err(error),
            Verdict::CutPower { done } => {
                tree.power_is_cut = true;
                if !done {
                    return Err(io::Error::other(PowerCut));
                }
                told = Err(io::Error::other(PowerCut));
            }
        }
        let done = operate(&mut tree, asked);
        told.and(done)
    }

    fn file(&self, id: u64) -> Arc<dyn DiskFile> {
        Arc::new(SimulatedFile { disk: self.clone(), id })
    }
}

fn random_fate(piece: &UnsyncedPiece, draw: &mut dyn FnMut(u64) -> u64) -> Fate {
    match draw(8) {
        0..3 => Fate::Keep,
        3..6 => Fate::Lose,
        6 => Fate::Torn(draw(SECTOR_BYTES)),
        _ => Fate::Version(draw(piece.versions as u64 + 1) as usize),
    }
}

fn flipped(bytes: &[u8], flip: Flip) -> Box<[u8]> {
    let mut bytes: Box<[u8]> = bytes.into();
    if let (Some((byte, bit)), false) = (flip, bytes.is_empty()) {
        let at = byte as usize % bytes.len();
        bytes[at] ^= 1 << (bit % 8);
    }
    bytes
}

impl Disk for SimulatedDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let path = tidy(path);
        let kind = if access == Access::Create { Kind::Create } else { Kind::Open(access) };
        let id = self.operate(&path, kind, |tree, _| {
            let id = if access == Access::Create { tree.create(&path) } else { tree.find(&path) };
            id.map(|id| tree.opened(id))
        })?;
        Ok(self.file(id))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        let path = tidy(path);
        self.change(&path, Kind::CreateFolder, |tree, _| tree.create_folder(&path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = tidy(path);
        self.operate(&path, Kind::List, |tree, _| tree.list(&path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = tidy(from);
        let to = tidy(to);
        self.change(&from, Kind::Rename { to: &to }, |tree, _| tree.rename(&from, &to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let path = tidy(path);
        self.change(&path, Kind::Remove, |tree, _| tree.remove(&path))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        let path = tidy(path);
        self.change(&path, Kind::SyncFolder, |tree, _| tree.sync_folder(&path))
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let mut tree = self.powered_tree()?;
        let free = tree.free();
        let least = tree.told.entry(tidy(path)).or_insert(free);
        *least = free.min(*least);
        Ok(free)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let path = tidy(path);
        let id = self.operate(&path, Kind::Lock, |tree, _| {
            let id = tree.find_or_make(&path)?;
            if tree.locked.contains(&id) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            tree.locked.push(id);
            Ok(tree.opened(id))
        })?;
        Ok(Box::new(SimulatedLock(SimulatedFile { disk: self.clone(), id })))
    }

    fn start(&self, name: &str, worker: Box<dyn Worker>) -> io::Result<Arc<dyn Wake>> {
        let worker = PoweredWorker { disk: self.clone(), name: PathBuf::from(name), worker };
        self.scheduler.start(name, Box::new(worker))
    }

    fn latency(&self) -> std::time::Duration {
        self.scheduler.latency()
    }

    fn blocks(&self) -> bool {
        false
    }
}

/// A worker that stops when the power is cut: it neither works nor is dropped, so nobody is told anything.
struct PoweredWorker {
    disk: SimulatedDisk,
    name: PathBuf,
    worker: Box<dyn Worker>,
}

impl PoweredWorker {
    /// Whether the worker may go on. A turn is not an operation that could fail.
    fn has_power(&self, kind: Kind<'_>) -> bool {
        let _ = self.disk.operate(&self.name, kind, |_, _| Ok(()));
        !self.disk.power_is_cut()
    }
}

impl Worker for PoweredWorker {
    fn turn(&mut self, rested: bool) -> Turn {
        if !self.has_power(Kind::Turn) {
            return Turn::Wait;
        }
        let turn = self.worker.turn(rested);
        if self.has_power(Kind::Callback) { turn } else { Turn::Wait }
    }
}

struct SimulatedFile {
    disk: SimulatedDisk,
    id: u64,
}

impl SimulatedFile {
    fn path(&self) -> PathBuf {
        self.disk.tree().files.get(&self.id).map(|file| file.path.clone()).unwrap_or_default()
    }

    fn change(
        &self,
        kind: Kind<'_>,
        change: impl FnOnce(&mut Tree, InjectedFault) -> io::Result<()>,
    ) -> io::Result<()> {
        self.disk.change(&self.path(), kind, change)
    }
}

impl Drop for SimulatedFile {
    fn drop(&mut self) {
        self.disk.tree().closed(self.id);
    }
}

impl DiskFile for SimulatedFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change(Kind::Write { offset, bytes }, |tree, asked| {
            let bytes = &bytes[..asked.landed(bytes.len() as u64) as usize];
            tree.change(self.id, Change::Bytes { offset, bytes: flipped(bytes, asked.flip) })
        })
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let length = buffer.len() as u64;
        self.disk.operate(&self.path(), Kind::Read { offset, length }, |tree, asked| {
            let contents = &tree.files[&self.id].now;
            if offset + length > contents.length() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            contents.read(offset, buffer);
            if asked.flip.is_some() {
                buffer.copy_from_slice(&flipped(buffer, asked.flip));
            }
            Ok(())
        })
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.disk.powered_tree()?.files[&self.id].now.length())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(Kind::SetLength(length), |tree, _| tree.change(self.id, Change::Length(length)))
    }

    fn fill_with_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.change(Kind::Fill { from, to }, |tree, asked| {
            let to = from + asked.landed(to.saturating_sub(from));
            tree.change(self.id, Change::Zeros { from, to })
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(Kind::SyncData, |tree, asked| {
            match asked.fails_after {
                None => tree.file(self.id).sync(),
                Some(_) => tree.file(self.id).fail_sync(),
            }
            Ok(())
        })
    }
}

struct SimulatedLock(SimulatedFile);

impl Lock for SimulatedLock {
    fn note(&self, text: &str) -> io::Result<()> {
        self.0.write_all_at(text.as_bytes(), 0)?;
        self.0.set_length(text.len() as u64)
    }
}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut tree = self.0.disk.tree();
        tree.locked.retain(|id| *id != self.0.id);
    }
}

#[cfg(test)]
mod tests;
