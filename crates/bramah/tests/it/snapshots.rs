//! `bramah snapshot …`: a backup from a running cell, and a new cell from the backup.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use crate::support::{
    Layout, PATIENCE, ProcessCell, Replica, assert_fails, bramah, finish, json, look_until, run, stdout,
};

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// Guarantee B-5: what was acknowledged before the backup is in the new cell, and the old cell knows nothing of it.
#[test]
fn a_new_cell_begins_with_a_backup_of_a_running_one() {
    let cell = ProcessCell::start(3);
    cell.json(&["set", "--parents", "/config/greeting", "hello"]);
    cell.json(&["counter", "incr", "/visits", "41"]);
    let file = cell.folder.path().join("test.backup");
    let saved = cell.json(&["snapshot", "save", text(&file)]);
    assert_eq!((&saved["cell"], &saved["file"]), (&"test".into(), &text(&file).into()), "{saved}");
    let mode = std::fs::metadata(&file).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o077, 0, "others could read it");
    cell.json(&["counter", "incr", "/visits", "100"]);

    let shown = run(&["snapshot", "inspect", text(&file)]);
    assert!(stdout(&shown).contains("complete and undamaged"), "{}", stdout(&shown));
    let revision = json(&run(&["--json", "snapshot", "inspect", text(&file)]))["revision"].clone();
    assert_eq!(revision, saved["revision"]);

    let layout = Layout::new(1);
    let member = layout.members();
    let data = cell.folder.path().join("restored");
    let restore = ["snapshot", "restore", text(&file), "--data", text(&data), "--member", &member];
    // Whoever only looks changes nothing.
    let looked = run(&restore);
    assert_fails(&looked, 1, &["nothing was changed"]);
    assert!(stdout(&looked).contains("Replica 1 becomes a new cell with the name test"));
    assert!(!data.exists());
    assert_fails(&run(&[&["--json"][..], &restore].concat()), 2, &["--yes"]);
    let done = json(&run(&[&restore[..], &["--yes", "--json"]].concat()));
    assert_eq!((&done["cell"], &done["replica"]), (&"test".into(), &1.into()), "{done}");
    assert_fails(
        &run(&[&restore[..], &["--yes"]].concat()),
        1,
        &["needs an empty folder", "Nothing was changed"],
    );

    let replicas = vec![Replica::spawn(&mut layout.server(1, &data))];
    let restored = ProcessCell { layout, replicas, folder: tempfile::tempdir().expect("a temporary folder") };
    restored.wait_for_leader();
    assert_eq!(stdout(&restored.run(&["get", "/config/greeting"])).trim_end(), "hello");
    assert_eq!(stdout(&restored.run(&["counter", "incr", "/visits"])), "42\n");
    assert_eq!(stdout(&cell.run(&["counter", "get", "/visits"])), "141\n");
}

/// A backup travels through a pipe, and the cell can get another name.
#[test]
fn a_backup_goes_through_standard_streams() {
    let cell = ProcessCell::start(1);
    cell.json(&["set", "/greeting", "hello"]);
    let backup = cell.run(&["snapshot", "save", "-"]);
    assert!(backup.status.success() && backup.stdout.starts_with(b"brambak\n"));
    let file = cell.folder.path().join("piped");
    std::fs::write(&file, &backup.stdout).expect("there is room");
    let data = cell.folder.path().join("restored");
    let member = "7=127.0.0.1:2/127.0.0.1:1";
    let mut restore =
        bramah(&["--json", "snapshot", "restore", "-", "--yes", "--cell", "copy", "--member", member]);
    restore.arg("--data").arg(&data).stdin(std::fs::File::open(&file).expect("it is there"));
    let restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts");
    assert_eq!(json(&finish(restore))["cell"], "copy");
    let identity = std::fs::read_to_string(data.join("identity")).expect("a data folder");
    assert!(identity.contains("cell: copy\n") && identity.contains("replica: 7\n"), "{identity}");
    assert_fails(
        &run(&["snapshot", "restore", "-", "--data", text(&data), "--member", member]),
        2,
        &["--yes"],
    );
}

/// Each mistake is named, and nothing is left behind.
#[test]
fn files_that_are_no_backups_are_refused() {
    let cell = ProcessCell::start(1);
    cell.json(&["set", "/greeting", "hello"]);
    let folder = cell.folder.path().join("backups");
    std::fs::create_dir(&folder).expect("a new folder");
    let (file, other) = (folder.join("whole"), folder.join("other"));
    cell.json(&["snapshot", "save", text(&file)]);
    let whole = std::fs::read(&file).expect("it is there");
    let mut flipped = whole.clone();
    flipped[30] ^= 4;
    let data = folder.join("data");
    for (bytes, why) in [
        (&whole[..whole.len() - 1], "the backup is incomplete"),
        (&flipped[..], "the backup is damaged"),
        (&b"hello"[..], "this is not a backup"),
        (&b""[..], "the backup is incomplete"),
    ] {
        std::fs::write(&other, bytes).expect("there is room");
        assert_fails(&run(&["snapshot", "inspect", text(&other)]), 1, &[text(&other), why]);
        let member = "1=127.0.0.1:2/127.0.0.1:1";
        let restore =
            ["snapshot", "restore", text(&other), "--data", text(&data), "--member", member, "--yes"];
        assert_fails(&run(&restore), 1, &[why]);
        assert!(!data.exists());
    }
    assert_fails(&cell.run(&["snapshot", "save", text(&folder)]), 1, &["is not a file"]);
    let nowhere = folder.join("missing/file");
    assert_fails(
        &cell.run(&["snapshot", "save", text(&nowhere)]),
        1,
        &["no backup was made", "can't create"],
    );
    // Nobody answers, and the older backup stays.
    let failed = run(&["--addresses", "127.0.0.1:1", "--timeout", "1s", "snapshot", "save", text(&file)]);
    assert_fails(&failed, 3, &["127.0.0.1:1"]);
    assert_eq!(std::fs::read(&file).expect("it is there"), whole);
    assert_eq!(std::fs::read_dir(&folder).expect("a folder").count(), 2, "unfinished files are left");
}

