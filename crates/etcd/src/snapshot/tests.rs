//! Snapshots that are written here, that etcd has written, and that are damaged.

use std::io::Cursor;

use bramah_machine::keyspace::{
    Call, Effects, Grant, ImportStep, KeyRange, Keyspace, Operation, Origin, Record, Role, SINCE_VERSION,
    Totals, User, Version,
};
use bramah_machine::{Batch, Command, Identity, RaiseVersion, Request, State};
use bytes::Bytes;
use prost::Message;

use super::bolt_writer::{Entry, Pages};
use super::pages::{self, BRANCH, FREE_LIST, HEADER_BYTES, META, META_BYTES, Meta};
use super::*;
use crate::hash_kv;
use crate::key_value::stored;

/// From `etcdctl snapshot save`; see the test that reads it.
const OF_ETCD: &[u8] = include_bytes!("../../__fuzz__/snapshot/corpus/of-etcd-3.7");

const SMALL_PAGE: u32 = 512;

type Contents = (Vec<Record>, Totals);

fn read(file: &[u8]) -> Result<Contents, Error> {
    let mut reader = Reader::open(Cursor::new(file))?;
    Ok((reader.by_ref().collect::<Result<_, _>>()?, reader.totals()))
}

fn write(keyspace: &Keyspace, page_size: u32) -> Vec<u8> {
    let (writer, mut file) = (Writer::with_page_size(keyspace, page_size), Vec::new());
    writer.write_to(&mut file).unwrap();
    assert_eq!(file.len() as u64, writer.database_bytes() + 32);
    file
}

/// `None` if a cell refuses these contents.
fn import((records, totals): Contents) -> Option<Keyspace> {
    let steps = [ImportStep::Begin, ImportStep::Add(records), ImportStep::Finish(totals)];
    let calls = steps.into_iter().zip(1..).map(|(step, number)| {
        let origin = Origin { sender: 1, number, settled: 0 };
        Command::Keyspace(Box::new(Call { origin, token: None, operation: Operation::Import(1, step) }))
    });
    let commands = [Command::RaiseVersion(RaiseVersion { to: SINCE_VERSION })].into_iter().chain(calls);
    let requests = commands.map(|command| Request { identity: Identity::Anonymous, command }).collect();
    let (mut state, mut effects) = (State::new(), Effects { sender: Some(1), ..Effects::default() });
    state.apply_with_effects(Batch { time_ms: 1, requests }, 1, &mut Vec::new(), &mut effects);
    assert_eq!(effects.replies.len(), 3);
    effects.replies.iter().all(|(_, reply)| reply.is_ok()).then(|| state.keyspace().clone())
}

fn put(key: &str, revision: i64, value_bytes: usize) -> Version {
    let (key, value) = (Bytes::from(key.to_owned()), vec![revision as u8; value_bytes].into());
    Version { key, value, revision, created: revision, puts: 1, ..Version::default() }
}

/// Something of everything, with this many further keys.
fn contents(keys: i64) -> Contents {
    let deletion = Version { key: "a".into(), revision: 3, ..Version::default() };
    let first = [put("a", 2, 1), deletion, Version { index: 1, lease: -7, ..put("b", 3, 0) }];
    let further =
        (0..keys).map(|key| put(&format!("key {key}"), 4 + key, [0, 100, 440, 9_000][key as usize % 4]));
    let grant = Grant { range: KeyRange::prefix("a".into()), read: false, write: true };
    let root = User { password: Some("hash".into()), roles: vec!["root".into()], password_revision: 0 };
    let others = [
        Record::Lease { id: 7, ttl: 60 },
        Record::Lease { id: -7, ttl: 2 },
        Record::User("by certificate".into(), User::default()),
        Record::User("root".into(), root),
        Record::Role("writer".into(), Role { grants: vec![grant] }),
    ];
    let records = first.into_iter().chain(further).map(Record::Version).chain(others).collect();
    (records, Totals { revision: 3 + keys, compacted: 2, auth_is_enabled: true, auth_revision: 9 })
}

