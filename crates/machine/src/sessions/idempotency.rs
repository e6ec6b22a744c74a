//! Idempotency keys, with which callers without a session can repeat a command safely (guarantee S-6).

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::limits::MAX_KEY_BYTES;
use crate::names::principal::Principal;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::results::response::Response;
use crate::rules::Rules;
use crate::sessions::kept::bytes_of;
use crate::sessions::shares::{SharedLimit, Shares};

/// How long the answer for a caller's key is kept, in milliseconds of the cell's time.
pub const KEY_RETENTION_MS: u64 = 600_000;
/// Maximum number of callers' keys under the rules of version 1. Newer rules limit the bytes.
pub const MAX_KEYS: usize = 100_000;
/// Maximum size of callers' keys and the answers to their commands, in bytes, in addition to the share of
/// each caller.
pub const MAX_KEYS_BYTES: u64 = 128 * 1024 * 1024;
/// How long the answer to the opening of a session is kept, in milliseconds of the cell's time. Clients retry
/// an opening within seconds.
pub const SESSION_NONCE_RETENTION_MS: u64 = 60_000;
/// Maximum number of keys for opening sessions under the rules of version 1. They have their own limit, so
/// that callers' keys cannot use it up.
pub const MAX_SESSION_NONCES: usize = 100_000;
/// Maximum size of keys for opening sessions, in bytes, in addition to the share of each caller.
pub const MAX_SESSION_NONCES_BYTES: u64 = 32 * 1024 * 1024;
/// How many bytes of keys each principal can have even if others have used up the limit: enough for a few
/// hundred keys.
pub const KEYS_SHARE_BYTES: u64 = 64 * 1024;

/// Approximate size of a key in memory without its answer.
const KEY_BYTES: u64 = 128;

/// How many expired keys one command removes: more than the one key that it may add, so that the table
/// shrinks, but so few that no command is slow.
const CLEARED_PER_COMMAND: usize = 16;

/// The entry for a key.
#[derive(Clone, Debug)]
pub(crate) struct KeptAnswer {
    pub(crate) expires_ms: u64,
    pub(crate) outcome: Response,
    /// The principal whose share it counts for; anonymous under the rules of version 1.
    pub(crate) owner: Principal,
}

impl KeptAnswer {
    pub(crate) fn bytes(&self) -> u64 {
        KEY_BYTES + bytes_of(&self.outcome)
    }
}

/// The keys, and the same keys in the order in which they expire.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    pub(crate) kept: OrdMap<Arc<[u8]>, KeptAnswer>,
    pub(crate) by_expiry: OrdSet<(u64, Arc<[u8]>)>,
    /// How many bytes of keys each principal has.
    pub(crate) owners: Shares,
    pub(crate) most: usize,
    room: SharedLimit,
    retention_ms: u64,
}

impl Keys {
    /// The table of callers' keys.
    pub(crate) fn of_callers() -> Keys {
        Keys::new(MAX_KEYS, MAX_KEYS_BYTES, KEY_RETENTION_MS)
    }

    /// The table of keys for opening sessions.
    pub(crate) fn of_openings() -> Keys {
        Keys::new(MAX_SESSION_NONCES, MAX_SESSION_NONCES_BYTES, SESSION_NONCE_RETENTION_MS)
    }

    fn new(most: usize, most_bytes: u64, retention_ms: u64) -> Keys {
        let room = SharedLimit { most: most_bytes, share: KEYS_SHARE_BYTES, reserve: most_bytes / 4 };
        let kept = OrdMap::new();
        let by_expiry = OrdSet::new();
        let owners = Shares::default();
        Keys { kept, by_expiry, owners, most, room, retention_ms }
    }

    /// Removes a few expired keys.
    pub(crate) fn clear_expired(&mut self, now_ms: u64) {
        for _ in 0..CLEARED_PER_COMMAND {
            match self.by_expiry.get_min() {
                Some((expires_ms, key)) if *expires_ms <= now_ms => {
                    let key = Arc::clone(key);
                    self.forget(&key);
                }
                _ => return,
            }
        }
    }

