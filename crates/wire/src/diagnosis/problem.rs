//! A problem of a cell, and its severity.

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

/// Something that is wrong with a cell. The texts are for people, and may change between versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// How much it matters.
    pub severity: Severity,
    /// The replica that it concerns; for a link, the one that is called.
    pub replica: Option<u64>,
    /// What is wrong.
    pub what: String,
    /// What else is known about the cause; may be empty.
    pub detail: String,
    /// What to do; empty if `what` says it.
    pub advice: &'static str,
}

impl Problem {
    /// A problem of the whole cell.
    pub fn new(severity: Severity, what: String, advice: &'static str) -> Self {
        Self { severity, replica: None, what, detail: String::new(), advice }
    }

    pub(super) fn about(self, replica: Option<u64>) -> Self {
        Self { replica, ..self }
    }
}
