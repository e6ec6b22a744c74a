//! Carries the state of a backup forward through the archive, up to a chosen moment.

use std::fmt;
use std::sync::Arc;

use bramah_machine::internal::{self, apply, consul};
use bramah_machine::keyspace::{Effects, KeyEvent};
use bramah_machine::{Batch, BatchError, Event, LogEntry, State};

use super::Backup;
use super::header::{BackupHeader, utc_text};
use super::segment::{Entry, Segment, revisions};

/// The clocks of two leaders may differ by this much.
const CLOCK_NOISE_MS: u64 = 1_000;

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
    /// The clock went back before the chosen time and jumped ahead after it.
    #[error(
        "the leader's clock was set back before log entry {index}, so it is unknown which changes came before the chosen time; \
         choose a revision or an entry instead"
    )]
    Clock {
        /// The first entry after the jump ahead.
        index: u64,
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
    /// Consul's keys that have changed, each with whether it is now deleted.
    pub consul_keys: Vec<(Arc<str>, bool)>,
    /// The index of the entry.
    pub index: u64,
}

/// Replays archived log entries on the state of a backup.
#[derive(Debug)]
pub struct Replay {
    backup: Backup,
    until: Until,
    /// The next change would be too late.
    has_stopped: bool,
    doubt: Option<Doubt>,
    /// How far the wall clock has been set back. A jump ahead that is in doubt does not count.
    behind_ms: u64,
}

/// The wall clock has passed the moment, but the cell's own time has not. Either the cell was down over the moment, or the
/// clock has jumped, and will go back when it is corrected. The entries are applied until that is clear.
#[derive(Debug)]
struct Doubt {
    /// The state before these entries.
    before: Backup,
    unreported: Vec<Changes>,
}

