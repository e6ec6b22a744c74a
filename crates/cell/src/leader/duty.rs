//! The one way to do something only while this replica leads.

use tokio::sync::watch;

use crate::raft::Leadership;

/// Starts `duty` with the term whenever this replica begins to lead, and drops it when the leadership changes. Returns
/// when the replica has stopped.
///
/// - A duty is dropped wherever it waits. What it has proposed may still be committed.
/// - A leader that lost its majority and got it back in the same term starts the duty anew, however short the gap was.
/// - A duty that returns is done until the next change.
/// - A leader learns late that it was deposed, so safety must not depend on a duty running at only one replica.
pub async fn while_leading<Duty: Future<Output = ()>>(
    mut leadership: watch::Receiver<Leadership>,
    mut duty: impl FnMut(u64) -> Duty,
) {
    while let Ok(term) = leadership.wait_for(|now| now.here).await.map(|now| now.term) {
        let running = duty(term);
        let changed = tokio::select! {
            // First, so that the duty takes no step after a change.
            biased;
            changed = leadership.changed() => changed,
            () = running => leadership.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_duty_runs_once_for_each_time_that_the_replica_leads() {
        let (leadership, started) = (watch::Sender::new(Leadership::default()), Mutex::new(Vec::new()));
        let mut duties = Box::pin(while_leading(leadership.subscribe(), |term| {
            let alive = Arc::new(());
            started.lock().push((term, Arc::downgrade(&alive)));
            async move {
                let _alive = alive;
                if term != 3 {
                    std::future::pending().await
                }
            }
        }));
        // Returns the term of each duty so far, and whether it still runs.
        let mut after = |changes: &[(u64, bool)]| {
            for &(term, here) in changes {
                leadership.send_replace(Leadership { term, here, ..Leadership::default() });
            }
            assert!((&mut duties).now_or_never().is_none());
            started.lock().iter().map(|(term, alive)| (*term, alive.upgrade().is_some())).collect::<Vec<_>>()
        };
        assert_eq!(after(&[(1, false)]), []);
        assert_eq!(after(&[(2, true)]), [(2, true)]);
        assert_eq!(after(&[(2, false), (2, true)]), [(2, false), (2, true)], "a gap too short to see");
        assert_eq!(after(&[(2, false)]), [(2, false); 2]);
        assert_eq!(after(&[(3, true)])[2..], [(3, false)], "one that returns is not repeated");
        assert_eq!(after(&[(4, true)])[3..], [(4, true)]);
        drop(leadership);
        assert!(duties.now_or_never().is_some());
    }
}
