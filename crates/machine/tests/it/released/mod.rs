//! What released programs did with entries is done again, byte for byte: while a cell is updated one replica after the
//! other, old and new programs apply the same entries, and are compared by the digests of their states.
//!
//! `tests/released/version-N` holds entries, and what came of them where a program first knew version N of the rules.
//! Such a file is never written anew. For another version, add its number to `RELEASED` and run the test: it writes the
//! file. `version-N-additions` is such a file for what a version encodes as older commands, or with a tag.

mod consul;
mod history;
mod limits;
mod version_5;
mod version_6;
mod version_7;
mod version_8;

use std::collections::BTreeSet;

use bramah_machine::internal::consul::News;
use bramah_machine::internal::{Changes, Response, decode_responses, encode_responses, released};
use bramah_machine::keyspace::Effects;
use bramah_machine::{
    Batch, Change, LogEntry, NEWEST_VERSION, OLDEST_VERSION, Outcome, Path, Request, State,
};
use history::History;
use twox_hash::XxHash3_64;

use crate::snapshot::snapshot_of;

/// The versions of which a program was released.
const RELEASED: [u32; 6] = [1, 4, 5, 6, 7, 8];

type Tell = fn() -> History;

/// The files with what a version added, and the history that each was recorded from.
const ADDITIONS: [(&str, Tell); 5] = [
    ("version-5-additions", version_5::told),
    ("version-6-additions", version_6::told),
    ("version-7-additions", version_7::told),
    ("version-7-consul", consul::told),
    ("version-8-additions", version_8::told),
];

/// The replica that gets the replies of the keyspace and of Consul's table.
const SENDER: u64 = 1;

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
    /// Before version 7, all responses are plain, and are encoded as outcomes were.
    responses: Vec<Response>,
    /// XXH3-64 of the events as text. For a batch with the time of day, it also covers what happened in the keyspace
    /// and in Consul's table.
    events: u64,
    /// That of the state.
    digest: u64,
}

impl Entry {
    fn apply(state: &mut State, term: u64, batch: Vec<u8>) -> Entry {
        let effects = Effects { sender: Some(SENDER), ..Effects::default() };
        let news = News { sender: Some(SENDER), ..News::default() };
        let entry = LogEntry::decode(&batch).unwrap();
        let mut changes = Changes { events: Vec::new(), effects, news };
        let responses = bramah_machine::internal::apply(state, entry, term, &mut changes);
        let Changes { events: told, effects, news } = changes;
        let told: Vec<_> = told
            .iter()
            .map(|it| Event { revision: it.revision, path: &it.path, change: &it.change })
            .collect();
        let mut text = format!("{told:?}");
        if Batch::wall_time_ms(&batch).is_some() {
            let replies =
                effects.replies.iter().map(|(number, it)| (number, it.as_ref().map(|it| it.revision)));
            let keys = effects.events.iter().map(|it| (&it.version.key, it.version.revision));
            text += &format!("{:?}{:?}", Vec::from_iter(replies), Vec::from_iter(keys));
            text += &consul::text_of(&news);
        }
        Entry { term, batch, responses, events: XxHash3_64::oneshot(text.as_bytes()), digest: state.digest() }
    }

    fn outcomes(&self) -> Vec<Outcome> {
        self.responses.iter().cloned().map(released).collect()
    }

    fn results(&self) -> (&[Response], u64, u64) {
        (&self.responses, self.events, self.digest)
    }

    fn write(&self, file: &mut Vec<u8>) {
        for number in [self.term, self.events, self.digest] {
            file.extend_from_slice(&number.to_le_bytes());
        }
        write_part(&self.batch, file);
        write_part(&encode_responses(&self.responses).unwrap(), file);
    }

    fn read(file: &mut &[u8]) -> Entry {
        let [term, events, digest] = [(); 3].map(|()| u64::from_le_bytes(take(file)));
        let batch = read_part(file).to_vec();
        let responses = decode_responses(read_part(file)).unwrap();
        Entry { term, batch, responses, events, digest }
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
fn recorded(name: &str, tell: impl FnOnce() -> History) -> (Vec<Entry>, Vec<u8>) {
    let name = format!("{}/tests/released/{name}", env!("CARGO_MANIFEST_DIR"));
    let Ok(file) = std::fs::read(&name) else {
        let history = tell();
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
        replay(&format!("version-{version}"), || History::told(version), 50);
    }
}

/// Guarantee G-10, for tagged commands, and for the commands, answers and refusals that are encoded as others.
#[test]
fn does_what_released_versions_added() {
    for (name, tell) in ADDITIONS {
        for snapshot_every in [usize::MAX, 1] {
            replay(name, tell, snapshot_every);
        }
    }
}

/// A released replica must understand what a new leader proposes.
#[test]
fn encodes_what_released_versions_added_as_they_did() {
    for (name, tell) in ADDITIONS {
        let (told, (recorded, _)) = (tell().entries, recorded(name, tell));
        assert_eq!(told.len(), recorded.len(), "{name}");
        for (index, (told, recorded)) in told.iter().zip(&recorded).enumerate() {
            assert!(told.batch == recorded.batch, "{name}, entry {index}: {:#?}", requests_of(told));
        }
    }
}

fn replay(name: &str, tell: impl FnOnce() -> History, snapshot_every: usize) {
    let (entries, snapshot) = recorded(name, tell);
    let mut state = State::new();
    for (index, expected) in entries.iter().enumerate() {
        let found = Entry::apply(&mut state, expected.term, expected.batch.clone());
        assert_eq!(
            found.results(),
            expected.results(),
            "{name}, entry {index}: {:#?}",
            requests_of(expected)
        );
        if (index + 1) % snapshot_every == 0 {
            state = State::read_snapshot(&mut &snapshot_of(&state)[..]).unwrap();
        }
    }
    assert!(snapshot_of(&state) == snapshot, "{name}: another snapshot");
    assert_eq!(State::read_snapshot(&mut &snapshot[..]).unwrap().digest(), state.digest());
}

fn requests_of(entry: &Entry) -> Vec<Request> {
    LogEntry::decode(&entry.batch).unwrap().batch.requests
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
    let requests = entries.iter().flat_map(requests_of);
    let commands: BTreeSet<String> = requests.map(|request| kind(format!("{:?}", request.command))).collect();
    let outcomes = || entries.iter().flat_map(Entry::outcomes);
    let answers: BTreeSet<String> =
        outcomes().filter_map(Result::ok).map(|it| kind(format!("{it:?}"))).collect();
    let refusals: BTreeSet<String> =
        outcomes().filter_map(Result::err).map(|it| kind(format!("{it:?}"))).collect();
    assert_eq!(
        (commands.len(), answers.len(), refusals.len()),
        (23, 12, 24),
        "{commands:?} {answers:?} {refusals:?}"
    );
}
