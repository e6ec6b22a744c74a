//! Locks, elections, watches, transactions, ACLs and quotas on the command line, as real processes.

use std::io::Read;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{
    BRAMAH, PATIENCE, ProcessCell, Replica, assert_fails, bramah, finish, foreground, stderr, stdout, wait,
};

/// A command that goes on, with what it prints in a pipe. It ends with its handle.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn start(cell: &ProcessCell, arguments: &[&str]) -> Self {
        let mut command = foreground(BRAMAH);
        command.args(["--addresses", &cell.layout.addresses()]).args(arguments).stdin(Stdio::null());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        Self(child.expect("the binary starts"))
    }

    /// The next line that it prints; empty: it prints nothing more.
    pub(crate) fn says(&mut self) -> String {
        let pipe = self.0.stdout.as_mut().expect("it is piped");
        let (mut line, mut byte) = (Vec::new(), [0]);
        while pipe.read(&mut byte).is_ok_and(|read| read > 0) && byte != *b"\n" {
            line.extend(byte);
        }
        String::from_utf8(line).expect("text")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id() as i32).expect("a process id is not 0");
        kill_process(pid, signal).expect("it is our child and has not been waited for");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may be gone already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Whether a process is there and has not ended: nobody may have waited for it yet.
pub(crate) fn runs(process: &str) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{process}/stat"));
    state.is_ok_and(|state| !state.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with('Z')))
}

