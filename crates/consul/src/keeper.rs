//! The keeper of a node runs its probes, and holds the deadlines of its TTL checks in memory (guarantee U-4).
//!
//! It reports only where the stored status is wrong, so neither a heartbeat nor a probe with the same result reaches the log. A new
//! keeper begins with the stored statuses and full TTLs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::probe::{CheckTls, Observed, Prober, Reach};
use crate::records::{Check, Definition, Health, Probe};

/// The new output of a probe alone is written no more often.
const OUTPUT_EVERY: Duration = Duration::from_secs(300);
/// Consul's lower limits.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MIN_CRITICAL: Duration = Duration::from_secs(60);
/// Maximum number of findings in one report.
const MAX_FINDINGS: usize = 512;

/// What has to change for a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    Result(Health, String),
    /// It has been critical for too long, so its service is removed.
    Deregister,
}

/// By the ids of the checks.
pub type Findings = BTreeMap<String, Finding>;

pub struct Keeper {
    reach: Reach,
    tls: Option<Arc<CheckTls>>,
    checks: Mutex<BTreeMap<String, Kept>>,
    /// Held while a report is under way.
    reporting: tokio::sync::Mutex<()>,
    /// Tells of each new check, result and unstored heartbeat.
    news: Arc<Notify>,
}

struct Kept {
    definition: Definition,
    stored: Observed,
    /// Since when it has had the stored status.
    since: Instant,
    /// When its output was last written, if it has any.
    written: Option<Instant>,
    renewed: Instant,
    /// The last heartbeat, if the cell has not seen it.
    unstored: Option<Observed>,
    is_reported: bool,
    probed: Arc<Mutex<Option<Observed>>>,
    _probing: Option<AbortOnDropHandle<()>>,
}

impl Keeper {
    pub fn new(reach: Reach) -> Keeper {
        Keeper {
            reach,
            tls: None,
            checks: Mutex::default(),
            reporting: Default::default(),
            news: Arc::default(),
        }
    }

    pub fn with_tls(self, tls: Option<CheckTls>) -> Keeper {
        Keeper { tls: tls.map(Arc::new), ..self }
    }

    /// Takes all checks of the node, as they are stored now.
    pub fn keep(&self, stored: &BTreeMap<String, Check>) {
        self.checks.lock().retain(|id, _| stored.contains_key(id));
        stored.iter().for_each(|(id, check)| self.keep_one(id, Some(check)));
    }

    /// Takes one check as it is stored now, or `None` if it is gone.
    pub fn keep_one(&self, id: &str, stored: Option<&Check>) {
        let mut checks = self.checks.lock();
        let before = checks.remove(id);
        let Some((check, definition)) = stored.and_then(|it| Some((it, it.definition.as_deref()?))) else {
            return;
        };
        let unchanged = before.filter(|kept| kept.definition == *definition);
        let mut kept = unchanged.unwrap_or_else(|| Kept::new(check, definition, self));
        kept.note_stored(check.status, &check.output);
        checks.insert(id.to_owned(), kept);
        self.news.notify_one();
    }

    /// Takes a heartbeat that cannot reach the cell now. The next report has its status, unless it has expired by then.
    pub fn observe(&self, id: &str, observed: Observed) {
        if let Some(kept) = self.checks.lock().get_mut(id) {
            kept.renewed = Instant::now();
            kept.unstored = Some(observed);
            self.news.notify_one();
        }
    }

    /// The result of a check as it would be stored if the cell could be reached.
    pub fn latest(&self, id: &str) -> Option<Observed> {
        let checks = self.checks.lock();
        let kept = checks.get(id)?;
        Some(match kept.finding(Instant::now()) {
            Some(Finding::Result(status, output)) => (status, output),
            _ => kept.stored.clone(),
        })
    }

    /// Starts the TTLs of some checks again. When this returns, no report of their expiry is under way.
    pub async fn renew(&self, ids: &[String]) {
        let mut is_reported = false;
        for id in ids {
            if let Some(kept) = self.checks.lock().get_mut(id) {
                kept.renewed = Instant::now();
                kept.unstored = None;
                is_reported |= kept.is_reported;
            }
        }
        if is_reported {
            drop(self.reporting.lock().await);
        }
    }

    /// The stored status of a TTL check.
    pub fn status(&self, id: &str) -> Option<Health> {
        self.checks
            .lock()
            .get(id)
            .filter(|kept| kept.definition.probe == Probe::Ttl)
            .map(|kept| kept.stored.0)
    }

