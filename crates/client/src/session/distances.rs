//! Which replicas are near (guarantee F-4). The sessions of a client share the measurements.
//!
//! Load only lengthens a round trip, so the shortest one ever seen counts. Only replicas that seem far or have not
//! answered are measured again.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::leader::FollowRequest;
use bramah_wire::leader::leadership_client::LeadershipClient;
use bramah_wire::pool::Pool;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared, join_all};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// A replica is near if its round trip exceeds the shortest by at most a quarter and this time.
const TOLERANCE: Duration = Duration::from_millis(5);
const SAMPLES: usize = 3;
const SURVEY_LIMIT: Duration = Duration::from_secs(2);
/// The first and the longest pause between surveys.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));

/// Measurements that are under way. Dropping the last clone cancels them.
pub(crate) type Survey = Shared<BoxFuture<'static, ()>>;

#[derive(Default)]
pub(crate) struct Distances(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// The shortest round trip to the address of each member, if it has ever answered.
    round_trips: BTreeMap<String, Option<Duration>>,
    survey: Option<WeakShared<BoxFuture<'static, ()>>>,
    surveyed_at: Option<Instant>,
    pause: Duration,
}

impl Table {
    fn is_near(&self, address: &str) -> bool {
        let nearest = self.round_trips.values().flatten().min();
        match (self.round_trips.get(address), nearest) {
            (Some(own), Some(nearest)) => own.is_some_and(|own| own <= *nearest * 5 / 4 + TOLERANCE),
            _ => true,
        }
    }
}

impl Distances {
    pub(crate) fn learn_members<'a>(&self, addresses: impl Iterator<Item = &'a str>) {
        let mut table = self.0.lock();
        let known = std::mem::take(&mut table.round_trips);
        table.round_trips = addresses.map(|it| (it.to_owned(), known.get(it).copied().flatten())).collect();
        if !table.round_trips.keys().eq(known.keys()) {
            table.pause = Duration::ZERO;
        }
    }

    /// Whether a survey has ended. Before that, a session does not move by choice.
    pub(crate) fn are_known(&self) -> bool {
        self.0.lock().surveyed_at.is_some()
    }

    /// An address that cannot be compared counts as near.
    pub(crate) fn is_near(&self, address: &str) -> bool {
        self.0.lock().is_near(address)
    }

    /// Joins or starts a survey, if one is due.
    pub(crate) fn survey(self: &Arc<Self>, pool: &Arc<Pool>, now: Instant) -> Option<Survey> {
        let mut table = self.0.lock();
        if table.surveyed_at.is_some_and(|at| now < at + table.pause) {
            return None;
        }
        if let Some(running) = table.survey.as_ref().and_then(WeakShared::upgrade) {
            return Some(running);
        }
        let doubtful =
            table.round_trips.iter().filter(|(address, time)| time.is_none() || !table.is_near(address));
        let addresses = Vec::from_iter(doubtful.map(|(address, _)| address.clone()));
        let this = Arc::clone(self);
        let pool = Arc::clone(pool);
        let survey = async move {
            let _ = timeout(SURVEY_LIMIT, join_all(addresses.iter().map(|it| this.measure(&pool, it)))).await;
            let mut table = this.0.lock();
            table.pause = (table.pause * 2).clamp(BACKOFF.0, BACKOFF.1);
            (table.surveyed_at, table.survey) = (Some(Instant::now()), None);
        };
        let survey = survey.boxed().shared();
        table.survey = survey.downgrade();
        Some(survey)
    }

    async fn measure(&self, pool: &Pool, address: &str) {
        let connection = pool.connection(address);
        let Ok(connected) = connection.connected().await else { return };
        let mut client = LeadershipClient::new(connected.channel);
        for _ in 0..SAMPLES {
            let began = Instant::now();
            // A refusal has made the round trip, too. Only an error of the connection has a source.
            if client.follow(FollowRequest {}).await.is_err_and(|status| status.source().is_some()) {
                return;
            }
            let took = began.elapsed();
            if let Some(shortest) = self.0.lock().round_trips.get_mut(address) {
                *shortest = Some(shortest.map_or(took, |known| known.min(took)));
            }
        }
    }
}