/// A database without a SHA-256, whose root is the page that `fill` returns.
fn database(fill: impl FnOnce(&mut Pages<&mut Vec<u8>>) -> u64) -> Vec<u8> {
    let (mut file, mut rest) = (Vec::new(), Vec::new());
    let mut pages = Pages::new(&mut rest, SMALL_PAGE, 3);
    let meta = Meta { page_size: SMALL_PAGE, root: fill(&mut pages), pages: pages.next_id(), transaction: 0 };
    let mut pages = Pages::new(&mut file, SMALL_PAGE, 0);
    for (kind, contents) in [(META, meta.encode()), (META, meta.encode()), (FREE_LIST, Vec::new())] {
        pages.page(kind, 0, &contents).unwrap();
    }
    [file, rest].concat()
}

fn with_buckets(keys: Vec<Entry>, meta: &[(&[u8], &[u8])]) -> Vec<u8> {
    database(|pages| {
        let meta = meta.iter().map(|(key, value)| (key.to_vec(), value.to_vec()));
        let (keys, meta) = (pages.bucket(keys).unwrap(), pages.bucket(meta).unwrap());
        pages.buckets(vec![(schema::KEYS.into(), keys), (schema::META.into(), meta)]).unwrap()
    })
}

#[track_caller]
fn assert_refused(file: &[u8], why: &str) {
    let error = read(file).expect_err(why).to_string();
    assert!(error.contains(why), "{error}");
}

#[test]
fn what_is_written_is_read_again() {
    // On small pages, the largest tree has four levels.
    for (keys, page_size) in (0..40).chain([1_500]).map(|keys| (keys, SMALL_PAGE)).chain([(500, 4_096)]) {
        let file = write(&import(contents(keys)).unwrap(), page_size);
        assert!(read(&file).unwrap() == contents(keys), "{keys} keys");
    }
    let empty = Keyspace::default();
    assert_eq!(read(&write(&empty, 4_096)).unwrap(), (Vec::new(), empty.totals()));
}

/// etcd 3.7.4 has put `a` three times, compacted at the second, put `b` with a lease, and deleted `a`. The hash is the
/// one that it reported.
#[test]
fn a_snapshot_of_etcd_gives_the_same_history() {
    for file in [OF_ETCD, &OF_ETCD[..OF_ETCD.len() - 32]] {
        assert_eq!(Reader::open(Cursor::new(file)).unwrap().has_checksum(), file == OF_ETCD);
        let keyspace = import(read(file).unwrap()).unwrap();
        let (store, auth) = (keyspace.store(), keyspace.auth());
        assert_eq!((store.revision(), store.compacted(), hash_kv(store, 6)), (6, 3, 2_576_335_813));
        assert_eq!(keyspace.leases().get(store.get(b"b").unwrap().lease).unwrap().ttl, 3_600);
        assert!(auth.is_enabled() && auth.user("root").unwrap().password.is_some());
        let grant = Grant { range: KeyRange::prefix("a".into()), read: true, write: false };
        assert_eq!(auth.role("reader").unwrap().grants, [grant]);
    }
}

#[test]
fn a_compaction_holds_although_it_has_not_finished() {
    let keys = [2, 3, 4].map(|revision| stored(&put("a", revision, 1))).to_vec();
    let [finished, scheduled] = [2, 5].map(schema::encode_revision);
    let meta = [(schema::FINISHED_COMPACTION, &finished[..]), (schema::SCHEDULED_COMPACTION, &scheduled[..])];
    let keyspace = import(read(&with_buckets(keys, &meta)).unwrap()).unwrap();
    assert_eq!((keyspace.store().revision(), keyspace.store().compacted()), (5, 5));
    assert_eq!(Vec::from_iter(keyspace.records()), [Record::Version(put("a", 4, 1))]);
}

#[test]
fn a_bumped_revision_is_kept() {
    let file = with_buckets(vec![stored(&put("a", 2, 1)), (schema::encode_revision(1_002), Vec::new())], &[]);
    let mut reader = Reader::open(Cursor::new(file)).unwrap();
    assert_eq!((reader.by_ref().flatten().count(), reader.totals().revision), (1, 1_002));
    assert!(reader.was_bumped());
}

#[test]
fn a_torn_meta_gives_way_to_the_other_one() {
    for start in [0, 4_096] {
        let mut file = write(&import(contents(1)).unwrap(), 4_096);
        file.truncate(file.len() - 32);
        file[start + 30] ^= 1;
        assert_eq!(read(&file).unwrap(), contents(1));
    }
}

