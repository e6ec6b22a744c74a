//! What the keyspace needs without a client. The leader ends leases, and compacts the `history`. Neither waits for the
//! other.

mod history;

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{next_tick, while_leading};
use bramah_machine::State;
use bramah_machine::internal::moving::in_charge;
use bramah_machine::keyspace::Operation;
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::expiry::{Due, Expiry};
use bramah_server_front::reports::warnings::room::HISTORY;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::history::Retention;
use crate::service::Etcd;

/// How long the next step waits while writes are late.
const MAX_STEP_PAUSE: Duration = Duration::from_millis(40);

/// Runs for as long as it is polled.
pub(crate) async fn keep_up(etcd: Arc<Etcd>) {
    let cell = &etcd.front.cell;
    let retention = Mutex::new(Retention::new(&etcd.options));
    tokio::join!(
        biased;
        note_ages(&etcd, &retention),
        while_leading(cell.leadership(), |_| end_leases(&etcd)),
        while_leading(cell.leadership(), |_| compact_history(&etcd, &retention)),
    );
}

/// Every replica does this, so that a new leader knows the ages of revisions, and each can warn.
async fn note_ages(etcd: &Etcd, retention: &Mutex<Retention>) {
    let front = &etcd.front;
    loop {
        let is_behind = !etcd.has_caught_up() || front.outage().is_some_and(|outage| outage.is_stall());
        let warning = retention.lock().follow(&front.cell.view(), is_behind, Instant::now());
        front.sources.warnings.room.note(HISTORY, warning);
        next_tick(&etcd.front.cell, LOOK_EVERY).await;
    }
}

async fn end_leases(etcd: &Arc<Etcd>) {
    let mut expiry = Expiry::new(&etcd.front.cell);
    let next_end =
        |state: &State| Some(state.keyspace().leases().next_end()?.0).filter(|_| in_charge(state).is_cell());
    loop {
        let due = expiry.next_step(next_end).await;
        take_step(etcd, due.map(|Due { ends_leases }| Operation::Upkeep { ends_leases, compacts_to: None }))
            .await;
    }
}

async fn compact_history(etcd: &Arc<Etcd>, retention: &Mutex<Retention>) {
    let cell = &etcd.front.cell;
    loop {
        let state = cell.view();
        let demands = retention.lock().demands(&state);
        take_step(etcd, demands.next_step(cell, state).await).await;
    }
}

/// Proposes the step that is due, and waits until it is time to look for the next one.
async fn take_step(etcd: &Arc<Etcd>, step: Option<Operation>) {
    let is_importing = || etcd.front.cell.read(|state| state.keyspace().is_importing());
    if let Some(step) = step
        && etcd.write_as_replica(step).await.is_ok()
        && !is_importing()
    {
        // There may be more to do at once. The short pause lets the time of the cell advance.
        sleep(Duration::from_millis(1)).await;
        etcd.front.admission.congestion.wait(MAX_STEP_PAUSE).await;
    } else {
        next_tick(&etcd.front.cell, LOOK_EVERY).await;
    }
}
