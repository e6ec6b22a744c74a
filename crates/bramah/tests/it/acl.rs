//! Who may do what, from the command line.

use std::process::{Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    PATIENCE, ProcessCell, assert_fails, bramah, finish, first_line, json, port_base, run, stderr, stdout,
    wait,
};

/// A cell that tells callers apart, and the tokens of some.
struct Guarded {
    cell: ProcessCell,
}

impl Guarded {
    fn start() -> Guarded {
        let guarded = Guarded { cell: ProcessCell::start_with_key() };
        for name in ["alice", "bob"] {
            let key = guarded.file("cell.key");
            let token = run(&["token", "create", name, "--key-file", &key]);
            std::fs::write(guarded.file(name), stdout(&token)).expect("it is written");
        }
        guarded
    }

    fn file(&self, name: &str) -> String {
        self.cell.folder.path().join(name).to_str().expect("a plain path").to_owned()
    }

    fn by(&self, name: &str, arguments: &[&str]) -> Output {
        let (addresses, token) = (self.cell.layout.addresses(), self.file(name));
        run(&[&["--addresses", &addresses, "--token-file", &token], arguments].concat())
    }
}

/// Guarantee A-1: from `acl init` on only the administrators say who may do what, also by the files that were in `/acl` before.
#[test]
fn the_first_administrators_close_the_acls() {
    let guarded = Guarded::start();
    json(&guarded.by("bob", &["--json", "set", "--parents", "/acl/ops", "bob"]));
    let init = ["acl", "init", "--admin", "alice"];
    assert_fails(&guarded.by("bob", &init), 1, &["bob", "may not", "nothing was changed"]);
    assert_fails(&guarded.cell.run(&init), 1, &["anonymous may not", "bramah token create"]);
    assert_fails(&guarded.by("bob", &["get", "/acl/admins"]), 1, &["the node /acl/admins does not exist"]);
    assert_fails(
        &guarded.by("alice", &["acl", "init", "--admin", "*"]),
        2,
        &["is not a single principal name"],
    );

    let done = guarded.by("alice", &init);
    assert!(done.status.success(), "{}", stderr(&done));
    assert_fails(&guarded.by("alice", &init), 1, &["already has administrators"]);
    for attempt in [
        &["set", "/acl/ops", "bob"][..],
        &["set", "/acl/admins", "bob"],
        &["set", "/acl/new", "bob"],
        &["rm", "--recursive", "/acl"],
        &["acl", "set", "/acl/ops", "--write", ""],
        &["acl", "set", "/", "--change-acl", ""],
    ] {
        assert_fails(&guarded.by("bob", attempt), 1, &["bob may not", "for administrators"]);
    }
    let add = ["member", "add", "2=127.0.0.1:2/127.0.0.1:3"];
    assert_fails(&guarded.by("bob", &add), 1, &["bob may not", "for administrators"]);
    let added = guarded.by("alice", &add);
    assert!(added.status.success(), "{}", stderr(&added));
    json(&guarded.by("alice", &["--json", "set", "/acl/ops", "alice"]));
    json(&guarded.by("bob", &["--json", "set", "/of-all", "x"]));
}

/// ACL names that would lock everybody out are refused, also by a cell that has just begun.
#[test]
fn the_first_command_of_a_cell_does_not_lock_it() {
    let cell = ProcessCell::start(1);
    let names = ["--read", "ops", "--write", "ops", "--change-acl", "ops"];
    let refused = cell.run(&[&["acl", "set", "/"][..], &names].concat());
    assert_fails(&refused, 1, &["nobody could change the ACL of / ever again"]);
    cell.json(&["mkdir", "/acl"]);
}

/// Guarantee A-2: a listing has all that it always had, and says of what the caller may not read that it is hidden.
#[test]
fn a_listing_says_what_is_hidden() {
    let guarded = Guarded::start();
    json(&guarded.by("alice", &["--json", "set", "--parents", "/acl/alice", "alice"]));
    json(&guarded.by("alice", &["--json", "set", "/pin", "4711"]));
    json(&guarded.by("alice", &["--json", "acl", "set", "/pin", "--read", "alice"]));
    let entry = |name: &str| json(&guarded.by(name, &["--json", "ls", "/"]))["entries"][1].clone();
    let (seen, hidden) = (entry("alice"), entry("bob"));
    assert_eq!((&seen["name"], &seen["length"], &seen["hidden"]), (&"pin".into(), &4.into(), &().into()));
    assert_eq!(
        (&hidden["name"], &hidden["length"], &hidden["hidden"]),
        (&"pin".into(), &0.into(), &true.into())
    );
    let keys = |entry: &serde_json::Value| entry.as_object().expect("an object").len();
    assert_eq!(keys(&hidden), keys(&seen) + 1);
    assert!(stdout(&guarded.by("bob", &["ls", "--long", "/"])).contains('-'));
}

/// A development cell takes a key, so that what the guides say of ACLs can be tried.
#[test]
fn a_development_cell_tells_callers_apart() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str| folder.path().join(name).to_str().expect("a plain path").to_owned();
    let too_early = run(&["token", "create", "alice", "--key-file", &file("key")]);
    assert_fails(&too_early, 2, &["cannot be read", "bramah token key"]);
    assert!(run(&["token", "key", &file("key")]).status.success());
    let port = port_base().to_string();
    let mut command = bramah(&["dev", "--data", &file("cell"), "--port-base", &port]);
    command.args(["--token-key-file", &file("key")]).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut dev = command.spawn().expect("the binary starts");
    first_line(dev.stdout.as_mut().expect("it is piped"));
    let token = run(&["token", "create", "alice", "--key-file", &file("key")]);
    let mut init = bramah(&["--addresses", &format!("127.0.0.1:{port}"), "acl", "init", "--admin", "alice"]);
    init.env("BRAMAH_TOKEN_FILE", file("token")).stdout(Stdio::piped()).stderr(Stdio::piped());
    std::fs::write(file("token"), stdout(&token)).expect("it is written");
    let done = finish(init.spawn().expect("the binary starts"));
    kill_process(Pid::from_raw(dev.id() as i32).expect("not 0"), Signal::INT).expect("it is our child");
    assert_eq!(wait(&mut dev, PATIENCE).code(), Some(0));
    assert!(done.status.success(), "{}", stderr(&done));
}

#[test]
fn the_first_administrators_leave_clients_of_etcd_their_access_and_hear_of_lists() {
    let guarded = Guarded::start();
    crate::etcd_commands::await_keyspace(&guarded.cell);
    crate::etcd_commands::put(&guarded.cell, b"a", b"", 0);
    let read = || guarded.cell.run(&["etcd", "ls"]);
    assert!(
        stdout(&guarded.by("alice", &["acl", "init", "--admin", "alice"]))
            .contains("/acl/etcd allows everybody")
    );
    assert_eq!(stdout(&read()), "a\n");
    assert!(
        stderr(&guarded.by("alice", &["set", "/acl/etcd", "alice, bob"])).contains("names one principal")
    );
    assert_fails(&read(), 1, &["/acl/etcd"]);
    assert_eq!(
        json(&guarded.by("alice", &["--json", "quota", "set", "/", "--bytes", "8GiB"]))["quota"]["limits"]["bytes"],
        8_u64 << 30
    );
}
