//! The threads of a replica, each with its own runtime.

use std::num::NonZeroUsize;
use std::time::Duration;

use bramah_cell::StartError;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::STOP_LIMIT;

/// How a thread is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Finish what is under way, then stop.
    Stop,
    /// Drop everything, as if the process had died.
    Kill,
}

/// Tells the work of a thread when to end.
pub(super) type Instructions = Shared<BoxFuture<'static, Ending>>;

/// A running thread. Dropping it has the effect of [`Ending::Kill`].
pub(super) struct Thread {
    instructions: oneshot::Sender<Ending>,
    /// Closes when the thread has dropped all its tasks.
    ended: oneshot::Receiver<()>,
    #[cfg_attr(not(feature = "testing"), expect(dead_code))]
    handle: std::thread::JoinHandle<()>,
}

impl Thread {
    /// Runs `start` on a new thread. It yields a result for the caller, and the work that the thread does from then on.
    ///
    /// With one worker, the thread also runs all tasks. This makes the largest batches, because tasks do not wake each
    /// other across cores.
    pub(super) async fn start<T: Send + 'static, Work: Future<Output = ()>>(
        name: &str,
        workers: NonZeroUsize,
        start: impl AsyncFnOnce(Instructions) -> Result<(T, Work), StartError> + Send + 'static,
    ) -> Result<(Thread, T), StartError> {
        let (mut builder, others, stop_limit) = match workers.get() {
            1 => (Builder::new_current_thread(), "background", Duration::ZERO),
            _ => (Builder::new_multi_thread(), "worker", STOP_LIMIT),
        };
        let runtime = builder
            .worker_threads(workers.get())
            .enable_all()
            .thread_name(format!("{name}-{others}"))
            .build()
            .map_err(|error| StartError::Engine(format!("cannot create the runtime for {name}: {error}")))?;
        let (instructions, received) = oneshot::channel();
        let received = received.map(|ending| ending.unwrap_or(Ending::Kill)).boxed().shared();
        let (started, starting) = oneshot::channel();
        let (ending, ended) = oneshot::channel();
        let run = move || {
            match runtime.block_on(start(received)) {
                Ok((result, work)) => {
                    let _ = started.send(Ok(result));
                    runtime.block_on(work);
                }
                Err(error) => drop(started.send(Err(error))),
            }
            runtime.shutdown_timeout(stop_limit);
            drop(ending);
        };
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        let handle = spawned
            .map_err(|error| StartError::Engine(format!("cannot start the thread for {name}: {error}")))?;
        let result = starting.await.map_err(|_| StartError::Engine(format!("the {name} thread ended")))??;
        Ok((Thread { instructions, ended, handle }, result))
    }

    /// Starts a thread whose work is dropped at either ending.
    pub(super) async fn cancellable(
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Thread, StartError> {
        let until_ending = |instructions: Instructions| async {
            tokio::select! {
                () = work => {}
                _ = instructions => {}
            }
        };
        Ok(Self::start(name, NonZeroUsize::MIN, async |told| Ok(((), until_ending(told)))).await?.0)
    }

    /// Waits until the thread has ended.
    pub(super) async fn end(self, ending: Ending) {
        let _ = self.instructions.send(ending);
        let _ = self.ended.await;
    }

    /// Lets the work go on for this long, and then drops it.
    pub(super) async fn has_ended_within(self, limit: Duration) -> bool {
        let Thread { instructions: _kept, ended, .. } = self;
        tokio::time::timeout(limit, ended).await.is_ok()
    }

    /// Blocks until the thread has ended.
    #[cfg(feature = "testing")]
    pub(super) fn kill_blocking(self) {
        drop(self.instructions);
        drop(self.handle.join());
    }

    /// Waits only up to [`STOP_LIMIT`], for work that may block for ever, such as on a folder of another machine.
    pub(super) async fn abandon(self) {
        let _ = tokio::time::timeout(STOP_LIMIT, self.end(Ending::Kill)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Guarantee G-12: a replica stops in time although its backups stand still.
    #[tokio::test(start_paused = true)]
    async fn nobody_waits_long_for_a_folder_that_hangs() {
        let ((release, hanging), (begin, begun)) = (mpsc::channel::<()>(), mpsc::channel());
        let work = async move {
            begin.send(()).expect("the test waits");
            let _ = hanging.recv();
        };
        let thread = Thread::cancellable("test", work).await.expect("it starts");
        begun.recv().expect("it begins");
        thread.abandon().await;
        assert_eq!(begun.try_recv(), Err(mpsc::TryRecvError::Empty), "the work still hangs");
        drop(release);
        assert!(begun.recv().is_err(), "it ends");
    }

    #[tokio::test]
    async fn the_work_has_ended_when_it_is_stopped() {
        let (kept, mut dropped) = oneshot::channel::<()>();
        let work = async move {
            let _kept = kept;
            std::future::pending().await
        };
        Thread::cancellable("test", work).await.expect("it starts").end(Ending::Stop).await;
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