impl Replay {
    /// Begins with a backup that `until` [admits](Until::admits).
    pub fn new(backup: Backup, until: Until) -> Self {
        let has_stopped = until == Until::Entry(backup.header.index);
        Self { backup, until, has_stopped, doubt: None, behind_ms: 0 }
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
            || self.doubt.is_some()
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
        let history = self.backup.header.history;
        let next = self.index() + 1;
        if segment.history != history || !(segment.first()..=segment.last()).contains(&next) {
            return Err(ReplayError::Foreign { history, next });
        }
        for entry in &segment.entries[(next - segment.first()) as usize..] {
            let index = self.index() + 1;
            if !self.can_place(entry) {
                return Err(ReplayError::Clock { index });
            }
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

    /// False if a clock that was set back is corrected to after the moment.
    fn can_place(&mut self, entry: &Entry) -> bool {
        let (Until::Time(until_ms), Some(wall_ms), None) =
            (self.until, Batch::wall_time_ms(&entry.batch), &self.doubt)
        else {
            return true;
        };
        let passed_ms =
            Batch::cell_time_ms(&entry.batch).unwrap_or(0).saturating_sub(self.backup.state.time_ms());
        let last_ms = self.time_ms();
        let expected_ms = self.time_ms().saturating_add(passed_ms);
        let was_behind = self.behind_ms > CLOCK_NOISE_MS;
        if wall_ms < last_ms || self.behind_ms > 0 {
            self.behind_ms = expected_ms.saturating_add(self.behind_ms).saturating_sub(wall_ms);
        }
        !(was_behind && self.behind_ms <= CLOCK_NOISE_MS && (expected_ms..wall_ms).contains(&until_ms))
    }

    fn apply_entry(&mut self, entry: &Entry, seen: &mut impl FnMut(Changes)) -> Result<(), BatchError> {
        let time_ms = Batch::wall_time_ms(&entry.batch);
        if let (Until::Time(until_ms), Some(time_ms)) = (self.until, time_ms) {
            self.weigh_time(until_ms, time_ms, Batch::cell_time_ms(&entry.batch).unwrap_or(0), seen);
            if self.has_stopped {
                return Ok(());
            }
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
        let mut changes = internal::Changes::default();
        apply(state, LogEntry::decode(&entry.batch)?, entry.term, &mut changes);
        let internal::Changes { events: nodes, effects, news } = changes;
        match before.filter(|_| self.until.is_passed_by(state)) {
            Some(before) => {
                *state = last_within(&before, &LogEntry::decode(&entry.batch)?, entry.term, self.until);
                self.has_stopped = true;
            }
            None => {
                let is_deleted =
                    |key: &str| consul::table(state).is_some_and(|table| table.keys.get(key).is_none());
                let consul_keys = news.keys.iter().map(|key| (Arc::clone(key), is_deleted(key))).collect();
                let changes = Changes {
                    time_ms: header.time_ms,
                    nodes,
                    keys: effects.events,
                    consul_keys,
                    index: header.index,
                };
                match &mut self.doubt {
                    Some(doubt) => doubt.unreported.push(changes),
                    None => seen(changes),
                }
            }
        }
        Ok(())
    }

    /// Decides whether an entry with these times is past the moment.
    fn weigh_time(&mut self, until_ms: u64, wall_ms: u64, cell_ms: u64, seen: &mut impl FnMut(Changes)) {
        // The cell's time never runs faster than real time, so an entry is no earlier than this.
        let earliest =
            |base: &Backup| base.header.time_ms.saturating_add(cell_ms.saturating_sub(base.state.time_ms()));
        let went_back_ms = self.backup.header.time_ms.saturating_sub(wall_ms);
        let corrected = self
            .doubt
            .take_if(|it| wall_ms <= until_ms || wall_ms.abs_diff(earliest(&it.before)) < went_back_ms);
        let was_corrected = corrected.is_some();
        // For the same reason, the entry before a corrected one is no later than this.
        let latest_ms = wall_ms.saturating_sub(cell_ms.saturating_sub(self.backup.state.time_ms()));
        match corrected {
            Some(doubt) if latest_ms > until_ms => self.backup = doubt.before,
            Some(doubt) => {
                doubt.unreported.into_iter().for_each(seen);
                self.backup.header.time_ms = wall_ms.min(until_ms);
            }
            None => {}
        }
        if wall_ms <= until_ms {
            return;
        }
        if was_corrected
            || earliest(self.doubt.as_ref().map_or(&self.backup, |doubt| &doubt.before)) > until_ms
        {
            self.has_stopped = true;
            self.end_doubt();
        } else if self.doubt.is_none() {
            let before = Backup::new(self.backup.header.clone(), self.backup.state.clone());
            self.doubt = Some(Doubt { before, unreported: Vec::new() });
        }
    }

    /// No correction has come, so the cell was down.
    fn end_doubt(&mut self) {
        if let Some(doubt) = self.doubt.take() {
            self.backup = doubt.before;
        }
    }

    /// Converts the current state to a backup.
    pub fn into_backup(mut self) -> Backup {
        self.end_doubt();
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

#[cfg(test)]
mod tests {
    use bramah_machine::{BatchBuilder, Command, CreateDirectory, Identity, Path, Request};

    use super::*;

    /// Guarantee B-8. Each case has the wall clock of five entries in seconds. They are one second of cell time apart.
    #[test]
    fn a_replay_to_a_time_tells_a_corrected_clock_from_a_cell_that_was_down() {
        for (seconds, until_ms, applied) in [
            ([1, 9_002, 9_003, 4, 5], 4_500, 4),
            ([1, 9_002, 9_003, 4, 5], 3_500, 3),
            ([1, 9_002, 9_003, 9_004, 9_005], 4_500, 1),
            ([1, 9_002, 9_003, 9_004, 9_005], 60_000, 1),
            // The cell's time has stood still while it had no leader.
            ([1, 9_012, 9_013, 14, 15], 4_500, 1),
            ([1, 2, 3, 0, 0], 2_500, 2),
        ] {
            let header = BackupHeader::default();
            let mut replay = Replay::new(Backup::new(header, State::default()), Until::Time(until_ms));
            for (number, wall_s) in (1..).zip(seconds) {
                let entry = entry_at(number, wall_s);
                if !replay.has_stopped() {
                    assert!(replay.can_place(&entry));
                    replay.apply_entry(&entry, &mut drop).unwrap();
                }
            }
            assert!(replay.has_arrived());
            assert_eq!(replay.into_backup().header().revision, applied, "{seconds:?} until {until_ms}");
        }
    }

    #[test]
    fn a_time_at_which_the_clock_was_set_back_is_refused() {
        let mut replay =
            Replay::new(Backup::new(BackupHeader::default(), State::default()), Until::Time(9_001_500));
        for entry in [entry_at(1, 9_001), entry_at(2, 2)] {
            assert!(replay.can_place(&entry));
            replay.apply_entry(&entry, &mut drop).unwrap();
        }
        assert!(!replay.can_place(&entry_at(3, 9_003)));
    }

    fn entry_at(number: u64, wall_s: u64) -> Entry {
        let path = Path::parse(&format!("/{number}")).unwrap();
        let command = Command::CreateDirectory(CreateDirectory { path, parents: false });
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&Request { identity: Identity::Anonymous, command }.encode().unwrap()).unwrap();
        Entry { term: 1, batch: batch.finish_at(number * 1_000, wall_s * 1_000) }
    }
}
