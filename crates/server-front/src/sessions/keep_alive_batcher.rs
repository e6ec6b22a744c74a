//! Gathers the KeepAlives of many sessions, so that a replica or a proxy asks for their leases about ten times a second,
//! however many there are (guarantee S-7).

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;

/// After one batch, further KeepAlives wait this long for others.
const WINDOW: Duration = Duration::from_millis(100);

/// Maximum number of KeepAlives in a batch. The next batch follows a full one at once.
pub const MAX_BATCH: usize = 16_384;

/// Takes KeepAlives. The queue needs no limit of its own, because each stream limits its unanswered KeepAlives.
pub struct KeepAliveBatcher<K>(mpsc::UnboundedSender<K>);

impl<K: Send + 'static> KeepAliveBatcher<K> {
    /// Starts a task that gives each batch to `renew`, until the batcher is dropped.
    pub fn spawn<F>(renew: impl Fn(Vec<K>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, mut waiting) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {
                let is_full = batch.len() == MAX_BATCH;
                tokio::spawn(renew(std::mem::take(&mut batch)));
                if !is_full {
                    sleep(WINDOW).await;
                }
            }
        });
        Self(sender)
    }

    pub fn push(&self, keep_alive: K) {
        // The task ends only with its runtime.
        let _ = self.0.send(keep_alive);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Guarantees S-2, S-7.
    #[tokio::test(start_paused = true)]
    async fn many_share_a_batch_and_one_does_not_wait() {
        let (renewed, mut batches) = mpsc::unbounded_channel();
        let batcher = KeepAliveBatcher::spawn(move |batch: Vec<Instant>| {
            renewed.send((batch.len(), batch[0].elapsed())).unwrap();
            async {}
        });
        batcher.push(Instant::now());
        assert_eq!(batches.recv().await, Some((1, Duration::ZERO)));
        for _ in 0..1_000 {
            (0..25).for_each(|_| batcher.push(Instant::now()));
            sleep(Duration::from_millis(1)).await;
        }
        drop(batcher);
        let mut all = Vec::new();
        while batches.recv_many(&mut all, usize::MAX).await > 0 {}
        assert!(all.len() <= 11 && all.iter().all(|(_, waited)| *waited <= WINDOW), "{all:?}");
        assert_eq!(all.iter().map(|(count, _)| count).sum::<usize>(), 25_000);
    }
}
