//! Starts the front and its tasks.

use std::sync::Arc;

use bramah_cell::internal::next_tick;
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::calls::Front;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::reports::overview::Overview;

use crate::entry::interfaces::EtcdFront;
use crate::moving::carry_out_move;
use crate::options::EtcdOptions;
use crate::service::Etcd;
use crate::upkeep::keep_up;

impl EtcdFront {
    /// Starts the tasks of the front on this runtime, with which they end. A cell can have only one such front.
    pub fn start(
        front: Arc<Front>,
        overview: Arc<Overview>,
        options: EtcdOptions,
        tls: bool,
        dialer: Dialer,
    ) -> EtcdFront {
        let cell = front.cell.clone();
        let etcd = Etcd::start(front, overview, options, tls, dialer);
        tokio::spawn(cell.supervise("the move from etcd", carry_out_move(Arc::clone(&etcd))));
        tokio::spawn(cell.supervise("upkeep of the keyspace", keep_up(Arc::clone(&etcd))));
        EtcdFront(etcd)
    }
}

impl Etcd {
    /// Starts only the tasks that calls need.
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
        let ticking = cell.clone();
        tokio::spawn(cell.supervise("watches of the keyspace", Arc::clone(&etcd).follow(feed)));
        tokio::spawn(cell.supervise("calls of the keyspace", Arc::clone(&writer).submit_calls()));
        tokio::spawn(cell.supervise("catching up in the keyspace", Arc::clone(&etcd).catch_up()));
        tokio::spawn(cell.supervise("deadlines in the keyspace", async move {
            loop {
                next_tick(&ticking, LOOK_EVERY).await;
                writer.settle_late_calls();
            }
        }));
        etcd
    }
}
