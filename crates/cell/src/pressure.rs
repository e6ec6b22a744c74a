//! Keeps a replica below its memory limit while its data is overwritten (guarantee G-16).
//!
//! The capacity bounds only the current state. Every older view of it also keeps the values that were replaced since, so
//! each one can double the memory. Near the limit, a snapshot therefore throttles writes, because it has to finish. Other
//! lasting views have a [`ViewPermit`], which is revoked.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::activity::Activity;
use crate::memory::Level;

/// A snapshot stays this many times as fast as the log. The data takes at most 70 % of the limit, so the values that are
/// written meanwhile take 7 %.
const SNAPSHOT_LEAD: u64 = 10;
/// Entries may run ahead of a view by the free memory divided by this.
const SLACK_DIVISOR: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The size of the entries and snapshots that were applied since the start.
    applied_bytes: AtomicU64,
    /// Views that were taken at fewer applied bytes are revoked.
    revoked_before: watch::Sender<u64>,
    is_tight: AtomicBool,
    pace: watch::Sender<Pace>,
    /// Committed entries that wait in [`Pressure::admit`].
    pub(crate) waiting_entries: Activity,
}

#[derive(Debug, Default)]
struct Pace {
    /// How many bytes of entries are ahead of the snapshot; `None` without a snapshot.
    ahead: Option<u64>,
    /// How many may be; `None` unless memory is tight.
    slack: Option<u64>,
    /// Small writes keep more memory than their size suggests, so at this level no pace is slow enough.
    is_critical: bool,
    /// Whether scattered values are being moved.
    is_moving: bool,
    /// The limit and the resident memory, as last reported.
    reported: (u64, u64),
    /// Throttling lasts from the first entry that has to wait until the snapshot has caught up.
    throttled_since: Option<Instant>,
    /// The duration of all earlier throttling.
    throttled_before: Duration,
    throttled_until: Option<Instant>,
}

impl Pace {
    fn is_full(&self, unapplied: u64) -> bool {
        (self.is_critical && self.is_moving)
            || self.ahead.zip(self.slack).is_some_and(|(ahead, slack)| ahead + unapplied > slack)
    }

    fn set_ahead(&mut self, ahead: Option<u64>) {
        self.ahead = ahead;
        if let Some(since) = self.throttled_since.take_if(|_| ahead.unwrap_or(0) == 0) {
            self.throttled_before += since.elapsed();
            self.throttled_until = Some(Instant::now());
        }
    }
}

impl Pressure {
    pub(crate) fn report(&self, limit: u64, resident: u64) {
        let level = Level::of(limit, resident);
        let is_tight = level >= Level::Tight;
        let slack = limit.saturating_sub(resident) / SLACK_DIVISOR;
        self.is_tight.store(is_tight, Relaxed);
        self.pace.send_modify(|pace| {
            pace.slack = is_tight.then_some(slack);
            (pace.is_critical, pace.reported) = (level == Level::Critical, (limit, resident));
            pace.set_ahead(pace.ahead.map(|ahead| if is_tight { ahead } else { 0 }));
        });
        let before = self.applied_bytes().saturating_sub(slack);
        if level == Level::Critical && before > *self.revoked_before.borrow() {
            self.revoked_before.send_replace(before);
        }
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.is_tight.load(Relaxed)
    }

    /// The limit and the resident memory, as last reported.
    pub(crate) fn reported(&self) -> (u64, u64) {
        self.pace.borrow().reported
    }

    /// Waits for the next report, or for another change.
    pub(crate) async fn changed(&self) {
        // The sender is a part of `self`, so this cannot fail.
        let _ = self.pace.subscribe().changed().await;
    }

    pub(crate) fn set_moving(&self, is_moving: bool) {
        self.pace.send_modify(|pace| {
            pace.is_moving = is_moving;
            pace.set_ahead(pace.ahead);
        });
    }

    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes.load(Relaxed)
    }

    pub(crate) fn count_applied(&self, bytes: u64) {
        self.applied_bytes.fetch_add(bytes, Relaxed);
    }

    /// Whether another entry has to wait, behind those that are not applied yet. A leader asks before it proposes one,
    /// because reads and KeepAlives would wait for a committed entry.
    pub(crate) fn holds_back(&self, unapplied_bytes: impl FnOnce() -> u64) -> bool {
        self.is_tight().then(unapplied_bytes).is_some_and(|unapplied| {
            self.pace.send_if_modified(|pace| {
                let is_full = pace.is_full(unapplied);
                pace.throttled_since = pace.throttled_since.or_else(|| is_full.then(Instant::now));
                is_full
            })
        })
    }

    /// Waits until an entry of this size may be applied, and counts it. Like a write to the log, this takes as long as
    /// the disk needs. Meanwhile the replica reports an outage, and a leader hands over.
    pub(crate) async fn admit(&self, bytes: u64) {
        if self.holds_back(|| 0) {
            let _waiting = self.waiting_entries.begin();
            drop(self.pace.subscribe().wait_for(|pace| !pace.is_full(0)).await);
        }
        if self.is_tight() {
            self.pace.send_modify(|pace| pace.ahead = pace.ahead.map(|ahead| ahead + bytes));
        }
        self.count_applied(bytes);
    }

    /// `None` unless a snapshot is throttling writes now.
    pub(crate) fn throttled_for(&self) -> Option<Duration> {
        self.pace.borrow().throttled_since.map(|since| since.elapsed())
    }

    /// How long ago a snapshot last throttled writes, which is zero meanwhile.
    pub(crate) fn throttled_ago(&self) -> Option<Duration> {
        let pace = self.pace.borrow();
        pace.throttled_since.map(|_| Duration::ZERO).or(pace.throttled_until.map(|until| until.elapsed()))
    }

    pub(crate) fn throttled_in_total(&self) -> Duration {
        let pace = self.pace.borrow();
        pace.throttled_before + pace.throttled_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// A replica writes one snapshot at a time.
    pub(crate) fn begin_snapshot(self: &Arc<Self>) -> SnapshotPace {
        self.pace.send_modify(|pace| pace.ahead = Some(0));
        SnapshotPace { pressure: Arc::clone(self), written: 0 }
    }

    pub(crate) fn permit(self: &Arc<Self>) -> ViewPermit {
        ViewPermit { pressure: Arc::clone(self), taken_at: self.applied_bytes() }
    }
}

