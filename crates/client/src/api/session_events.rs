//! Reports what happens to the session (guarantees E-1, S-4).

use tokio::sync::broadcast;

use super::client::Client;
use crate::session::events::SessionEvent;

/// Reports the events of a session, created by [`Client::session_events`].
#[derive(Debug)]
pub struct SessionEvents(broadcast::Receiver<SessionEvent>);

impl SessionEvents {
    /// Waits for the next event. Returns `None` if the client is closed. If more than 64 events are pending,
    /// the oldest are dropped. Cancel-safe.
    pub async fn next(&mut self) -> Option<SessionEvent> {
        loop {
            match self.0.recv().await {
                Ok(event) => return Some(event),
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }
}

impl Client {
    /// Subscribes to future session events.
    #[must_use]
    pub fn session_events(&self) -> SessionEvents {
        let closed = || broadcast::channel(1).1;
        SessionEvents(self.shared.events.upgrade().map_or_else(closed, |events| events.subscribe()))
    }
}
