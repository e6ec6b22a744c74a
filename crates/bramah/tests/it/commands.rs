//! Commands against a cell: answers, errors, exit codes.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{ProcessCell, assert_fails, bramah, finish, look_until, run, stderr, stdout};
use crate::terminal::Terminal;

#[test]
fn files_and_directories() {
    let cell = ProcessCell::start(1);
    assert_eq!(cell.json(&["mkdir", "/etc"])["created"], true);
    let written = cell.json(&["set", "/etc/motd", "hello"]);
    assert_eq!(written["created"], true);
    assert_eq!(stdout(&cell.run(&["get", "/etc/motd"])), "hello");
    assert_eq!(cell.json(&["get", "/etc/motd"])["contents"], "hello");
    cell.json(&["set", "--parents", "/a/b/c", "deep"]);
    cell.json(&["counter", "incr", "/etc/visits", "3"]);

    let listed = cell.json(&["ls", "/etc"]);
    let names: Vec<&str> =
        listed["entries"].as_array().expect("a list").iter().filter_map(|e| e["name"].as_str()).collect();
    assert_eq!(names, ["motd", "visits"]);
    assert_eq!(stdout(&cell.run(&["ls"])), "a/\netc/\n");
    assert_eq!(stdout(&cell.run(&["ls", "/etc"])), "motd\nvisits#\n");
    assert_eq!(stdout(&cell.run(&["ls", "--names", "/etc"])), "motd\nvisits\n");
    assert_eq!(stdout(&cell.run(&["ls", "--names"])), "a\netc\n");
    assert!(stdout(&cell.run(&["ls", "--long", "/etc"])).contains("counter"));

    let stat = cell.json(&["stat", "/etc/motd"]);
    assert_eq!((&stat["kind"], &stat["length"]), (&Value::from("file"), &Value::from(5)));
    assert!(stdout(&cell.run(&["stat", "/etc/motd"])).contains("content generation"));
    assert_eq!(cell.json(&["rm", "/etc/motd"])["deleted"], true);
    assert_fails(&cell.run(&["get", "/etc/motd"]), 1, &["error:", "/etc/motd"]);
}

#[test]
fn contents_are_bytes_from_anywhere() {
    let cell = ProcessCell::start(1);
    let addresses = cell.layout.addresses();
    let bytes: Vec<u8> = (0..=255).collect();
    let file = cell.folder.path().join("bytes");
    std::fs::write(&file, &bytes).expect("a small file");
    cell.json(&["set", "/from-file", "--file", file.to_str().expect("a plain path")]);
    assert_eq!(cell.run(&["get", "/from-file"]).stdout, bytes);
    assert!(cell.json(&["get", "/from-file"])["contents_base64"].is_string());

    for arguments in [&["set", "/from-input"][..], &["set", "/from-input", "-"][..]] {
        let mut command = bramah(&["--addresses", &addresses]);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        child.stdin.take().expect("it is piped").write_all(&bytes).expect("it reads");
        let output = finish(child);
        assert!(output.status.success(), "{}", stderr(&output));
        assert_eq!(cell.run(&["get", "/from-input"]).stdout, bytes);
    }
}