/// Entries keep pace with a snapshot until this is dropped.
pub(crate) struct SnapshotPace {
    pressure: Arc<Pressure>,
    written: u64,
}

impl SnapshotPace {
    /// Notes the length of the snapshot so far. Returns whether it can pause without delaying an entry.
    pub(crate) fn advance_to(&mut self, written: u64) -> bool {
        let gained = (written - std::mem::replace(&mut self.written, written)) / SNAPSHOT_LEAD;
        let pace = &self.pressure.pace;
        pace.send_modify(|pace| {
            if !pace.is_critical {
                pace.set_ahead(pace.ahead.map(|ahead| ahead.saturating_sub(gained)));
            }
        });
        pace.borrow().ahead == Some(0)
    }
}

impl Drop for SnapshotPace {
    fn drop(&mut self) {
        self.pressure.pace.send_modify(|pace| pace.set_ahead(None));
    }
}

/// The permission to keep a view of the state, or values from it, while entries are applied. It is revoked when the
/// replica is about to run out of memory and data has been written since. The default permit is never revoked.
#[derive(Clone, Debug, Default)]
pub struct ViewPermit {
    pressure: Arc<Pressure>,
    taken_at: u64,
}

/// A [`ViewPermit`] was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this replica is near its memory limit, and cannot keep overwritten data for a long read; give it more memory"
)]
#[non_exhaustive]
pub struct ViewRevoked;

impl From<ViewRevoked> for io::Error {
    fn from(revoked: ViewRevoked) -> Self {
        io::Error::new(io::ErrorKind::OutOfMemory, revoked)
    }
}

impl ViewPermit {
    /// A permit of the same replica, for a view that is taken now.
    pub fn renewed(&self) -> ViewPermit {
        self.pressure.permit()
    }

    /// Checks that the view may still be kept.
    ///
    /// # Errors
    /// From the moment at which the permit is revoked.
    pub fn check(&self) -> Result<(), ViewRevoked> {
        if self.taken_at < *self.pressure.revoked_before.borrow() { Err(ViewRevoked) } else { Ok(()) }
    }

    /// Runs work that keeps the view.
    ///
    /// # Errors
    /// If the permit is revoked first, which cancels the work.
    pub async fn guard<R>(&self, work: impl Future<Output = R>) -> Result<R, ViewRevoked> {
        let mut revoked_before = self.pressure.revoked_before.subscribe();
        tokio::select! {
            biased;
            _ = revoked_before.wait_for(|before| self.taken_at < *before) => Err(ViewRevoked),
            result = work => Ok(result),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn entries_wait_only_for_a_snapshot_and_only_while_memory_is_tight() {
        let pressure = Arc::<Pressure>::default();
        let admitted = || (0..9).take_while(|_| pressure.admit(60).now_or_never().is_some()).count();
        pressure.report(10_000, 8_400);
        assert_eq!(admitted(), 9);
        let mut snapshot = pressure.begin_snapshot();
        assert_eq!(admitted(), 2, "the slack is 100");
        assert!(!snapshot.advance_to(600));
        assert_eq!(admitted(), 1);
        assert!(snapshot.advance_to(90_000));
        assert_eq!(admitted(), 2, "earlier progress does not count");
        pressure.report(10_000, 9_800);
        snapshot.advance_to(900_000);
        assert_eq!(admitted(), 0);
        tokio::time::advance(SECOND).await;
        assert_eq!(pressure.throttled_for(), Some(SECOND));
        pressure.report(10_000, 7_000);
        assert_eq!(admitted(), 9);
        pressure.report(10_000, 8_400);
        assert_eq!([100, 101].map(|unapplied| pressure.holds_back(|| unapplied)), [false, true]);
        assert_eq!(admitted(), 2);
        tokio::join!(biased; pressure.admit(1), async { drop(snapshot) });
        assert_eq!((admitted(), pressure.throttled_for(), pressure.throttled_in_total()), (9, None, SECOND));
    }

    #[tokio::test]
    async fn only_outdated_views_are_revoked_and_only_near_the_limit() {
        let pressure = Arc::<Pressure>::default();
        let old = pressure.permit();
        pressure.count_applied(1_000);
        let recent = old.renewed();
        pressure.count_applied(10);
        let mut work = pin!(old.guard(pending::<()>()));
        pressure.report(10_000, 9_200);
        assert_eq!(work.as_mut().now_or_never(), None);
        pressure.report(10_000, 9_500);
        pressure.report(10_000, 0);
        assert_eq!((work.await, old.check(), recent.check()), (Err(ViewRevoked), Err(ViewRevoked), Ok(())));
    }

    #[tokio::test]
    async fn entries_wait_for_a_move_only_while_memory_is_critical() {
        let pressure = Pressure::default();
        let admitted = [(9_400, true), (9_500, true), (9_500, false)].map(|(resident, is_moving)| {
            pressure.report(10_000, resident);
            pressure.set_moving(is_moving);
            pressure.admit(1).now_or_never().is_some()
        });
        assert_eq!(admitted, [true, false, true]);
    }
}