#[track_caller]
pub(crate) fn soon(limit: Duration, what: &str, is_so: impl Fn() -> bool) {
    let until = Instant::now() + limit;
    while !is_so() {
        assert!(Instant::now() < until, "{what}: not within {limit:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

pub(crate) fn lock_of(cell: &ProcessCell, path: &str) -> Option<Value> {
    let locks = cell.json(&["lock", "ls"])["locks"].as_array().expect("a list").clone();
    locks.into_iter().find(|lock| lock["path"] == path)
}

/// Guarantee L-5: when `bramah lock` or `elect` is killed, however hard, its command goes with it; and its lock, or permit, is
/// kept free for the lock-delay once its session has died.
#[test]
fn a_command_dies_with_the_process_that_holds_its_lock() {
    let cell = ProcessCell::start(1);
    let script = ["--", "sh", "-c", "echo $$; exec sleep 1000"];
    let held = [
        (&["lock", "--lock-delay", "60s", "/one"][..], "/one"),
        (&["lock", "--count", "1", "--lock-delay", "60s", "/permits"][..], "/permits/0"),
        (&["elect", "--lock-delay", "60s", "/leader"][..], "/leader"),
        (&["lock", "--count", "1", "--grace", "60s", "/usual"][..], "/usual/0"),
    ];
    let mut holders = Vec::new();
    for (arguments, path) in held {
        let mut holder = Running::start(&cell, &[arguments, &script].concat());
        let command = holder.says();
        assert!(runs(&command) && lock_of(&cell, path).is_some(), "{path}: process {command}");
        holders.push((holder, command));
    }
    for (mut holder, command) in holders {
        holder.signal(Signal::KILL);
        wait(&mut holder.0, PATIENCE);
        soon(PATIENCE, "the command ends", || !runs(&command));
    }
    for (_, path) in held {
        let is_delayed = || lock_of(&cell, path).is_some_and(|lock| lock["delay_left_ms"].as_u64() > Some(0));
        soon(Duration::from_secs(60), path, is_delayed);
        assert_eq!(lock_of(&cell, path).expect("it is there")["holders"], serde_json::json!([]));
    }
}

#[test]
fn a_queued_command_lists_the_sessions_before_it_holds_the_lock() {
    let cell = ProcessCell::start(1);
    let has_listed = |times: u32| {
        crate::routes::get(cell.layout.addresses().parse().unwrap(), "localhost", "/metrics")
            .contains(&format!("bramah_requests_total{{kind=\"list\",outcome=\"ok\"}} {times}\n"))
    };
    let mut holder = Running::start(&cell, &["lock", "/l", "--", "sh", "-c", "echo up; exec sleep 1000"]);
    assert_eq!(holder.says(), "up");
    let mut next = Running::start(&cell, &["lock", "/l", "--", "echo", "next"]);
    // The third list explains the long wait.
    soon(PATIENCE, "both have listed the sessions", || (3..10).any(has_listed));
    holder.signal(Signal::TERM);
    assert_eq!(next.says(), "next");
}

/// What is run under a lock is run as it is typed: its words, its exit code, its signals, and what is wrong with it.
#[test]
fn a_command_runs_under_a_lock_as_it_would_alone() {
    let cell = ProcessCell::start(1);
    let run = |script: &str| cell.run(&["lock", "/l", "--", "sh", "-c", script, "sh", "a b", "--", "-x"]);
    let output = run("printf '%s|' \"$@\"; echo $BRAMAH_LOCK; exit 7");
    assert_eq!((stdout(&output).as_str(), output.status.code()), ("a b|--|-x|/l\n", Some(7)));
    assert!(!stdout(&run("env")).contains("MIMALLOC_ARENA"), "the setting of the helpers has leaked");
    assert_eq!(run("kill -15 $$").status.code(), Some(128 + 15));
    // Whoever ties itself to a process that is gone does not begin.
    assert_fails(&cell.run(&["lock", "/l", "--", "/no/such/program"]), 2, &["cannot run /no/such/program"]);
    let orphan = bramah(&["tied", "--parent", "1", "--", "true"])
        .stderr(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    assert_fails(&finish(orphan.expect("it starts")), 1, &["the parent process 1 has already exited"]);
    assert!(lock_of(&cell, "/l").is_none(), "it is given back each time");
}

/// Guarantee L-1: those who share a lock hold it together, and so many hold a semaphore; nobody else does.
#[test]
fn locks_are_shared_and_counted() {
    let cell = ProcessCell::start(1);
    let holding = ["--", "sh", "-c", "echo held; exec sleep 1000"];
    let flags: [&[&str]; 2] = [&["lock", "--shared", "/l"], &["lock", "--count", "2", "/l-2"]];
    for (flags, others) in flags
        .into_iter()
        .zip([&["lock", "--wait", "0s", "/l"][..], &["lock", "--count", "2", "--wait", "0s", "/l-2"]])
    {
        let mut both = [(); 2].map(|()| Running::start(&cell, &[flags, &holding].concat()));
        assert!(both.iter_mut().all(|holder| holder.says() == "held"), "both have it");
        let refused = cell.run(&[others, &["--", "echo", "never"]].concat());
        assert_eq!((stdout(&refused).as_str(), refused.status.code()), ("", Some(1)), "{}", stderr(&refused));
        for holder in &mut both {
            holder.signal(Signal::TERM);
            wait(&mut holder.0, PATIENCE);
        }
        let output = cell.run(&[others, &["--", "echo", "mine"]].concat());
        assert_eq!(stdout(&output), "mine\n", "{}", stderr(&output));
    }
}

/// Guarantee E-1: the command of a watch runs for each event, one after the other.
#[test]
fn a_watch_runs_its_command_for_each_event() {
    let cell = ProcessCell::start(1);
    let revision = cell.json(&["mkdir", "/d"])["revision"].as_u64().expect("a number").to_string();
    cell.json(&["set", "/d/f", "x"]);
    cell.json(&["set", "/d/f", "y"]);
    cell.json(&["rm", "/d/f"]);
    let script = "echo $BRAMAH_EVENT $BRAMAH_PATH; test -n \"$BRAMAH_REVISION\"; exit 3";
    let watch = ["watch", "--subtree", "--from", &revision, "--count", "3", "/d", "--", "sh", "-c", script];
    let output = cell.run(&watch);
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(stdout(&output), "created /d/f\nwritten /d/f\ndeleted /d/f\n");
    let missing = ["watch", "--from", &revision, "--subtree", "--count", "1", "/d", "--", "/no/such/program"];
    assert_fails(&cell.run(&missing), 2, &["cannot run /no/such/program"]);
}

/// Guarantee N-9: what `--else` says is done when a guard does not hold, and the exit code tells.
#[test]
fn a_transaction_does_one_of_two_lists() {
    let cell = ProcessCell::start(1);
    let txn = ["txn", "--if", "absent /f", "--then", "set /f one two", "--else", "incr /n 2"];
    let output = cell.run(&txn);
    assert_eq!((stdout(&output).as_str(), output.status.code()), ("done: the guards held\n", Some(0)));
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "one two");
    let output = cell.run(&txn);
    let told = "a guard does not hold: the operations of --else were done\n";
    assert_eq!((stdout(&output).as_str(), output.status.code()), (told, Some(1)));
    assert_eq!(cell.json(&["counter", "get", "/n"])["value"], 2);
    let output = cell.run(&["--json", "txn", "--if", "counter /n > 2", "--then", "rm /f"]);
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(1), ""));
    let answer: Value = serde_json::from_str(&stdout(&output)).expect("JSON");
    assert_eq!((&answer["held"], &answer["operations"]), (&Value::from(false), &serde_json::json!([])));
    assert_fails(&cell.run(&["txn", "--then", "rm /none"]), 1, &["/none"]);
    assert_fails(&cell.run(&["txn", "--then", "frobnicate /f"]), 2, &["frobnicate"]);
}

/// Guarantees A-1, N-10: ACL names and quotas are set and shown; what is left out of one stays, of the other is no limit.
#[test]
fn acls_and_quotas_are_set_and_shown() {
    let cell = ProcessCell::start(1);
    for arguments in [&["mkdir", "/d"][..], &["mkdir", "/acl"], &["set", "/acl/staff", "*"]] {
        cell.json(arguments);
    }
    assert_eq!(
        stdout(&cell.run(&["acl", "get", "/d"])),
        "/d: read everybody, write everybody, change-acl everybody\n"
    );
    cell.json(&["acl", "set", "/d", "--write", "staff"]);
    let set = cell.json(&["acl", "set", "/d", "--read", "staff"]);
    let got = cell.json(&["acl", "get", "/d"]);
    assert_eq!(got, set);
    assert_eq!(got["acl"], serde_json::json!({ "read": "staff", "write": "staff", "change_acl": "" }));
    assert_fails(&cell.run(&["acl", "get", "/none"]), 1, &["/none"]);

    cell.json(&["quota", "set", "/d", "--nodes", "2", "--bytes", "1000"]);
    cell.json(&["set", "/d/f", "12345"]);
    assert_eq!(stdout(&cell.run(&["quota", "get", "/d"])), "/d: 1 of 2 nodes, 5 of 1,000 bytes\n");
    cell.json(&["quota", "set", "/d", "--nodes", "1"]);
    let quota = cell.json(&["quota", "get", "/d"])["quota"].clone();
    assert_eq!((&quota["used_nodes"], &quota["limits"]["nodes"]), (&Value::from(1), &Value::from(1)));
    assert_eq!(quota["limits"]["bytes"], Value::Null);
    assert_fails(&cell.run(&["set", "/d/g", ""]), 1, &["/d", "nodes"]);
    assert_eq!(stdout(&cell.run(&["quota", "get"])), "/: 4 nodes (no limit), 6 bytes (no limit)\n");
}

/// A tree is shown to the depth that is asked for.
#[test]
fn a_tree_is_shown_so_deep() {
    let cell = ProcessCell::start(1);
    cell.json(&["set", "--parents", "/a/b/c", "x"]);
    cell.json(&["counter", "incr", "/n"]);
    let shown = |depth: &str| stdout(&cell.run(&["tree", "--depth", depth]));
    assert_eq!(shown("1"), "/\n├── a/\n└── n#\n");
    assert_eq!(shown("2"), "/\n├── a/\n│   └── b/\n└── n#\n");
    assert_eq!(shown("3"), "/\n├── a/\n│   └── b/\n│       └── c\n└── n#\n");
    let below = cell.json(&["tree", "--depth", "1", "/a"]);
    assert_eq!(
        (&below["children"][0]["name"], &below["children"][0]["children"]),
        (&Value::from("b"), &serde_json::json!([]))
    );
    assert_fails(&cell.run(&["tree", "--depth", "0"]), 2, &["depth"]);
}

#[test]
fn an_operator_finds_the_holder_of_a_lock_and_ends_its_session() {
    let cell = ProcessCell::start(1);
    let mut holder = Running::start(&cell, &["lock", "/stuck", "--", "sh", "-c", "echo held; sleep 600"]);
    assert!((0..5).any(|_| holder.says() == "held"));
    let session = cell.json(&["lock", "ls"])["locks"][0]["holders"][0]["session"].to_string();
    let shown = stdout(&cell.run(&["session", "show", &session]));
    assert!(shown.contains(" at 127.0.0.1:") && shown.contains("holds /stuck"), "{shown}");
    assert!(stdout(&cell.run(&["session", "rm", &session])).starts_with("ended session"));
    assert!(!wait(&mut holder.0, PATIENCE).success());
    assert_fails(&cell.run(&["session", "show", &session]), 1, &["there is no session"]);
}

/// The command asks the holder's replica, and a new session is at the leader.
#[test]
fn ending_a_session_outlasts_the_replica_that_was_asked() {
    let mut cell = ProcessCell::start(3);
    let holder = Running::start(&cell, &["lock", "/stuck", "--", "sleep", "600"]);
    soon(PATIENCE, "it is held", || lock_of(&cell, "/stuck").is_some());
    let session = cell.json(&["lock", "ls"])["locks"][0]["holders"][0]["session"].to_string();
    kill_process(Pid::from_child(&holder.0), Signal::STOP).expect("it runs");
    let mut ending = Running::start(&cell, &["session", "end", &session]);
    soon(PATIENCE, "it is revoked", || {
        let shown = cell.run(&["session", "show", &session]);
        stdout(&shown).contains("was ended") || stderr(&shown).contains("there is no session")
    });
    let leader = cell.wait_for_leader();
    cell.replicas.remove(leader - 1).kill();
    kill_process(Pid::from_child(&holder.0), Signal::CONT).expect("it runs");
    assert!(wait(&mut ending.0, 3 * PATIENCE).success());
}

/// Without a lock-delay, only the holder's late confirmation keeps the next command out.
#[test]
fn the_command_of_an_ended_session_is_gone_before_the_next_one_starts() {
    let cell = ProcessCell::start(1);
    let lock = |script| ["lock", "--grace", "1s", "--lock-delay", "0s", "/stuck", "--", "sh", "-c", script];
    let mut holder = Running::start(&cell, &lock("trap '' TERM; echo $$; exec sleep 600"));
    let script = format!("kill -0 {} && echo overlap || echo alone", holder.says());
    let mut next = Running::start(&cell, &lock(&script));
    soon(PATIENCE, "it waits", || lock_of(&cell, "/stuck").is_some_and(|lock| lock["waiter_count"] == 1));
    let session = cell.json(&["lock", "ls"])["locks"][0]["holders"][0]["session"].to_string();
    cell.json(&["session", "end", &session]);
    assert_eq!(next.says(), "alone");
    let mut said = String::new();
    holder.0.stderr.take().expect("it is piped").read_to_string(&mut said).expect("text");
    assert!(said.contains("an operator ended the session"), "{said}");
}

#[test]
fn a_watch_says_why_it_has_a_gap() {
    let cell = ProcessCell::start(1);
    let mut watch = Running::start(&cell, &["watch", "--json", "--from", "1000000", "/f"]);
    let gap: Value = serde_json::from_str(&watch.says()).expect("JSON");
    assert_eq!(gap["reason"], "went_back", "{gap}");
}

#[test]
fn a_command_uses_only_the_cell_that_it_expects() {
    let cell = ProcessCell::start(1);
    let name = cell.json(&["status"])["cell"].as_str().expect("a name").to_owned();
    cell.json(&["--expect-cell", &name, "set", "/f", "x"]);
    let other = cell.run(&["--expect-cell", "other", "--timeout", "500ms", "set", "/f", "y"]);
    assert_eq!(other.status.code(), Some(3), "{}", stderr(&other));
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "x");
}

