//! Carries the state of a backup forward through the archive, up to a chosen moment.

use std::fmt;

use bramah_machine::keyspace::{Effects, KeyEvent};
use bramah_machine::{Batch, BatchError, Event, LogEntry, State};

use super::Backup;
use super::header::{BackupHeader, utc_text};
use super::segment::{Entry, Segment, revisions};

/// The target of a point-in-time restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// As late as possible.
    #[default]
    End,
    /// This wall-clock time, in milliseconds since 1970, by the leader's clock.
    Time(u64),
    /// The last moment at which the tree had this revision.
    Revision(u64),
    /// The last moment at which the keyspace had this revision.
    KeyspaceRevision(i64),
    /// Right after the log entry with this index.
    Entry(u64),
}

impl Until {
    /// Whether a backup was made at or before this point.
    pub fn admits(self, header: &BackupHeader) -> bool {
        match self {
            Until::End => true,
            Until::Time(time_ms) => header.time_ms <= time_ms,
            Until::Revision(revision) => header.revision <= revision,
            Until::KeyspaceRevision(revision) => header.keyspace_revision <= revision,
            Until::Entry(index) => header.index <= index,
        }
    }

    fn is_passed_by(self, state: &State) -> bool {
        match self {
            Until::Revision(revision) => revisions(state).0 > revision,
            Until::KeyspaceRevision(revision) => revisions(state).1 > revision,
            _ => false,
        }
    }
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Until::End => f.write_str("the end of the archive"),
            Until::Time(time_ms) => f.write_str(&utc_text(*time_ms)),
            Until::Revision(revision) => write!(f, "revision:{revision}"),
            Until::KeyspaceRevision(revision) => write!(f, "etcd:{revision}"),
            Until::Entry(index) => write!(f, "entry:{index}"),
        }
    }
}

/// Why a segment cannot be applied to a state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// It belongs to another history, or to another place in this one.
    #[error("it does not have log entry {next} of history {history:016x}")]
    Foreign {
        /// The history of the state.
        history: u64,
        /// The entry that the state needs.
        next: u64,
    },
    /// This binary cannot apply an entry.
    #[error("log entry {index}: {source}")]
    Entry {
        /// The entry.
        index: u64,
        /// The cause.
        source: BatchError,
    },
    /// Replaying the entries produced a different state than it did in the cell.
    #[error("after log entry {index}, the revisions are {found:?}, but in the cell they were {expected:?}")]
    Differs {
        /// The entry.
        index: u64,
        /// The tree and keyspace revisions after the replay.
        found: (u64, i64),
        /// The revisions that the cell had.
        expected: (u64, i64),
    },
}

/// What one entry has changed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Changes {
    /// The wall-clock time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The changes in the tree.
    pub nodes: Vec<Event>,
    /// The changes in the keyspace.
    pub keys: Vec<KeyEvent>,
}

/// Replays archived log entries on the state of a backup.
#[derive(Debug)]
pub struct Replay {
    backup: Backup,
    until: Until,
    /// The next change would be too late.
    has_stopped: bool,
}

impl Replay {
    /// Begins with a backup that `until` [admits](Until::admits).
    pub fn new(backup: Backup, until: Until) -> Self {
        let has_stopped = until == Until::Entry(backup.header.index);
        Self { backup, until, has_stopped }
    }

    /// The index of the last entry that was applied.
    pub fn index(&self) -> u64 {
        self.backup.header.index
    }

    /// The wall-clock time of the last change, or of the backup.
    pub fn time_ms(&self) -> u64 {
        self.backup.header.time_ms
    }

    /// Whether no further entry is needed.
    pub fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Whether the state has reached the target, even if no further entry follows.
    pub fn has_arrived(&self) -> bool {
        self.has_stopped
            || match self.until {
                Until::End => true,
                Until::Time(time_ms) => self.time_ms() == time_ms,
                Until::Revision(revision) => revisions(&self.backup.state).0 == revision,
                Until::KeyspaceRevision(revision) => revisions(&self.backup.state).1 == revision,
                Until::Entry(_) => false,
            }
    }

    /// Applies the entries of a segment that are new and not past the target, and reports their changes.
    /// Blocks.
    ///
    /// # Errors
    /// After an error, the replay must not be used again.
    pub fn apply(&mut self, segment: &Segment, mut seen: impl FnMut(Changes)) -> Result<(), ReplayError> {
        let (history, next) = (self.backup.header.history, self.index() + 1);
        if segment.history != history || !(segment.first()..=segment.last()).contains(&next) {
            return Err(ReplayError::Foreign { history, next });
        }
        for entry in &segment.entries[(next - segment.first()) as usize..] {
            let index = self.index() + 1;
            self.apply_entry(entry, &mut seen).map_err(|source| ReplayError::Entry { index, source })?;
            if self.has_stopped {
                return Ok(());
            }
        }
        let found = revisions(&self.backup.state);
        match segment.revisions {
            Some(expected) if expected != found => {
                Err(ReplayError::Differs { index: self.index(), found, expected })
            }
            _ => Ok(()),
        }
    }

    fn apply_entry(&mut self, entry: &Entry, seen: &mut impl FnMut(Changes)) -> Result<(), BatchError> {
        let time_ms = Batch::wall_time_ms(&entry.batch);
        if matches!(self.until, Until::Time(until_ms) if time_ms > Some(until_ms)) {
            self.has_stopped = true;
            return Ok(());
        }
        let Backup { header, state, .. } = &mut self.backup;
        header.index += 1;
        header.term = entry.term;
        header.time_ms = time_ms.unwrap_or(header.time_ms);
        self.has_stopped = self.until == Until::Entry(header.index);
        if entry.batch.is_empty() {
            return Ok(());
        }
        let by_revision = matches!(self.until, Until::Revision(_) | Until::KeyspaceRevision(_));
        let before = by_revision.then(|| state.clone());
        let (mut nodes, mut effects) = (Vec::new(), Effects::default());
        state.apply_entry(LogEntry::decode(&entry.batch)?, entry.term, &mut nodes, &mut effects);
        match before.filter(|_| self.until.is_passed_by(state)) {
            Some(before) => {
                *state = last_within(&before, &LogEntry::decode(&entry.batch)?, entry.term, self.until);
                self.has_stopped = true;
            }
            None => seen(Changes { time_ms: header.time_ms, nodes, keys: effects.events }),
        }
        Ok(())
    }

    /// Converts the current state to a backup.
    pub fn into_backup(self) -> Backup {
        let Backup { header, state, .. } = self.backup;
        Backup::new(header.describing(&state), state)
    }
}

/// The state after as many requests of a batch as do not pass the moment.
fn last_within(before: &State, entry: &LogEntry, term: u64, until: Until) -> State {
    let after = |count: usize| {
        let mut state = before.clone();
        let mut beginning = entry.clone();
        beginning.batch.requests.truncate(count);
        state.apply_entry(beginning, term, &mut Vec::new(), &mut Effects::default());
        state
    };
    let counts: Vec<usize> = (1..=entry.batch.requests.len()).collect();
    after(counts.partition_point(|count| !until.is_passed_by(&after(*count))))
}
