//! What released programs did with entries is done again, byte for byte: while a cell is updated one replica after the
//! other, old and new programs apply the same entries, and are compared by the digests of their states.
//!
//! `tests/released/version-N` holds entries, and what came of them where a program first knew version N of the rules.
//! Such a file is never written anew. For another version, add its number to `RELEASED` and run the test: it writes the
//! file.

mod history;
mod limits;

use std::collections::BTreeSet;

use bramah_machine::{
    Batch, Change, NEWEST_VERSION, OLDEST_VERSION, Outcome, Path, State, decode_outcomes, encode_outcomes,
};
use twox_hash::XxHash3_64;

use crate::snapshot::snapshot_of;
use history::History;

/// The versions of which a program was released.
const RELEASED: [u32; 2] = [1, 4];

/// What the first release told of an event: its `Debug` was recorded.
#[derive(Debug)]
#[allow(dead_code, reason = "only `Debug` reads it")]
struct Event<'a> {
    revision: u64,
    path: &'a Path,
    change: &'a Change,
}

/// A log entry, and what came of it.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    term: u64,
    batch: Vec<u8>,
    outcomes: Vec<Outcome>,
    /// XXH3-64 of the events as text.
    events: u64,
    /// That of the state.
    digest: u64,
}

impl Entry {
    fn apply(state: &mut State, term: u64, batch: Vec<u8>) -> Entry {
        let mut told = Vec::new();
        let outcomes = state.apply_batch(&batch, term, &mut told).unwrap();
        let told: Vec<_> = told
            .iter()
            .map(|it| Event { revision: it.revision, path: &it.path, change: &it.change })
            .collect();
        let events = XxHash3_64::oneshot(format!("{told:?}").as_bytes());
        Entry { term, batch, outcomes, events, digest: state.digest() }
    }

    fn write(&self, file: &mut Vec<u8>) {
        for number in [self.term, self.events, self.digest] {
            file.extend_from_slice(&number.to_le_bytes());
        }
        write_part(&self.batch, file);
        write_part(&encode_outcomes(&self.outcomes).unwrap(), file);
    }

    fn read(file: &mut &[u8]) -> Entry {
        let [term, events, digest] = [(); 3].map(|()| u64::from_le_bytes(take(file)));
        let batch = read_part(file).to_vec();
        let outcomes = decode_outcomes(read_part(file)).unwrap();
        Entry { term, batch, outcomes, events, digest }
    }
}

fn write_part(part: &[u8], file: &mut Vec<u8>) {
    file.extend_from_slice(&(part.len() as u32).to_le_bytes());
    file.extend_from_slice(part);
}

fn take<const LENGTH: usize>(file: &mut &[u8]) -> [u8; LENGTH] {
    let (taken, rest) = file.split_first_chunk().expect("the file was cut short");
    *file = rest;
    *taken
}

fn read_part<'a>(file: &mut &'a [u8]) -> &'a [u8] {
    let length = u32::from_le_bytes(take(file)) as usize;
    let (part, rest) = file.split_at(length);
    *file = rest;
    part
}

/// The entries, and the snapshot of the state after the last.
fn recorded(version: u32) -> (Vec<Entry>, Vec<u8>) {
    let name = format!("{}/tests/released/version-{version}", env!("CARGO_MANIFEST_DIR"));
    let Ok(file) = std::fs::read(&name) else {
        let history = History::told(version);
        let mut file = Vec::new();
        write_part(&snapshot_of(&history.state), &mut file);
        history.entries.iter().for_each(|entry| entry.write(&mut file));
        std::fs::write(&name, file).unwrap();
        panic!("{name} was missing and has been written: keep it if this program is what is released");
    };
    let mut rest = &file[..];
    let snapshot = read_part(&mut rest).to_vec();
    let mut entries = Vec::new();
    while !rest.is_empty() {
        entries.push(Entry::read(&mut rest));
    }
    (entries, snapshot)
}

/// Guarantee G-10: outcomes, events, digests and snapshots are what they were, entry by entry, also if the state comes out
/// of a snapshot on the way.
#[test]
fn does_what_released_programs_did() {
    for version in RELEASED {
        let (entries, snapshot) = recorded(version);
        let mut state = State::new();
        for (index, expected) in entries.iter().enumerate() {
            let requests = Batch::decode(&expected.batch).unwrap().requests;
            let found = Entry::apply(&mut state, expected.term, expected.batch.clone());
            assert_eq!(&found, expected, "version {version}, entry {index}: {requests:#?}");
            if index % 50 == 49 {
                state = State::read_snapshot(&mut &snapshot_of(&state)[..]).unwrap();
            }
        }
        assert!(snapshot_of(&state) == snapshot, "version {version}: another snapshot");
        assert_eq!(State::read_snapshot(&mut &snapshot[..]).unwrap().digest(), state.digest());
    }
}

/// The first word of what `Debug` shows.
fn kind(shown: String) -> String {
    shown.chars().take_while(|letter| letter.is_alphanumeric()).collect()
}

/// What is recorded meets every kind of command, answer and refusal, but those refusals that take a full table.
#[test]
fn a_history_has_everything_in_it() {
    for version in OLDEST_VERSION..=NEWEST_VERSION {
        has_everything(&History::told(version).entries);
    }
}

fn has_everything(entries: &[Entry]) {
    let requests = entries.iter().flat_map(|entry| Batch::decode(&entry.batch).unwrap().requests);
    let commands: BTreeSet<String> = requests.map(|request| kind(format!("{:?}", request.command))).collect();
    let outcomes = || entries.iter().flat_map(|entry| &entry.outcomes);
    let answers: BTreeSet<String> =
        outcomes().filter_map(|it| it.as_ref().ok()).map(|it| kind(format!("{it:?}"))).collect();
    let refusals: BTreeSet<String> =
        outcomes().filter_map(|it| it.as_ref().err()).map(|it| kind(format!("{it:?}"))).collect();
    assert_eq!(
        (commands.len(), answers.len(), refusals.len()),
        (23, 12, 24),
        "{commands:?} {answers:?} {refusals:?}"
    );
}
