//! Tests of the audit log, on real files and on a disk that is full.

use std::path::Path as File;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_machine::{Path, Principal};
use serde_json::{Value, json};

use super::*;

const LIMIT: Duration = Duration::from_secs(60);

fn origin() -> Origin {
    Origin { cell: "west".to_owned(), replica: 2 }
}

fn record(call: u64, path: &str) -> Record {
    let sender = Sender {
        over_http: false,
        principal: Principal::named("ann").expect("a name"),
        address: Some(([10, 0, 0, 9], 4711).into()),
        session: Some(7),
    };
    let path = Some(Path::parse(path).expect("a name"));
    let change = Change { operation: "set_contents", path, ..Change::default() };
    Record { unix_ms: 250, sender: Arc::new(sender), call: Some(call), change, revision: Some(88) }
}

fn lines(file: &File) -> Vec<Value> {
    let text = std::fs::read_to_string(file).expect("the file exists");
    assert!(text.is_empty() || text.ends_with('\n'), "{text:?}");
    text.lines().map(|line| serde_json::from_str(line).expect("an object on each line")).collect()
}

fn open(path: &File, max_bytes: u64, keep: u32) -> AuditLog {
    let options = AuditOptions::File { path: path.to_owned(), max_bytes, keep };
    AuditLog::open(&options, origin()).expect("the file is opened")
}

#[test]
fn a_record_says_who_did_what() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let log = open(&file, 1 << 20, 1);
    let mut txn = record(13, "/a");
    txn.change = Change {
        operation: "txn",
        parts: vec![("delete", Path::parse("/b").expect("a name"))],
        ..Change::default()
    };
    log.write([record(12, "/config/\"a\""), txn]);
    log.flush(LIMIT);
    let lines = lines(&file);
    assert_eq!(
        lines[0],
        json!({
            "time": "1970-01-01T00:00:00.250Z", "cell": "west", "replica": 2, "principal": "ann",
            "address": "10.0.0.9:4711", "session": 7, "call": 12, "operation": "set_contents",
            "path": "/config/\"a\"", "revision": 88,
        })
    );
    assert_eq!(lines[1]["operations"], json!([{ "operation": "delete", "path": "/b" }]));
    assert_eq!(lines.len(), 2);
}

#[test]
fn no_line_gets_the_time_or_the_sender_of_the_one_before() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let log = open(&file, 1 << 20, 1);
    let later = Record { unix_ms: 251, ..record(2, "/a") };
    let anonymous = Record { sender: Arc::default(), ..later.clone() };
    log.write([record(1, "/a"), later, anonymous]);
    log.flush(LIMIT);
    let heads = Vec::from_iter(lines(&file).iter().map(|line| json!([line["time"], line["principal"]])));
    assert_eq!(
        json!(heads),
        json!([
            ["1970-01-01T00:00:00.250Z", "ann"],
            ["1970-01-01T00:00:00.251Z", "ann"],
            ["1970-01-01T00:00:00.251Z", null]
        ])
    );
}

#[test]
fn full_files_are_kept_in_a_limited_number() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let log = open(&file, 300, 2);
    for call in 1..=5 {
        // Each file has space for one record.
        log.write([record(call, "/a")]);
        log.flush(LIMIT);
    }
    let calls = |name: &str| -> Vec<Value> {
        lines(&folder.path().join(name)).into_iter().map(|line| line["call"].clone()).collect()
    };
    assert_eq!((calls("audit.log"), calls("audit.log.1")), (vec![json!(5)], vec![json!(4)]));
    assert_eq!(calls("audit.log.2"), [json!(3)]);
    assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 3);
}

#[test]
fn a_file_that_was_moved_away_is_begun_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let (file, moved) = (folder.path().join("audit.log"), folder.path().join("moved"));
    let log = open(&file, 1 << 20, 1);
    log.write([record(1, "/a")]);
    log.flush(LIMIT);
    std::fs::rename(&file, &moved).expect("it is moved");
    log.write([record(2, "/a")]);
    log.flush(LIMIT);
    assert_eq!((lines(&file).len(), lines(&moved).len()), (1, 1));
}

/// Another program that moves the file away may leave something in its place that the replica cannot open.
#[test]
fn an_error_names_the_file_and_what_to_do() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let mut log = RotatingFile::open(file.clone(), 1 << 20, 1).expect("a new file");
    std::fs::remove_file(&file).expect("removed");
    std::fs::create_dir(&file).expect("a folder in its place");
    let error = log.begin(1).expect_err("it is no file").to_string();
    assert!(error.contains("audit.log") && error.contains("give the replica's user write access"), "{error}");
}

#[test]
fn a_line_that_a_crash_cut_off_does_not_spoil_the_next_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    std::fs::write(&file, "{\"time\":").expect("a file");
    let log = open(&file, 1 << 20, 1);
    log.write([record(1, "/a")]);
    log.flush(LIMIT);
    let text = std::fs::read_to_string(&file).expect("a file");
    let last = text.lines().last().expect("a line");
    assert_eq!(serde_json::from_str::<Value>(last).expect("an object")["call"], 1);
}

/// A disk that is full until `has_space`, and takes a few bytes at a time.
struct FullDisk {
    has_space: Arc<AtomicBool>,
    written: Arc<Mutex<Vec<u8>>>,
}

impl Sink for FullDisk {
    fn begin(&mut self, _: usize) -> io::Result<()> {
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut written = self.written.lock();
        // The first bytes still fit.
        if written.len() >= 10 && !self.has_space.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let length = bytes.len().min(10);
        written.extend_from_slice(&bytes[..length]);
        Ok(length)
    }
}

/// Callers never wait for the disk. What fits into the queue is written once there is space, and the rest is
/// counted.
#[test]
fn a_full_disk_delays_nobody_and_the_log_says_what_is_missing() {
    let (has_space, written) = (Arc::new(AtomicBool::new(false)), Arc::default());
    let disk = FullDisk { has_space: Arc::clone(&has_space), written: Arc::clone(&written) };
    let log = AuditLog::start(disk, origin()).expect("a thread");
    let long = format!("/{}", "x".repeat(255)).repeat(16);
    let record = record(1, &long);
    let fitting = MAX_QUEUE_BYTES / record.bytes();
    assert_eq!(log.problem(), None);
    log.write((0..fitting + 5).map(|_| record.clone()));
    has_space.store(true, Ordering::Relaxed);
    log.flush(LIMIT);
    let text = String::from_utf8(written.lock().clone()).expect("text");
    let lines: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("no line is cut off")).collect();
    assert_eq!(lines.len(), fitting + 1);
    let problem = log.problem().expect("an operator is told");
    assert!(problem.contains("5 audit records were lost"), "{problem}");
    let last = &lines[fitting];
    assert_eq!((&last["operation"], &last["records"]), (&json!("records_lost"), &json!(5)));
}
