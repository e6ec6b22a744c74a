//! Why the cell withholds a lock (guarantee L-10).

use bramah_wire::v1;
use serde::Serialize;
use tokio::time::Instant;

/// A part of a cell in which it grants no locks for the time being.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct WithheldLocks {
    /// A path, or a prefix of etcd's keys.
    pub scope: String,
    /// Whether it is such a prefix.
    pub keys: bool,
    /// `restore`, `promotion`, `switch`, `restart`, `fail_over` or `rollback`. More may follow.
    pub cause: String,
    /// How long it still lasts at most; `None` if an operator must end it.
    pub left_ms: Option<u64>,
    /// The same for people. It begins with "withheld".
    pub message: String,
}

impl From<v1::WithheldLocks> for WithheldLocks {
    fn from(v1::WithheldLocks { scope, keys, embargo, message }: v1::WithheldLocks) -> Self {
        let scope = String::from_utf8_lossy(&scope).into_owned();
        let embargo = embargo.unwrap_or_default();
        Self {
            scope,
            keys,
            cause: embargo.cause().as_str_name().to_lowercase(),
            left_ms: embargo.left_ms,
            message,
        }
    }
}

/// What the cell has told a waiter, and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Told(pub(crate) v1::Embargo, pub(crate) Instant);

impl Told {
    /// `None` once the embargo must be over.
    pub(crate) fn text(self) -> Option<String> {
        let cause = self.0.cause().as_str_name().to_lowercase().replace('_', "-");
        let Some(left_ms) = self.0.left_ms else { return Some(format!("withheld after a {cause}")) };
        let left_ms = u128::from(left_ms).checked_sub(self.1.elapsed().as_millis())?;
        Some(format!("withheld after a {cause}, for at most {} s more", left_ms.div_ceil(1_000)))
    }
}
