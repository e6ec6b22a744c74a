//! Merges the small segments of past hours. A restore spends most of its time on round trips, and a day has 17,280 segments.

use std::io;

use bramah_cell::backup::Segment;

use crate::name::StoredSegment;
use crate::target::BackupTarget;

pub(crate) const HOUR_MS: u64 = 3_600_000;

impl BackupTarget {
    /// Merges the segments within each hour that begins in this range of times.
    pub(crate) async fn merge_segments(&self, archive: &str, times: std::ops::Range<u64>) -> io::Result<()> {
        let all = self.segments(archive, 0).await?;
        let hour_of = |segment: &StoredSegment| segment.time_ms / HOUR_MS * HOUR_MS;
        let together = |one: &StoredSegment, next: &StoredSegment| {
            hour_of(one) == hour_of(next) && next.first <= one.last + 1
        };
        for run in all.chunk_by(together).filter(|run| run.len() > 1 && times.contains(&hour_of(&run[0]))) {
            self.merge_run(archive, run).await?;
        }
        Ok(())
    }

    async fn merge_run(&self, archive: &str, run: &[StoredSegment]) -> io::Result<()> {
        let mut chain = StoredSegment::chain(run, run[0].first - 1).into_iter().peekable();
        while let Some(first) = chain.next() {
            let mut merged = self.segment(archive, first).await?;
            let mut stored = first;
            // This hour was busy, or has been merged.
            if merged.is_large() {
                return Ok(());
            }
            while let Some(next) = chain.next_if(|_| !merged.is_large()) {
                if !merged.append(self.segment(archive, next).await?) {
                    return Err(io::Error::other(format!(
                        "{archive}/{} belongs to another history",
                        next.name()
                    )));
                }
                stored = StoredSegment { first: first.first, ..next };
            }
            self.replace_parts(archive, run, stored, &merged).await?;
        }
        Ok(())
    }

    async fn replace_parts(
        &self,
        archive: &str,
        run: &[StoredSegment],
        stored: StoredSegment,
        merged: &Segment,
    ) -> io::Result<()> {
        if !run.contains(&stored) {
            self.put(archive, &stored.name(), merged.encode()?).await?;
        }
        for part in
            run.iter().filter(|it| **it != stored && stored.first <= it.first && it.last <= stored.last)
        {
            self.remove(&format!("{archive}/{}", part.name())).await?;
        }
        Ok(())
    }
}
