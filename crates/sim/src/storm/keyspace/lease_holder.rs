//! A client that takes one lease after the other, attaches keys, renews it for a while, and then gives it up.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::{Status, methods, pb};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::Connection;
use crate::engine::now_ns;
use crate::storm::application::Application;

/// The shortest time to live that there is, so that many leases end during a storm.
pub(in crate::storm) const SHORTEST_TTL: Duration = Duration::from_secs(2);
const MOST_RENEWALS: u32 = 5;
/// How long before the end of an abandoned lease its client asks whether it still exists.
const LAST_LOOK: Duration = Duration::from_millis(30);

/// Holds leases until the end.
pub(in crate::storm) async fn hold_leases(application: Application, mut random: StdRng, lasts: Duration) {
    let mut connection = Connection::new(&application, application.incarnation as usize + 1);
    while !application.stopping.load(Ordering::Relaxed) {
        // After a failure the lease is left to run out.
        let _ = hold(&mut connection, &mut random, lasts).await;
        sleep(Duration::from_millis(random.random_range(0..1_000))).await;
    }
}

async fn hold(connection: &mut Connection, random: &mut StdRng, lasts: Duration) -> Result<(), Status> {
    let Application { journal, number, .. } = connection.application.clone();
    let client = connection.client().await;
    let asked = now_ns();
    let mut ends = Instant::now() + lasts;
    let grant = pb::LeaseGrantRequest { ttl: lasts.as_secs() as i64, id: 0 };
    let pb::LeaseResponse { id, ttl, .. } =
        connection.finish(client.call(methods::LEASE_GRANT, &grant)).await?;
    journal.promise_lease(id, asked, ttl);
    let put = |name| {
        let key = format!("leased/{number}/{name}").into();
        Step::Put { key, value: Some(id.to_string().into()), lease: id }
    };
    connection.call(Request { then: vec![put("b"), put("a")], ..Request::default() }).await?;
    for _ in 0..random.random_range(0..=MOST_RENEWALS) {
        sleep(lasts.mul_f64(random.random_range(0.2..0.8))).await;
        let renewed_until = Instant::now() + lasts;
        match renew(connection, id).await {
            Ok(true) => ends = renewed_until,
            Ok(false) => return Ok(()),
            // The next renewal goes to another replica.
            Err(_) => {}
        }
    }
    let client = connection.client().await;
    if random.random_ratio(1, 4) {
        journal.revoke_lease(id);
        return connection.finish(client.call(methods::LEASE_REVOKE, &pb::LeaseId { id })).await.map(drop);
    }
    sleep_until(ends - LAST_LOOK).await;
    let look = pb::LeaseTimeToLiveRequest { id, keys: false };
    if connection.finish(client.call(methods::LEASE_TIME_TO_LIVE, &look)).await?.ttl < 0 {
        journal.lose_lease(id);
    }
    Ok(())
}

/// Returns whether the lease still exists.
async fn renew(connection: &mut Connection, id: i64) -> Result<bool, Status> {
    let client = connection.client().await;
    let asked = now_ns();
    let ttl = connection.finish(client.call(methods::LEASE_KEEP_ALIVE, &pb::LeaseId { id })).await?.ttl;
    match ttl {
        0 => connection.application.journal.lose_lease(id),
        _ => connection.application.journal.promise_lease(id, asked, ttl),
    }
    Ok(ttl > 0)
}
