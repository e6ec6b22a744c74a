//! Removes what must not leave the cell with a copy of its state.

use crate::keys::Keys;
use crate::{SECRET_BYTES, Session, State};

impl State {
    /// Removes the secrets of all sessions, and the key of etcd's tokens, so that nobody who reads this copy of the
    /// state can pose as a client. The copy must not be used to continue the cell.
    pub fn remove_secrets(&mut self) {
        let sessions = self.sessions.sessions.iter();
        let without = |session: &Session| Session { secret: [0; SECRET_BYTES], ..session.clone() };
        self.sessions.sessions = sessions.map(|(id, session)| (*id, without(session))).collect();
        // The key of an opening contains the secret of the session.
        self.nonces = Keys::of_openings();
        self.keyspace.auth.token_key = None;
    }
}

#[cfg(test)]
mod tests {
    use crate::Answer;
    use crate::testing::*;

    /// The secret of a session is in the session, and in the key with which it was opened.
    #[test]
    fn a_copy_reveals_no_secret() {
        let mut cell = Cell::newest();
        let opened = cell.apply(key(str::from_utf8(&[7; 16]).expect("ASCII")), open_session(5_000));
        let Ok(Answer::SessionOpened { session, .. }) = opened else { panic!("{opened:?}") };
        let reveals = |state: &crate::State| {
            let mut bytes = Vec::new();
            state.write_snapshot(&mut bytes).expect("a Vec takes all");
            bytes.windows(16).any(|window| window == [7; 16])
        };
        let mut copy = cell.state.clone();
        assert!(reveals(&copy));
        copy.remove_secrets();
        copy.check_invariants().expect("it is a state");
        assert!(!reveals(&copy) && reveals(&cell.state), "only the copy is changed");
        assert!(copy.session(session).is_some());
    }
}
