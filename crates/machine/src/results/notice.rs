//! Why a lock is withheld, and for how long, as results tell it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::names::scope::Scope;

/// A row of the table of withheld locks. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Embargo {
    /// The data whose locks are withheld.
    pub scope: Scope,
    /// Why they are.
    pub cause: Cause,
    /// The cell time at which it ends at the latest; `None` if an operator must end it.
    pub until_ms: Option<u64>,
}

/// Why locks are withheld. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Cause {
    /// The cell was restored or recovered.
    Restore,
    /// A mirror was promoted.
    Promotion,
    /// The data was switched to this cell.
    Switch,
    /// All replicas have restarted, and the cell with this name may have promoted its mirror meanwhile.
    Restart(String),
    /// The cell with this name has done so.
    FailOver(String),
    /// Another cell has shown that the disks were rolled back. Only cell version 6 notices that.
    Rollback,
}

impl Cause {
    /// The names of all causes.
    pub const NAMES: [&str; 6] = ["restore", "promotion", "switch", "restart", "fail_over", "rollback"];

    /// Its name in the protocol and the metrics.
    pub fn name(&self) -> &'static str {
        Cause::NAMES[match self {
            Cause::Restore => 0,
            Cause::Promotion => 1,
            Cause::Switch => 2,
            Cause::Restart(_) => 3,
            Cause::FailOver(_) => 4,
            Cause::Rollback => 5,
        }]
    }

    /// The other cell, if the embargo ends when the matter is settled with it.
    pub fn cell(&self) -> Option<&str> {
        match self {
            Cause::Restart(cell) | Cause::FailOver(cell) => Some(cell),
            Cause::Restore | Cause::Promotion | Cause::Switch | Cause::Rollback => None,
        }
    }
}

/// An embargo at one moment. Its text says why and for how long, and has no path, so that everybody may read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Notice {
    /// The embargo.
    pub embargo: Embargo,
    /// The time of the cell.
    pub now_ms: u64,
}

impl Notice {
    /// How long the embargo still lasts at most; `None` if an operator must end it.
    pub fn left_ms(&self) -> Option<u64> {
        self.embargo.until_ms.map(|until_ms| until_ms.saturating_sub(self.now_ms))
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.left_ms().map(|ms| ms.div_ceil(1_000)), &self.embargo.cause) {
            (Some(seconds), Cause::Restart(_)) => write!(text, "withheld for at most {seconds} s more"),
            (Some(seconds), _) => write!(text, "withheld for {seconds} s more"),
            (None, Cause::FailOver(_)) => write!(text, "withheld until `bramah cell resume`"),
            (None, _) => write!(text, "withheld until an answer or `bramah cell resume --force`"),
        }?;
        let holders = "and former holders may still be at work";
        match &self.embargo.cause {
            Cause::Restore => write!(text, ", because this cell was restored, {holders}"),
            Cause::Promotion => write!(text, ", because a mirror was promoted, {holders}"),
            Cause::Switch => write!(text, ", because the data was switched to this cell, {holders}"),
            Cause::Rollback => write!(text, ", because this cell was rolled back, {holders}"),
            Cause::Restart(cell) => write!(
                text,
                ", because all replicas have restarted, and the cell {cell} may have promoted its mirror meanwhile"
            ),
            Cause::FailOver(cell) => {
                write!(text, ", because the cell {cell} has taken over, and grants the locks")
            }
        }
    }
}
