//! `bramah cell` and `bramah mount`, and other commands across a mount.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use crate::proxy::{Proxy, until};
use crate::support::{
    Layout, ProcessCell, Replica, assert_fails, json, look_until, run, stdout, until_success,
};

#[test]
fn commands_follow_a_mount() {
    let (home, west) = (ProcessCell::start(1), Layout { cell: "west", ..Layout::new(1) });
    let replica = Replica::spawn(&mut west.server(1, &home.folder.path().join("west")));
    until_success(|| home.run(&["cell", "add", "west", &west.addresses()]));
    assert_eq!(home.json(&["cell", "list"])["cells"][0]["name"], "west");
    home.json(&["mount", "add", "/d", "test,west"]);
    assert_eq!(home.json(&["mount", "list"])["mounts"][0]["cells"][1], "west");
    let status = look_until(|| stdout(&home.run(&["status"])), |text| text.contains("mount /d"));
    assert!(status.contains("mount /d: active on test, west"), "{status}");

    let held = stdout(&home.run(&["lock", "/d/b", "--", "printenv", "BRAMAH_SEQUENCER"]));
    assert!(held.starts_with("/ls/west/d/b#x"), "{held}");
    assert_eq!(home.json(&["tree", "/"])["children"][0]["children"][0]["name"], "b");
    assert_fails(&home.run(&["mount", "remove", "/d"]), 1, &["west", "not empty"]);

    drop(replica);
    let _successor = Replica::spawn(&mut west.server(1, &home.folder.path().join("successor")));
    let add = || stdout(&home.run(&["cell", "add", "west", &west.addresses()]));
    let said = look_until(add, |text| !text.is_empty());
    assert!(said.contains("repeat in test: bramah mount add /d test west"), "{said}");
    home.json(&["mount", "add", "/d", "test", "west"]);
    assert_eq!([0, 1].map(|_| home.json(&["mount", "remove", "/d"])["removed"] == true), [true, false]);
    home.json(&["cell", "remove", "west"]);
}

/// Runs commands in a cell, with `--json`.
fn commands_in(cell: &Layout) -> impl Fn(&[&str]) -> Output {
    move |arguments| run(&[&["--json", "--addresses", &cell.addresses()], arguments].concat())
}

fn start_west(home: &ProcessCell) -> (Layout, Replica) {
    let west = Layout { cell: "west", ..Layout::new(1) };
    let replica = Replica::spawn(&mut west.server(1, &home.folder.path().join("west")));
    until_success(|| home.run(&["cell", "add", "west", &west.addresses()]));
    (west, replica)
}

#[test]
fn data_is_copied_into_a_mount_and_deleted_from_it() {
    let home = ProcessCell::start(1);
    let (west, replica) = start_west(&home);
    home.json(&["mount", "add", "/d", "test,west"]);
    for name in ["a", "b", "c/deep"] {
        home.json(&["set", "-p", &format!("/old/{name}"), name]);
    }
    home.json(&["counter", "incr", "/old/n", "7"]);
    assert_fails(&home.run(&["cp", "/old", "/d"]), 2, &["-r"]);
    assert_fails(&home.run(&["cp", "-r", "/old", "/ls/test/old/c"]), 2, &["within"]);
    assert_eq!(home.json(&["cp", "-r", "/old", "/d"])["copied"], 5);
    home.json(&["rm", "/d/b"]);
    assert_eq!(home.json(&["cp", "-r", "/old", "/d"])["copied"], 1);
    assert_eq!(stdout(&home.run(&["get", "/d/c/deep"])), "c/deep");
    assert_eq!(home.json(&["counter", "get", "/d/n"])["value"], 7);
    json(&run(&["--json", "--addresses", &west.addresses(), "cp", "--from", "test", "/old/a", "/copy"]));
    assert_eq!(stdout(&home.run(&["get", "/ls/west/copy"])), "a");

    home.json(&["rm", "-r", "/d"]);
    assert_eq!(home.json(&["stat", "/d"])["children"], 0);
    let revoke = |id: &str| home.json(&["token", "revoke", &id.repeat(32), "--timeout", "3s"]);
    assert_eq!(revoke("1")["cells"][0], "west");
    assert!(stdout(&home.run(&["get", "/ls/west/acl/revoked-tokens"])).contains(&"1".repeat(32)));
    until_success(|| home.run(&["status", "--check"]));
    drop(replica);
    assert_eq!(revoke("2")["remaining"][0], "west");
    let status = home.run(&["status", "--check"]);
    assert!(
        !status.status.success() && stdout(&status).contains("the mount /d cannot be used"),
        "{}",
        stdout(&status)
    );
}

