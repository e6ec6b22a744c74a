//! The stages of a proxy's life, which all of its tasks follow.

use tokio::sync::watch;

/// How far a proxy has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Serving,
    /// The proxy still serves, but says that it is not ready.
    Leaving,
    /// The proxy accepts no more connections, and finishes what is under way. Clients may send another request on the
    /// connections that they have.
    Draining,
    /// Connections without a request are closed.
    Closing,
    /// Everything ends at once.
    Stopped,
}

/// Waits until the proxy has reached this stage, or was dropped.
pub(crate) async fn reached(stage: &mut watch::Receiver<Stage>, wanted: Stage) {
    // An error means that the proxy was dropped.
    let _ = stage.wait_for(|stage| *stage >= wanted).await;
}
