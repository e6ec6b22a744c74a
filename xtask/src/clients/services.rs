//! A service in each language shares one lock, one election and one counter through an ordinary day.
//!
//! The services append to one local file when their work begins and ends, so the cell is not its own witness.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::cell::{Cell, PATIENCE};
use super::driver::{Client, Driver};
use super::participant::{LONG_LEASE, expect};
use crate::suite::programs::{read, within};

/// Returns how often the lock was held.
pub(super) fn run(cell: &Cell<'_>, clients: &[Client]) -> Result<usize> {
    let journal = cell.file("journal.txt");
    fs::write(&journal, "")?;
    let deploy = |client: &Client| {
        let driver = Driver::connect(client, cell, LONG_LEASE)?;
        driver.call(json!({ "op": "serve", "path": "/service", "value": journal })).map(|_| driver)
    };
    let all_work = || {
        let before = read(&journal).len();
        clients.iter().try_for_each(|Client { language, .. }| {
            let line = format!("lock begin {language}");
            within(PATIENCE, || {
                read(&journal)[before..]
                    .find(&line)
                    .map(drop)
                    .with_context(|| format!("{language} does not get the lock"))
            })
        })
    };
    let mut services = clients.iter().map(deploy).collect::<Result<Vec<_>>>()?;
    all_work()?;
    (0..3).try_for_each(|replica| cell.restart(replica).and_then(|()| all_work()))?;
    cell.kill_leader().and_then(|()| all_work()).and_then(|()| cell.restart_killed())?;
    // Each is redeployed while it leads.
    for term in 0..clients.len() {
        let leader = within(PATIENCE, || {
            let text = read(&journal);
            let language = text.lines().filter_map(|line| line.strip_prefix("lead begin ")).nth(term);
            clients.iter().position(|client| Some(client.language) == language).context("nobody leads")
        })?;
        std::mem::replace(&mut services[leader], deploy(&clients[leader])?).close()?;
        all_work()?;
    }
    services.into_iter().try_for_each(Driver::close)?;
    let sections = check(&read(&journal))?;
    expect("the counter", &cell.get("counters/service/counter")?["value"], sections).map(|()| sections)
}

/// Each beginning must be followed by its end, and each section must count one further.
fn check(journal: &str) -> Result<usize> {
    let lines = |kind| Vec::from_iter(journal.lines().filter_map(|line| line.strip_prefix(kind)));
    let is_whole = |pair: &[&str], end: &str| pair[0].starts_with("begin") && pair.get(1) == Some(&end);
    ensure!(
        lines("lead ").chunks(2).all(|pair| is_whole(pair, "end")),
        "leaders overlap: {:?}",
        lines("lead ")
    );
    for (pair, number) in lines("lock ").chunks(2).zip(1..) {
        ensure!(is_whole(pair, &format!("end {number}")), "section {number} is {pair:?}");
    }
    Ok(lines("lock ").len() / 2)
}
