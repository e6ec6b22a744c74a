//! The number of the session, the secret with which it is opened, and the cell to which the client belongs.

use bramah_wire::v1;
use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::session::link::expect_cell;

/// Identifies the session to the cell.
pub(super) struct Identity {
    /// 0: no session.
    id: u64,
    /// Empty until the first session is open, unless the application named it. The client stays with this cell (guarantee S-9).
    cell: String,
    /// That of the last stream. 0: unknown.
    history: Option<u64>,
    /// The cell opens only one session for a nonce, however often the request comes.
    nonce: Bytes,
    is_nonce_sent: bool,
}

impl Identity {
    pub(super) fn new(cell: String, random: &mut StdRng) -> Self {
        Self { id: 0, cell, history: None, nonce: new_nonce(random), is_nonce_sent: false }
    }

    /// The session's number; 0: no session.
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn cell(&self) -> &str {
        &self.cell
    }

    pub(super) fn nonce(&self) -> Bytes {
        self.nonce.clone()
    }

    /// To be called for each request with the nonce. Returns whether it is the first.
    pub(super) fn begin_try(&mut self) -> bool {
        !std::mem::replace(&mut self.is_nonce_sent, true)
    }

    /// Refuses a session that the client did not ask for. Older replicas do not check the name of the cell.
    pub(super) fn check(&self, opened: &v1::Opened) -> Result<(), String> {
        expect_cell(&opened.cell, &self.cell)?;
        if opened.session == 0 || (self.id != 0 && opened.session != self.id) {
            return Err(format!("asked for session {}, but the replica opened {}", self.id, opened.session));
        }
        Ok(())
    }

    /// Whether the cell was founded again, restored or recovered since the last connection.
    pub(super) fn has_other_history(&self, opened: &v1::Opened) -> bool {
        // A cell may get its history later than its first sessions. Only a session that survives proves that it is the same.
        self.history.is_some_and(|known| known != opened.history && (known != 0 || self.id == 0))
    }

    pub(super) fn opened(&mut self, opened: &v1::Opened) {
        (self.id, self.history) = (opened.session, Some(opened.history));
        self.cell.clone_from(&opened.cell);
    }

    /// To be called when the session is over. The next one needs another nonce.
    pub(super) fn clear(&mut self, random: &mut StdRng) {
        self.id = 0;
        (self.nonce, self.is_nonce_sent) = (new_nonce(random), false);
    }
}

fn new_nonce(random: &mut StdRng) -> Bytes {
    let nonce: [u8; 16] = random.random();
    Bytes::copy_from_slice(&nonce)
}
