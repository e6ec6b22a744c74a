//! The tokio runtime of a client. Calls need its timers and tasks, even when another executor polls them.

use std::future::poll_fn;
use std::pin::pin;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::error::Error;

#[derive(Clone, Debug)]
pub(crate) struct Runtime(Handle);

impl Runtime {
    /// The runtime that this function is called in.
    pub(crate) fn here() -> Result<Self, Error> {
        Handle::try_current().map(Self).map_err(|_| {
            let message =
                "there is no tokio runtime here: call this inside one, for example under #[tokio::main]";
            Error::InvalidArgument { message: message.into() }
        })
    }

    /// Runs the future where it is polled. If no runtime is active there, the future uses the timers and tasks of
    /// this one.
    pub(crate) async fn run<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| {
            let _entered = Handle::try_current().is_err().then(|| self.0.enter());
            work.as_mut().poll(context)
        })
        .await
    }

    pub(crate) fn spawn<F>(&self, work: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.0.spawn(work)
    }
}
