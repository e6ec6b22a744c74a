//! Tells those who end leases that an entry takes long to apply. Renewals wait behind such an entry.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long the renewals that have waited get to catch up.
const CATCH_UP: Duration = Duration::from_millis(400);

/// Tracks the log entries that take long to apply, such as a deletion of very many keys.
#[derive(Debug)]
pub struct LongEntries(pub(super) watch::Receiver<bool>);

impl LongEntries {
    pub(crate) fn is_applying(&self) -> bool {
        *self.0.borrow()
    }

    /// If such an entry is being applied, or was applied since the last call, waits until the work that it
    /// delayed is also done. Returns how long that took, or zero if there was no such entry.
    pub async fn wait(&mut self) -> Duration {
        if !self.0.has_changed().unwrap_or(false) && !*self.0.borrow() {
            return Duration::ZERO;
        }
        let began = Instant::now();
        // An error means that the replica is gone.
        let _ = self.0.wait_for(|is_applying| !is_applying).await;
        sleep(CATCH_UP).await;
        began.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_waits_for_an_entry_and_for_what_came_meanwhile() {
        let (applying, second) = (watch::Sender::new(false), Duration::from_secs(1));
        let mut entries = LongEntries(applying.subscribe());
        assert_eq!(entries.wait().await, Duration::ZERO);
        applying.send_replace(true);
        let ends = async {
            sleep(second).await;
            applying.send_replace(false)
        };
        assert_eq!(tokio::join!(entries.wait(), ends).0, second + CATCH_UP);
        assert_eq!(entries.wait().await, Duration::ZERO);
        applying.send_replace(false);
        assert_eq!(entries.wait().await, CATCH_UP, "it began and ended between two calls");
    }
}
