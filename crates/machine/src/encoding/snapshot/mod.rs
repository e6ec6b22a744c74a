//! The state as bytes, as a snapshot file contains it and a digest covers it (docs/formats.md).
//!
//! ```text
//! magic    8 bytes  "bramahST"
//! version  u32 LE   2, or 3 if newer rules hold than those of version 1
//! record            which rules hold, and how many lock-delays of deleted nodes there are; not in version 2
//! record            the counts
//! records           nodes, in the order of their paths
//! records           quotas, in the order of their paths
//! records           sessions, in the order of their names
//! records           handles, in the order of sessions and names
//! records           locks, in the order of their nodes' instances
//! records           who holds them, in the order of instances, sessions and handles
//! records           who waits for them, in the order of instances and places
//! records           answers kept for sessions, in the order of sessions and numbers
//! records           idempotency keys, in the order in which they expire
//! records           keys of sessions' openings, in the order in which they expire
//! records           lock-delays of deleted nodes, in the order of their names; not in version 2
//! records           the keyspace, from version 3 of the rules on: see `keyspace.rs`
//! records           the subtrees that sessions may cache, from version 4 on: see `declarations.rs`
//! records           the history and the capacity, from version 5 on: see `past.rs`
//! records           revoked sessions and lapses of leases, from version 6 on: see `lapses.rs`
//! records           the former holders of locks, from version 6 on: see `former_holders.rs`
//! records           all that later versions add, from version 7 on: see `additions.rs`
//! records           Consul's table, if it is open: see `consul.rs`
//! digest   u64 LE   XXH3-64 of all bytes before
//! ```
//!
//! A record consists of its length (u32 LE) and that many bytes of postcard. Each state has exactly one
//! encoding, so replicas with equal digests have equal states.

mod records;
mod outdated;
mod keyspace;
mod declarations;
mod past;
mod lapses;
mod former_holders;
mod additions;
mod consul;
mod tables;
mod summary;

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::outdated::Outdated;
use self::records::{MAX_RECORD_BYTES, RecordReader, RecordWriter, check};
use self::tables::{
    read_answers, read_handles, read_keys, read_locks, read_orphaned_delays, read_sessions, read_tree,
};
use crate::keyspace::{Keyspace, SINCE_VERSION};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::planted::{self, Bug};
use crate::results::response::{Response, Stored};
use crate::rules::{
    CACHING_VERSION, EMBARGO_VERSION, HISTORY_VERSION, LAPSE_VERSION, NEWEST_VERSION, OLDEST_VERSION, Rules,
};
use crate::sessions::declarations::Declarations;
use crate::sessions::idempotency::Keys;
use crate::sessions::session::{SECRET_BYTES, Session};
use crate::state::State;

const MAGIC: [u8; 8] = *b"bramahST";
const VERSION: u32 = 3;
/// The version of states with the oldest rules. Replicas of the first release read it, and compare digests of
/// it.
const FIRST_VERSION: u32 = 2;

/// Why a snapshot cannot be read.
#[derive(Debug, Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SnapshotError {
    /// They could not be read, or end too early.
    #[error("the snapshot cannot be read: {0}; use another copy")]
    Io(#[from] io::Error),
    /// They do not begin like a snapshot.
    #[error("this is not a snapshot of a cell's state; check the file name")]
    NotASnapshot,
    /// This binary does not know the version.
    #[error(
        "the snapshot has format version {found}, but this binary reads versions {FIRST_VERSION} to {VERSION}; run the newer binary"
    )]
    UnknownVersion {
        /// The version found.
        found: u32,
    },
    /// A record is wrong.
    #[error("the snapshot is damaged: {what} {index} {why}; use another copy")]
    BadRecord {
        /// The kind of record.
        what: &'static str,
        /// The index of the record among those of its kind, from 0.
        index: u64,
        /// What is wrong.
        why: String,
    },
    /// The bytes were changed.
    #[error(
        "the snapshot is damaged: its digest is {found:016x} and should be {expected:016x}; use another copy"
    )]
    BadDigest {
        /// The digest of the bytes.
        found: u64,
        /// The digest in the snapshot.
        expected: u64,
    },
    /// The records contradict each other.
    #[error("the state in the snapshot is inconsistent: {broken}; use another copy")]
    Impossible {
        /// The violated invariant.
        broken: String,
    },
    /// The state uses rules that this binary does not know.
    #[error(
        "the snapshot uses cell version {found}, but this binary supports only versions up to {NEWEST_VERSION}; run the newer binary"
    )]
    UnknownRules {
        /// The version found.
        found: u32,
    },
}

