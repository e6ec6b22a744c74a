//! Removes what must not leave the cell with a copy of its state or of its log.
//!
//! Both lose the same secrets in the same way. A log without secrets therefore leads from one state without secrets to
//! the next.

use std::sync::Arc;

use bytes::Bytes;
use twox_hash::XxHash3_64;

use crate::command::{Command, OpenSession, Request};
use crate::encoding::batch::{Batch, BatchBuilder, BatchError, Decoded, split, with_conditions};
use crate::encoding::tagged;
use crate::keyspace::{Operation, Origin, Token};
use crate::limits::MAX_KEY_BYTES;
use crate::op::Op;
use crate::sessions::idempotency::Keys;
use crate::sessions::session::{Identity, SECRET_BYTES, Session};
use crate::state::State;

/// The numbers of these variants in postcard.
const OPEN_SESSION: u32 = 0;
const KEYSPACE: u32 = 23;
const SET_TOKEN_KEY: u32 = 9;

impl State {
    /// Removes all session secrets, the signing key for etcd tokens and the password of a live move, so that nobody who
    /// reads this copy of the state can impersonate a client or a replica. The copy must not be used to continue the cell.
    pub fn remove_secrets(&mut self) {
        let sessions = self.sessions.sessions.iter();
        let without = |session: &Session| Session { secret: [0; SECRET_BYTES], ..session.clone() };
        self.sessions.sessions = sessions.map(|(id, session)| (*id, without(session))).collect();
        for (key, kept) in std::mem::replace(&mut self.nonces, Keys::of_openings()).kept {
            self.nonces.insert(Arc::from(shortened(&key)), kept);
        }
        self.keyspace.auth.token_key = None;
        self.remove_secret_of_move();
    }

    /// A [digest](State::digest) that is the same for a state and for its copies without secrets.
    #[doc(hidden)]
    pub fn digest_without_secrets(&self) -> u64 {
        let mut copy = self.clone();
        // Shortened keys that expire together are removed in another order.
        copy.nonces = Keys::of_openings();
        copy.remove_secrets();
        copy.digest()
    }
}

/// The key of a session's opening contains its secret. A hash of half the secret's length still identifies the copies
/// of that opening, and leaves 2^64 candidates for the secret.
fn shortened(key: &[u8]) -> Vec<u8> {
    match key.len() {
        9..=MAX_KEY_BYTES => XxHash3_64::oneshot(key).to_le_bytes().to_vec(),
        _ => key.to_vec(),
    }
}

/// An encoded batch without what [`State::remove_secrets`] removes. Most batches are neither decoded nor copied.
///
/// # Errors
/// If the bytes are not a batch.
pub fn batch_without_secrets(encoded: Bytes) -> Result<Bytes, BatchError> {
    let (time_ms, requests) = split(&encoded)?;
    if !requests.iter().any(|request| may_have_secret(request)) {
        return Ok(encoded);
    }
    let mut batch = BatchBuilder::new();
    for request in requests {
        let changed = if may_have_secret(request) { without_secret(request)? } else { None };
        batch.push_encoded(changed.as_deref().unwrap_or(request))?;
    }
    Ok(match Batch::wall_time_ms(&encoded) {
        Some(wall_time_ms) => batch.finish_at(time_ms, wall_time_ms),
        None => batch.finish(time_ms),
    })
}

/// Decodes only as much of a request as it takes to know its kind.
fn may_have_secret(request: &[u8]) -> bool {
    match postcard::take_from_bytes::<(Identity, u32)>(request) {
        Ok(((_, KEYSPACE), call)) => match postcard::take_from_bytes::<(Origin, Option<Token>, u32)>(call) {
            Ok(((_, _, operation), _)) => operation == SET_TOKEN_KEY,
            Err(_) => true,
        },
        Ok(((_, command), _)) => command == OPEN_SESSION || command == tagged::MARKER,
        Err(_) => true,
    }
}

