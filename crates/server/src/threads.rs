//! Starts the threads of a replica, each with its own runtime.

use std::num::NonZeroUsize;
use std::thread::JoinHandle;
use std::time::Duration;

use bramah_cell::StartError;
use tokio::runtime::{Builder, Runtime};

/// How long the workers of a runtime may take to drop their tasks, and with them their connections.
const WORKERS_STOP_LIMIT: Duration = Duration::from_secs(1);

/// Runs `run` on a new thread. With one worker, that thread also runs all tasks. This makes the largest batches,
/// because tasks do not wake each other across cores. The tasks have ended when the thread ends.
pub(crate) fn spawn(
    name: &str,
    workers: NonZeroUsize,
    run: impl FnOnce(&Runtime) + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let (mut builder, others, stop_limit) = match workers.get() {
        1 => (Builder::new_current_thread(), "background", Duration::ZERO),
        _ => (Builder::new_multi_thread(), "worker", WORKERS_STOP_LIMIT),
    };
    let runtime = builder
        .worker_threads(workers.get())
        .enable_all()
        .thread_name(format!("{name}-{others}"))
        .build()
        .map_err(|error| StartError::Engine(format!("cannot create the runtime for {name}: {error}")))?;
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            run(&runtime);
            runtime.shutdown_timeout(stop_limit);
        })
        .map_err(|error| StartError::Engine(format!("cannot start the thread for {name}: {error}")))
}
