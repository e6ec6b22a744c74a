//! A leader's term, and until when a strict proxy may forward to it (guarantee F-7).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

pub(crate) use bramah_client::internal::uptime;
use http::HeaderValue;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// [`uptime`], or its like in a simulation.
pub(crate) type Uptime = fn() -> Duration;

/// One leadership of an election.
#[derive(Debug)]
pub(crate) struct Term {
    /// The `HOST:PORT` that the leader has announced.
    pub(crate) address: String,
    pub(crate) sequencer: HeaderValue,
    /// An [`uptime`] in milliseconds.
    trusted_until: AtomicU64,
    confirmed: Arc<Notify>,
}

impl Term {
    /// It is trusted until it is told otherwise.
    pub(crate) fn new(address: String, sequencer: HeaderValue) -> Self {
        Term { address, sequencer, trusted_until: AtomicU64::new(u64::MAX), confirmed: Arc::default() }
    }

    pub(crate) fn trust_until(&self, uptime: Duration) {
        self.trusted_until.store(uptime.as_millis() as u64, Relaxed);
        self.confirmed.notify_waiters();
    }

    /// Ends when the trust is next renewed.
    pub(crate) fn confirmation(&self) -> OwnedNotified {
        Arc::clone(&self.confirmed).notified_owned()
    }

    /// Whoever forwards bytes asks this, because after a pause of the process the timers may come too late.
    pub(crate) fn is_trusted(&self) -> bool {
        self.is_trusted_by(uptime)
    }

    pub(crate) fn is_trusted_by(&self, clock: Uptime) -> bool {
        let until = self.trusted_until.load(Relaxed);
        until == u64::MAX || (clock().as_millis() as u64) < until
    }
}

impl PartialEq for Term {
    fn eq(&self, other: &Self) -> bool {
        (&self.address, &self.sequencer) == (&other.address, &other.sequencer)
    }
}
