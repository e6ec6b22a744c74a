//! The names of scheduled backups and of the segments of the archive (docs/formats.md).

use bramah_cell::backup::{BackupHeader, Segment};
use chrono::{DateTime, NaiveDateTime};

/// Every restored cell has a higher revision than this.
pub(crate) const RESTORED_REVISION: u64 = 10_000_000_000;

/// A complete backup in a target, as described by its file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct StoredBackup {
    /// The cell name.
    pub cell: String,
    /// The history ID, or the cell ID if the backup has no `index`.
    pub history: u64,
    /// The index of the last log entry. Backups from before cell version 5 do not record it, and have no archive.
    pub index: Option<u64>,
    /// When the backup was made, in milliseconds since 1970, rounded down to a second.
    pub time_ms: u64,
    /// The revision of the tree.
    pub revision: u64,
    /// The number of keys in the keyspace, if the backup has an `index`.
    pub keys: u64,
    /// The file name.
    pub name: String,
}

impl StoredBackup {
    pub(crate) fn of(header: &BackupHeader) -> Self {
        let has_history = header.history != 0;
        let unnamed = Self {
            cell: header.cell.clone(),
            history: if has_history { header.history } else { header.cell_id },
            index: has_history.then_some(header.index),
            time_ms: header.time_ms / 1_000 * 1_000,
            revision: header.revision,
            keys: if has_history { header.keys } else { 0 },
            name: String::new(),
        };
        unnamed.named()
    }

    fn named(self) -> Self {
        let Self { cell, history, index, time_ms, revision, keys, .. } = &self;
        let more = index.map_or_else(String::new, |index| format!("-{keys}keys-entry{index}"));
        Self { name: format!("{cell}-{history:016x}-{}-{revision}{more}.backup", stamp(*time_ms)), ..self }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut parts: Vec<&str> = name.strip_suffix(".backup")?.split('-').collect();
        let (index, keys) = match parts.pop_if(|last| last.starts_with("entry")) {
            Some(entry) => {
                (Some(entry["entry".len()..].parse().ok()?), parts.pop()?.strip_suffix("keys")?.parse().ok()?)
            }
            None => (None, 0),
        };
        let [cell @ .., history, time, revision] = &parts[..] else { return None };
        let unnamed = Self {
            cell: cell.join("-"),
            history: u64::from_str_radix(history, 16).ok()?,
            index,
            time_ms: time_of(time)?,
            revision: revision.parse().ok()?,
            keys,
            name: String::new(),
        };
        Some(unnamed.named()).filter(|stored| stored.name == name)
    }

    /// The complete backups among these names. Those of one history follow each other, the oldest first.
    pub(crate) fn among(names: &[String]) -> Vec<Self> {
        let mut found: Vec<Self> = names.iter().filter_map(|name| Self::parse(name)).collect();
        found.sort();
        found
    }

    pub(crate) fn shares_history_with(&self, other: &Self) -> bool {
        (&self.cell, self.history, self.index.is_some())
            == (&other.cell, other.history, other.index.is_some())
    }

    /// The folder with the segments of its history.
    pub(crate) fn archive(&self) -> String {
        format!("{}-{:016x}.archive", self.cell, self.history)
    }
}

/// A complete segment in a target, as its name describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredSegment {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The time of its last change, rounded down to a second.
    pub(crate) time_ms: u64,
}

impl StoredSegment {
    pub(crate) fn of(segment: &Segment, now_ms: u64) -> Self {
        let time_ms = segment.time_ms().unwrap_or(now_ms) / 1_000 * 1_000;
        Self { first: segment.first(), last: segment.last(), time_ms }
    }

    /// The last entry comes first, so that a listing can skip the segments that end before an entry.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}-{}.log", Self::name_from(self.last), self.first, stamp(self.time_ms))
    }

    /// Sorts just before the names of the segments that end at this entry or later.
    pub(crate) fn name_from(last: u64) -> String {
        format!("{last:020}")
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [last, first, time] = name.strip_suffix(".log")?.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let stored = Self { first: first.parse().ok()?, last: last.parse().ok()?, time_ms: time_of(time)? };
        Some(stored).filter(|_| stored.name() == name && (1..=stored.last).contains(&stored.first))
    }

    /// The complete segments among these names, in the order of their first entries. Two leaders may have written some
    /// entries twice.
    pub(crate) fn among(names: &[String]) -> Vec<Self> {
        let mut found: Vec<Self> = names.iter().filter_map(|name| Self::parse(name)).collect();
        found.sort();
        found
    }

    /// Those of `segments` that continue a state after the entry `index` without a gap.
    pub(crate) fn chain(segments: &[Self], mut index: u64) -> Vec<Self> {
        let mut continues = |segment: &Self| {
            let fits = segment.first - 1 <= index && index < segment.last;
            index = if fits { segment.last } else { index };
            fits
        };
        segments.iter().copied().filter(|segment| continues(segment)).collect()
    }
}