#[derive(Serialize, Deserialize)]
struct Counts {
    revision: u64,
    instances: u64,
    sessions_opened: u64,
    time_ms: u64,
    highest_term: u64,
    nodes: u64,
    sessions: u64,
    answers: u64,
    keys: u64,
    nonces: u64,
    quotas: u64,
    handles_opened: u64,
    handles: u64,
    locks: u64,
    holders: u64,
    waiters: u64,
    tickets: u64,
}

/// The data that only snapshots with newer rules have, apart from the owners of keys.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct RulesRecord {
    version: u32,
    orphaned_delays: u64,
}

#[derive(Serialize, Deserialize)]
struct LockRecord<'a> {
    instance: u64,
    path: std::borrow::Cow<'a, Path>,
    shared: bool,
    free_at_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct SessionRecord<'a> {
    id: SessionId,
    lease_ms: u32,
    client: std::borrow::Cow<'a, str>,
    secret: [u8; SECRET_BYTES],
    opened_ms: u64,
    confirmed: u64,
    principal: std::borrow::Cow<'a, Principal>,
}

#[derive(Serialize)]
struct KeyRecord<'a> {
    expires_ms: u64,
    key: &'a [u8],
    outcome: Stored<&'a Response>,
}

#[derive(Deserialize)]
struct ReadKeyRecord {
    expires_ms: u64,
    key: Vec<u8>,
    outcome: Stored<Response>,
}

/// The limit of the records before the keyspace. A piece of a mirror's step may be larger than a file.
fn longest_record(version: u32) -> usize {
    MAX_RECORD_BYTES + if version >= LAPSE_VERSION { crate::mirror::MAX_PIECE_BYTES } else { 0 }
}

impl State {
    /// Writes the whole state, record by record; use a buffered writer. It is an error if
    /// [`State::read_snapshot`] would refuse a record because of its length.
    pub fn write_snapshot(&self, output: &mut impl Write) -> io::Result<()> {
        self.write_digested(output, MAX_RECORD_BYTES).map(|_| ())
    }

    /// XXH3-64 of the whole state. This reads all of it: call it on a clone of the state, not on the thread
    /// that applies entries.
    pub fn digest(&self) -> u64 {
        self.digest_through(&mut io::sink()).expect("a sink accepts all bytes")
    }

    /// The same, and passes the digested bytes to a writer, which can slow the work down or end it.
    #[doc(hidden)]
    pub fn digest_through(&self, output: &mut impl Write) -> io::Result<u64> {
        self.write_digested(output, usize::MAX)
    }