/// An encoded request without its secret; `None` if its kind has none.
fn without_secret(encoded: &[u8]) -> Result<Option<Vec<u8>>, BatchError> {
    let Decoded { request, conditions, tagged } = Decoded::new(encoded, 0)?;
    let (mut identity, op) = match tagged {
        Some(op) => (request.identity, *op),
        None => request.into_op(),
    };
    let command = match op {
        Op::Plain(Command::OpenSession(open)) => {
            if let Identity::Key(key) | Identity::Known { key: Some(key), .. } = &mut identity {
                *key = shortened(key);
            }
            Command::OpenSession(OpenSession { secret: [0; SECRET_BYTES], ..open })
        }
        Op::Plain(Command::Keyspace(mut call)) => {
            if let Operation::SetTokenKey(key) = &mut call.operation {
                *key = [0; 32];
            }
            Command::Keyspace(call)
        }
        op => {
            let Some((tag, arguments)) = op.without_secret() else { return Ok(None) };
            let request = arguments.and_then(|arguments| tagged::join(&identity, tag, &arguments));
            let request = request.map_err(|error| BatchError::Encoding { why: error.to_string() })?;
            return with_conditions(request, &conditions.unwrap_or_default()).map(Some);
        }
    };
    Request { identity, command }.encode_with(&conditions.unwrap_or_default()).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::OpenSession;
    use crate::command::{Move, MoveStep};
    use crate::keyspace::Call;
    use crate::results::outcome::Answer;
    use crate::testing::*;

    fn reveals(bytes: &[u8]) -> bool {
        bytes.windows(16).any(|window| window == [7; 16])
    }

    fn snapshot(state: &State) -> Vec<u8> {
        let mut bytes = Vec::new();
        state.write_snapshot(&mut bytes).expect("a Vec takes all");
        bytes
    }

    fn opening() -> Request {
        let open = OpenSession { lease_ms: 5_000, client: String::new(), secret: [7; 16] };
        Request { identity: Identity::Key(vec![7; 16]), command: Command::OpenSession(open) }
    }

    fn batch(request: &Request, time_ms: u64) -> Bytes {
        let mut batch = BatchBuilder::new();
        let pass = Request { identity: Identity::Anonymous, command: Command::PassTime };
        [&pass, request].into_iter().for_each(|it| batch.push_encoded(&it.encode().unwrap()).unwrap());
        batch.finish_at(time_ms, 99)
    }

    /// The secret of a session is in the session, and in the key with which it was opened.
    #[test]
    fn a_copy_reveals_no_secret() {
        let mut cell = Cell::newest();
        let opened = cell.apply(opening().identity, opening().command);
        let Ok(Answer::SessionOpened { session, .. }) = opened else { panic!("{opened:?}") };
        let mut copy = cell.state.clone();
        copy.remove_secrets();
        copy.check_invariants().expect("it is a state");
        assert!(!reveals(&snapshot(&copy)) && reveals(&snapshot(&cell.state)), "only the copy is changed");
        assert!(copy.session(session).is_some());
    }

    #[test]
    fn a_batch_reveals_no_secret_and_keeps_its_times() {
        let call =
            Call { origin: Origin::default(), token: None, operation: Operation::SetTokenKey([7; 32]) };
        let token_key = Request { identity: Identity::Anonymous, command: Command::Keyspace(Box::new(call)) };
        for request in [opening(), token_key] {
            let without = batch_without_secrets(batch(&request, 5)).unwrap();
            assert!(reveals(&batch(&request, 5)) && !reveals(&without));
            let decoded = Batch::decode(&without).unwrap();
            assert_eq!(
                (decoded.time_ms, decoded.requests.len(), Batch::wall_time_ms(&without)),
                (5, 2, Some(99))
            );
        }
    }

    #[test]
    fn neither_a_copy_nor_a_batch_reveals_the_password_of_a_move() {
        let (secret, mut state) = (Some(u128::MAX / 3), Cell::newest().state);
        let encoded = postcard::to_stdvec(&secret).unwrap();
        let reveals = |bytes: &[u8]| bytes.windows(encoded.len()).any(|window| window == encoded);
        let step = MoveStep::Begin { addresses: Vec::new(), advertised: Vec::new(), cluster: 1, secret };
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&tagged::encode(&Identity::Anonymous, &Move { turn: 7, step }).unwrap()).unwrap();
        let entry = batch.finish_at(state.time_ms(), 99);
        let (mut replayed, without) = (state.clone(), batch_without_secrets(entry.clone()).unwrap());
        assert!(reveals(&entry) && !reveals(&without));

        state.apply_batch(&entry, 1, &mut Vec::new()).unwrap();
        replayed.apply_batch(&without, 1, &mut Vec::new()).unwrap();
        assert!(reveals(&snapshot(&state)));
        state.remove_secrets();
        assert!(!reveals(&snapshot(&state)));
        assert_eq!(replayed.digest(), state.digest());
    }

    /// Otherwise the replay would open a second session, and all later sessions would get other numbers.
    #[test]
    fn the_copy_of_an_opening_is_recognised_without_secrets() {
        let mut state = Cell::newest().state;
        let entry = batch(&opening(), state.time_ms());
        state.apply_batch(&entry, 1, &mut Vec::new()).unwrap();
        let mut copy = state.clone();
        copy.remove_secrets();
        state.apply_batch(&entry, 1, &mut Vec::new()).unwrap();
        copy.apply_batch(&batch_without_secrets(entry).unwrap(), 1, &mut Vec::new()).unwrap();
        assert_eq!(copy.session_count(), 1);
        assert_eq!(copy.digest_without_secrets(), state.digest_without_secrets());
    }
}
