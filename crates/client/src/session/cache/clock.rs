//! The clock by which the lease of a cache ends. It must count the time for which the machine was suspended, which the
//! clock of the runtime does not.

use std::sync::Arc;
use std::time::Duration;

/// Returns the time since some fixed moment.
pub(crate) type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

pub(crate) fn system() -> Clock {
    Arc::new(crate::platform::uptime)
}
