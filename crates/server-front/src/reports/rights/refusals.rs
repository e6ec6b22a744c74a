//! Logs the calls that this replica has refused for lack of a right, and remembers the latest (guarantee A-14).

use std::collections::VecDeque;
use std::time::Duration;

use bramah_cell::WallClock;
use bramah_machine::Right;
use bramah_wire::access::Refusal;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::audit::on_wire;
use crate::admission::RateLimiter;
use crate::denial::Denial;

/// The part of the log with these messages. Their fields are public (docs/logging.md).
const LOG_TARGET: &str = "bramah_server::refusals";

/// How many different refusals a replica remembers, and how many of them for one principal.
const MAX_KEPT: usize = 200;
const MAX_OF_PRINCIPAL: usize = 10;
const KEPT_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Callers choose the names, so longer ones are cut.
const MAX_TEXT_CHARS: usize = 300;

/// A refusal that is repeated is logged again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Lines a second for one principal, and for all. After a pause, those of [`BURST`] may come at once.
const RATE_OF_PRINCIPAL: u32 = 1;
const RATE: u32 = 10;
const BURST: Duration = Duration::from_secs(10);

struct Kept {
    refusal: Refusal,
    refused: Instant,
    logged: Option<Instant>,
}

pub struct Refusals {
    /// The latest come first.
    kept: Mutex<VecDeque<Kept>>,
    rate_of_principal: RateLimiter<String>,
    rate: RateLimiter<()>,
    clock: WallClock,
}

impl Refusals {
    pub(crate) fn new(clock: WallClock) -> Self {
        Self {
            kept: Mutex::default(),
            rate_of_principal: RateLimiter::new(RATE_OF_PRINCIPAL, BURST),
            rate: RateLimiter::new(RATE, BURST),
            clock,
        }
    }

    /// `caller` is the name of the principal, or of the user of etcd's Auth.
    pub fn note(&self, caller: &str, denial: &Denial) {
        if let Some(Refusal { part, right, remedy, calls, .. }) = self.remember(caller, denial) {
            let principal = if caller.is_empty() { "anonymous" } else { caller };
            let store = denial.store.name();
            tracing::warn!(target: LOG_TARGET, principal, store, key = part, right, calls, "refused a call: {remedy}");
        }
    }

    /// Returns the refusal if it is to be logged.
    fn remember(&self, caller: &str, denial: &Denial) -> Option<Refusal> {
        let new = Refusal {
            principal: caller.to_owned(),
            store: on_wire(denial.store).into(),
            part: shortened(&denial.part),
            right: if denial.right == Right::ChangeAcl {
                "administer".to_owned()
            } else {
                denial.right.to_string()
            },
            remedy: shortened(&denial.remedy(caller)),
            calls: 1,
            time_ms: self.clock.now_ms(),
        };
        let now = Instant::now();
        let mut kept = self.kept.lock();
        let earlier =
            kept.iter().position(|it| is_alike(&it.refusal, &new)).and_then(|place| kept.remove(place));
        let own = kept.iter().enumerate().filter(|(_, it)| it.refusal.principal == caller);
        // A principal that floods the replica displaces only its own refusals.
        if let Some(oldest) = own.map(|(place, _)| place).nth(MAX_OF_PRINCIPAL - 1) {
            kept.remove(oldest);
        }
        kept.truncate(MAX_KEPT - 1);
        let logged = earlier.as_ref().and_then(|it| it.logged);
        let is_logged = logged.is_none_or(|at| now - at >= REPEAT_AFTER)
            && self.rate_of_principal.admit(caller.to_owned(), 1, Duration::ZERO).is_ok()
            && self.rate.admit((), 1, Duration::ZERO).is_ok();
        let refusal = Refusal { calls: 1 + earlier.map_or(0, |it| it.refusal.calls), ..new };
        let line = is_logged.then(|| refusal.clone());
        kept.push_front(Kept { refusal, refused: now, logged: if is_logged { Some(now) } else { logged } });
        line
    }

    pub(crate) fn all(&self) -> Vec<Refusal> {
        let kept = self.kept.lock();
        kept.iter().take_while(|it| it.refused.elapsed() < KEPT_FOR).map(|it| it.refusal.clone()).collect()
    }
}

/// Adds up what several replicas remember of one principal. The latest come first.
pub(crate) fn latest_of(principal: &str, all: impl IntoIterator<Item = Refusal>) -> Vec<Refusal> {
    let mut latest: Vec<Refusal> = Vec::new();
    for refusal in all.into_iter().filter(|it| it.principal == principal) {
        match latest.iter_mut().find(|sum| is_alike(sum, &refusal)) {
            Some(sum) => {
                sum.calls += refusal.calls;
                sum.time_ms = sum.time_ms.max(refusal.time_ms);
            }
            None => latest.push(refusal),
        }
    }
    latest.sort_by_key(|it| std::cmp::Reverse(it.time_ms));
    latest.truncate(MAX_OF_PRINCIPAL);
    latest
}

fn is_alike(one: &Refusal, other: &Refusal) -> bool {
    (&one.principal, one.store, &one.part, &one.right)
        == (&other.principal, other.store, &other.part, &other.right)
}

fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(MAX_TEXT_CHARS)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_logged(refusals: &Refusals, caller: &str, number: u32) -> bool {
        refusals.remember(caller, &Denial::of_node(&format!("/{number}"), Right::Read)).is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_refusal_is_counted_and_logged_once_a_minute() {
        let refusals = Refusals::new(WallClock::system());
        assert_eq!([(); 3].map(|()| is_logged(&refusals, "ann", 1)), [true, false, false]);
        tokio::time::advance(REPEAT_AFTER).await;
        assert!(is_logged(&refusals, "ann", 1));
        let of_two_replicas = latest_of("ann", [refusals.all(), refusals.all()].concat());
        assert_eq!(Vec::from_iter(of_two_replicas.iter().map(|it| it.calls)), [8]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_fills_neither_the_log_nor_the_memory_and_hides_nobody_else() {
        let refusals = Refusals::new(WallClock::system());
        is_logged(&refusals, "ann", 1);
        assert_eq!((0..1_000).filter(|number| is_logged(&refusals, "flood", *number)).count(), 11);
        assert!(is_logged(&refusals, "bob", 1));
        assert_eq!([refusals.all().len(), latest_of("ann", refusals.all()).len()], [MAX_OF_PRINCIPAL + 2, 1]);
        assert!((0..1_000).filter(|number| is_logged(&refusals, &number.to_string(), 1)).count() < 100);
        assert_eq!(refusals.all().len(), MAX_KEPT);
    }
}