/// Guarantee B-6: the settings of a replica are enough for backups, and the status names the newest one.
#[test]
fn a_replica_makes_backups_by_its_settings() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let backups = folder.path().join("backups");
    std::fs::create_dir(&backups).expect("a new folder");
    let cell = ProcessCell::spawn(folder, 1, 1, &["--backup-to", text(&backups), "--backup-every", "1h"]);
    cell.wait_for_leader();
    let until = Instant::now() + PATIENCE;
    let newest = loop {
        let status = cell.json(&["status"]);
        let newest =
            status["replicas"][0]["scheduled_backups"]["newest"].as_str().unwrap_or_default().to_owned();
        if !newest.is_empty() {
            break newest;
        }
        assert!(Instant::now() < until, "no backup: {status}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    };
    assert!(stdout(&cell.run(&["status"])).contains(&format!("newest backup: {newest}")));
    assert!(run(&["snapshot", "inspect", text(&backups.join(newest))]).status.success());
}

/// Guarantees B-7 and B-8: the way that docs/backups.md describes, from a wrong deletion to a cell of three voters.
#[test]
fn a_cell_is_restored_by_its_settings_to_the_moment_before_a_deletion() {
    let (layout, folder) = (Layout::new(3), tempfile::tempdir().expect("a temporary folder"));
    let store = tempfile::tempdir().expect("a temporary folder");
    let backups = text(store.path());
    let start = |layout: &Layout, data: &Path, more: &[&str]| -> Vec<Replica> {
        let server = |replica: usize| layout.server(replica, &data.join(replica.to_string()));
        (1..=3)
            .map(|replica| Replica::spawn(server(replica).args(["--backup-to", backups]).args(more)))
            .collect()
    };
    let mut cell = ProcessCell { replicas: start(&layout, &folder.path().join("old"), &[]), layout, folder };
    cell.wait_for_leader();
    let listed = look_until(|| run(&["snapshot", "list", backups]), |listed| listed.status.success());
    assert!(stdout(&listed).contains("restorable"), "{}", stdout(&listed));
    cell.json(&["set", "--parents", "/apps/shop", "precious"]);
    cell.json(&["rm", "--recursive", "/apps"]);
    let search = || {
        json(&run(&["--json", "snapshot", "deletions", backups, "--prefix", "/apps", "--since", "1h ago"]))
    };
    let found = look_until(search, |found| found["deletions"][0]["count"] == 2);
    let until = found["deletions"][0]["until"].as_str().expect("the deletion is archived");
    let old = cell.json(&["status"]);
    cell.replicas.clear();

    let verified = json(&run(&["--json", "snapshot", "verify", backups]));
    assert!(verified["entries"].as_u64() > Some(1), "{verified}");
    let data = cell.folder.path().join("new");
    cell.replicas = start(&cell.layout, &data, &["--restore-from", backups, "--restore-until", until]);
    let count_voters = |members: &std::process::Output| stdout(members).matches("\"voter\":true").count();
    let members = look_until(|| cell.run(&["--json", "member", "ls"]), |members| count_voters(members) == 3);
    assert_eq!(count_voters(&members), 3, "{}", stdout(&members));
    assert_eq!(stdout(&cell.run(&["get", "/apps/shop"])).trim_end(), "precious");
    cell.wait_until_well();
    assert_ne!(cell.json(&["status"])["history"], old["history"]);
    // Guarantee L-9.
    assert_eq!(cell.run(&["lock", "--wait", "0s", "/lock", "--", "true"]).status.code(), Some(1));
}

/// A service manager does not start the replica again after this exit code.
#[test]
fn wrong_settings_end_a_replica_with_the_code_for_usage() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
    for (more, why) in [
        (&["--backup-to", "s3://my bucket", "--backup-endpoint", "http://127.0.0.1:9"][..], "bucket name"),
        (&["--restore-until", "etcd:5"], "need `restore.from`"),
        (&["--tls-cert", "missing", "--tls-ca", "missing"], "missing"),
        (&["--audit-file", "/missing/audit.log"], "audit log"),
    ] {
        let mut server = layout.server(1, folder.path());
        server.args(more).envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
        let (status, log) = Replica::spawn(&mut server).wait();
        assert!(status.code() == Some(2) && log.contains(why), "{status}: {log}");
    }
}
