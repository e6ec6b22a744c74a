//! A problem of a cell, and its severity.

/// The severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// The cell is healthy, but something slows it down or may become a problem.
    Notice,
    /// The cell serves, but it tolerates fewer failures or needs an operator soon.
    Degraded,
    /// The cell does not serve.
    Unavailable,
}

impl Severity {
    /// The name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// A problem with a cell. The texts are human-readable, and may change between versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// How much it matters.
    pub severity: Severity,
    /// The affected replica. For a link, this is the target replica.
    pub replica: Option<u64>,
    /// What is wrong.
    pub what: String,
    /// What else is known about the cause; may be empty.
    pub detail: String,
    /// What to do. It is empty if `what` already includes the advice.
    pub advice: &'static str,
}

impl Problem {
    /// Creates a cell-wide problem.
    pub fn new(severity: Severity, what: String, advice: &'static str) -> Self {
        Self { severity, replica: None, what, detail: String::new(), advice }
    }

    pub(super) fn about(self, replica: Option<u64>) -> Self {
        Self { replica, ..self }
    }
}