    /// Returns the answer that the first copy of a command got, or `None` if the command is to be done.
    pub(crate) fn admit(
        &mut self,
        key: &[u8],
        owner: &Principal,
        now_ms: u64,
        rules: Rules,
    ) -> Result<Option<Response>, Refusal> {
        if key.is_empty() || key.len() > MAX_KEY_BYTES {
            return Err(Refusal::Invalid(Invalid::KeyLength(key.len() as u64)));
        }
        match self.kept.get(key) {
            Some(kept) if kept.expires_ms > now_ms => return Ok(Some(kept.outcome.clone())),
            Some(_) => self.forget(key),
            None => {}
        }
        let has_room = match rules.limits_answers_by_bytes() {
            false => self.kept.len() < self.most,
            true => self.room.admits(self.owners.of(owner), self.owners.all()),
        };
        if has_room { Ok(None) } else { Err(self.too_many(now_ms)) }
    }

    pub(crate) fn too_many(&self, now_ms: u64) -> Refusal {
        let oldest = self.by_expiry.get_min().map_or(now_ms, |(expires_ms, _)| *expires_ms);
        Refusal::TooManyKeys { kept: self.kept.len() as u64, retry_after_ms: oldest.saturating_sub(now_ms) }
    }

    /// Keeps the answer to a command that was admitted.
    pub(crate) fn keep_answer(&mut self, key: Vec<u8>, owner: Principal, now_ms: u64, outcome: Response) {
        let expires_ms = now_ms.saturating_add(self.retention_ms);
        self.insert(Arc::from(key), KeptAnswer { expires_ms, outcome, owner });
    }

    pub(crate) fn insert(&mut self, key: Arc<[u8]>, kept: KeptAnswer) {
        self.owners.add(&kept.owner, kept.bytes());
        self.by_expiry.insert((kept.expires_ms, Arc::clone(&key)));
        self.kept.insert(key, kept);
    }

