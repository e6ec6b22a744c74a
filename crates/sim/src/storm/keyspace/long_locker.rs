//! A client that takes locks with ever longer leases during a move from etcd, and checks that `bramah etcd unfence` would respect them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::moving::{Upstream, fence};
use bramah_etcd::{Status, methods, pb};
use tokio::time::sleep;

use super::Connection;
use crate::engine::now_ns;
use crate::storm::application::Application;

/// Longer than the usual wait, and than any storm.
const FIRST_TTL: i64 = 10_000;

/// That of every simulated replica.
const FENCE_PASSWORD: &str = "simulated";

const PAUSE: Duration = Duration::from_millis(700);

/// The etcd at these addresses, as an operator reaches it.
pub(in crate::storm) fn through_fence(application: &Application, etcd: Vec<String>) -> Upstream {
    let login = Some((fence::NAME.to_owned(), FENCE_PASSWORD.to_owned()));
    Upstream::new(Arc::clone(&application.transport), etcd, vec![login])
}

/// Runs until the end. `etcd` has the addresses of the other side.
pub(in crate::storm) async fn take_longer_locks(application: Application, etcd: Vec<String>) {
    let etcd = through_fence(&application, etcd);
    let (mut connection, mut ttl) = (Connection::new(&application, 1), FIRST_TTL);
    while !application.stopping.load(Ordering::Relaxed) {
        // After a failure the lease stays, and nobody contends for its lock.
        let _ = take_lock(&mut connection, &etcd, ttl).await;
        ttl += 1;
        sleep(PAUSE).await;
    }
}

async fn take_lock(connection: &mut Connection, etcd: &Upstream, ttl: i64) -> Result<(), Status> {
    let Application { journal, watch, .. } = connection.application.clone();
    let (client, asked) = (connection.client().await, now_ns());
    let grant = pb::LeaseGrantRequest { ttl, id: 0 };
    let id = connection.finish(client.call(methods::LEASE_GRANT, &grant)).await?.id;
    journal.promise_lease(id, asked, ttl);
    let key = format!("long/{id:x}");
    connection
        .call(Request::of(Step::Put { key: key.clone().into(), value: Some("held".into()), lease: id }))
        .await?;
    // In this order, because the fence is lifted only when etcd has all keys.
    let recorded = fence::reliance(etcd).await?.map_or(0, |it| it.lock_ttl);
    let read = pb::RangeRequest { key: key.into(), count_only: true, ..Default::default() };
    if recorded < ttl.unsigned_abs() && etcd.call(methods::RANGE, &read).await?.count == 0 {
        watch.report(format!(
            "etcd lacks a lock with a lease of {ttl} s, and its fence has recorded {recorded} s"
        ));
    }
    Ok(())
}
