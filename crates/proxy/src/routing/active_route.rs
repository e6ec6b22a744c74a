//! A route in use, and which of its targets gets a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bramah_balance::key_of;
use bramah_routes::{FailureStatuses, Route};

use crate::metrics::RouteCounts;
use crate::routing::rate_limit::Limiter;
use crate::settings::{HashBy, Times};
use crate::upstream::directory::Directory;

/// 2⁶⁴ divided by the golden ratio. Its multiples spread evenly, so that even a few requests have the targets' shares.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// A route, with the proxy's settings where it has none.
#[derive(Debug)]
pub(crate) struct ActiveRoute {
    pub(crate) written: Route,
    pub(crate) targets: Vec<(u32, Arc<Directory>)>,
    pub(crate) hash_by: Option<HashBy>,
    pub(crate) affinity_cookie: Option<Arc<str>>,
    pub(crate) times: Times,
    /// They outlast a change of the table. The only route of a proxy without a table has none.
    pub(crate) counts: Option<Arc<RouteCounts>>,
    pub(crate) failure_statuses: FailureStatuses,
    pub(crate) has_placeholders: bool,
    pub(crate) limiter: Option<Arc<Limiter>>,
    /// The route to the service that approves its requests.
    pub(crate) approver: Option<Box<ActiveRoute>>,
    pub(crate) turns: AtomicU64,
}

impl ActiveRoute {
    /// Whether some clients may be refused.
    pub(crate) fn is_guarded(&self) -> bool {
        let Route { allow, deny, basic_auth, .. } = &self.written;
        allow.is_some()
            || !deny.is_empty()
            || !basic_auth.is_empty()
            || self.limiter.is_some()
            || self.approver.is_some()
    }

    /// The target for a request. One without a healthy instance leaves its share to the others, whose own keys stay with them.
    pub(crate) fn choose(&self, key: Option<u64>) -> Option<&Arc<Directory>> {
        if let [(_, only)] = &self.targets[..] {
            return Some(only);
        }
        let Some(key) = key else {
            let turn = self.turns.fetch_add(1, Relaxed);
            return self.among(turn, Directory::serves).or_else(|| self.among(turn, |_| true));
        };
        let own = self.among(key, |_| true)?;
        Some(own).filter(|own| own.serves()).or_else(|| self.rendezvous(key)).or(Some(own))
    }

    fn among(&self, number: u64, is_candidate: impl Fn(&Directory) -> bool) -> Option<&Arc<Directory>> {
        let candidates =
            || self.targets.iter().filter(|(weight, directory)| *weight > 0 && is_candidate(directory));
        let total: u64 = candidates().map(|(weight, _)| u64::from(*weight)).sum();
        let point = ((number.wrapping_mul(GOLDEN) >> 32) * total) >> 32;
        let mut passed = 0;
        let chosen = candidates().find(|(weight, _)| {
            passed += u64::from(*weight);
            point < passed
        });
        chosen.map(|(_, directory)| directory)
    }

    /// Weighted rendezvous hashing among the targets that serve.
    fn rendezvous(&self, key: u64) -> Option<&Arc<Directory>> {
        let score = |place: u64, weight: u32| {
            let fraction =
                key_of([key.to_le_bytes(), place.to_le_bytes()].as_flattened()) as f64 / u64::MAX as f64;
            fraction.ln() / f64::from(weight)
        };
        let serving =
            (0..).zip(&self.targets).filter(|(_, (weight, directory))| *weight > 0 && directory.serves());
        let scores = serving.map(|(place, (weight, directory))| (score(place, *weight), directory));
        scores.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, directory)| directory)
    }
}
