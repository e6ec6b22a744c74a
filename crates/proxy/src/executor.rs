//! Runs the tasks that hyper starts for each HTTP/2 request.

/// Spawns futures in a box. They take more than a kilobyte, and tokio copies a future several times while it creates and
/// ends a task, which costs more than the allocation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoxingExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for BoxingExecutor {
    fn execute(&self, future: F) {
        tokio::spawn(Box::pin(future));
    }
}