    fn write_digested(&self, output: &mut impl Write, longest: usize) -> io::Result<u64> {
        let mut records = RecordWriter::to(output, longest);
        records.raw(&MAGIC)?;
        if self.version() == OLDEST_VERSION {
            records.raw(&FIRST_VERSION.to_le_bytes())?;
        } else {
            records.raw(&VERSION.to_le_bytes())?;
            records.record(&self.rules_record())?;
        }
        records.record(&self.counts())?;
        records.allow(longest_record(self.version()));
        for (path, node) in &self.tree.nodes {
            records.record(&(path, &**node))?;
        }
        for (path, (quota, _)) in &self.tree.quotas.table {
            records.record(&(path, quota))?;
        }
        for (&id, session) in &self.sessions.sessions {
            records.record(&session_record(id, session))?;
        }
        for (who, handle) in &self.handles.table {
            records.record(&(who, &**handle))?;
        }
        self.write_locks(&mut records)?;
        for (session, number, outcome) in self.sessions.answers.iter() {
            records.record(&(session, number, Stored(outcome)))?;
        }
        self.write_keys(&mut records, &self.keys)?;
        self.write_keys(&mut records, &self.nonces)?;
        for delay in &self.locks.orphaned_delays.by_path {
            records.record(&delay)?;
        }
        if self.version() >= SINCE_VERSION {
            keyspace::write(&self.keyspace, &mut records)?;
        }
        if self.version() >= CACHING_VERSION {
            declarations::write(&self.declarations, &mut records)?;
        }
        if self.version() >= HISTORY_VERSION {
            past::write(self, &mut records)?;
        }
        if self.version() >= LAPSE_VERSION {
            lapses::write(&self.sessions, &mut records)?;
            former_holders::write(&self.locks.former_holders, &mut records)?;
        }
        if self.version() >= EMBARGO_VERSION {
            additions::write(self, &mut records)?;
        }
        self.consul.iter().try_for_each(|table| consul::write(table, &mut records))?;
        records.finish()
    }

    fn rules_record(&self) -> RulesRecord {
        RulesRecord {
            version: self.version(),
            orphaned_delays: self.locks.orphaned_delays.by_path.len() as u64,
        }
    }

    /// With their owners, if keys have owners.
    fn write_keys(&self, records: &mut RecordWriter<'_, impl Write>, keys: &Keys) -> io::Result<()> {
        for (_, key) in &keys.by_expiry {
            let Some(kept) = keys.kept.get(key) else { continue };
            let record = KeyRecord { expires_ms: kept.expires_ms, key, outcome: Stored(&kept.outcome) };
            match self.version() {
                OLDEST_VERSION => records.record(&record)?,
                _ => records.record(&(record, &kept.owner))?,
            }
        }
        Ok(())
    }

    fn write_locks(&self, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
        for (&instance, lock) in &self.locks.table {
            let path = std::borrow::Cow::Borrowed(&lock.path);
            records.record(&LockRecord {
                instance,
                path,
                shared: lock.shared,
                free_at_ms: lock.free_at_ms,
            })?;
        }
        for (instance, lock) in &self.locks.table {
            for (who, since_ms) in &lock.holders {
                records.record(&(instance, who, since_ms))?;
            }
        }
        for (instance, lock) in &self.locks.table {
            for (ticket, waiter) in &lock.waiters {
                records.record(&(instance, ticket, waiter))?;
            }
        }
        Ok(())
    }

    fn counts(&self) -> Counts {
        let locks = || self.locks.table.values();
        Counts {
            revision: self.tree.revisions.newest,
            instances: self.tree.instances,
            sessions_opened: self.sessions.opened,
            time_ms: self.time_ms,
            highest_term: self.highest_term,
            nodes: self.tree.nodes.len() as u64,
            sessions: self.sessions.sessions.len() as u64,
            answers: self.sessions.answers.len() as u64,
            keys: self.keys.kept.len() as u64,
            nonces: self.nonces.kept.len() as u64,
            quotas: self.tree.quotas.table.len() as u64,
            handles_opened: self.handles.opened,
            handles: self.handles.table.len() as u64,
            locks: self.locks.table.len() as u64,
            holders: locks().map(|lock| lock.holders.len() as u64).sum(),
            waiters: locks().map(|lock| lock.waiters.len() as u64).sum(),
            tickets: self.locks.tickets,
        }
    }

    /// Reads what [`State::write_snapshot`] wrote, and not a byte more; use a buffered reader.
    pub fn read_snapshot(input: &mut impl Read) -> Result<State, SnapshotError> {
        State::new().read_successor(input, u64::MAX, &mut drop)
    }

