//! The connection to one instance. It is made when a call first needs it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::timeout;

use super::connector::{BoxError, Connector};
use crate::discovery::registered::Registered;

/// The result of an attempt to connect; `None` if the attempt is not over.
type Connected<S> = Option<Result<S, Arc<str>>>;

/// An instance, and the latest attempt to connect to it. The attempt goes on when its callers stop waiting.
pub(super) struct InstanceConnection<S> {
    pub(super) registered: Arc<Registered>,
    attempt: RwLock<Option<watch::Receiver<Connected<S>>>>,
}

/// An attempt to connect, for one of the callers who wait for it.
pub(super) struct Attempt<S>(watch::Receiver<Connected<S>>);

impl<S: Clone> Attempt<S> {
    /// Waits for the result. Cancel-safe.
    pub(super) async fn ended(&mut self) -> Result<S, BoxError> {
        match self.0.wait_for(Option::is_some).await.ok().and_then(|connected| (*connected).clone()) {
            Some(Ok(service)) => Ok(service),
            Some(Err(error)) => Err((*error).into()),
            None => Err("the connection attempt panicked".into()),
        }
    }
}

impl<S: Clone + Send + Sync + 'static> InstanceConnection<S> {
    pub(super) fn new(registered: Arc<Registered>) -> Self {
        Self { registered, attempt: RwLock::new(None) }
    }

    /// Whether the instance is still at the same address, so that the connection can stay.
    pub(super) fn is_at(&self, registered: &Registered) -> bool {
        self.registered.instance.authority() == registered.instance.authority()
    }

    /// The service, if the connection works.
    pub(super) fn ready<R, C: Connector<R, Service = S>>(&self, connector: &C) -> Option<S> {
        let attempt = self.attempt.read();
        let connected = attempt.as_ref()?.borrow();
        connected.as_ref()?.as_ref().ok().filter(|service| connector.is_alive(service)).cloned()
    }

    /// Connects within `limit`, unless an earlier attempt goes on or has succeeded. Callers who come at the same time
    /// share an attempt.
    pub(super) fn connect<R, C: Connector<R, Service = S>>(
        &self,
        connector: &C,
        limit: Duration,
    ) -> Attempt<S> {
        let mut last = self.attempt.write();
        let is_usable = |attempt: &&watch::Receiver<Connected<S>>| match &*attempt.borrow() {
            Some(Ok(service)) => connector.is_alive(service),
            Some(Err(_)) => false,
            // The sender is gone if the attempt panicked.
            None => attempt.has_changed().is_ok(),
        };
        if let Some(attempt) = last.as_ref().filter(is_usable) {
            return Attempt(attempt.clone());
        }
        let connecting = connector.connect(&self.registered);
        let (teller, attempt) = watch::channel(None);
        tokio::spawn(async move {
            let connected = match timeout(limit, connecting).await {
                Ok(connected) => connected.map_err(|error| error.to_string().into()),
                Err(_) => Err(format!("no connection within {limit:?}").into()),
            };
            teller.send_replace(Some(connected));
        });
        *last = Some(attempt.clone());
        Attempt(attempt)
    }
}
