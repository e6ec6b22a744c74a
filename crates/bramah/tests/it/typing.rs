//! What people type, and what they save: understood, or refused with the cause. Nothing is done that they did not mean.

use std::io::Write;
use std::process::{Output, Stdio};

use crate::support::{BRAMAH, ProcessCell, assert_fails, bramah, finish, run, stderr, stdout};
use crate::terminal::Terminal;

/// Runs a command with this on its standard input.
fn fed(cell: &ProcessCell, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = bramah(&["--addresses", &cell.layout.addresses()]);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary starts");
    // One that is refused does not read it.
    let _ = child.stdin.take().expect("it is piped").write_all(input);
    finish(child)
}

/// A variable without a value, and contents that are taken for a flag, leave nothing but an empty standard input.
#[test]
fn a_file_is_not_emptied_by_mistake() {
    let cell = ProcessCell::start(1);
    cell.json(&["set", "/f", "old"]);
    for flags in [&[][..], &["-p"], &["--parents"]] {
        let output = cell.run(&[&["set", "/f"], flags].concat());
        assert_fails(&output, 2, &["/f was not written", "standard input is empty", "use ''", "put --"]);
    }
    assert_fails(&cell.run(&["set", "/f", "--json"]), 2, &["\"code\":\"usage\"", "was not written"]);
    for flag in ["-h", "-V"] {
        assert_fails(&cell.run(&["set", "/f", flag]), 2, &["/f was not written", "put --"]);
    }
    let txn = ["txn", "--then", "set /f "];
    assert_fails(&cell.run(&txn), 2, &["the contents are missing"]);
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "old");
    for help in [&["set", "-h"][..], &["quota", "set", "/f", "-h"], &["get", "/f", "-h"]] {
        assert!(run(help).status.success(), "{help:?}");
    }

    for value in ["-p", "--json", "-h"] {
        assert!(cell.run(&["set", "/f", "--", value]).status.success());
        assert_eq!(stdout(&cell.run(&["get", "/f"])), value);
    }
    for empty in [&["set", "/f", ""][..], &["set", "/f", "-"], &["set", "/f", "--file", "-"]] {
        cell.json(&["set", "/f", "old"]);
        assert!(cell.run(empty).status.success(), "{empty:?} says that it is to be empty");
        assert_eq!(stdout(&cell.run(&["get", "/f"])), "");
    }

    cell.json(&["set", "/f", "old"]);
    assert!(fed(&cell, &["set", "/f"], b"").status.success(), "somebody leads a pipe here on purpose");
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "");
}

/// Who has left the contents out at a terminal is told what is waited for.
#[test]
fn a_terminal_says_that_it_is_read() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    terminal.types("bramah set /f\n");
    terminal.shows("end them with Ctrl-D");
    terminal.types("typed\n\u{4}");
    terminal.shows("/f has generation 1");
    assert_eq!(stdout(&cell.run(&["get", "/f"])), "typed\n");
    terminal.types("bramah txn\n");
    terminal.shows("the transaction is empty");
}

#[test]
fn a_transaction_reaches_names_with_blanks() {
    let cell = ProcessCell::start(1);
    let done = |arguments: &[&str]| {
        let output = cell.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    };
    done(&["txn", "--then", "set --parents '/n/a b' c d", "--then", "mkdir -p \"/m/a b\""]);
    assert_eq!(stdout(&cell.run(&["get", "/n/a b"])), "c d");
    done(&["txn", "--if", "exists '/n/a b'", "--if", "generation \"/n/a b\" 1", "--then", "rm '/n/a b'"]);

    let addresses = cell.layout.addresses();
    let fenced = format!(
        "{BRAMAH} --addresses {addresses} txn --if \"held $BRAMAH_SEQUENCER\" --then 'set /fenced yes'"
    );
    done(&["lock", "/n/a b", "--", "sh", "-c", &fenced]);
    assert_eq!(stdout(&cell.run(&["get", "/fenced"])), "yes");
}

/// A transaction comes from a file as any editor saves it, or from standard input; none is no success.
#[test]
fn a_transaction_is_read_from_a_file() {
    let cell = ProcessCell::start(1);
    let text = "# one step\r\nif absent /done\r\nthen set '/a b' größer\r\nthen set /done yes\r\nelse incr /again 1\r\n";
    let saved: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = cell.folder.path().join("step.txt");
    std::fs::write(&file, saved).expect("a small file");
    let file = file.to_str().expect("a plain path");
    assert_eq!(stdout(&cell.run(&["txn", "--file", file])), "done: the guards held\n");
    assert_eq!(stdout(&cell.run(&["get", "/a b"])), "größer");
    assert_eq!(fed(&cell, &["txn"], text.as_bytes()).status.code(), Some(1), "/done is there now");
    assert_eq!(cell.json(&["counter", "get", "/again"])["value"], 1);

    assert_fails(&cell.run(&["txn"]), 2, &["the transaction is empty", "--then"]);
    assert_fails(&fed(&cell, &["txn"], b"set /a b"), 2, &["standard input:1:", "`if`, `then` or `else`"]);
    assert_fails(&fed(&cell, &["txn"], b"then set /a caf\xe9"), 2, &["line 1 has the byte 0xe9"]);
    let both = ["txn", "--file", file, "--then", "rm /done"];
    assert_fails(&cell.run(&both), 2, &["cannot be used with"]);
}

