//! The conditions in which a test cell can start. `test_cell` brings them about.

use std::fmt::{self, Display};

use anyhow::{Context, Result};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// Just founded, on loopback.
    New,
    /// Restored from the backup of another cell, so its generations and revisions do not begin at 1.
    Restored,
    /// Founded by the last release, and then upgraded one replica at a time.
    Upgraded,
    /// A round trip between any two replicas takes 300 ms.
    Distant,
    /// Clients use TLS, and ACLs keep out everybody without an identity.
    Secured,
    /// Clients reach only a session proxy.
    Proxied,
    /// Clients connect to another cell, where a mount leads the test's paths to this one.
    Mounted,
}

impl Condition {
    /// A restored cell starts as quickly as a new one, and reveals more assumptions.
    pub(crate) const USUAL: Self = Self::Restored;

    /// The slowest comes first.
    pub const ALL: [Self; 7] = [
        Self::Distant,
        Self::Upgraded,
        Self::New,
        Self::Restored,
        Self::Secured,
        Self::Proxied,
        Self::Mounted,
    ];

    /// The condition with this name, or `all`.
    pub fn select(name: &str) -> Result<Vec<Self>> {
        if name == "all" {
            return Ok(Self::ALL.to_vec());
        }
        let found = Self::ALL.into_iter().find(|condition| condition.to_string() == name);
        let names = Self::ALL.map(|condition| condition.to_string()).join(", ");
        Ok(vec![found.with_context(|| format!("{name:?} is not a condition: use all, or one of {names}"))?])
    }
}

impl Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_selected_by_name() {
        assert_eq!(Condition::select("proxied").unwrap(), [Condition::Proxied]);
        assert_eq!(Condition::select("all").unwrap(), Condition::ALL);
        assert!(Condition::select("far").unwrap_err().to_string().contains("distant, upgraded"));
    }
}