#[test]
fn damage_is_named() {
    let file = write(&import(contents(9)).unwrap(), SMALL_PAGE);
    assert_refused(&[], "not an etcd snapshot");
    assert_refused(&[7; 4_096 + 32], "not an etcd snapshot");
    assert_refused(&file[..3_000], "incomplete: it has 3000 of");
    assert_refused(&file[..file.len() - 1], "complete SHA-256");
    let mut flipped = file.clone();
    flipped[2_000] ^= 1;
    assert_refused(&flipped, "SHA-256 is wrong");
    assert_refused(&database(|pages| pages.buckets(Vec::new()).unwrap()), "not an etcd snapshot");
    assert_refused(&with_buckets(Vec::new(), &[(schema::VERSION_KEY, b"3.8.0")]), "version \"3.8.0\"");
    assert_refused(&with_buckets([3, 2].map(|at| stored(&put("a", at, 1))).to_vec(), &[]), "out of order");
    assert_refused(&with_buckets(vec![(vec![1], vec![1])], &[]), "revision is malformed");
    assert_refused(&with_buckets(vec![(schema::encode_revision(2), vec![0xff])], &[]), "cannot be decoded");
}

#[test]
fn hostile_trees_end() {
    let branch = |pages: &mut Pages<&mut Vec<u8>>, children: &[u64]| {
        let elements: Vec<u8> =
            children.iter().flat_map(|child| [0, *child]).flat_map(u64::to_le_bytes).collect();
        pages.page(BRANCH, children.len() as u16, &elements).unwrap()
    };
    assert_refused(&database(|pages| branch(pages, &[3])), "used twice");
    assert_refused(&database(|pages| branch(pages, &[u64::MAX])), "does not exist");
    assert_refused(&database(|pages| pages.page(BRANCH, u16::MAX, &[]).unwrap()), "exceed its size");
    // Each level doubles the ways to one empty leaf.
    for (height, width, why) in [(60, 2, "used twice"), (100, 1, "too deep")] {
        let file = database(|pages| {
            let leaf = pages.buckets(Vec::new()).unwrap();
            (0..height).fold(leaf, |child, _| branch(pages, &vec![child; width]))
        });
        assert_refused(&file, why);
    }
}

#[test]
fn every_batch_fits_into_a_request() {
    let sizes = [0; 5_000].into_iter().chain([200_000, 200_000, (1536 << 10) - 32, 1]);
    let records: Vec<_> = sizes.map(|bytes| Record::Version(put("a", 2, bytes))).collect();
    let batches: Vec<_> = Batches::of(records.iter().cloned().map(Ok)).map(Result::unwrap).collect();
    assert_eq!(Vec::from_iter(batches.iter().map(Vec::len)), [2_000, 2_000, 1_001, 1, 1, 1]);
    assert!(batches.concat() == records);
    for batch in batches {
        assert!(import_request(u64::MAX, &ImportStep::Add(batch)).encoded_len() <= 1536 << 10);
    }
    let large = Record::Version(put("large\n", 2, 1536 << 10));
    let error = Batches::of([Ok(large)].into_iter()).next().unwrap().unwrap_err().to_string();
    assert!(error.starts_with(r#"the key "large\n" at revision 2 has"#), "{error}");
}

#[test]
fn fuzz_snapshot() {
    bramah_fuzz::fuzz!("snapshot", |bytes| {
        // Without its SHA-256, and with the right checksum of the first meta, damage gets past the first checks.
        let mut repaired = bytes[..bytes.len() / 512 * 512].to_vec();
        if let Some(meta) = repaired.get_mut(HEADER_BYTES..HEADER_BYTES + META_BYTES) {
            let (fields, sum) = meta.split_at_mut(META_BYTES - 8);
            sum.copy_from_slice(&pages::checksum(fields).to_le_bytes());
        }
        for file in [bytes, &repaired] {
            // A permission of two bytes takes 72 in memory, twice, in lists that grow by doubling.
            let contents = bramah_fuzz::within_bytes(4_096 + 160 * file.len(), || read(file));
            if let Some(keyspace) = contents.ok().and_then(import) {
                let file = write(&keyspace, SMALL_PAGE);
                assert!(write(&import(read(&file).unwrap()).unwrap(), SMALL_PAGE) == file);
            }
        }
    });
}
