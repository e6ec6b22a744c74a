//! The keyspace: small histories that are right, and the same with one thing wrong.

use bramah_checkers::check::keyspace::{
    Call, Change, Compaction, Message, Outcome, Records, Reply, Request, Revision, Step, Watch, WatchOptions,
    check,
};
use bramah_checkers::check::sessions;
use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::pb::{Event, KeyValue};

fn all() -> KeyRange {
    KeyRange { start: "a".into(), end: "z".into() }
}

fn put(key: &'static str, value: &'static str) -> Step {
    Step::Put { key: key.into(), value: Some(value.into()), lease: 0 }
}

fn kv(key: &'static str, value: &'static str, created: i64, modified: i64, version: i64) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: created,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

fn answered(revision: i64, found: Vec<Vec<KeyValue>>) -> Outcome {
    Outcome::Answered(Reply { revision, succeeded: true, found })
}

/// A call that takes from this time to five later.
fn call(invoked: u64, then: Vec<Step>, outcome: Outcome) -> Call {
    Call { invoked, returned: invoked + 5, request: Request { then, ..Request::default() }, outcome }
}

/// Adds the next revision. A change without a value is a deletion.
fn add_revision(records: &mut Records, changes: &[(&'static str, Option<&'static str>)], lease: i64) {
    let changes = changes
        .iter()
        .map(|(key, value)| Change { key: (*key).into(), put: value.map(|it| (it.into(), lease)) });
    let number = records.revisions.len() as i64 + 2;
    records.revisions.insert(number, Revision { seen: 1_000, changes: changes.collect() });
}

/// Revision 2 puts `a`, 3 puts `a` and `b`, and 4 deletes `a`. The calls for them begin at 10, 20 and 30.
fn story() -> Records {
    let calls = vec![
        call(10, vec![put("a", "1")], answered(2, vec![vec![]])),
        call(20, vec![put("a", "2"), put("b", "3")], answered(3, vec![vec![kv("a", "1", 2, 2, 1)], vec![]])),
        call(
            30,
            vec![Step::Delete(KeyRange::key("a".into()))],
            answered(4, vec![vec![kv("a", "2", 2, 3, 2)]]),
        ),
    ];
    let mut records = Records { calls, ..Records::default() };
    add_revision(&mut records, &[("a", Some("1"))], 0);
    add_revision(&mut records, &[("a", Some("2")), ("b", Some("3"))], 0);
    add_revision(&mut records, &[("a", None)], 0);
    records
}

fn with_call(mut records: Records, call: Call) -> Records {
    records.calls.push(call);
    records
}

fn compacted_at(revision: i64, mut records: Records) -> Records {
    records.compactions.push(Compaction { revision, invoked: 40, acknowledged: Some(45) });
    records
}

/// The events of the story.
fn events() -> [Event; 4] {
    let event = |r#type, kv, prev_kv| Event { r#type, kv: Some(kv), prev_kv };
    [
        event(0, kv("a", "1", 2, 2, 1), None),
        event(0, kv("a", "2", 2, 3, 2), Some(kv("a", "1", 2, 2, 1))),
        event(0, kv("b", "3", 3, 3, 1), None),
        event(1, kv("a", "", 0, 4, 0), Some(kv("a", "2", 2, 3, 2))),
    ]
}

/// A message with the events at these places.
fn told(places: &[usize]) -> Message {
    Message::Events(places.iter().map(|place| events()[*place].clone()).collect())
}

fn watched(start: i64, messages: Vec<Message>) -> Records {
    let options = WatchOptions { range: all(), start, with_previous: true, without_puts: false };
    let messages = messages.into_iter().map(|message| (100, message)).collect();
    Records { watches: vec![Watch { replica: "one".to_owned(), options, messages }], ..story() }
}

fn anomalies(records: &Records) -> Vec<String> {
    check(records).into_iter().flat_map(|report| report.anomalies).collect()
}

#[track_caller]
fn assert_clean(records: &Records) {
    assert_eq!(anomalies(records), [""; 0]);
}

#[track_caller]
fn assert_finds(records: &Records, text: &str) {
    let found = anomalies(records);
    assert!(found.first().is_some_and(|first| first.contains(text)), "{found:?}");
}

