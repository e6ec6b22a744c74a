//! Rebuilds the very log that a replica had, from its own intact entries and those of others.
//!
//! The vote and the last log id stay the same, so the replica keeps every promise, and needs no leader. Only a snapshot may
//! take it further, and that has nothing but committed entries.

use std::io;
use std::sync::Arc;

use bramah_machine::planted::{self, Bug};

use super::helpers::Helper;
use super::source::{Holder, Question, Source, leading};
use crate::config::World;
use crate::storage::data_folder::DataFolder;
use crate::storage::disk;
use crate::storage::log::{Entry, LogId, Run, Salvage, Span, trace};

/// What is left in a data folder.
pub(crate) struct Remains {
    pub(super) source: Source,
    log: Arc<Salvage>,
    /// The index and the term of the snapshot that the replica had, which may be damaged.
    snapshot_had: Option<(u64, u64)>,
}

/// Why a log cannot be rebuilt now.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("its vote or the end of its log is lost, so only a majority of the others can repair it")]
    Forgotten,
    #[error("no member that answers has log entry {0}, or a snapshot with it")]
    Lacks(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Remains {
    /// Blocks.
    pub(crate) fn of(folder: &DataFolder, disk: Arc<dyn disk::Disk>) -> io::Result<Remains> {
        let (log, snapshots, snapshot_had) = folder.salvage()?;
        let log = Arc::new(log);
        let cell_id = folder.identity().cell_id;
        let source = Source { cell_id, disk, holder: Holder::Damaged(Arc::clone(&log)), snapshots };
        Ok(Remains { source, log, snapshot_had })
    }

    fn snapshot(&self) -> Option<LogId> {
        self.source.snapshots.newest()?.meta().last_log_id
    }

    /// Puts an intact log and snapshot in place. It copies a snapshot only if entries are not enough.
    pub(super) async fn rebuild(&self, world: &World, helpers: &[Helper]) -> Result<(), Obstacle> {
        let mut last = self.log.last().ok_or(Obstacle::Forgotten)?;
        if planted::is(Bug::RepairCutsLog) {
            last = self.log.runs().iter().find_map(|run| run.last().map(Span::last_id)).unwrap_or(last);
        }
        let mut runs = self.source.holdings().runs;
        runs.extend(helpers.iter().flat_map(|helper| helper.holdings.runs.clone()));
        let log = trace(last, &runs);
        let mut rebuilt = self.rewrite(&log, helpers).await;
        for helper in helpers {
            if let (Err(Obstacle::Lacks(index)), Some(offer)) = (&rebuilt, &helper.holdings.snapshot)
                // Entries after an older snapshot help a replica that has none.
                && (offer.index() >= Some(*index) || self.snapshot().is_none())
                && offer.meta.last_log_id > self.snapshot()
            {
                match helper.copy_snapshot(offer.clone(), &world.disk, &self.source.snapshots).await {
                    Ok(()) => rebuilt = self.rewrite(&log, helpers).await,
                    Err(error) => tracing::warn!(%error, "cannot copy the snapshot of another member"),
                }
            }
        }
        rebuilt
    }

    /// The part of `log` that has to follow the snapshot.
    fn after_snapshot(&self, log: &Run) -> Result<Run, Obstacle> {
        let at = |index| log.iter().find_map(|span| span.id_at(index));
        let snapshot = self.snapshot();
        let first = log.first().map_or(0, |span| span.first);
        let next = snapshot.map_or(0, |last| last.index + 1);
        if let Some((index, term)) = self.snapshot_had
            && index >= next
            && at(index).is_none_or(|id| id.leader_id.term != term)
        {
            return Err(Obstacle::Lacks(index));
        }
        if first > next.saturating_sub(1) {
            return Err(Obstacle::Lacks(first - 1));
        }
        // Entries that contradict a snapshot were never committed.
        let continues = snapshot.is_none_or(|last| at(last.index) == Some(last));
        let later = log.iter().filter(|span| continues && span.last >= next);
        Ok(later.map(|span| Span { first: span.first.max(next), ..*span }).collect())
    }

    async fn rewrite(&self, log: &Run, helpers: &[Helper]) -> Result<(), Obstacle> {
        let spans = self.after_snapshot(log)?;
        let disk = &self.source.disk;
        let salvage = Arc::clone(&self.log);
        let purged = self.snapshot();
        let mut rewrite = disk::run(disk, move || salvage.rewrite(purged)).await?;
        for mut span in spans {
            while span.first <= span.last {
                let entries = self.entries(span, helpers).await.ok_or(Obstacle::Lacks(span.first))?;
                span.first += entries.len() as u64;
                rewrite = disk::run(disk, move || rewrite.append(entries).map(|()| rewrite)).await?;
            }
        }
        let snapshots = self.source.snapshots.clone();
        Ok(disk::run(disk, move || rewrite.commit().and_then(|()| snapshots.remove_others())).await?)
    }

    /// The first entries of a span, from whoever has them.
    async fn entries(&self, span: Span, helpers: &[Helper]) -> Option<Vec<Entry>> {
        let mut entries = self.source.entries(span).await.unwrap_or_default();
        let mut helpers = helpers.iter();
        while entries.is_empty() {
            entries = helpers.next()?.ask(Question::Entries(span)).await.unwrap_or_default();
            entries.truncate(leading(&entries, span));
        }
        Some(entries)
    }

    /// The entries that follow the snapshot, up to the first damage, and the index of the last entry that there is any sign of.
    pub(crate) fn before_damage(&self) -> (Run, u64) {
        let runs = self.source.holdings().runs;
        let ends = || runs.iter().filter_map(|run| run.last().map(Span::last_id));
        let newest = self.log.last().or(ends().max());
        // Without the last entry, an earlier run is the best that is left.
        let mut candidates: Vec<LogId> = ends().collect();
        candidates.sort_unstable();
        let mut logs = newest.into_iter().chain(candidates.into_iter().rev()).map(|last| trace(last, &runs));
        let mut spans = logs.find_map(|log| self.after_snapshot(&log).ok()).unwrap_or_default();
        if let Some((at, index)) =
            spans.iter().enumerate().find_map(|(at, span)| Some((at, self.log.first_lost(*span)?)))
        {
            spans.truncate(at + 1);
            if spans.pop_if(|span| span.first == index).is_none() {
                spans[at].last = index - 1;
            }
        }
        (spans, newest.map_or(0, |last| last.index))
    }

    /// Whether the last entry of the log is known.
    pub(crate) fn knows_its_end(&self) -> bool {
        self.log.last().is_some()
    }

    /// The first entries of a span of [`Remains::before_damage`].
    pub(crate) async fn own_entries(&self, span: Span) -> io::Result<Vec<Entry>> {
        self.source.entries(span).await
    }
}
