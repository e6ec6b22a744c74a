//! Computes digests of the state, one at a time, because each reads the whole state.

use std::sync::Arc;

use bramah_server_front::admission::TURN_LIMIT;
use tokio::sync::Semaphore;
use tonic::Status;

/// Maximum number of callers that have a digest computed or wait for one. Further ones are refused.
const MAX_CALLERS: usize = 8;

/// Limits the computation of digests to one at a time.
#[derive(Debug)]
pub(crate) struct Digests {
    callers: Arc<Semaphore>,
    turn: Arc<Semaphore>,
}

impl Default for Digests {
    fn default() -> Self {
        Self { callers: Arc::new(Semaphore::new(MAX_CALLERS)), turn: Arc::new(Semaphore::new(1)) }
    }
}

impl Digests {
    /// Does the work when its turn comes. If the caller disconnects meanwhile, the work continues and keeps
    /// its turn until it ends.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Status> {
        let caller = Arc::clone(&self.callers).try_acquire_owned().map_err(|_| overloaded())?;
        let turn = tokio::time::timeout(TURN_LIMIT, Arc::clone(&self.turn).acquire_owned());
        // The semaphore is never closed.
        let Ok(Ok(turn)) = turn.await else { return Err(overloaded()) };
        let done = tokio::spawn(async move {
            let done = work.await;
            drop((caller, turn));
            done
        });
        done.await.map_err(|error| Status::unavailable(format!("the digest could not be computed: {error}")))
    }
}

fn overloaded() -> Status {
    Status::resource_exhausted(format!(
        "this replica is overloaded with state digest requests: it computes one digest at a time, and at \
         most {MAX_CALLERS} callers can wait; try again in a few seconds, or request the status without \
         the digest"
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::sync::oneshot;

    use super::*;

    /// Guarantee G-11: however many ask, one digest is computed at a time, and few wait; the others are refused.
    #[tokio::test(start_paused = true)]
    async fn digests_are_computed_one_at_a_time() {
        let (digests, running, most) = (Digests::default(), AtomicUsize::new(0), AtomicUsize::new(0));
        let counts = Arc::new((running, most));
        let ask = || {
            let counts = Arc::clone(&counts);
            digests.compute(async move {
                let (running, most) = &*counts;
                most.fetch_max(running.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_secs(1)).await;
                running.fetch_sub(1, Ordering::Relaxed);
            })
        };
        let answers = join_all((0..MAX_CALLERS + 3).map(|_| ask())).await;
        assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), MAX_CALLERS);
        assert_eq!(counts.1.load(Ordering::Relaxed), 1, "at a time");
        let refused = answers.into_iter().find_map(Result::err).expect("one too many");
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert!(ask().await.is_ok(), "there is room again");
    }

    /// Who asks and goes away makes no room for another while the work that it began goes on; and nobody waits for ever.
    #[tokio::test(start_paused = true)]
    async fn a_caller_that_leaves_keeps_its_turn_until_the_work_is_done() {
        let digests = Digests::default();
        let (end, ended) = oneshot::channel::<()>();
        let left = tokio::time::timeout(Duration::from_secs(1), digests.compute(ended)).await;
        assert!(left.is_err(), "it goes on");
        assert_eq!(
            digests.compute(async {}).await.map_err(|refused| refused.code()),
            Err(tonic::Code::ResourceExhausted)
        );
        end.send(()).expect("it runs still");
        assert!(digests.compute(async {}).await.is_ok());
    }
}
