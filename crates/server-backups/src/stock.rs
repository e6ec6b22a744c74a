//! The files of one history in a folder, and which of them give way first when room is short (guarantee B-10).

use crate::name::{StoredBackup, StoredSegment};

/// The backups and segments of one history, each with its size, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Stock {
    pub(crate) backups: Vec<(StoredBackup, u64)>,
    pub(crate) segments: Vec<(StoredSegment, u64)>,
}

/// A complete backup, which may be in the folder of another host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Base {
    pub(crate) index: u64,
    pub(crate) time_ms: u64,
}

/// Files that a restore from some later backup does not need.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) backups: Vec<StoredBackup>,
    pub(crate) segments: Vec<StoredSegment>,
    pub(crate) bytes: u64,
    /// Without these files, a restore no longer reaches back beyond this time.
    pub(crate) until_ms: u64,
}

impl Stock {
    /// The files among these whose history is that of `like`. Files of other histories and cells never give way.
    pub(crate) fn of(like: &StoredBackup, files: &[(String, u64)], archived: &[(String, u64)]) -> Stock {
        let backups = files.iter().filter_map(|(name, bytes)| Some((StoredBackup::parse(name)?, *bytes)));
        let segments =
            archived.iter().filter_map(|(name, bytes)| Some((StoredSegment::parse(name)?, *bytes)));
        let mut stock = Stock {
            backups: backups.filter(|(backup, _)| backup.shares_history_with(like)).collect(),
            segments: segments.collect(),
        };
        stock.backups.sort();
        stock.segments.sort();
        stock
    }

    pub(crate) fn bytes(&self) -> u64 {
        let backups = self.backups.iter().map(|(_, bytes)| bytes);
        backups.chain(self.segments.iter().map(|(_, bytes)| bytes)).sum()
    }

    /// The size of the archive after the newest backup.
    pub(crate) fn bytes_since_backup(&self) -> u64 {
        let index = self.bases().last().map_or(0, |base| base.index);
        self.segments.iter().filter(|(segment, _)| segment.last > index).map(|(_, bytes)| bytes).sum()
    }

    /// The last entry among the files from before this time.
    pub(crate) fn last_entry_before(&self, time_ms: u64) -> u64 {
        let segments =
            self.segments.iter().map(|(segment, _)| Base { index: segment.last, time_ms: segment.time_ms });
        segments
            .chain(self.bases())
            .filter(|end| end.time_ms < time_ms)
            .map(|end| end.index)
            .max()
            .unwrap_or(0)
    }

    /// The oldest files that take at least `bytes`, or else all that may go. `newest` is the cell's newest backup.
    ///
    /// A backup goes together with the archive up to the next one, because those segments restore nothing without it. The
    /// newest backup stays with all later segments: after a change of the leader, no other folder may have them.
    pub(crate) fn oldest(&self, bytes: u64, newest: Base) -> Cut {
        let mut bases = Vec::from_iter(self.bases());
        if bases.last().is_none_or(|own| own.index < newest.index) {
            bases.push(newest);
        }
        let mut cut = Cut::default();
        for (older, base) in bases.into_iter().enumerate() {
            if cut.bytes < bytes {
                cut = self.before(older, base);
            }
        }
        cut
    }

    fn bases(&self) -> impl Iterator<Item = Base> {
        self.backups
            .iter()
            .filter_map(|(backup, _)| Some(Base { index: backup.index?, time_ms: backup.time_ms }))
    }