    /// Reads a snapshot of a later state of the same cell, which shares the memory of what has not changed. If the cell
    /// has compacted much of this state's history, `shrink` gets this state without it. The caller should then drop its
    /// own copy, so that the memory is free for the new history.
    ///
    /// Fails with [`io::ErrorKind::OutOfMemory`] before both states together take more than `most_bytes`.
    #[doc(hidden)]
    pub fn read_successor(
        self,
        mut input: &mut dyn Read,
        most_bytes: u64,
        shrink: &mut dyn FnMut(State),
    ) -> Result<State, SnapshotError> {
        let mut outdated = Outdated { state: self, shrink, added_bytes: 0, most_bytes };
        let mut records = RecordReader::of(&mut input);
        let rules = read_start(&mut records)?;
        let counts: Counts = records.record("the counts", 0)?;
        records.allow(longest_record(rules.version));
        let mut tree = read_tree(&mut records, &counts, &mut outdated)?;
        let mut sessions = read_sessions(&mut records, &counts)?;
        let handles = read_handles(&mut records, &counts, &tree, &mut sessions)?;
        let mut locks = read_locks(&mut records, &counts, &tree)?;
        read_answers(&mut records, &counts, &mut sessions)?;
        if planted::is(Bug::DedupLostInSnapshot) {
            sessions.forget_all_answers();
        }
        let owned = rules.version > OLDEST_VERSION;
        let keys = read_keys(&mut records, "idempotency key", (counts.keys, owned), Keys::of_callers())?;
        let nonces = read_keys(&mut records, "session nonce", (counts.nonces, owned), Keys::of_openings())?;
        read_orphaned_delays(&mut records, rules.orphaned_delays, &mut locks)?;
        let keyspace = if rules.version >= SINCE_VERSION {
            keyspace::read(&mut records, &mut outdated)?
        } else {
            Keyspace::default()
        };
        tree.quotas.keyspace_bytes = keyspace.bytes();
        tree.quotas.keyspace_keys = keyspace.store().key_count();
        let declarations = match rules.version {
            CACHING_VERSION.. => declarations::read(&mut records)?,
            _ => Declarations::default(),
        };
        let (history, timelines, spares) = match rules.version {
            HISTORY_VERSION.. => past::read(&mut records, rules.version, &mut tree)?,
            _ => Default::default(),
        };
        if rules.version >= LAPSE_VERSION {
            lapses::read(&mut records, &mut sessions)?;
            locks.former_holders = former_holders::read(&mut records)?;
        }
        let additions = additions::read(&mut records, rules.version)?;
        let has_table = additions.contains(&additions::Addition::Consul);
        let table = has_table.then(|| consul::read(&mut records, &mut outdated)).transpose()?;
        records.check_digest()?;
        let Counts { time_ms, highest_term, .. } = counts;
        let mut state = State {
            tree,
            sessions,
            handles,
            locks,
            keys,
            nonces,
            keyspace,
            declarations,
            time_ms,
            highest_term,
            rules: Rules::of(rules.version),
            history,
            timelines,
            spares: spares.into(),
            work_left: 0,
            compares_left: 0,
            // The rest is derived from internal files.
            ..State::new()
        };
        table.into_iter().for_each(|table| state.set_consul(table.into()));
        state.follow_root_generation();
        state.load_internal_files().map_err(|broken| SnapshotError::Impossible { broken })?;
        additions::restore(&mut state, additions).map_err(|broken| SnapshotError::Impossible { broken })?;
        if planted::is(Bug::WaitersLostInSnapshot) {
            state.forget_all_waiters();
        }
        state.check_invariants().map_err(|broken| SnapshotError::Impossible { broken })?;
        Ok(state)
    }
}

fn session_record(id: SessionId, session: &Session) -> SessionRecord<'_> {
    SessionRecord {
        id,
        lease_ms: session.lease_ms,
        client: (&*session.client).into(),
        secret: session.secret,
        opened_ms: session.opened_ms,
        confirmed: session.confirmed,
        principal: std::borrow::Cow::Borrowed(&session.principal),
    }
}