    pub(crate) fn forget(&mut self, key: &[u8]) {
        if let Some((key, kept)) = self.kept.remove_with_key(key) {
            self.owners.take(&kept.owner, kept.bytes());
            self.by_expiry.remove(&(kept.expires_ms, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Request;
    use crate::sessions::session::Identity;
    use crate::testing::*;

    /// Guarantee S-6: the same key within the stated time gets the first answer, and has no effect.
    #[test]
    fn a_key_works_once_until_its_time_is_over() {
        let mut cell = Cell::new();
        let first = cell.apply(key("k"), increment("/n", 1));
        assert_eq!(first, counted(1, 1));
        cell.moment.time_ms += KEY_RETENTION_MS - 1;
        assert_eq!(cell.apply(key("k"), increment("/n", 1)), first);
        assert_eq!(cell.apply(key("other"), increment("/n", 1)), counted(2, 2));
        cell.moment.time_ms += 1;
        assert_eq!(cell.apply(key("k"), increment("/n", 1)), counted(3, 3));
        assert_eq!(cell.state.key_count(), 2);
    }

    /// Guarantee S-6: refusals are answers too.
    #[test]
    fn a_refused_command_stays_refused() {
        let mut cell = Cell::new();
        let refusal = Err(Refusal::NotFound { path: path("/a") });
        assert_eq!(cell.apply(key("k"), delete("/a")), refusal);
        cell.run(create_directory("/a")).unwrap();
        assert_eq!(cell.apply(key("k"), delete("/a")), refusal);
    }

    /// A leader whose clock is behind its predecessor's neither makes keys young again nor kills them early.
    #[test]
    fn time_never_goes_back() {
        let mut cell = Cell::new();
        cell.apply(key("k"), increment("/n", 1)).unwrap();
        cell.moment.time_ms += KEY_RETENTION_MS;
        cell.run(increment("/other", 1)).unwrap();
        let latest = cell.moment.time_ms;
        cell.moment.time_ms = 5;
        assert_eq!(cell.apply(key("k"), increment("/n", 1)), counted(2, 3));
        assert_eq!(cell.state.time_ms(), latest);
    }

    #[test]
    fn refuses_keys_of_impossible_length() {
        let mut cell = Cell::new();
        for bytes in [0, MAX_KEY_BYTES + 1, 10_000] {
            let outcome = cell.apply(Identity::Key(vec![b'k'; bytes]), increment("/n", 1));
            assert!(matches!(outcome, Err(Refusal::InvalidArgument { .. })));
        }
        for bytes in [1, MAX_KEY_BYTES] {
            cell.apply(Identity::Key(vec![b'k'; bytes]), increment("/n", 1)).unwrap();
        }
        assert_eq!((cell.value("/n"), cell.state.key_count()), (2, 2));
    }

    /// Expired keys go a few with each command, whatever the command.
    #[test]
    fn clears_expired_keys_a_few_at_a_time() {
        let mut cell = Cell::new();
        for number in 0..40 {
            cell.apply(key(&format!("key {number}")), increment("/n", 1)).unwrap();
        }
        cell.moment.time_ms += KEY_RETENTION_MS;
        let mut left = vec![];
        for _ in 0..4 {
            cell.run(increment("/n", 1)).unwrap();
            left.push(cell.state.key_count());
        }
        assert_eq!(left, [24, 8, 0, 0]);
    }

    /// Guarantee S-6: a key is over when its time is over, even if it has not been cleared away yet.
    #[test]
    fn an_expired_key_works_anew_before_it_is_cleared() {
        let mut cell = Cell::new();
        for number in 0..40 {
            cell.apply(key(&format!("key {number}")), increment("/n", 1)).unwrap();
        }
        cell.moment.time_ms += KEY_RETENTION_MS;
        // Clears 16 of the others, in the order of keys that expire together.
        assert_eq!(cell.apply(key("key 9"), increment("/n", 1)), counted(41, 41));
        assert_eq!(cell.state.key_count(), 24);
        assert_eq!(cell.apply(key("key 9"), increment("/n", 1)), counted(41, 41));
        assert_eq!(cell.state.key_count(), 8);
    }

    /// A full table refuses and remembers nothing of it; expired keys make room.
    #[test]
    fn refuses_more_keys_than_it_can_remember() {
        let mut cell = Cell::new();
        let keyed =
            |number: usize| Request { identity: key(&format!("key {number}")), command: increment("/n", 1) };
        for number in 0..MAX_KEYS {
            cell.state.apply(keyed(number), cell.moment, &mut cell.events).unwrap();
        }
        cell.moment.time_ms += 1_000;
        let refusal =
            Refusal::TooManyKeys { kept: MAX_KEYS as u64, retry_after_ms: KEY_RETENTION_MS - 1_000 };
        assert_eq!(cell.apply(key("late"), increment("/n", 1)), Err(refusal));
        let value = MAX_KEYS as i64;
        assert_eq!(cell.value("/n"), value);
        assert_eq!(
            cell.apply(key("key 0"), increment("/n", 1)),
            counted(1, 1),
            "copies are answered all the same"
        );
        cell.moment.time_ms += KEY_RETENTION_MS - 1_000;
        assert_eq!(cell.apply(key("late"), increment("/n", 1)), counted(value + 1, value as u64 + 1));
    }

    /// Guarantee S-1: keys as fast as callers can send them keep no session out.
    #[test]
    fn callers_keys_keep_no_session_out() {
        let mut cell = Cell::new();
        let answer = cell.run(increment("/n", 1));
        for number in 0..MAX_KEYS {
            let (key, nobody) = (format!("key {number}").into(), Principal::anonymous());
            cell.state.keys.keep_answer(key, nobody, cell.moment.time_ms, plain(answer.clone()));
        }
        let late = cell.apply(key("late"), increment("/n", 1));
        assert!(matches!(late, Err(Refusal::TooManyKeys { .. })));
        let opened = cell.apply(key("late"), open_session(12_000));
        assert!(opened.is_ok());
        assert_eq!(cell.apply(key("late"), open_session(12_000)), opened);
        assert_eq!((cell.state.session_count(), cell.state.session_nonce_count()), (1, 1));
    }

    /// Guarantee S-6: sessions that are opened as fast as can be keep no key out, and their table is bounded too.
    #[test]
    fn openings_keep_no_key_out() {
        let mut cell = Cell::new();
        let answer = cell.run(open_session(12_000));
        for number in 0..MAX_SESSION_NONCES {
            let (key, nobody) = (format!("key {number}").into(), Principal::anonymous());
            cell.state.nonces.keep_answer(key, nobody, cell.moment.time_ms, plain(answer.clone()));
        }
        let refusal = Refusal::TooManyKeys {
            kept: MAX_SESSION_NONCES as u64,
            retry_after_ms: SESSION_NONCE_RETENTION_MS,
        };
        assert_eq!(cell.apply(key("late"), open_session(12_000)), Err(refusal));
        assert_eq!(cell.apply(key("late"), increment("/n", 1)), counted(1, 1));
        cell.moment.time_ms += SESSION_NONCE_RETENTION_MS;
        assert!(cell.apply(key("late"), open_session(12_000)).is_ok());
    }

    /// Guarantee S-6: a key of a caller's and one of an opening are two, even if their bytes are the same, and each
    /// works once for as long as it is kept.
    #[test]
    fn openings_are_remembered_apart_and_for_less_long() {
        let mut cell = Cell::new();
        let (first, opened) =
            (cell.apply(key("k"), increment("/n", 1)), cell.apply(key("k"), open_session(12_000)));
        cell.moment.time_ms += SESSION_NONCE_RETENTION_MS - 1;
        assert_eq!(cell.apply(key("k"), open_session(12_000)), opened);
        cell.moment.time_ms += 1;
        assert_eq!(cell.apply(key("k"), increment("/n", 1)), first);
        assert_eq!((cell.state.key_count(), cell.state.session_nonce_count()), (1, 0));
        assert_ne!(cell.apply(key("k"), open_session(12_000)), opened);
        assert_eq!(cell.state.session_count(), 2);
    }

    /// Guarantee S-6: who fills the table with keys, or with long answers, keeps nobody else out.
    #[test]
    fn each_caller_has_a_share() {
        let mut keys = Keys::of_callers();
        let [nobody, ann, bob] = ["", "ann", "bob"].map(|name| Principal::named(name).unwrap_or_default());
        let answer: Response = Ok(crate::results::reply::Reply::DONE);
        // As if nobody in particular had filled it.
        keys.owners.add(&nobody, MAX_KEYS_BYTES);
        assert!(matches!(keys.admit(b"key", &nobody, 0, Rules::of(2)), Err(Refusal::TooManyKeys { .. })));
        let mut admitted = 0_u64;
        while keys.admit(&admitted.to_le_bytes(), &ann, 0, Rules::of(2)).is_ok() {
            keys.keep_answer(admitted.to_le_bytes().into(), ann.clone(), 0, answer.clone());
            admitted += 1;
        }
        assert_eq!(admitted, 256);
        assert_eq!(keys.admit(b"key", &bob, 0, Rules::of(2)), Ok(None));
    }

    /// Whose a key is goes with the snapshot, and its room is free again when it expires.
    #[test]
    fn owners_are_kept() {
        let mut cell = Cell::newest();
        let ann = Principal::named("ann").unwrap();
        let by_ann = Identity::sessionless(ann.clone(), Some(b"k".to_vec()));
        cell.apply(by_ann, increment("/n", 1)).unwrap();
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        cell.state = crate::state::State::read_snapshot(&mut &bytes[..]).unwrap();
        assert_eq!(cell.state.keys.owners.of(&ann), 256);
        cell.moment.time_ms += KEY_RETENTION_MS;
        cell.run(increment("/n", 1)).unwrap();
        assert_eq!(cell.state.keys.owners.all(), 0);
    }
}