/// Guarantee G-20. The least of three tries leaves out the cell's own entries.
#[test]
fn commands_write_no_needless_log_entries() {
    let cell = ProcessCell::start(1);
    let applied = || cell.json(&["status"])["replicas"][0]["applied_index"].as_u64().unwrap();
    let commands: [(&[&str], u64); 5] = [
        (&["set", "/a", "1"], 1),
        (&["counter", "incr", "/n"], 1),
        (&["get", "/a"], 0),
        (&["ls", "/"], 0),
        (&["lock", "--wait", "0s", "/a", "--", "true"], 3),
    ];
    for (command, entries) in commands {
        let count = |_| {
            let (before, output) = (applied(), cell.run(command));
            assert!(output.status.success(), "{}", stderr(&output));
            applied() - before
        };
        assert_eq!((0..3).map(count).min(), Some(entries), "{command:?}");
    }
}

#[test]
fn a_lock_is_released_although_the_cell_is_down_as_the_command_ends() {
    let mut cell = ProcessCell::start(1);
    let kill = format!("kill -KILL {}; echo killed", cell.replicas[0].pid());
    let mut holder = Running::start(&cell, &["--timeout", "30s", "lock", "/a", "--", "sh", "-c", &kill]);
    assert_eq!(holder.says(), "killed");
    // The outage is longer than a client usually waits when it closes.
    std::thread::sleep(Duration::from_secs(3));
    cell.replicas[0] = Replica::spawn(&mut cell.layout.server(1, &cell.folder.path().join("replica-1")));
    wait(&mut holder.0, PATIENCE);
    let held = cell.run(&["lock", "ls"]);
    assert!(held.status.success() && !stdout(&held).contains("/a"), "{}{}", stdout(&held), stderr(&held));
}

