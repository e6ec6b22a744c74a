//! A queue for the messages of caches that is limited by their size. It drops what does not fit, which costs the sender
//! its cache and nobody their consistency.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

/// How many bytes a queue holds.
const CAPACITY: usize = 32 << 20;
/// About how many bytes are taken at a time. This limits the size of a message, and the work of one step at the leader.
const BATCH_BYTES: usize = 128 << 10;
/// What a message, and each path in it, takes besides its text.
const OVERHEAD: usize = 128;

/// The size of a message with these paths.
pub(super) fn size_of_message<'a>(paths: impl IntoIterator<Item = &'a String>) -> usize {
    paths.into_iter().fold(OVERHEAD, |bytes, path| bytes + OVERHEAD + path.len())
}

pub(super) fn queue<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let bytes = Arc::new(AtomicUsize::new(0));
    (Sender { sender, bytes: Arc::clone(&bytes) }, Receiver { receiver, bytes })
}

pub(super) struct Sender<T> {
    sender: mpsc::UnboundedSender<(T, usize)>,
    bytes: Arc<AtomicUsize>,
}

impl<T> Sender<T> {
    pub(super) fn push(&self, message: T, bytes: usize) {
        let fits = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= CAPACITY;
        if !fits || self.sender.send((message, bytes)).is_err() {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

pub(crate) struct Receiver<T> {
    receiver: mpsc::UnboundedReceiver<(T, usize)>,
    bytes: Arc<AtomicUsize>,
}

impl<T> Receiver<T> {
    /// Waits for a message, and takes some more that are there. `None`: the sender is gone. Cancel-safe.
    pub(crate) async fn next_batch(&mut self) -> Option<Vec<T>> {
        let (first, mut taken) = self.receiver.recv().await?;
        let mut batch = vec![first];
        while taken < BATCH_BYTES
            && let Ok((message, bytes)) = self.receiver.try_recv()
        {
            batch.push(message);
            taken += bytes;
        }
        self.bytes.fetch_sub(taken, Ordering::Relaxed);
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drops_what_does_not_fit_until_there_is_room_again() {
        let (sender, mut receiver) = queue();
        (1..=3).for_each(|message| sender.push(message, CAPACITY / 2));
        assert_eq!(receiver.next_batch().await, Some(vec![1]));
        (4..=5).for_each(|message| sender.push(message, 1));
        assert_eq!(receiver.next_batch().await, Some(vec![2]));
        assert_eq!(receiver.next_batch().await, Some(vec![4, 5]));
    }
}
