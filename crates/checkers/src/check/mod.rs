//! The checkers: what must never happen in a run, whatever was done to the cell.
//!
//! They are pure functions of records, without a clock, a cell or randomness. So records that failed once
//! always fail, and can be checked again after a change of the checker. Each checker returns a [`Report`];
//! these are combined:
//!
//! ```
//! use bramah_checkers::check::linear;
//! use bramah_checkers::history::{Answer, Call, Outcome, Recorder};
//!
//! let recorder = Recorder::monotonic();
//! let mut ask = |client, call, answer| {
//!     let begun = recorder.begin(client, "/f", call);
//!     recorder.end(begun, Outcome::Answered(answer));
//! };
//! ask(1, Call::create("old"), Answer::Written { generation: 1, revision: 1, created: true });
//! ask(1, Call::set("new"), Answer::Written { generation: 2, revision: 2, created: false });
//! ask(2, Call::Get, Answer::Contents { contents: "old".into(), generation: 1, revision: 1 });
//!
//! let report = linear::check(&recorder.history(), linear::STEPS);
//! assert!(!report.is_clean());
//! assert!(report.anomalies[0].starts_with("/f is not linearizable: no order explains the answer to client 2"));
//! println!("{report}");
//! ```

pub mod consul;
pub mod digests;
pub mod events;
pub mod exactly_once;
pub mod keyspace;
pub mod linear;
pub mod liveness;
pub mod locks;
pub mod mirrors;
pub mod sessions;

use std::fmt;

/// Further anomalies are counted but not described, because the first ones are enough for a person.
const MOST_DESCRIBED: usize = 32;

/// The result of a checker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Report {
    /// What was checked.
    pub what: &'static str,
    /// The number of checked records. A report about none proves nothing.
    pub checked: u64,
    /// Records for which the search found no result within its limits. That is neither an anomaly nor a proof
    /// that there is none.
    pub undecided: Vec<String>,
    /// Descriptions of what must never happen: the first 32.
    pub anomalies: Vec<String>,
    /// The number of further anomalies.
    pub undescribed: u64,
}

impl Report {
    /// Without findings.
    pub fn new(what: &'static str) -> Self {
        Self { what, checked: 0, undecided: Vec::new(), anomalies: Vec::new(), undescribed: 0 }
    }

    /// Whether there is no anomaly, and nothing is undecided.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.anomalies.is_empty() && self.undecided.is_empty()
    }

    fn anomaly(&mut self, text: impl FnOnce() -> String) {
        if self.anomalies.len() < MOST_DESCRIBED {
            self.anomalies.push(text());
        } else {
            self.undescribed += 1;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.anomalies.len() as u64 + self.undescribed;
        let Self { what, checked, undecided, .. } = self;
        write!(formatter, "{what}: {checked} checked, {found} anomalies, {} undecided", undecided.len())?;
        for anomaly in &self.anomalies {
            write!(formatter, "\n- {anomaly}")?;
        }
        for undecided in undecided {
            write!(formatter, "\n? {undecided}")?;
        }
        Ok(())
    }
}