fn read_start(records: &mut RecordReader<'_, impl Read>) -> Result<RulesRecord, SnapshotError> {
    if records.raw()? != MAGIC {
        return Err(SnapshotError::NotASnapshot);
    }
    match u32::from_le_bytes(records.raw()?) {
        FIRST_VERSION => Ok(RulesRecord { version: OLDEST_VERSION, orphaned_delays: 0 }),
        VERSION => read_rules(records),
        found => Err(SnapshotError::UnknownVersion { found }),
    }
}

/// The version of the rules comes first, because a newer program may write more after it.
fn read_rules(records: &mut RecordReader<'_, impl Read>) -> Result<RulesRecord, SnapshotError> {
    const WHAT: &str = "the rules";
    records.read(WHAT, 0)?;
    let found: u32 = records.decode_start(WHAT, 0)?;
    check(WHAT, 0, found > OLDEST_VERSION, || format!("have version {found}, which is never written"))?;
    if found > NEWEST_VERSION {
        return Err(SnapshotError::UnknownRules { found });
    }
    records.decode(WHAT, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, MAX_CONTENTS_BYTES, SetAcl};
    use crate::names::principal::AclNames;
    use crate::results::outcome::Refusal;
    use crate::testing::*;

    fn read_back(cell: &Cell) -> State {
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        State::read_snapshot(&mut bytes.as_slice()).unwrap()
    }

    /// A name as long as a request can carry is refused in few words, so the kept refusal can be read again.
    #[test]
    fn an_endless_acl_name_makes_no_endless_answer() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        for name in ["\u{1}".repeat(MAX_CONTENTS_BYTES), "x".repeat(256), "\u{10ffff}/".repeat(999)] {
            let names = AclNames { write: name.as_str().into(), ..AclNames::default() };
            let creation = crate::command::Creation { acl: Some(names.clone()), ..file() };
            let set = Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None });
            for command in [set, open_node("/f", Some(creation))] {
                let refusal = cell.by(session, command).unwrap_err();
                assert!(refusal.to_string().len() < 900, "{refusal}");
                assert_eq!(read_back(&cell).digest(), cell.state.digest());
            }
        }
        let longest = AclNames { write: "x".repeat(255).as_str().into(), ..AclNames::default() };
        cell.run(Command::SetAcl(SetAcl { path: Path::root(), names: longest, if_generation: None }))
            .unwrap();
        assert_eq!(read_back(&cell).digest(), cell.state.digest());
    }

    /// The longest text of a refusal, and the answer of the largest transaction, can be read again.
    #[test]
    fn the_largest_outcomes_are_read_back() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let longest = Path::parse(&format!("/{}", "x".repeat(255)).repeat(16)).unwrap();
        let refusal = Refusal::QuotaExceeded {
            path: longest.clone(),
            directory: longest,
            what: crate::results::outcome::QuotaKind::Bytes,
            would_be: u64::MAX,
            allowed: u64::MAX,
        };
        let refused = Err(Refusal::TxnRefused { part: u32::MAX, why: Box::new(refusal) });
        let answer = crate::results::outcome::Answer::Written {
            generation: u64::MAX,
            revision: u64::MAX,
            created: true,
        };
        let done = Ok(crate::results::outcome::Answer::Txn {
            held: true,
            answers: vec![answer; crate::limits::MAX_TXN_PARTS],
        });
        let invalid = Err(Refusal::invalid("ä".repeat(MAX_RECORD_BYTES)));
        for (number, outcome) in (1..).zip([refused, done, invalid]) {
            cell.state.sessions.keep_answer(session, number, plain(outcome));
        }
        assert_eq!(read_back(&cell).digest(), cell.state.digest());
    }

    /// What could not be read again is not written.
    #[test]
    fn a_record_that_can_t_be_read_is_not_written() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        let outcome = Err(Refusal::InvalidArgument { why: "x".repeat(MAX_RECORD_BYTES) });
        cell.state.sessions.keep_answer(session, 1, plain(outcome));
        assert!(cell.state.write_snapshot(&mut Vec::new()).is_err());
    }
}
