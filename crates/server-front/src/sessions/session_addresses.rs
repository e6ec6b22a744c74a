//! Where the clients of sessions have connected from, so that an operator can find them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bramah_cell::Cell;
use bramah_machine::{SessionId, State};
use parking_lot::Mutex;

#[derive(Default)]
pub struct SessionAddresses(Mutex<BTreeMap<SessionId, SocketAddr>>);

impl SessionAddresses {
    pub fn note(&self, cell: &Cell, session: SessionId, address: SocketAddr) {
        let mut addresses = self.0.lock();
        if addresses.insert(session, address).is_none()
            && addresses.len() > 2 * cell.read(State::session_count) + 1_000
        {
            let state = cell.view();
            addresses.retain(|session, _| state.session(*session).is_some());
        }
    }

    pub fn of(&self, session: SessionId) -> Option<SocketAddr> {
        self.0.lock().get(&session).copied()
    }
}
