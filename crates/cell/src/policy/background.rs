//! When a replica writes a snapshot, and how much of the log it keeps (guarantee G-5).
//!
//! The members take turns at work on a large state, so that a majority is usually undisturbed. This rests on probes, and
//! is only a preference: work that is overdue begins whatever the others do.

use std::time::Duration;

use super::limits::{
    ABSENCE, ARCHIVE_HOLD_BYTES, BEHIND_ENTRIES, CATCH_UP_BYTES, IDLE_SEGMENTS, KEPT_LOG_SHARE, LARGE_BYTES,
    MOST_MARGIN_BYTES, NEW_LOG_SHARE, NOTICE_PROBES, REPORT_AGE, SEGMENT_SHARE, STATE_SHARE, TICK,
    UNUSED_SHARE,
};
use super::verdict::Action;
use super::view::{Peer, View};

struct Budget {
    /// A snapshot is due after this much log. It is at least the size of the last one, so that snapshots cost in
    /// proportion to the writes.
    limit: u64,
    /// How much more log there may be while the snapshot waits for its turn. Zero for a small state.
    slack: u64,
    /// The log is not purged below this size, if the disk has room.
    keep: u64,
}

impl Budget {
    fn of(view: &View) -> Budget {
        let Budget { limit, slack, keep } = Budget::on_any_disk(view);
        let share = share_of(view, NEW_LOG_SHARE);
        Budget { limit: limit.min(share), slack: slack.min(share / 2), keep }
    }

    fn on_any_disk(view: &View) -> Budget {
        let tuning = &view.tuning;
        let bytes = view.state.snapshot_bytes;
        if bytes < LARGE_BYTES {
            return Budget { limit: tuning.snapshot_log_bytes.max(bytes), slack: 0, keep: 0 };
        }
        // Replicas that began at the same moment would hear of each other too late to take turns.
        let interval = bytes + bytes / 8 * (view.id % 3);
        // The log grows to this size anyway. If it stays there, every segment is reused, and a member that returns gets
        // a snapshot only if that is smaller than the entries which it lacks.
        Budget {
            limit: tuning.snapshot_log_bytes.max(interval),
            slack: bytes / 2,
            keep: interval + bytes / 8,
        }
    }
}

#[derive(Default)]
pub(super) struct Background {
    decided_at: Duration,
    /// The entry up to which the last snapshot was asked for.
    asked_for: u64,
    /// The largest size of the state since its last snapshot. A restart would need that much memory again.
    peak_bytes: Option<u64>,
    busy_at: Option<Duration>,
}

impl Background {
    pub(super) fn decide(&mut self, view: &View, actions: &mut Vec<Action>) {
        // Each purge costs a sync. Right after its start, a replica does not know yet whether it has an archive.
        if view.now - self.decided_at < TICK * 2 || view.disk.free_bytes.is_none() {
            return;
        }
        self.decided_at = view.now;
        let budget = Budget::of(view);
        let View { log, state, .. } = view;
        let peak_bytes = self.peak_bytes.unwrap_or(state.snapshot_bytes).max(state.bytes);
        let has_shrunk = peak_bytes >= 3 * state.bytes + LARGE_BYTES && !state.is_swept;
        let frees_log = is_cramped(view) && log.bytes_since_snapshot > state.bytes / 2;
        let is_due = (self.has_grown(view, &budget) || has_shrunk || frees_log) && log.applied > log.snapshot;
        let covers_damage =
            log.damaged_until.is_some_and(|last| (log.snapshot + 1..=log.applied).contains(&last));
        self.peak_bytes = Some(peak_bytes);
        // One at a time: the next snapshot is requested only when the last one is there.
        if log.snapshot >= self.asked_for && (is_due || state.snapshot_is_damaged || covers_damage) {
            (self.asked_for, self.peak_bytes) = (log.applied, Some(state.bytes));
            actions.push(Action::Snapshot);
        }
        if log.snapshot > log.purged {
            let damaged = log.damaged_until.filter(|last| (log.purged + 1..=log.snapshot).contains(last));
            actions.push(damaged.map_or_else(|| purge(view, &budget), Action::PurgeDamaged));
        }
    }

    fn has_grown(&mut self, view: &View, budget: &Budget) -> bool {
        let grown = view.log.bytes_since_snapshot;
        if budget.slack == 0 {
            return grown >= budget.limit;
        }
        // A snapshot would slow a replica that catches up, and be outdated at once. So it waits, but not for ever.
        let near = Some(view.log.applied + BEHIND_ENTRIES);
        let is_behind = view.peers.iter().any(|peer| peer.condition.next_to_apply > near);
        let is_due = match is_behind || view.log.unapplied_bytes > LARGE_BYTES {
            true => grown.saturating_sub(view.log.unapplied_bytes) / 2 >= budget.limit,
            false => grown >= budget.limit,
        };
        let is_overdue = grown >= budget.limit.saturating_add(budget.slack).min(spare_bytes(view));
        (self.has_turn(view) || is_overdue) && is_due
    }

