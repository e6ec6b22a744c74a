//! The ways in which a move ends: it is finished, etcd loses its fence, or the cell is lost (guarantees V-7 and V-8).
//!
//! One side loses writes here, so these calls are not part of the checked history.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bramah_etcd::methods::PUT;
use bramah_etcd::moving::{Order, Phase, Upstream, abandon, fence};
use bramah_etcd::pb;
use bramah_machine::planted::{self, Bug};
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::{CELL, ETCD, ORDER_LIMIT, send};
use crate::storm::disk::HostDisk;
use crate::storm::keyspace::Connection;
use crate::storm::{CONVERGENCE_LIMIT_MS, Storm};

const SWITCH: Order = Order::Switch { force: true, no_root_certificate: false, bcrypt_cost: None };
const SWITCH_BACK: Order = Order::SwitchBack { bcrypt_cost: None };
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// That of every simulated replica.
const FENCE_PASSWORD: &str = "simulated";

/// For how long a side that must refuse writes is tried.
const TRIAL_MS: u64 = 2_000;

impl Storm {
    /// `early_disks` are those of etcd before the first switch.
    pub(super) fn end_move(&mut self, early_disks: Vec<HostDisk>) {
        let is_settled = |it: Phase| it.is_writable() || it == Phase::Following;
        self.expect_phase("the last switch did not end", is_settled);
        let ending = if planted::is(Bug::AbandonedCellServes) { 0 } else { self.random.random_range(0..5) };
        if ending < 2 {
            return self.lose_moving_cell();
        }
        if self.phase_of_move() == Some(Phase::Following) {
            let is_accepted = self.give_order(SWITCH);
            self.wait_for_clients(&[is_accepted], "the last switch was refused");
            self.expect_phase("the cell did not take charge", Phase::is_writable);
        }
        if ending == 2 {
            self.roll_back_etcd(early_disks);
        }
        if ending == 4 {
            self.restart_without_etcd();
        }
        let at_etcd = self.keep_putting(ETCD);
        let done = [self.give_order(Order::Finish { discard: false, force: false }), self.keep_putting(CELL)];
        self.wait_for_clients(&done, "the cell did not finish the move, or accepts no write");
        self.run_for(TRIAL_MS);
        self.fired("finished move");
        if at_etcd.load(Relaxed) {
            self.watch.report("both sides accept writes at the end of the move".to_owned());
        }
    }

    /// Guarantee M-4.
    fn restart_without_etcd(&mut self) {
        self.indexes_of(ETCD).chain(self.indexes_of(CELL)).for_each(|replica| self.kill(replica));
        self.indexes_of(CELL).for_each(|replica| self.start_if_down(replica));
        self.expect_phase("the cell did not notice its restart", |phase| phase == Phase::Returning);
        self.demand_after_restart(CELL, "the cell still waits for a dead etcd", |state| {
            state.move_phase().is_some_and(Phase::is_writable)
        });
        let is_put = self.keep_putting(CELL);
        self.wait_for_clients(&[is_put], "the cell accepts no write without its standby");
        self.fired("restart without etcd");
        self.heal();
    }

    fn roll_back_etcd(&mut self, disks: Vec<HostDisk>) {
        for (replica, disk) in self.indexes_of(ETCD).zip(disks) {
            self.kill(replica);
            self.replicas[replica].disk = disk;
            self.start_if_down(replica);
        }
        self.fired("restored etcd");
        self.demand(CONVERGENCE_LIMIT_MS, "an etcd without a fence was not blocked", |storm| {
            storm
                .newest_of(ETCD)
                .is_some_and(|it| it.read(|state| state.keyspace().alarms().next().is_some()))
        });
    }

    /// Kills the cell around a switch. It returns while `bramah etcd unfence` waits, or afterwards.
    fn lose_moving_cell(&mut self) {
        let first = self.phase_of_move();
        if first == Some(Phase::Following) || self.random.random_bool(0.5) {
            self.give_order(if first == Some(Phase::Following) { SWITCH } else { SWITCH_BACK });
            self.wait_until(TRIAL_MS, |it| it.phase_of_move() != first);
            self.run_for_any(0..600);
            self.engine.kill(*self.applications.last().expect("the order has a machine"));
        }
        self.indexes_of(CELL).for_each(|replica| self.kill(replica));
        self.run_for(TRIAL_MS);
        let has_fence =
            |it: bramah_cell::Cell| it.read(|state| state.keyspace().auth().role(fence::NAME).is_ok());
        if !self.newest_of(ETCD).is_some_and(has_fence) {
            return;
        }
        self.fired("lifted fence");
        self.start_in(ETCD, async |application| {
            let login = Some((fence::NAME.to_owned(), FENCE_PASSWORD.to_owned()));
            let etcd =
                Upstream::new(Arc::clone(&application.transport), application.addresses.clone(), vec![login]);
            while abandon(&etcd).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
            sleep(Duration::from_millis(TRIAL_MS)).await;
            while fence::lift(&etcd, None, || async { Ok(()) }).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        });
        self.demand(CONVERGENCE_LIMIT_MS, "the cell was not given up", |storm| {
            let is_mark = |name: &str| name.starts_with("bramah-unfenced");
            storm.newest_of(ETCD).is_some_and(|it| {
                it.read(|state| state.keyspace().auth().roles().any(|(name, _)| is_mark(name)))
            })
        });
        self.run_for_any(0..TRIAL_MS);
        self.indexes_of(CELL).for_each(|replica| self.start_if_down(replica));
        let [at_cell, at_etcd] = [CELL, ETCD].map(|side| self.keep_putting(side));
        self.wait_for_clients(&[at_etcd], "etcd accepts no write after its fence was lifted");
        self.expect_phase("the cell did not yield", |it| matches!(it, Phase::Unfenced | Phase::Following));
        self.run_for(TRIAL_MS);
        let has_key =
            |it: bramah_cell::Cell| it.read(|state| state.keyspace().store().get(CELL.as_bytes()).is_some());
        if at_cell.load(Relaxed) && !self.newest_of(ETCD).is_some_and(has_key) {
            self.watch.report("both sides accept writes after the cell was given up".to_owned());
        }
    }

    fn run_for_any(&mut self, ms: Range<u64>) {
        let ms = self.random.random_range(ms);
        self.run_for(ms);
    }

    fn expect_phase(&mut self, failure: &str, is_expected: fn(Phase) -> bool) {
        self.demand(CONVERGENCE_LIMIT_MS, failure, |storm| storm.phase_of_move().is_some_and(is_expected));
    }

    /// The flag is set when the cell has accepted it.
    fn give_order(&mut self, order: Order) -> Arc<AtomicBool> {
        let repeat = async move |application| {
            let mut connection = Connection::new(&application, 0);
            while send(&mut connection, &order.request()).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        self.start_in(CELL, repeat).1
    }

    /// Puts the name of a side there, as a key. The flag is set when that was acknowledged.
    fn keep_putting(&mut self, side: &'static str) -> Arc<AtomicBool> {
        let repeat = async move |application| {
            let mut connection = Connection::new(&application, 0);
            let request = pb::PutRequest { key: side.into(), ..Default::default() };
            while !matches!(
                timeout(ORDER_LIMIT, connection.client().await.call(PUT, &request)).await,
                Ok(Ok(_))
            ) {
                connection.move_on();
                sleep(RETRY_PAUSE).await;
            }
        };
        self.start_in(side, repeat).1
    }
}
