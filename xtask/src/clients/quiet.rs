//! Idle clients with the default lease hold locks until their sessions have moved between replicas.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::cell::Cell;
use super::driver::{Client, Driver};
use super::runner;
use crate::suite::condition::Condition;
use crate::suite::setting::Setting;
use crate::suite::tally::Tally;

const DEFAULT_LEASE: Duration = Duration::from_secs(12);

/// New sessions go to the leader at first. Those moves do not count.
const SETTLING: Duration = Duration::from_secs(20);

/// A quiet session leaves the leader after 30 s. It must then outlast two leases at its new replica.
const SHORTEST: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(180);

/// Only Rust's sessions move by themselves, each to a random voter. All of nine stay with a chance of 1 in 20,000.
const RUST_HOLDERS: usize = 9;

/// One for each replica.
const OTHER_HOLDERS: usize = 3;

struct Holder {
    name: String,
    driver: Driver,
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let clients = runner::clients(setting, tally)?;
    let cell = Cell::start(setting)?;
    let mut holders = Vec::new();
    for client in clients.iter().filter(|client| client.bug.is_none()) {
        let count = if client.language == "rust" { RUST_HOLDERS } else { OTHER_HOLDERS };
        for (number, address) in (1..=count).zip(cell.addresses().iter().cycle()) {
            holders.push(Holder::start(&cell, client, number, address)?);
        }
    }
    // A proxy reports no other address to move to, and quiet sessions behind a mount stay where they began.
    let must_move = !matches!(setting.condition, Condition::Proxied | Condition::Mounted);
    let began = Instant::now();
    let mut places = Vec::new();
    let mut moved_after = None;
    let end = |moved_after: Option<Duration>| match moved_after {
        Some(after) => SHORTEST.max(after + 2 * DEFAULT_LEASE),
        None if must_move => LONGEST,
        None => SHORTEST,
    };
    while began.elapsed() < end(moved_after) && !holders.is_empty() {
        thread::sleep(Duration::from_millis(500));
        holders.retain(|holder| {
            let kept = holder.check().with_context(|| format!("after {} s", began.elapsed().as_secs()));
            kept.map_err(|error| tally.check(&holder.name, Err(error))).is_ok()
        });
        let before = std::mem::replace(&mut places, cell.connected_sessions()?);
        if began.elapsed() > SETTLING && before != places {
            moved_after.get_or_insert(began.elapsed());
        }
    }
    if must_move {
        let after = moved_after.context("no session moved to another replica")?.as_secs();
        tally.notes.push(format!("sessions began to move after {after} s; the replicas then had {places:?}"));
    }
    for Holder { name, driver } in holders {
        tally.check(&name, driver.call(json!({ "op": "unlock" })).and_then(|_| driver.close()));
    }
    Ok(())
}

impl Holder {
    fn start(cell: &Cell<'_>, client: &Client, number: usize, address: &str) -> Result<Self> {
        let name = format!("{}-{number}", client.name());
        let driver = Driver::connect_at(address, client, cell, DEFAULT_LEASE)?;
        driver.call(json!({ "op": "lock", "path": format!("{}/quiet/{name}", cell.directory()) }))?;
        Ok(Holder { name, driver })
    }

    /// The question does not reach the cell, so the session stays quiet.
    fn check(&self) -> Result<()> {
        ensure!(self.driver.call(json!({ "op": "held" }))?["held"] == true, "the lock is not trusted");
        Ok(())
    }
}