    /// Members that have waited for the same work begin one after the other.
    fn has_turn(&mut self, view: &View) -> bool {
        if is_cell_busy(view) {
            self.busy_at = Some(view.now);
            return false;
        }
        let rank = view.peers.iter().filter(|peer| peer.id < view.id).count() as u32;
        self.busy_at.is_none_or(|at| view.now - at >= REPORT_AGE * NOTICE_PROBES * rank)
    }
}

fn purge(view: &View, budget: &Budget) -> Action {
    let free_bytes = view.disk.free_bytes.unwrap_or(0);
    // A member that is getting the previous snapshot needs the log behind it, or it would get this one too.
    let extra = match budget.slack > 0 && does_member_catch_up(view) {
        true => (2 * budget.slack).max(CATCH_UP_BYTES.min(free_bytes / 4)),
        false => 0,
    };
    let keep_bytes = budget.keep.saturating_add(extra).min(spare_bytes(view)).max(view.tuning.log_keep_bytes);
    Action::Purge {
        keep_bytes: if is_cramped(view) { 0 } else { keep_bytes.min(share_of(view, KEPT_LOG_SHARE)) },
        // Followers wait for the archive too, because each may be the next leader.
        archived: view.log.archived.unwrap_or(u64::MAX),
        hold_bytes: archive_hold_bytes(free_bytes),
    }
}

/// How much of a disk the log may take, so that the next snapshot still fits beside the last one.
pub(crate) fn most_log_bytes(disk_bytes: u64, snapshot_bytes: u64, state_bytes: u64) -> u64 {
    // A state beyond its share must not keep the log from taking the entries that delete it.
    let snapshots = (snapshot_bytes + state_bytes).min(disk_bytes / STATE_SHARE * 2);
    disk_bytes - disk_bytes / UNUSED_SHARE - snapshots
}

/// How much of the disk must stay free for the log and the snapshots, whose files take this much now. `None` until the size of
/// the disk is known.
pub(crate) fn bytes_to_keep_free(view: &View, log_bytes: u64, snapshots_bytes: u64) -> Option<u64> {
    let size = view.disk.size_bytes?;
    let budget = Budget::of(view);
    let kept = budget.keep.max(view.tuning.log_keep_bytes).min(size / KEPT_LOG_SHARE);
    let segment = view.tuning.log.segment_bytes.min(size / SEGMENT_SHARE);
    let log = kept.max(budget.limit + budget.slack) + IDLE_SEGMENTS * segment;
    // The last snapshot stays until the next one is complete.
    let snapshots = view.state.snapshot_bytes.max(view.state.bytes) + view.state.bytes;
    let margin = (size / UNUSED_SHARE).min(MOST_MARGIN_BYTES);
    Some(log.saturating_sub(log_bytes) + snapshots.saturating_sub(snapshots_bytes) + margin)
}

fn share_of(view: &View, divisor: u64) -> u64 {
    view.disk.size_bytes.map_or(u64::MAX, |size| size / divisor)
}

/// Whether the log cannot grow, although a snapshot would fit and let it be purged.
fn is_cramped(view: &View) -> bool {
    view.disk.log_cannot_grow && view.disk.free_bytes > Some(view.state.bytes)
}

/// How much log may wait for the archive. A store that is unreachable must not fill the disk.
pub(crate) fn archive_hold_bytes(free_bytes: u64) -> u64 {
    ARCHIVE_HOLD_BYTES.min(free_bytes / 4)
}

/// How large the log may be if the disk is to have room for a snapshot of twice the present size.
fn spare_bytes(view: &View) -> u64 {
    view.disk
        .free_bytes
        .unwrap_or(0)
        .saturating_add(view.log.bytes)
        .saturating_sub(2 * view.state.snapshot_bytes)
}

/// Whether a member is restarting, catches up, or works on its whole state.
pub(crate) fn is_cell_busy(view: &View) -> bool {
    let is_busy = |peer: &Peer| if peer.is_up() { peer.condition.scans_state } else { is_expected(peer) };
    view.state.is_scanned || view.state.is_swept || view.voters().any(is_busy) || does_member_catch_up(view)
}

fn does_member_catch_up(view: &View) -> bool {
    view.peers.iter().any(|peer| is_expected(peer) && peer.unapplied_bytes > LARGE_BYTES)
}

fn is_expected(peer: &Peer) -> bool {
    peer.down_for < Some(ABSENCE)
}