/// Guarantee V-1.
#[test]
fn a_read_may_be_old_only_while_the_write_is_under_way() {
    let read = |at| call(at, vec![Step::Read(all(), 0)], answered(2, vec![vec![kv("a", "1", 2, 2, 1)]]));
    assert_clean(&with_call(story(), read(22)));
    assert_finds(&with_call(story(), read(26)), "found revision 2 after an answer had shown 3");
    let mut serializable = read(26);
    serializable.request.serializable = true;
    assert_clean(&with_call(story(), serializable));
}

/// Guarantee V-1.
#[test]
fn a_read_shows_the_keys_of_its_revision() {
    let read =
        |past, found| with_call(story(), call(50, vec![Step::Read(all(), past)], answered(4, vec![found])));
    assert_clean(&read(0, vec![kv("b", "3", 3, 3, 1)]));
    assert_clean(&read(2, vec![kv("a", "1", 2, 2, 1)]));
    assert_finds(&read(3, vec![kv("b", "3", 3, 3, 1)]), "instead of");
    assert_finds(&read(0, vec![kv("b", "3", 3, 3, 2)]), "instead of");
    assert_finds(&read(5, vec![]), "impossible");
}

/// Guarantee V-1.
#[test]
fn a_transaction_follows_its_guard() {
    let guarded = |modified| {
        let mut records = story();
        records.calls[1].request.guard = Some(("a".into(), modified));
        records
    };
    assert_clean(&guarded(2));
    assert_finds(&guarded(0), "succeeded: false");
}

/// Guarantee V-1.
#[test]
fn no_read_sees_a_write_that_begins_later() {
    let mut records = with_call(
        story(),
        call(27, vec![Step::Read(all(), 0)], answered(4, vec![vec![kv("b", "3", 3, 3, 1)]])),
    );
    assert_clean(&records);
    records.calls[2].invoked = 33;
    assert_finds(&records, "the revision fell");
    records.calls[2].outcome = Outcome::Unknown;
    assert_finds(&records, "began when that revision existed already");
}

/// Guarantee V-1.
#[test]
fn an_acknowledged_write_has_a_revision_of_its_own() {
    let write =
        |revision| with_call(story(), call(31, vec![put("c", "4")], answered(revision, vec![vec![]])));
    assert_finds(&write(5), "is lost");
    assert_finds(&write(4), "and so was another call");
}

/// Guarantee V-2.
#[test]
fn a_write_is_done_at_most_once_and_a_refused_one_never() {
    let done = |times, outcome| {
        let mut records = with_call(story(), call(50, vec![put("c", "4")], outcome));
        (0..times).for_each(|_| add_revision(&mut records, &[("c", Some("4"))], 0));
        records
    };
    assert_clean(&done(0, Outcome::Unknown));
    assert_clean(&done(1, Outcome::Unknown));
    assert_finds(&done(2, Outcome::Unknown), "done twice");
    assert_finds(&done(2, answered(5, vec![vec![]])), "done twice");
    assert_finds(&done(1, Outcome::Refused), "certainly not done");
    assert_clean(&Records { doubted_until: 60, ..done(1, Outcome::Refused) });
    assert_finds(&Records { doubted_until: 60, ..done(2, Outcome::Refused) }, "done twice");
    assert_clean(&Records { copied_until: 60, ..done(2, Outcome::Unknown) });
    assert_finds(&Records { copied_until: 40, ..done(2, Outcome::Unknown) }, "done twice");
}

/// Guarantee V-2.
#[test]
fn only_the_end_of_a_lease_needs_no_call() {
    let then_deleted = |deleted| {
        let leased = |key: &'static str| Step::Put { key: key.into(), value: Some("4".into()), lease: 7 };
        let mut records = with_call(story(), call(50, vec![leased("c"), leased("d")], Outcome::Unknown));
        add_revision(&mut records, &[("c", Some("4")), ("d", Some("4"))], 7);
        add_revision(&mut records, deleted, 0);
        records
    };
    assert_clean(&then_deleted(&[("c", None), ("d", None)]));
    assert_finds(&then_deleted(&[("c", None)]), "made by no call");
    assert_finds(&then_deleted(&[("b", None)]), "made by no call");
}