/// Arguments and variables are any bytes: what has to be text is refused, and the rest is taken as it is.
#[test]
fn arguments_need_not_be_text() {
    let cell = ProcessCell::start(1);
    let latin = OsStr::from_bytes(b"caf\xe9");
    let with_latin = |arguments: &[&str]| {
        let mut command = bramah(&["--addresses", &cell.layout.addresses()]);
        command.args(arguments).arg(latin).env("USERNAME", latin);
        finish(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts"))
    };
    assert_eq!(with_latin(&["set", "/f"]).status.code(), Some(0));
    assert_eq!(cell.run(&["get", "/f"]).stdout, b"caf\xe9");
    assert_eq!(with_latin(&["lock", "/l", "--", "printf", "%s"]).stdout, b"caf\xe9");
    assert_fails(&with_latin(&["get"]), 2, &["UTF-8"]);
    let mut server = bramah(&["server"]);
    server.env("USERNAME", latin).stdout(Stdio::piped()).stderr(Stdio::piped());
    assert_fails(&finish(server.spawn().expect("the binary starts")), 2, &["is missing"]);
}

/// An address may be written as a URL, and a variable that is set but empty is as one that is not.
#[test]
fn what_people_write_is_understood() {
    let cell = ProcessCell::start(1);
    let mut get = bramah(&["--addresses", &format!(" http://{}/, ", cell.layout.addresses()), "ls"]);
    get.env("BRAMAH_TOKEN_FILE", "").stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = finish(get.spawn().expect("the binary starts"));
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert_fails(&run(&["--addresses", "ftp://a:1", "ls"]), 2, &["HOST:PORT"]);
    let mut server = cell.layout.server(1, cell.folder.path());
    server.env("BRAMAH_JOIN", "").env("BRAMAH_CELL", "").args(["--heartbeat", "never"]);
    let output = finish(server.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts"));
    assert_fails(&output, 2, &["never"]);
}

/// At a terminal the next line begins after a file's contents.
#[test]
fn contents_end_their_line_at_a_terminal() {
    let cell = ProcessCell::start(1);
    cell.json(&["set", "/f", "hello"]);
    let mut terminal = Terminal::open(&cell);
    terminal.types("bramah get /f; echo end\n");
    let shown = terminal.shows("end");
    assert!(shown.ends_with("hello\r\nend"), "{shown:?}");
}

/// Guarantee K-1.
#[test]
fn counters_add_refuse_and_reset() {
    let cell = ProcessCell::start(1);
    assert_eq!(stdout(&cell.run(&["counter", "incr", "/n"])), "1\n");
    assert_eq!(cell.json(&["counter", "incr", "/n", "-5"])["value"], -4);
    assert_eq!(cell.json(&["counter", "get", "/n"])["value"], -4);
    assert_fails(&cell.run(&["counter", "incr", "/n", "-1", "--floor", "-4"]), 1, &["/n", "-4"]);
    assert_fails(&cell.run(&["counter", "reset", "/n", "9", "--expect", "1"]), 1, &["/n"]);
    assert_eq!(cell.json(&["counter", "reset", "/n", "9", "--expect", "-4"])["value"], 9);

    let largest = i64::MAX.to_string();
    cell.json(&["counter", "reset", "/n", &largest]);
    assert_fails(&cell.run(&["counter", "incr", "/n"]), 1, &["/n"]);
    assert_eq!(
        cell.json(&["counter", "get", "/n"])["value"],
        i64::MAX,
        "a refused increment changes nothing"
    );
    // Readers that hold numbers as floating point get another one.
    assert_eq!(cell.json(&["counter", "get", "/n"])["value_text"], largest);
    let done = cell.json(&["txn", "--then", "incr /n -1"]);
    assert_eq!(done["operations"][0]["counter"], i64::MAX - 1);
    assert_eq!(done["operations"][0]["counter_text"], (i64::MAX - 1).to_string());
    assert_fails(&cell.run(&["counter", "incr", "/missing", "--no-create"]), 1, &["/missing"]);
}

#[test]
fn bad_input_is_refused_with_what_was_wrong() {
    let cell = ProcessCell::start(1);
    let big = cell.folder.path().join("big");
    std::fs::write(&big, vec![b'x'; 256 * 1024 + 1]).expect("a file");
    assert_fails(
        &cell.run(&["set", "/f", "--file", big.to_str().expect("plain")]),
        2,
        &["longer than 262144 bytes"],
    );
    std::fs::write(&big, vec![b'x'; 256 * 1024]).expect("a file");
    assert_eq!(cell.json(&["set", "/f", "--file", big.to_str().expect("plain")])["created"], true);

    for malformed in ["relative", "/a/../b", "/a//b", "/a/./b", "/tab\there"] {
        assert_fails(&cell.run(&["set", malformed, "x"]), 2, &["error:"]);
    }
    let too_long = format!("/{}", "x".repeat(256));
    assert_fails(&cell.run(&["set", &too_long, "x"]), 2, &["255"]);
    assert_fails(&cell.run(&["set", "/no/such/parent", "x"]), 1, &["/no"]);
    assert_fails(&cell.run(&["get", "/missing"]), 1, &["/missing"]);
    assert_fails(&cell.run(&["counter", "get", "/missing"]), 1, &["/missing"]);
    assert_fails(&cell.run(&["counter", "incr", "/f"]), 1, &["/f"]);
    cell.json(&["mkdir", "/d"]);
    assert_fails(&cell.run(&["mkdir", "/d"]), 1, &["/d"]);
    cell.json(&["mkdir", "/d/e"]);
    assert_fails(&cell.run(&["rm", "/d"]), 1, &["/d", "--recursive"]);
}

/// Guarantee N-6: a wrong generation changes nothing, and the error carries the one now.
#[test]
fn a_wrong_generation_is_told_with_the_right_one() {
    let cell = ProcessCell::start(1);
    let generation = cell.json(&["set", "/f", "one"])["generation"].as_u64().expect("a number").to_string();
    let output = cell.run(&["--json", "set", "/f", "two", "--if-generation", "77"]);
    assert_eq!(output.status.code(), Some(1));
    let error: Value = serde_json::from_str(&stderr(&output)).expect("JSON on standard error");
    assert_eq!(error["error"]["code"], "generation_mismatch");
    assert_eq!(error["error"]["may_have_been_done"], false);
    assert!(error["error"]["message"].as_str().expect("text").contains(&generation), "{error}");
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "one");
    assert_eq!(cell.json(&["set", "/f", "two", "--if-generation", &generation])["created"], false);
    assert_fails(&cell.run(&["set", "/f", "x", "--if-generation", "0"]), 1, &["/f"]);
    assert_fails(&cell.run(&["rm", "/f", "--if-generation", "77"]), 1, &["/f"]);
}

/// What a command says that has to end in time. A busy machine may delay it once, but not each time.
#[track_caller]
fn in_time(limit: Duration, run: impl Fn() -> Output) -> Output {
    for _ in 0..5 {
        let began = Instant::now();
        let output = run();
        if began.elapsed() < limit {
            return output;
        }
    }
    panic!("it never ends within {limit:?}");
}

#[test]
fn nobody_there_is_exit_code_3() {
    let layout = crate::support::Layout::new(1);
    let addresses = layout.addresses();
    let increment = ["--addresses", &addresses, "--timeout", "1s", "counter", "incr", "/n"];
    let output = in_time(Duration::from_secs(5), || run(&increment));
    assert_fails(&output, 3, &["error:", &layout.replicas[0].0]);
    let output = run(&["--addresses", &layout.addresses(), "--timeout", "1s", "status"]);
    assert_fails(&output, 3, &["no replica answers at", "bramah dev"]);
}

/// A cell without a majority: the deadline passes, and the answer names the members.
#[test]
fn a_cell_without_majority_is_unavailable_in_time() {
    let cell = ProcessCell::start_some(3, 1);
    let began = Instant::now();
    while !cell.run(&["--timeout", "1s", "status"]).status.success() {
        assert!(began.elapsed() < crate::support::PATIENCE, "the one replica does not answer");
    }
    let output = cell.run(&["--timeout", "1s", "status", "--check"]);
    assert_eq!(output.status.code(), Some(3), "{}", stderr(&output));
    assert!(!stdout(&output).contains("healthy"), "{}", stdout(&output));
    let increment = ["--timeout", "2s", "counter", "incr", "/n"];
    // The command gives the replicas one second to say what is missing, and a stall may take longer.
    let output = look_until(
        || in_time(Duration::from_secs(6), || cell.run(&increment)),
        |output| stderr(output).contains("no leader, members"),
    );
    let third = format!("3 at {} (does not answer)", cell.layout.replicas[2].0);
    assert_fails(&output, 3, &["unavailable: no leader, members 1 at ", &third]);
}

#[test]
fn status_shows_every_replica_and_the_one_that_is_down() {
    let mut cell = ProcessCell::start(3);
    cell.json(&["counter", "incr", "/n"]);
    // On a busy machine there may be an election at any moment, and a slow sync adds a line above the table.
    let has_one_leader = |status: &Value| {
        let replicas = status["replicas"].as_array().expect("a list");
        replicas.iter().filter(|replica| replica["role"] == "leader").count() == 1
    };
    let rows = |table: &str| {
        table
            .lines()
            .skip_while(|line| !line.contains("supports version"))
            .filter(|line| !line.starts_with("replica"))
            .count()
    };
    let table_at = |address: &str| {
        let is_complete = |table: &String| rows(table) == 3 && table.matches(" healthy").count() == 3;
        look_until(|| stdout(&run(&["--addresses", address, "status"])), is_complete)
    };
    let status = look_until(|| cell.json(&["status", "--digest"]), has_one_leader);
    assert_eq!(status["cell"], "test");
    let replicas = status["replicas"].as_array().expect("a list").clone();
    assert_eq!(replicas.len(), 3);
    assert!(has_one_leader(&status), "{status}");
    assert!(replicas.iter().all(|replica| replica["digest"].is_string()));

    // One address is enough: it tells of the others.
    let first = cell.layout.replicas[0].0.clone();
    let table = table_at(&first);
    assert!(table.contains("leader") && rows(&table) == 3, "{table}");
    // On its own machine a replica answers at another address than the others know.
    let table = table_at(&first.replace("127.0.0.1", "localhost"));
    assert!(table.contains(&first) && rows(&table) == 3, "{table}");

    let leader = status["leader"].as_u64().expect("a leader") as usize;
    let follower = if leader == 3 { 2 } else { 3 };
    drop(cell.replicas.remove(follower - 1));
    let table = stdout(&cell.run(&["status"]));
    assert!(table.contains("down") && table.contains(&cell.layout.replicas[follower - 1].0), "{table}");
    let status = cell.json(&["status"]);
    assert_eq!(status["replicas"].as_array().expect("a list").iter().filter(|r| r["up"] == false).count(), 1);
    // On a busy machine the others may elect a leader anew, and for a moment there is none.
    let until = Instant::now() + crate::support::PATIENCE;
    while cell.run(&["status", "--check"]).status.code() != Some(1) {
        assert!(Instant::now() < until, "{}", stdout(&cell.run(&["status"])));
    }
}

#[test]
fn the_setting_decides_how_many_threads_serve_clients() {
    let cell = ProcessCell::spawn(tempfile::tempdir().expect("a folder"), 1, 1, &["--clients-threads", "5"]);
    cell.wait_for_leader();
    let pid = cell.replicas[0].pid().to_string();
    let workers = || {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("it runs").flatten();
        let names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        names.filter(|name| name.trim() == "front-worker").count()
    };
    assert!(look_until(workers, |workers| *workers >= 5) >= 5);
    let report = cell.bench(&["--workload", "increment", "--warmup", "0", "--server-pids", &pid]);
    assert!(report["busiest_thread_cpu_seconds"].as_f64() > Some(0.0), "{report}");
    assert!(report["server_wake_ups"].as_u64() > Some(0), "{report}");
}

#[test]
fn every_bench_measures_something() {
    let cell = ProcessCell::start(3);
    for workload in ["write", "read", "increment"] {
        let report =
            cell.bench(&["--workload", workload, "--clients", "8", "--warmup", "0.1", "--keys", "50"]);
        assert!(report["operations"].as_u64().expect("a number") > 0, "{report}");
        assert_eq!(report["errors"], 0, "{report}");
        assert!(
            report["server_cpu_seconds"].is_number() && report["latency_us"]["p99"].is_number(),
            "{report}"
        );
    }
    let briefly = ["--clients", "4", "--warmup", "0", "--keys", "50"];
    let [reads, writes] = ["cached-read", "cached-write"]
        .map(|workload| cell.bench(&[&["--workload", workload][..], &briefly].concat()));
    assert!(reads["latency_ns"]["p50"].as_u64() > Some(0), "{reads}");
    assert!(writes["checked_reads"].as_u64() >= Some(4) && writes["stale_reads"] == 0, "{writes}");
    let output = cell.run(&["bench", "--workload", "probe", "--seconds", "0.3", "--route", "leader"]);
    let lines: Vec<Value> =
        stdout(&output).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(!lines.is_empty() && lines.iter().all(|line| line["ok"] == true), "{}", stdout(&output));
    assert!(lines.windows(2).all(|pair| pair[0]["at_us"].as_u64() <= pair[1]["sent_us"].as_u64()));
}