/// An empty file in the archive, which says that no entry had followed this one by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IdleMark {
    pub(crate) index: u64,
    pub(crate) time_ms: u64,
}

impl IdleMark {
    /// It sorts after the names of all segments.
    pub(crate) fn name(&self) -> String {
        format!("idle-{}-{}", self.index, stamp(self.time_ms))
    }

    pub(crate) fn among(names: &[String]) -> Vec<Self> {
        let parse = |name: &String| {
            let (index, time) = name.strip_prefix("idle-")?.split_once('-')?;
            Some(Self { index: index.parse().ok()?, time_ms: time_of(time)? })
        };
        names.iter().filter_map(parse).collect()
    }
}

/// An empty file in the archive, which says that files up to this time were removed to make room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CutMark {
    pub(crate) time_ms: u64,
}

impl CutMark {
    pub(crate) fn name(&self) -> String {
        format!("dropped-{}", stamp(self.time_ms))
    }

    pub(crate) fn among(names: &[String]) -> Vec<Self> {
        let parse = |name: &String| Some(Self { time_ms: time_of(name.strip_prefix("dropped-")?)? });
        names.iter().filter_map(parse).collect()
    }
}

/// `20261222T100000Z`.
const STAMP: &str = "%Y%m%dT%H%M%SZ";

fn stamp(time_ms: u64) -> String {
    DateTime::from_timestamp_millis(time_ms.cast_signed()).unwrap_or_default().format(STAMP).to_string()
}

/// The time of a stamp, in milliseconds since 1970.
fn time_of(text: &str) -> Option<u64> {
    let time_ms = NaiveDateTime::parse_from_str(text, STAMP).ok()?.and_utc().timestamp_millis();
    time_ms.try_into().ok().filter(|time_ms| stamp(*time_ms) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(cell: &str, history: u64, index: u64) -> StoredBackup {
        let mut header = BackupHeader::default();
        header.cell = cell.to_owned();
        (header.cell_id, header.history, header.index) = (0xbeef, history, index);
        (header.time_ms, header.revision, header.keys) = (1_766_397_600_123, 88, 5);
        StoredBackup::of(&header)
    }

    #[test]
    fn only_complete_backups_count_and_histories_stay_apart() {
        let [old, first, second] =
            [stored("eu-1", 0, 9), stored("eu-1", 0xbeef, 9), stored("eu-1", 0xbeef, 10)];
        assert_eq!(old.name, "eu-1-000000000000beef-20251222T100000Z-88.backup");
        assert_eq!(first.name, "eu-1-000000000000beef-20251222T100000Z-88-5keys-entry9.backup");
        let names = [
            second.name.clone(),
            first.name.clone(),
            old.name.clone(),
            "eu-1-000000000000beef-notes.backup".to_owned(),
            "eu-1-000000000000beef-20251322T100000Z-88.backup".to_owned(),
            "eu-1-000000000000beef-20251222T100000Z-+88.backup".to_owned(),
            format!("{}.77.partial", second.name),
        ];
        assert!(first.shares_history_with(&second));
        for other in [&old, &stored("eu-1", 7, 9), &stored("eu", 0xbeef, 9)] {
            assert!(!first.shares_history_with(other), "{}", other.name);
        }
        assert_eq!(StoredBackup::among(&names), [old, first, second]);
    }

    #[test]
    fn a_chain_passes_overlaps_and_ends_at_a_gap() {
        let segment = |(first, last)| StoredSegment { first, last, time_ms: 0 };
        let names = [(1, 4), (5, 9), (5, 7), (8, 12), (9, 10), (14, 20)].map(|range| segment(range).name());
        let chain = StoredSegment::chain(&StoredSegment::among(&names), 4);
        assert_eq!(chain, [(5, 7), (5, 9), (8, 12)].map(segment));
    }

    #[test]
    fn a_stamp_tells_its_time() {
        for seconds in (0..10_000_000_000).step_by(123_456_789) {
            assert_eq!(time_of(&stamp(seconds * 1_000)), Some(seconds * 1_000));
        }
        for wrong in ["", "20251222T100000", "20251222T100060Z", "20250229T100000Z", "ééééééééé"] {
            assert_eq!(time_of(wrong), None, "{wrong}");
        }
    }
}
