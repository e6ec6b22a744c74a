//! Asks another replica who leads, when the leader leaves calls unanswered. A machine that has lost power breaks no
//! connection, and the other replicas elect a successor long before a client may give it up.
//!
//! The sessions of a client share one look-up, and start at most one in [`DURATION`] for the same leader. So a cell
//! that is only slow gets little extra load.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::leader::leadership_client::LeadershipClient;
use bramah_wire::leader::{FollowRequest, LeaderReport};
use bramah_wire::pool::{Connection, Pool};
use bramah_wire::transport::first_success;
use bramah_wire::v1;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Streaming;

/// How long a look-up waits for a newer leader.
const DURATION: Duration = Duration::from_secs(10);

/// How long a replica may take for its first report before the next one is asked as well.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(100);

/// A newer leader, and the address of the replica that named it.
#[derive(Clone, Debug)]
pub(crate) struct Successor {
    pub(crate) leader: v1::Leader,
    pub(crate) named_at: String,
}

/// The result of a look-up. Dropping the last clone cancels it.
pub(crate) type Lookup = Shared<BoxFuture<'static, Option<Successor>>>;

/// The latest look-up of a client.
#[derive(Default)]
pub(crate) struct LeaderLookups(Mutex<Option<Latest>>);

struct Latest {
    term: u64,
    ends: Instant,
    lookup: Lookup,
}

impl LeaderLookups {
    /// Joins the search for a leader after `term`, or starts one at these addresses.
    pub(crate) fn after(
        &self,
        term: u64,
        pool: &Arc<Pool>,
        addresses: impl FnOnce() -> Vec<String>,
    ) -> Lookup {
        let now = Instant::now();
        let mut latest = self.0.lock();
        if let Some(latest) = latest.as_ref().filter(|latest| latest.term == term && now < latest.ends) {
            return latest.lookup.clone();
        }
        let ends = now + DURATION;
        let finding = find(Arc::clone(pool), addresses(), term);
        // A task, so that the connection is closed in time even if no session waits any more.
        let mut task = JoinSet::new();
        task.spawn(timeout_at(ends, finding));
        let result = async move {
            let found = task.join_next().await.and_then(|joined| joined.ok()?.ok()?);
            if found.is_none() {
                sleep_until(ends).await;
            }
            found
        };
        latest.insert(Latest { term, ends, lookup: result.boxed().shared() }).lookup.clone()
    }
}

/// The reports of one replica.
struct Reports {
    address: String,
    latest: LeaderReport,
    further: Streaming<LeaderReport>,
    _connection: Arc<Connection>,
}

async fn find(pool: Arc<Pool>, addresses: Vec<String>, term: u64) -> Option<Successor> {
    let attempts: Vec<_> = addresses.into_iter().map(|address| follow(&pool, address)).collect();
    let mut reports = first_success(attempts, ASK_NEXT_AFTER).await?.ok()?;
    while reports.latest.leader == 0 || reports.latest.term <= term {
        reports.latest = reports.further.message().await.ok()??;
    }
    let LeaderReport { leader: replica, term, leader_address: address, .. } = reports.latest;
    Some(Successor { leader: v1::Leader { replica, term, address }, named_at: reports.address })
}

async fn follow(pool: &Pool, address: String) -> Result<Reports, ()> {
    let failed =
        |error: &dyn std::error::Error| tracing::debug!(%address, %error, "cannot look up the leader");
    let connection = pool.connection(&address);
    let channel = connection.connected().await.map_err(|error| failed(&error))?.channel;
    let response = LeadershipClient::new(channel).follow(FollowRequest {}).await;
    let mut further = response.map_err(|error| failed(&error))?.into_inner();
    let latest = further.message().await.map_err(|error| failed(&error))?.ok_or(())?;
    Ok(Reports { address, latest, further, _connection: connection })
}
