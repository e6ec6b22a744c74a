//! Starts the front and its tasks.

use std::sync::Arc;

use tokio::time::sleep;

use super::service::Etcd;
use crate::front::LOOK_EVERY;
use crate::front::calls::Front;
use crate::mirrors::Dialer;
use crate::options::EtcdOptions;
use crate::overview::Overview;

impl Etcd {
    /// Starts the tasks of the front on this runtime, with which they end. A cell can have only one such front.
    pub(crate) fn start(
        front: Arc<Front>,
        overview: Arc<Overview>,
        options: EtcdOptions,
        tls: bool,
        dialer: Dialer,
    ) -> Arc<Etcd> {
        let cell = front.cell.clone();
        let feed = cell.follow_keyspace().expect("a replica starts its fronts once");
        let etcd = Arc::new(Etcd::new(front, overview, options, tls, dialer, feed.sender()));
        let writer = Arc::clone(&etcd.writer);
        tokio::spawn(cell.supervise("watches of the keyspace", Arc::clone(&etcd).follow(feed)));
        tokio::spawn(cell.supervise("calls of the keyspace", Arc::clone(&writer).submit_calls()));
        tokio::spawn(cell.supervise("catching up in the keyspace", Arc::clone(&etcd).catch_up()));
        tokio::spawn(cell.supervise("deadlines in the keyspace", async move {
            loop {
                sleep(LOOK_EVERY).await;
                writer.deliver_late_renewals();
                writer.expire();
            }
        }));
        etcd
    }
}
