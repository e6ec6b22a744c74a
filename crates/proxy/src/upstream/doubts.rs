//! Tells whoever resolves host names that an address has refused a connection.
//!
//! The channel belongs to the process, as the resolver does. A list of instances may come from anywhere, and has no way back.

use std::sync::{Arc, LazyLock};

use tokio::sync::broadcast;

static DOUBTS: LazyLock<broadcast::Sender<Arc<str>>> = LazyLock::new(|| broadcast::Sender::new(256));

/// The host name, which has a port, may have moved.
pub(crate) fn raise(name: &Arc<str>) {
    // Nobody may be listening.
    let _ = DOUBTS.send(Arc::clone(name));
}

pub(crate) fn subscribe() -> broadcast::Receiver<Arc<str>> {
    DOUBTS.subscribe()
}