#[test]
fn a_periodic_command_runs_once_even_if_it_fails_and_an_ephemeral_lock_leaves_nothing() {
    let cell = ProcessCell::start(1);
    let job = || cell.run(&["lock", "--once-per", "365d", "/jobs/report", "--", "sh", "-c", "exit 7"]);
    assert_eq!([job(), job()].map(|it| (it.status.code(), it.stderr.len())), [(Some(7), 0), (Some(0), 0)]);
    crate::routes::assert_has(
        &stdout(&cell.run(&["get", "/jobs/report.last-run"])),
        &["started: 2", "host: ", "ended: 2", "result: failed: exit status: 7"],
    );
    assert!(stderr(&cell.run(&["lock", "--once-per", "1M", "/jobs/bill", "--", "true"])).contains("monthly"));
    assert_eq!(stdout(&cell.run(&["lock", "--ephemeral", "/orders/7/pay", "--", "echo", "paid"])), "paid\n");
    assert_eq!(cell.run(&["stat", "/orders"]).status.code(), Some(1));
}

#[test]
fn a_silent_first_address_does_not_take_all_the_time_of_a_lock() {
    let (cell, silent) = (ProcessCell::start(1), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = format!("{},{}", silent.local_addr().unwrap(), cell.layout.addresses());
    let lock = || {
        crate::support::run(&[
            "--addresses",
            &addresses,
            "--timeout",
            "2500ms",
            "lock",
            "/l",
            "--",
            "echo",
            "ran",
        ])
    };
    assert_eq!(stdout(&crate::support::until_success(lock)), "ran\n");
}

#[test]
fn the_holder_of_a_lock_does_without_huge_pages_but_not_its_command() {
    if crate::support::IS_PORTABLE {
        return crate::real::tool::left_out("only Linux has a setting for huge pages");
    }
    let has = |process: &str, line: &str| {
        std::fs::read_to_string(format!("/proc/{process}/status")).unwrap().contains(line)
    };
    let cell = ProcessCell::start(1);
    let script = "grep THP_enabled /proc/$$/status; exec sleep 1000";
    let mut holder = Running::start(&cell, &["lock", "/l", "--", "sh", "-c", script]);
    let of_command = holder.says();
    assert!(
        !of_command.is_empty()
            && has("self", &of_command)
            && has(&holder.0.id().to_string(), "THP_enabled:\t0")
    );
}

#[test]
fn a_run_that_an_earlier_one_blocks_is_reported() {
    let cell = ProcessCell::start(1);
    let addresses = cell.layout.addresses();
    let job = ["--addresses", &addresses, "lock", "--once-per", "1ms", "/job", "--"];
    let _hanging = Replica::spawn(crate::support::bramah(&job).args(["sleep", "600"]));
    crate::support::until_success(|| cell.run(&["get", "/job.last-run"]));
    crate::proxy::until(true, || {
        let later = crate::support::run(&[&job[..], &["false"]].concat());
        later.status.success() && stderr(&later).contains("an earlier run still holds the lock: bramah lock")
    });
}

#[test]
fn an_operator_puts_counts_and_retries_items() {
    let cell = ProcessCell::start(1);
    assert_eq!(cell.run(&["queue", "status", "/q"]).status.code(), Some(1));
    for _ in 0..3 {
        cell.json(&["queue", "put", "/q", "old"]);
    }
    cell.json(&["rm", "-r", "/q/items"]);
    assert_eq!(cell.json(&["queue", "put", "/q", "mail"])["number"], 4);
    for name in ["0000000000000000003", "stray"] {
        cell.json(&["set", "--parents", &format!("/q/failed/{name}"), "x"]);
    }
    let status = || stdout(&cell.run(&["queue", "status", "/q"]));
    assert!(stderr(&cell.run(&["queue", "retry", "/q", "3", "4"])).contains("no failed item 4"));
    assert_eq!(status(), "1 ready, 0 in progress, 0 delayed, 2 failed\n");
    assert_eq!(cell.json(&["queue", "retry", "/q", "3"])["retried"].to_string(), "[3]");
    assert_eq!(cell.json(&["queue", "retry", "/q"])["retried"].to_string(), "[5]");
    assert_eq!(status(), "3 ready, 0 in progress, 0 delayed, 0 failed\n");
}