    /// Completes when a report may have something to write, so that an idle host does no work.
    pub async fn until_due(&self) {
        let now = Instant::now();
        let next = self
            .checks
            .lock()
            .values()
            .filter_map(|kept| kept.finding(now).map(|_| now).or_else(|| kept.deadline()))
            .min();
        match next {
            Some(next) => drop(timeout_at(next, self.news.notified()).await),
            None => self.news.notified().await,
        }
    }

    /// Lets `store` write what has to change, if anything. After a failure, the next call finds it again.
    pub async fn report<E, F: Future<Output = Result<(), E>>>(
        &self,
        store: impl FnOnce(Findings) -> F,
    ) -> Result<(), E> {
        let _turn = self.reporting.lock().await;
        let now = Instant::now();
        let find = |(id, kept): (&String, &mut Kept)| {
            let finding = kept.finding(now)?;
            kept.is_reported = true;
            Some((id.clone(), finding))
        };
        let findings: Findings = self.checks.lock().iter_mut().filter_map(find).take(MAX_FINDINGS).collect();
        let result = if findings.is_empty() { Ok(()) } else { store(findings.clone()).await };
        let mut checks = self.checks.lock();
        for (id, finding) in findings {
            let Some(kept) = checks.get_mut(&id) else { continue };
            kept.is_reported = false;
            match finding {
                _ if result.is_err() => {}
                Finding::Result(status, output) => {
                    match status {
                        _ if status == kept.stored.0 => {}
                        Health::Passing => tracing::info!(check = id, "a check is now passing"),
                        _ => tracing::warn!(
                            check = id,
                            output = &output[..output.floor_char_boundary(200)],
                            "a check is now {status}"
                        ),
                    }
                    kept.note_stored(status, &output);
                    kept.written = Some(now);
                }
                // A check of the node has no service to remove.
                Finding::Deregister => kept.since = now,
            }
        }
        result
    }
}

impl Kept {
    fn new(check: &Check, definition: &Definition, keeper: &Keeper) -> Kept {
        let now = Instant::now();
        let probed = Arc::default();
        let _probing = (definition.probe != Probe::Ttl).then(|| {
            // A new service should get traffic soon. The checks that a new keeper inherits are spread over their interval.
            let spread = if check.output.is_empty() { MIN_INTERVAL / 4 } else { definition.interval };
            let prober = Prober {
                reach: keeper.reach.clone(),
                tls: keeper.tls.clone(),
                definition: definition.clone(),
            };
            AbortOnDropHandle::new(tokio::spawn(keep_probing(
                prober,
                spread.mul_f64(rand::random()),
                Arc::clone(&probed),
                Arc::clone(&keeper.news),
            )))
        });
        Kept {
            definition: definition.clone(),
            stored: (check.status, String::new()),
            since: now,
            written: (!check.output.is_empty()).then_some(now),
            renewed: now,
            unstored: None,
            is_reported: false,
            probed,
            _probing,
        }
    }

    fn note_stored(&mut self, status: Health, output: &str) {
        if std::mem::replace(&mut self.stored.0, status) != status {
            self.since = Instant::now();
        }
        output.clone_into(&mut self.stored.1);
        self.unstored.take_if(|(unstored, _)| *unstored == status);
        if !output.is_empty() {
            self.written.get_or_insert_with(Instant::now);
        }
    }

    fn finding(&self, now: Instant) -> Option<Finding> {
        let (status, output) = &self.stored;
        if let Some(probed) = self.probed.lock().as_ref().filter(|probed| **probed != self.stored)
            && (probed.0 != *status || self.written.is_none_or(|written| now - written >= OUTPUT_EVERY))
        {
            return Some(Finding::Result(probed.0, probed.1.clone()));
        }
        if let Some((beat, note)) = self
            .unstored
            .clone()
            .filter(|it| it.0 != *status && now - self.renewed <= self.definition.interval)
        {
            return Some(Finding::Result(beat, note));
        }
        self.deadline().filter(|deadline| now > *deadline)?;
        if *status == Health::Critical {
            return Some(Finding::Deregister);
        }
        let last = if output.is_empty() { "" } else { " (last output before timeout follows): " };
        Some(Finding::Result(Health::Critical, format!("TTL expired{last}{output}")))
    }