    /// The first `older` backups, and the segments that end by `base`.
    fn before(&self, older: usize, base: Base) -> Cut {
        let backups = &self.backups[..older];
        let segments = Vec::from_iter(self.segments.iter().filter(|(segment, _)| segment.last <= base.index));
        let times = backups.iter().map(|(it, _)| it.time_ms).chain(segments.iter().map(|(it, _)| it.time_ms));
        let leads_to_base = self.segments.iter().any(|(it, _)| (it.first..=it.last).contains(&base.index));
        Cut {
            // Otherwise other leaders came in between, and their folders may still have that time.
            until_ms: if leads_to_base { base.time_ms } else { times.max().unwrap_or(0) },
            bytes: backups
                .iter()
                .map(|(_, bytes)| bytes)
                .chain(segments.iter().map(|(_, bytes)| bytes))
                .sum(),
            backups: backups.iter().map(|(backup, _)| backup.clone()).collect(),
            segments: segments.iter().map(|(segment, _)| *segment).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use bramah_cell::backup::BackupHeader;

    use super::*;

    const NONE_ELSEWHERE: Base = Base { index: 0, time_ms: 0 };

    /// Each entry takes a second.
    fn backup(cell: &str, history: u64, index: u64) -> StoredBackup {
        let mut header = BackupHeader::default();
        header.cell = cell.to_owned();
        header.history = history;
        header.index = index;
        header.time_ms = index * 1_000;
        StoredBackup::of(&header)
    }

    /// Each backup has 100 bytes, and each segment 10.
    fn stock(backups: &[u64], segments: &[(u64, u64)]) -> Stock {
        let own = backups.iter().map(|index| backup("west", 7, *index));
        let foreign = [backup("west", 8, 1), backup("east", 7, 1), backup("west", 0, 1)];
        let files = Vec::from_iter(own.chain(foreign).map(|backup| (backup.name, 100)));
        let name = |&(first, last): &(u64, u64)| StoredSegment { first, last, time_ms: last * 1_000 }.name();
        let archived =
            Vec::from_iter(segments.iter().map(name).chain(["notes".to_owned()]).map(|it| (it, 10)));
        Stock::of(&backup("west", 7, 0), &files, &archived)
    }

    /// The indexes of its backups, the last entries of its segments, and its time in seconds.
    fn summary(cut: Cut) -> (Vec<u64>, Vec<u64>, u64) {
        let backups = cut.backups.iter().filter_map(|backup| backup.index).collect();
        (backups, cut.segments.iter().map(|segment| segment.last).collect(), cut.until_ms / 1_000)
    }

    /// Guarantee B-10.
    #[test]
    fn the_oldest_files_go_first_and_the_newest_backup_stays_with_its_archive() {
        let stock = stock(&[10, 20, 30], &[(11, 15), (16, 20), (21, 25), (26, 32), (33, 40)]);
        assert_eq!((stock.bytes(), stock.bytes_since_backup()), (350, 20));
        assert_eq!(stock.oldest(0, NONE_ELSEWHERE), Cut::default());
        assert_eq!(summary(stock.oldest(120, NONE_ELSEWHERE)), (vec![10], vec![15, 20], 20));
        assert_eq!(summary(stock.oldest(u64::MAX, NONE_ELSEWHERE)), (vec![10, 20], vec![15, 20, 25], 30));
    }

    /// Guarantee B-10.
    #[test]
    fn a_former_leader_keeps_only_what_follows_the_newest_backup_of_the_cell() {
        let stock = stock(&[10], &[(11, 15), (16, 20), (21, 25)]);
        let all_before = |index| summary(stock.oldest(u64::MAX, Base { index, time_ms: index * 1_000 }));
        assert_eq!(all_before(5), (vec![], vec![], 0));
        assert_eq!(all_before(10), (vec![], vec![], 0));
        assert_eq!(all_before(22), (vec![10], vec![15, 20], 22));
        assert_eq!(all_before(90), (vec![10], vec![15, 20, 25], 25));
        assert_eq!([10_000, 20_000, 90_000].map(|time_ms| stock.last_entry_before(time_ms)), [0, 15, 25]);
    }

    #[test]
    fn segments_without_any_known_backup_stay() {
        assert_eq!(stock(&[], &[(11, 15)]).oldest(u64::MAX, NONE_ELSEWHERE), Cut::default());
    }

    #[test]
    fn of_the_equal_backups_of_an_idle_cell_one_stays() {
        let cut = stock(&[10, 10, 10], &[]).oldest(u64::MAX, Base { index: 10, time_ms: 10_000 });
        assert_eq!(cut.backups.len(), 2);
    }
}