fn start_west_with_backups(home: &ProcessCell) -> (Layout, Replica, PathBuf) {
    let (backups, west) = (home.folder.path().join("backups"), Layout { cell: "west", ..Layout::new(1) });
    std::fs::create_dir(&backups).unwrap();
    let replica =
        Replica::spawn(west.server(1, &home.folder.path().join("west")).arg("--backup-to").arg(&backups));
    until_success(|| home.run(&["cell", "add", "west", &west.addresses()]));
    until_success(|| run(&["snapshot", "list", backups.to_str().unwrap()]));
    (west, replica, backups)
}

/// Guarantees M-1 and I-3.
#[test]
fn a_restored_cell_leaves_later_mounts_and_its_mirrors_alone_until_it_is_resumed() {
    let home = ProcessCell::start(1);
    let (west, replica, backups) = start_west_with_backups(&home);
    let in_west = commands_in(&west);
    home.json(&["set", "-p", "/config/a", "kept"]);
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["mirror", "add", "/ls/test/config"]));
    let moment = format!("revision:{}", json(&in_west(&["set", "/marker", "x"]))["revision"]);
    home.json(&["rm", "/config/a"]);
    assert!(look_until(|| !in_west(&["get", "/config/a"]).status.success(), |is_gone| *is_gone));
    json(&in_west(&["mount", "add", "/jobs", "test"]));
    json(&in_west(&["set", "/jobs/leader", "x"]));
    json(&in_west(&["token", "revoke", &"1".repeat(32)]));
    replica.signal(rustix::process::Signal::TERM);
    replica.wait();

    let mut restored = west.server(1, &home.folder.path().join("restored"));
    let _replica =
        Replica::spawn(restored.arg("--restore-from").arg(&backups).args(["--restore-until", &moment]));
    let mounts = json(&until_success(|| in_west(&["mount", "list"])));
    assert_eq!(mounts["mounts"][0]["state"], "closed");
    assert!(stdout(&in_west(&["get", "/acl/revoked-tokens"])).contains(&"1".repeat(32)));
    assert_eq!(json(&in_west(&["mirror", "list"]))["mirrors"][0]["state"], "paused");
    assert_eq!(json(&in_west(&["mirror", "diff", "/config"]))["only_here"], 1);
    assert_eq!(json(&in_west(&["mirror", "remove", "/config", "--dry-run"]))["size"], 2);
    assert!(!in_west(&["status", "--check"]).status.success());
    json(&in_west(&["get", "/config/a"]));

    let mut terminal = crate::terminal::Terminal::open(&home);
    terminal.types(&format!("bramah --addresses {} cell resume\n", west.addresses()));
    terminal.shows("[y/N]");
    terminal.types("n\n");
    terminal.shows("was not changed");
    assert_eq!(json(&in_west(&["mount", "list"]))["mounts"][0]["state"], "closed");

    assert_eq!(json(&until_success(|| in_west(&["cell", "resume"])))["closed"], serde_json::json!([]));
    json(&in_west(&["get", "/jobs/leader"]));
    assert!(look_until(|| !in_west(&["get", "/config/a"]).status.success(), |is_gone| *is_gone));
    assert_eq!(json(&in_west(&["mirror", "diff", "/config"]))["only_here"], 0);
}