    /// When its TTL runs out, or when it has been critical for too long.
    fn deadline(&self) -> Option<Instant> {
        let Definition { probe, interval, deregister_after, .. } = &self.definition;
        match self.stored.0 {
            Health::Critical => self.since.checked_add(MIN_CRITICAL.max((*deregister_after)?)),
            _ if *probe == Probe::Ttl => self.renewed.max(self.since).checked_add(*interval),
            _ => None,
        }
    }
}

async fn keep_probing(
    prober: Prober,
    delay: Duration,
    probed: Arc<Mutex<Option<Observed>>>,
    news: Arc<Notify>,
) {
    let mut streak = Streak::default();
    sleep(delay).await;
    loop {
        let (health, output) = prober.probe().await;
        if let Some(health) = streak.add(health, &prober.definition) {
            *probed.lock() = Some((health, output));
            news.notify_one();
        }
        sleep(prober.definition.interval.max(MIN_INTERVAL)).await;
    }
}

/// Successes or failures in a row.
#[derive(Default)]
struct Streak {
    fails: bool,
    length: u32,
}

impl Streak {
    /// Returns the status of the check, once a threshold is reached.
    fn add(&mut self, health: Health, definition: &Definition) -> Option<Health> {
        let fails = health == Health::Critical;
        *self = Streak { fails, length: if fails == self.fails { self.length.saturating_add(1) } else { 1 } };
        match fails {
            false => (self.length >= definition.successes_before_passing).then_some(health),
            true if self.length >= definition.failures_before_critical => Some(Health::Critical),
            true => (self.length >= definition.failures_before_warning).then_some(Health::Warning),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn found_after(keeper: &Keeper, seconds: u64) -> Option<Finding> {
        sleep(Duration::from_secs(seconds)).await;
        let mut found = None;
        let store = |mut findings: Findings| {
            found = findings.remove("a");
            std::future::ready(Ok::<_, ()>(()))
        };
        keeper.report(store).await.unwrap();
        found
    }

    fn keeper() -> Keeper {
        let (interval, deregister_after) = (Duration::from_secs(10), Some(Duration::from_secs(1)));
        let definition = Some(Box::new(Definition { interval, deregister_after, ..Definition::default() }));
        let keeper = Keeper::new(Reach::Anywhere);
        keeper.keep_one("a", Some(&Check { definition, ..Check::default() }));
        keeper
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_check_expires_and_a_minute_later_its_service_is_removed() {
        let keeper = keeper();
        assert_eq!(found_after(&keeper, 10).await, None);
        keeper.renew(&["a".into()]).await;
        assert_eq!(found_after(&keeper, 10).await, None);
        assert_eq!(
            found_after(&keeper, 1).await,
            Some(Finding::Result(Health::Critical, "TTL expired".into()))
        );
        assert_eq!(found_after(&keeper, 60).await, None);
        assert_eq!(found_after(&keeper, 1).await, Some(Finding::Deregister));
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_waits_for_the_expiry_that_is_under_way() {
        let keeper = keeper();
        sleep(Duration::from_secs(11)).await;
        let slowly = |_| async {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, ()>(())
        };
        let heartbeat = async {
            keeper.renew(&["a".into()]).await;
            keeper.status("a")
        };
        assert_eq!(tokio::join!(biased; keeper.report(slowly), heartbeat).1, Some(Health::Critical));
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_during_an_outage_is_reported_unless_it_has_expired() {
        let keeper = keeper();
        keeper.observe("a", (Health::Warning, "slow".into()));
        assert_eq!(found_after(&keeper, 10).await, Some(Finding::Result(Health::Warning, "slow".into())));
        keeper.observe("a", (Health::Passing, String::new()));
        sleep(Duration::from_secs(11)).await;
        assert_eq!(keeper.latest("a").unwrap().0, Health::Critical);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_keeper_is_due_only_at_its_next_deadline() {
        let keeper = keeper();
        let began = Instant::now();
        keeper.until_due().await;
        keeper.until_due().await;
        assert_eq!(began.elapsed().as_secs(), 10);
    }

    #[test]
    fn thresholds_count_results_in_a_row() {
        use Health::{Critical, Passing, Warning};
        let definition = Definition {
            successes_before_passing: 2,
            failures_before_warning: 2,
            failures_before_critical: 3,
            ..Definition::default()
        };
        let mut streak = Streak::default();
        let found =
            [Passing, Critical, Critical, Critical, Passing, Passing].map(|it| streak.add(it, &definition));
        assert_eq!(found, [None, None, Some(Warning), Some(Critical), None, Some(Passing)]);
    }
}
