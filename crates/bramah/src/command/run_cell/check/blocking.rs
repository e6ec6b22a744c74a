//! Runs work on files with a deadline: a call to a file system that hangs cannot be cancelled.

use std::time::Duration;

use tokio::sync::oneshot;

/// How long the work may take.
pub(super) const LIMIT: Duration = Duration::from_secs(10);

/// The result of `work`, or `None` after [`LIMIT`]. It gets a thread of its own, for which nobody waits at the end.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    within(LIMIT, work).await
}

async fn within<T: Send + 'static>(limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (done, result) = oneshot::channel();
    std::thread::spawn(move || drop(done.send(work())));
    tokio::time::timeout(limit, result).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_hangs_has_no_result() {
        let (_release, hanging) = std::sync::mpsc::channel::<()>();
        assert_eq!(within(Duration::from_millis(1), move || hanging.recv()).await, None);
    }
}
