//! What a scenario can do on behalf of one client.

use std::fmt::{self, Display};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::cell::Cell;
use super::driver::{Client, Driver};
use super::rendezvous::Member;

/// No stall of the machine should end a session with this lease.
pub(super) const LONG_LEASE: Duration = Duration::from_secs(60);

pub(super) struct Participant<'a> {
    pub(super) cell: &'a Cell<'a>,
    pub(super) client: &'a Client,
    /// The clients without planted bugs.
    pub(super) correct: &'a [&'a Client],
    /// A directory that nobody else uses.
    pub(super) directory: String,
    pub(super) member: Member<'a>,
}

impl Participant<'_> {
    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    pub(super) fn connect(&self) -> Result<Driver> {
        Driver::connect(self.client, self.cell, LONG_LEASE)
    }

    /// A correct client in the next language.
    pub(super) fn connect_rival(&self) -> Result<Driver> {
        let own = self.correct.iter().position(|other| other.language == self.client.language).unwrap_or(0);
        Driver::connect(self.correct[(own + 1) % self.correct.len()], self.cell, LONG_LEASE)
    }

    /// Waits until all participants are here, and performs the action once for all of them.
    pub(super) fn together(&self, action: impl FnOnce(&Cell<'_>) -> Result<()>) -> Result<()> {
        self.member.meet(|| action(self.cell))
    }

    pub(super) fn wait_for_all(&self) -> Result<()> {
        self.together(|_| Ok(()))
    }

    pub(super) fn lose_replies(&self) -> Result<()> {
        self.together(|cell| {
            cell.relay.lose_replies();
            Ok(())
        })
    }

    pub(super) fn reset_connections(&self) -> Result<()> {
        self.together(|cell| {
            cell.relay.reset();
            Ok(())
        })
    }
}

/// A client broke a guarantee. No other error, such as a timeout, counts as catching a planted bug.
#[derive(Debug)]
pub(super) struct Violation(String);

impl Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

pub(super) fn expect(what: &str, found: &Value, expected: impl Into<Value>) -> Result<()> {
    let expected = expected.into();
    ensure!(*found == expected, Violation(format!("{what}: expected {expected}, found {found}")));
    Ok(())
}

/// Reports the first difference between two lists.
pub(super) fn expect_list(what: &str, found: &[Value], expected: &[Value]) -> Result<()> {
    for (index, (found, expected)) in found.iter().zip(expected).enumerate() {
        expect(&format!("{what}, at index {index}"), found, expected.clone())?;
    }
    expect(&format!("the number of {what}"), &found.len().into(), expected.len())
}