/// The cell says it to programs, too; who types has a flag for it.
#[test]
fn missing_directories_are_made_by_a_flag() {
    let cell = ProcessCell::start(1);
    for arguments in [&["set", "/a/b", "c"][..], &["mkdir", "/a/b"], &["txn", "--then", "set /a/b c"]] {
        assert_fails(&cell.run(arguments), 1, &["the directory /a does not exist", "add --parents"]);
    }
}

/// No cell has to be there for it.
#[test]
fn a_wrong_name_or_address_is_wrong_usage() {
    for command in [
        &["get", "a"][..],
        &["set", "a", "x"],
        &["ls", "/a/"],
        &["counter", "incr", "a"],
        &["lock", "a", "--", "true"],
        &["elect", "a", "--", "true"],
        &["watch", "a"],
        &["acl", "get", "a"],
        &["quota", "set", "a"],
        &["txn", "--then", "rm a"],
    ] {
        assert_fails(&run(command), 2, &["the name ", "'/'"]);
    }
    for (addresses, why) in [
        ("10.0.0.1", "the port is missing"),
        ("::1:7501", "needs brackets"),
        ("https://a", "the port is missing"),
    ] {
        assert_fails(&run(&["--addresses", addresses, "ls"]), 2, &[why, "HOST:PORT"]);
    }
    assert_fails(&run(&["--token-file", "/no such/token", "ls"]), 2, &["/no such/token"]);
    let proxy = ["proxy", "--to", "http://127.0.0.1:1", "--listen", ":8080"];
    assert_fails(&run(&proxy), 2, &["use 0.0.0.0:8080 for all addresses"]);
}

const SETTINGS: &str = "\
# Größe: drei Replikas\n\
cell = \"west\"\n\
replica = 4\n\
data = \"/no such/folder\"\n\
log_level = \"Warning\"\n\
log_format = \"JSON\"\n\
[[members]]\n\
id = 1\n\
peers = \"http://10.0.0.1:7502\"\n\
clients = \"10.0.0.1:7501\"\n";

fn server_with(file: &[u8]) -> Output {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("bramah.toml");
    std::fs::write(&path, file).expect("a small file");
    run(&["server", "--config", path.to_str().expect("a plain path")])
}

/// All of it was read when the only mistake in it is found.
#[test]
fn a_settings_file_is_read_as_any_editor_saves_it() {
    let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
    let marked = format!("\u{feff}{SETTINGS}");
    for saved in [
        SETTINGS.as_bytes().to_vec(),
        marked.clone().into_bytes(),
        SETTINGS.replace('\n', "\r\n").into_bytes(),
        SETTINGS.replace('\n', "\r").into_bytes(),
        units(&marked).into_iter().flat_map(u16::to_le_bytes).collect(),
        units(&marked).into_iter().flat_map(u16::to_be_bytes).collect(),
    ] {
        assert_fails(&server_with(&saved), 2, &["`members` lists 1, but not this replica, 4"]);
    }
    let latin = SETTINGS.replace("# Größe: drei Replikas", "# Gr@");
    let latin: Vec<u8> = latin.bytes().map(|byte| if byte == b'@' { 0xf6 } else { byte }).collect();
    assert_fails(&server_with(&latin), 2, &["line 1 has the byte 0xf6", "save the file as UTF-8"]);
}

/// No folder is called `~`, or has quotes in its name.
#[test]
fn a_path_is_where_its_writer_means() {
    let home = tempfile::tempdir().expect("a temporary folder");
    let expected = home.path().join("cell").display().to_string();
    let quoted = format!("\"{expected}\"");
    for data in ["~/cell", "\"~/cell\"", &quoted] {
        let mut server =
            bramah(&["server", "--cell", "a", "--replica", "1", "--members", "1=127.0.0.1:1/127.0.0.1:2"]);
        server.args(["--clients-listen", "127.0.0.1:0", "--peers-listen", "127.0.0.1:0"]);
        server.env("HOME", home.path()).env("BRAMAH_DATA", data).current_dir(home.path());
        let started = server.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        assert_fails(
            &finish(started.expect("the binary starts")),
            1,
            &[&format!("the data folder {expected} does not contain a cell")],
        );
    }
    let mut recover = bramah(&["member", "recover", "--yes"]);
    recover
        .env("HOME", home.path())
        .env("BRAMAH_DATA", "'~/none'")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let none = home.path().join("none").display().to_string();
    assert_fails(&finish(recover.spawn().expect("the binary starts")), 1, &[&none]);
}

#[test]
fn what_is_missing_or_wrong_is_told_at_once() {
    let missing = ["`cell` is missing", "`replica` is missing", "`data` is missing", "`members` is missing"];
    assert_fails(&run(&["server"]), 2, &missing);
    let wrong = ["server", "--heartbeat", "1", "--log-level", "verbose"];
    assert_fails(&run(&wrong), 2, &["`heartbeat`", "`log_level`", "\"verbose\" is not a level"]);
}