/// Guarantee V-1.
#[test]
fn exactly_the_revisions_before_a_compaction_are_gone() {
    let read =
        |past, outcome| compacted_at(3, with_call(story(), call(50, vec![Step::Read(all(), past)], outcome)));
    assert_clean(&read(2, Outcome::Compacted));
    assert_clean(&read(5, Outcome::FutureRevision));
    assert_finds(&read(3, Outcome::Compacted), "without a reason");
    assert_finds(&read(4, Outcome::FutureRevision), "without a reason");
    assert_finds(&read(2, answered(4, vec![vec![kv("a", "1", 2, 2, 1)]])), "after the compaction at 3");
}

/// Guarantee V-3.
#[test]
fn a_watch_gets_each_event_once_in_order_and_in_whole_revisions() {
    assert_clean(&watched(1, vec![told(&[0]), told(&[1, 2, 3])]));
    assert_clean(&watched(4, vec![told(&[3])]));
    assert_finds(&watched(1, vec![told(&[0]), told(&[3])]), "missed");
    assert_finds(&watched(3, vec![told(&[1]), told(&[2])]), "missed");
    assert_finds(&watched(3, vec![told(&[2, 1])]), "instead of");
    assert_finds(&watched(4, vec![told(&[3, 3])]), "instead of None");
    assert_finds(&watched(4, vec![told(&[3]), told(&[3])]), "went back");
    assert_finds(&watched(4, vec![told(&[1, 2])]), "went back");
}

/// Guarantee V-3.
#[test]
fn a_watch_gets_only_what_it_asked_for() {
    let mut records = watched(1, vec![told(&[3])]);
    records.watches[0].options.without_puts = true;
    assert_clean(&records);
    records.watches[0].options.range = KeyRange::key("b".into());
    assert_finds(&records, "instead of None");
}

/// Guarantee V-3.
#[test]
fn only_a_compaction_takes_the_previous_version_from_an_event() {
    let records = watched(4, vec![Message::Events(vec![Event { prev_kv: None, ..events()[3].clone() }])]);
    assert_finds(&compacted_at(3, records.clone()), "instead of");
    assert_clean(&compacted_at(4, records));
}

/// Guarantee V-3.
#[test]
fn progress_is_never_ahead_of_events() {
    assert_clean(&watched(3, vec![told(&[1, 2]), Message::Progress(3), told(&[3]), Message::Progress(4)]));
    assert_finds(&watched(3, vec![told(&[1, 2]), Message::Progress(4), told(&[3])]), "ahead of");
    assert_finds(&watched(4, vec![told(&[3]), Message::Progress(3)]), "while it awaited 5");
    assert_finds(&watched(5, vec![Message::Progress(5)]), "while it awaited 5");
}

/// Guarantee V-3.
#[test]
fn a_watch_may_begin_at_the_compacted_revision() {
    assert_clean(&compacted_at(4, watched(3, vec![Message::Compacted(4)])));
    assert_finds(&watched(3, vec![Message::Compacted(4)]), "without need");
    assert_finds(&compacted_at(4, watched(4, vec![Message::Compacted(4)])), "without need");
    assert_finds(&compacted_at(4, watched(4, vec![Message::Progress(4)])), "ahead of");
}

/// Guarantee V-4.
#[test]
fn a_lease_lasts_from_its_last_renewal() {
    let ended = |at, drift_ppm| {
        let granted = |until| sessions::Event::Granted { until };
        let events = [(0, granted(2_000)), (1_000, granted(3_000)), (at, sessions::Event::Expired)];
        let records = events.map(|(at, event)| sessions::Record { session: 7, at, event });
        sessions::check_leases(&records, sessions::Rules { drift_ppm, bound: 5_000, observed_until: 10_000 })
    };
    assert!(ended(3_000, 0).is_clean() && ended(2_800, 100_000).is_clean());
    assert!(ended(2_999, 0).anomalies[0].starts_with("the keyspace's lease 7 expired"));
    assert!(!ended(2_799, 100_000).is_clean() && !ended(8_001, 0).is_clean());
}
