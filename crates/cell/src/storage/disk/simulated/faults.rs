//! Faults of the simulated disk. Before every operation, the disk asks a [`Faults`] object what is to happen.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::storage::disk::Access;

/// The kinds of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind<'a> {
    /// Opens an existing file.
    Open(Access),
    /// Creates a file or empties an existing one.
    Create,
    /// Creates a folder and its parents.
    CreateFolder,
    /// Lists a folder.
    List,
    /// Reads bytes.
    Read {
        /// The first byte.
        offset: u64,
        /// How many bytes.
        length: u64,
    },
    /// Writes bytes.
    Write {
        /// Where the bytes go.
        offset: u64,
        /// The bytes.
        bytes: &'a [u8],
    },
    /// Truncates a file, or extends it without taking space.
    SetLength(u64),
    /// Writes zeros, which take space.
    Fill {
        /// The first byte.
        from: u64,
        /// One past the last byte.
        to: u64,
    },
    /// Syncs a file's contents and length.
    SyncData,
    /// Syncs the names in a folder.
    SyncFolder,
    /// Renames a file.
    Rename {
        /// The new name.
        to: &'a Path,
    },
    /// Removes a file's name.
    Remove,
    /// Locks a file, which is created if necessary.
    Lock,
    /// A worker is about to take a turn. The path is the worker's name.
    Turn,
    /// A worker's turn is over, and its callbacks have been called. The path is the worker's name.
    Callback,
}

impl Kind<'_> {
    /// Whether the operation can fail with part of its effect ([`Verdict::FailInPart`]).
    pub(super) fn leaves_a_trace(&self) -> bool {
        matches!(self, Kind::Write { .. } | Kind::Fill { .. } | Kind::SyncData)
    }
}

/// An operation that is about to happen.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Operation<'a> {
    /// The number of the operation on this disk, from 0. It continues after a crash.
    pub serial: u64,
    /// The kind of operation.
    pub kind: Kind<'a>,
    /// The file or folder, or the worker's name.
    pub path: &'a Path,
}

impl Operation<'_> {
    /// Whether the operation changes what a power cut would leave. Cutting the power *before* each such
    /// operation covers every state that the disk passes through: within an operation, only the choice of
    /// what survives matters.
    pub fn changes(&self) -> bool {
        match self.kind {
            Kind::Create
            | Kind::CreateFolder
            | Kind::Write { .. }
            | Kind::SetLength(_)
            | Kind::Fill { .. }
            | Kind::SyncData
            | Kind::SyncFolder
            | Kind::Rename { .. }
            | Kind::Remove
            | Kind::Lock => true,
            Kind::Open(_) | Kind::List | Kind::Read { .. } | Kind::Turn | Kind::Callback => false,
        }
    }

    /// The operation in the first words of [`Operation::name`].
    pub fn verb(&self) -> &'static str {
        match self.kind {
            Kind::Open(_) => "open",
            Kind::Create => "create",
            Kind::CreateFolder => "create folder",
            Kind::List => "list",
            Kind::Read { .. } => "read",
            Kind::Write { .. } => "write",
            Kind::SetLength(_) => "set length of",
            Kind::Fill { .. } => "fill",
            Kind::SyncData => "sync",
            Kind::SyncFolder => "sync folder",
            Kind::Rename { .. } => "rename",
            Kind::Remove => "remove",
            Kind::Lock => "lock",
            Kind::Turn => "turn",
            Kind::Callback => "callback",
        }
    }

    /// The object in the rest of [`Operation::name`]: which of a replica's files it is (`docs/formats.md`).
    /// For a rename, the new name decides.
    pub fn thing(&self) -> &'static str {
        let path = if let Kind::Rename { to } = self.kind { to } else { self.path };
        let name = path.file_name().map_or("".into(), |name| name.to_string_lossy());
        match &*name {
            "control" | "control.new" => "control",
            "identity" | "identity.new" => "identity",
            "replacing" => "replacing marker",
            "lock" => "lock file",
            "log" => "log",
            "snapshots" => "snapshots",
            "log-writer" => "log writer",
            "log-maker" => "spare maker",
            name if name.starts_with("spare-") || name == "segment.partial" => "spare",
            name if name.starts_with("segment-") => "log segment",
            name if name.starts_with("snapshot-") && name.ends_with(".partial") => "unfinished snapshot",
            name if name.starts_with("snapshot-") => "snapshot",
            name if name.starts_with("receiving-") => "arriving snapshot",
            _ => "other",
        }
    }

    /// A name that tests can select, such as `write log segment`, `sync control`, `rename snapshot`,
    /// `callback log writer`.
    pub fn name(&self) -> String {
        format!("{} {}", self.verb(), self.thing())
    }
}

/// What is to happen to an operation.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Verdict {
    /// It succeeds.
    Proceed,
    /// It fails and changes nothing.
    Fail(io::Error),
    /// It fails after part of its effect. When writing bytes or zeros, the first ones are written. After a
    /// failed sync, the unsynced data can still be read, and later syncs treat it as written: Linux marks
    /// such pages clean (Rebello and others, "Can Applications Recover from fsync Failures?", 2020). Other
    /// operations change nothing.
    FailInPart {
        /// The error that the caller gets.
        error: io::Error,
        /// How many bytes are written, modulo one more than their number.
        landed: u64,
    },
    /// The power is cut: this operation and all later ones fail, and no worker gets another turn.
    CutPower {
        /// Whether the operation still takes effect, although the caller is not told.
        done: bool,
    },
    /// It reports success without doing anything, like a disk that lies. Operations that return something,
    /// such as reads, are done.
    Pretend,
    /// One bit of the data that is read or written is inverted. Other operations succeed unchanged.
    Flip {
        /// Which of the bytes, modulo their number.
        byte: u64,
        /// Which bit, 0 to 7.
        bit: u8,
    },
}

/// Decides what happens to each operation.
pub trait Faults: Send + Sync {
    /// Called before each operation. The disk holds no lock meanwhile.
    fn before(&self, operation: &Operation<'_>) -> Verdict;
}

/// Every operation succeeds.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NoFaults;

impl Faults for NoFaults {
    fn before(&self, _operation: &Operation<'_>) -> Verdict {
        Verdict::Proceed
    }
}

/// Cuts the power before one of the operations that change the disk.
#[derive(Debug)]
pub struct CutBefore {
    left: AtomicU64,
    changes: AtomicU64,
}

impl Default for CutBefore {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl CutBefore {
    /// Lets this many changes happen before the power is cut.
    pub fn new(changes: u64) -> Self {
        Self { left: AtomicU64::new(changes), changes: AtomicU64::new(0) }
    }

    /// Lets this many more changes happen from now on.
    pub fn set(&self, changes: u64) {
        self.left.store(changes, Ordering::Relaxed);
    }

    /// How many changes have happened.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

impl Faults for CutBefore {
    fn before(&self, operation: &Operation<'_>) -> Verdict {
        if !operation.changes() {
            return Verdict::Proceed;
        }
        let left = self.left.load(Ordering::Relaxed);
        if left == 0 {
            return Verdict::CutPower { done: false };
        }
        self.left.store(left - 1, Ordering::Relaxed);
        self.changes.fetch_add(1, Ordering::Relaxed);
        Verdict::Proceed
    }
}

/// The error of every operation after a power cut.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the power was cut")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PowerCut;

impl PowerCut {
    /// Whether this error of the disk means that the power was cut.
    pub fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<PowerCut>())
    }
}