/// Guarantee I-5.
#[test]
fn a_cell_that_is_restored_to_before_a_switch_leaves_the_writes_to_the_other() {
    let home = ProcessCell::start(1);
    let (west, replica, backups) = start_west_with_backups(&home);
    let in_west = commands_in(&west);
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    let moment = format!("revision:{}", json(&in_west(&["set", "-p", "/x/f", "old"]))["revision"]);
    json(&in_west(&["set", "/x/f", "later"]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    until_success(|| home.run(&["mirror", "switch", "/x"]));
    replica.signal(rustix::process::Signal::TERM);
    replica.wait();

    let mut restored = west.server(1, &home.folder.path().join("restored"));
    let _replica =
        Replica::spawn(restored.arg("--restore-from").arg(&backups).args(["--restore-until", &moment]));
    assert_eq!(json(&until_success(|| in_west(&["get", "/x/f"])))["contents"], "old");
    assert!(!in_west(&["set", "/x/f", "split"]).status.success());
    assert!(json(&in_west(&["mirror", "list"]))["mirrors"][0]["age_ms"].as_u64() < Some(86_400_000));
    until_success(|| in_west(&["cell", "resume"]));
    assert!(look_until(|| json(&in_west(&["get", "/x/f"]))["contents"] == "later", |is_there| *is_there));
    json(&in_west(&["mirror", "pause", "/x"]));
    assert_eq!(json(&in_west(&["cell", "resume"]))["mirrors"], serde_json::json!([]));
}

/// Replaces the replica of `west` with one that is restored from a backup, in a new folder beside that, and grants locks at once.
fn restore(west: &Layout, old: Replica, backup: &Path, name: &str) -> Replica {
    drop(old);
    let mut server = west.server(1, &backup.with_extension(name));
    let replica =
        Replica::spawn(server.arg("--restore-from").arg(backup).args(["--restore-lock-delay", "0s"]));
    until_success(|| run(&["--addresses", &west.addresses(), "ls", "/"]));
    replica
}

/// Guarantee M-3.
#[test]
fn a_mirror_within_data_that_was_taken_over_does_not_let_the_restored_cell_resume() {
    let home = ProcessCell::start(1);
    let (west, replica) = start_west(&home);
    let in_west = commands_in(&west);
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["set", "-p", "/x/f", "old"]));
    home.json(&["set", "-p", "/config/a", "1"]);
    until_success(|| in_west(&["mirror", "add", "/ls/test/config", "/x/config"]));
    let backup = home.folder.path().join("backup");
    json(&in_west(&["snapshot", "save", backup.to_str().unwrap()]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    until_success(|| home.run(&["get", "/x/f"]));
    until_success(|| home.run(&["mirror", "promote", "/x"]));

    let _replica = restore(&west, replica, &backup, "data");
    until_success(|| in_west(&["mirror", "diff", "/x/config"]));
    assert_fails(&in_west(&["cell", "resume"]), 1, &["--force"]);
    assert!(!in_west(&["set", "/x/f", "split", "--timeout", "1s"]).status.success());
}

/// Guarantee I-5. A single file knows nothing of later switches.
#[test]
fn a_switch_that_a_restore_has_undone_is_learned_from_the_other_cell() {
    let home = ProcessCell::start(1);
    let (west, mut replica) = start_west(&home);
    let in_west = commands_in(&west);
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["set", "-p", "/x/f", "old"]));
    let [as_source, as_mirror] = ["source", "mirror"].map(|name| home.folder.path().join(name));
    json(&in_west(&["snapshot", "save", as_source.to_str().unwrap()]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    until_success(|| home.run(&["mirror", "switch", "/x"]));
    home.json(&["set", "/x/f", "later"]);

    replica = restore(&west, replica, &as_source, "data");
    let complains = || stdout(&in_west(&["status"])).contains("but is no mirror here");
    assert!(look_until(complains, |does| *does));
    assert!(!in_west(&["set", "/x/f", "split", "--timeout", "1s"]).status.success());
    assert_eq!(json(&in_west(&["cell", "resume", "--dry-run"]))["undone_switches"][0]["cell"], "test");
    json(&in_west(&["cell", "resume"]));
    assert_fails(&in_west(&["set", "/x/f", "split"]), 1, &["read-only mirror"]);
    json(&in_west(&["cell", "resume"]));
    assert_eq!(json(&in_west(&["mirror", "list"]))["mirrors"][0]["state"], "paused", "the operator decides");
    json(&in_west(&["mirror", "resume", "/x"]));
    assert!(look_until(|| json(&in_west(&["get", "/x/f"]))["contents"] == "later", |is_there| *is_there));
    assert!(!complains());

    // Restored to before the way back, each cell is the mirror of the other.
    json(&in_west(&["snapshot", "save", as_mirror.to_str().unwrap()]));
    until_success(|| in_west(&["mirror", "switch", "/x"]));
    let _replica = restore(&west, replica, &as_mirror, "data");
    until_success(|| in_west(&["mirror", "diff", "/x"]));
    assert_fails(&in_west(&["cell", "resume"]), 1, &["nobody can write", "bramah mirror promote"]);
    json(&in_west(&["mirror", "promote", "/x"]));
    assert_eq!(json(&in_west(&["cell", "resume"]))["undone_switches"], serde_json::json!([]));
    until_success(|| home.run(&["mirror", "resync", "/x"]));
    json(&in_west(&["set", "/x/f", "last"]));
}

#[test]
fn a_mirror_of_the_registry_cannot_be_switched_and_a_proxy_is_as_stale_as_it() {
    let home = ProcessCell::start(1);
    let (west, _replica) = start_west(&home);
    json(&run(&[
        "--json",
        "--addresses",
        &west.addresses(),
        "service",
        "register",
        "web",
        "a",
        "--address",
        "127.0.0.1",
        "--port",
        "1",
    ]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/services"]));
    home.json(&["mirror", "wait", "/services"]);
    assert_fails(&home.run(&["mirror", "switch", "/services"]), 1, &["its own registry"]);
    home.json(&["mirror", "pause", "/services"]);
    let proxy = Proxy::start(&home, &["--service", "web", "--admin", "127.0.0.1:0"]);
    until(true, || crate::routes::figures(&proxy)["stale_seconds"].as_u64() > Some(0));
}

/// Guarantee M-3.
#[test]
fn a_restored_cell_grants_nothing_until_it_knows_what_is_its_own() {
    let home = ProcessCell::start(1);
    let (west, mut replica) = start_west(&home);
    let in_west = commands_in(&west);
    let file = home.folder.path().join("backup");
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["snapshot", "save", file.to_str().unwrap()]));
    let is_fenced = || stdout(&in_west(&["status"])).contains("and is read-only until");

    // The other cell has taken over nothing, so no operator is needed.
    replica = restore(&west, replica, &file, "1");
    until_success(|| in_west(&["set", "/own", "x"]));

    until_success(|| in_west(&["cell", "resume"]));
    json(&in_west(&["mount", "add", "/jobs", "test"]));
    replica = restore(&west, replica, &file, "2");
    assert!(look_until(is_fenced, |is| *is));
    assert!(!in_west(&["lock", "-p", "/jobs/leader", "--timeout", "3s", "--", "true"]).status.success());
    json(&in_west(&["token", "revoke", &"1".repeat(32)]));
    assert_fails(&in_west(&["cell", "remove", "test"]), 1, &["bramah cell resume"]);
    until_success(|| in_west(&["cell", "resume"]));
    json(&in_west(&["set", "/jobs/leader", "x"]));
    home.json(&["get", "/jobs/leader"]);

    drop(home.replicas);
    let _replica = restore(&west, replica, &file, "3");
    assert!(look_until(is_fenced, |is| *is));
    assert_fails(&in_west(&["cell", "resume", "--timeout", "2s"]), 1, &["test cannot show", "--force"]);
    json(&in_west(&["cell", "resume", "--force", "--timeout", "2s"]));
    json(&in_west(&["set", "/own", "x"]));
}

/// Guarantee M-3: the usual disaster, in which the source is lost, its mirror promoted, and the source restored.
#[test]
fn a_restored_cell_yields_to_a_promoted_mirror_also_if_that_has_passed_the_data_on() {
    let home = ProcessCell::start(1);
    let (west, mut replica) = start_west(&home);
    let in_west = commands_in(&west);
    let file = home.folder.path().join("backup");
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["set", "-p", "/x/f", "old"]));
    json(&in_west(&["snapshot", "save", file.to_str().unwrap()]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    until_success(|| home.run(&["mirror", "promote", "/x"]));
    replica = restore(&west, replica, &file, "1");
    assert_eq!(json(&in_west(&["cell", "resume"]))["undone_switches"][0]["cell"], "test");
    assert_fails(&in_west(&["set", "/x/f", "split"]), 1, &["read-only mirror"]);

    home.json(&["rm", "-r", "/x"]);
    let _replica = restore(&west, replica, &file, "2");
    assert_fails(&in_west(&["cell", "resume"]), 1, &["passed it on", "--force"]);
}

/// Saves a backup as soon as the cell knows that another one mirrors it.
pub(crate) fn save_with_holder(cell: &Layout, file: &Path) {
    let is_known = || {
        let _ = std::fs::remove_file(file);
        json(&commands_in(cell)(&["snapshot", "save", file.to_str().unwrap()]));
        std::fs::read(file).unwrap().windows(12).any(|name| name == b"/ls/holders/")
    };
    assert!(look_until(is_known, |is| *is));
}

/// Guarantee M-3, in the usual setup: only the cell with the mirror lists the other.
#[test]
fn a_restored_source_yields_to_a_cell_that_it_never_listed() {
    let home = ProcessCell::start(1);
    let (west, mut replica) = start_west(&home);
    let in_west = commands_in(&west);
    let [early, late] = ["early", "late"].map(|name| home.folder.path().join(name));
    json(&in_west(&["set", "-p", "/x/f", "old"]));
    json(&in_west(&["snapshot", "save", early.to_str().unwrap()]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    save_with_holder(&west, &late);

    // It does not wait for a cell that it does not list.
    replica = restore(&west, replica, &late, "1");
    until_success(|| in_west(&["set", "/x/f", "new"]));

    until_success(|| home.run(&["mirror", "promote", "/x"]));
    replica = restore(&west, replica, &early, "2");
    assert!(look_until(|| json(&in_west(&["mirror", "list"]))["mirrors"][0]["state"] == "paused", |is| *is));
    assert_fails(&in_west(&["set", "/x/f", "split"]), 1, &["read-only mirror"]);

    // The new mirror has copied nothing, so it may lack writes of any age.
    let as_text = |words: &[&str]| stdout(&run(&[&["--addresses", &west.addresses()], words].concat()));
    let list = as_text(&["mirror", "list"]);
    let row = Vec::from_iter(list.lines().nth(1).expect(&list).split_whitespace());
    assert_eq!(row[2..], ["paused", "-", "-"], "{list}");
    drop(home);
    let preview = as_text(&["mirror", "promote", "--dry-run", "/x"]);
    assert!(preview.contains("any of its writes may be missing"), "{preview}");

    drop(replica);
}

/// Guarantee M-4.
#[test]
fn a_source_that_returns_after_a_promotion_grants_no_lock_and_warns_until_it_is_resumed() {
    let home = ProcessCell::start(1);
    let (west, replica) = start_west(&home);
    let in_west = commands_in(&west);
    json(&in_west(&["set", "-p", "/x/f", "old"]));
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    home.json(&["mirror", "wait", "/x"]);
    save_with_holder(&west, &home.folder.path().join("backup"));
    drop(replica);
    home.json(&["mirror", "promote", "/x"]);
    let _replica = Replica::spawn(&mut west.server(1, &home.folder.path().join("west")));
    until_success(|| in_west(&["ls", "/"]));
    assert!(!look_until(|| in_west(&["lock", "/x/f", "--", "true"]).status.success(), |is| !*is));
    assert_fails(
        &in_west(&["lock", "/x/f", "--", "true"]),
        1,
        &["until `bramah cell resume`", "the cell test has taken over"],
    );
    json(&in_west(&["set", "/x/f", "still writable"]));
    let warns = || stdout(&in_west(&["status"])).contains("still writable here");
    assert!(look_until(warns, |does| *does));
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["cell", "resume"]));
    assert_fails(&in_west(&["set", "/x/f", "split"]), 1, &["read-only mirror"]);
    assert!(!look_until(warns, |does| !*does));
}

#[test]
fn an_operator_can_give_up_a_partner_of_a_mount_that_is_gone() {
    let home = ProcessCell::start(1);
    let (_west, replica) = start_west(&home);
    home.json(&["mount", "add", "/d", "test,west"]);
    drop(replica);
    home.json(&["cell", "resume", "--force", "--timeout", "1s"]);
}

#[test]
fn an_operator_can_overrule_the_promotion_of_a_whole_tree() {
    let home = ProcessCell::start(1);
    let (west, replica) = start_west(&home);
    let in_west = commands_in(&west);
    let file = home.folder.path().join("backup");
    json(&in_west(&["cell", "add", "test", &home.layout.addresses()]));
    json(&in_west(&["snapshot", "save", file.to_str().unwrap()]));
    until_success(|| home.run(&["mirror", "add", "/ls/west", "/west"]));
    until_success(|| home.run(&["mirror", "promote", "/west"]));
    let _replica = restore(&west, replica, &file, "1");
    assert_fails(&in_west(&["cell", "resume"]), 1, &["taken over by test", "--force"]);
    until_success(|| {
        in_west(&["cell", "resume", "--force"]);
        in_west(&["set", "/own", "x", "--timeout", "1s"])
    });
}

/// Guarantee I-5: version 5 would promote without delaying locks.
#[test]
fn a_switch_to_a_cell_of_an_older_version_changes_nothing() {
    let home = ProcessCell::spawn(tempfile::tempdir().unwrap(), 1, 1, &["--hold-version", "5"]);
    let (_west, _replica) = start_west(&home);
    home.json(&["set", "-p", "/ls/west/x/f", "one"]);
    until_success(|| home.run(&["mirror", "add", "/ls/west/x"]));
    assert_fails(&home.run(&["mirror", "switch", "/x"]), 1, &["needs cell version 6"]);
    home.json(&["set", "/ls/west/x/f", "two"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_when_all_replicas_of_its_cell_move() {
    let (home, west) = (ProcessCell::start(1), Layout { cell: "west", ..Layout::new(1) });
    let data = home.folder.path().join("west");
    let replica = Replica::spawn(&mut west.server(1, &data));
    until_success(|| home.run(&["cell", "add", "west", &west.addresses()]));
    let builder = bramah_client::Client::builder().addresses(home.layout.addresses());
    let client =
        builder.lease(Duration::from_secs(60)).deadline(Duration::from_secs(60)).connect().await.unwrap();
    let lock = client.lock("/ls/west/lock").await.unwrap();
    drop(replica);
    let moved = Layout { cell: "west", ..Layout::new(1) };
    let _replica = Replica::spawn(&mut moved.server(1, &data));
    until_success(|| home.run(&["cell", "add", "west", &moved.addresses()]));
    lock.release().await.expect("the old session has found its cell");
}
