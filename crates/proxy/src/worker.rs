//! The state of one worker: a thread with a runtime, a listener and connections of its own.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::downstream::connection_state::ConnectionState;
use crate::failure_log::FailureLog;
use crate::metrics::Counts;
use crate::shared::Shared;
use crate::stage::Stage;
use crate::time::clock::Clock;
use crate::time::timer::Timers;

/// What the tasks of one worker use together. Workers meet only in [`Shared`].
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) number: usize,
    pub(crate) shared: Arc<Shared>,
    pub(crate) timers: Timers,
    pub(crate) failure_log: FailureLog,
    /// The connections of its clients.
    connections: Mutex<Vec<Weak<ConnectionState>>>,
}

impl Worker {
    pub(crate) fn new(number: usize, shared: Arc<Shared>) -> Self {
        Worker {
            number,
            shared,
            timers: Timers::default(),
            failure_log: FailureLog::default(),
            connections: Mutex::default(),
        }
    }

    pub(crate) fn clock(&self) -> Clock {
        self.shared.clock
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.shared.counts[self.number]
    }

    /// Checks the time limits of this connection from now on, as long as it exists.
    pub(crate) fn watch(&self, connection: &Arc<ConnectionState>) {
        self.connections.lock().push(Arc::downgrade(connection));
        if self.shared.stage() >= Stage::Closing {
            connection.drain();
        }
    }

    /// Tells all connections to end as soon as they have no request.
    pub(crate) fn drain_connections(&self) {
        self.connections.lock().iter().filter_map(Weak::upgrade).for_each(|connection| connection.drain());
    }

    /// Checks the time limits of all connections.
    pub(crate) fn check_connections(&self) {
        let times = &self.shared.settings.times;
        let check = |connection: &Weak<ConnectionState>| {
            connection.upgrade().inspect(|connection| connection.check(times)).is_some()
        };
        self.connections.lock().retain(check);
    }
}
