//! `bramah top`: once for programs and pipes, and live in a terminal.

use serde_json::Value;

use crate::locks::Running;
use crate::support::{ProcessCell, assert_fails, json, look_until, run, stdout, until_success};
use crate::terminal::Terminal;

#[test]
fn one_picture_is_printed_where_nobody_watches() {
    let cell = ProcessCell::start(1);
    let mut holder = Running::start(&cell, &["lock", "/job", "--", "sh", "-c", "echo held; exec sleep 1000"]);
    assert_eq!(holder.says(), "held");
    let _waiter = Running::start(&cell, &["lock", "/job", "--", "true"]);
    // A picture lacks the replica if its status takes more than a second.
    let top =
        |more: &[&str]| until_success(|| cell.run(&[&["top", "--interval", "200ms"][..], more].concat()));
    let is_complete = |shown: &Value| {
        shown["leader"] == 1
            && shown["replicas"][0]["role"] == "leader"
            && shown["locks"][0]["waiter_count"] == 1
    };
    let shown = look_until(|| json(&top(&["--json"])), is_complete);
    assert!(is_complete(&shown), "{shown}");
    let text = look_until(|| stdout(&top(&[])), |text| text.contains("leader is") && text.contains("/job"));
    assert!(text.starts_with("cell test: leader is replica 1"), "{text}");
    assert!(text.contains("/job  held by") && text.contains("  1 waiting: "), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 80) && !text.contains('\x1b'), "{text}");
}

#[test]
fn a_terminal_shows_it_live_until_q_is_pressed() {
    let cell = ProcessCell::start(1);
    let mut terminal = Terminal::open(&cell);
    terminal.types("TERM=xterm NO_COLOR=1 bramah top --interval 200ms\n");
    terminal.shows("leader is replica 1");
    let picture = terminal.shows("leader is replica 1");
    assert!(!picture.contains("\x1b[1m"), "no colours: {picture:?}");
    // Ctrl-Z and Ctrl-\ would leave the terminal without what is typed.
    terminal.types("\x1a\x1c");
    terminal.shows("leader is replica 1");
    terminal.types("q");
    terminal.shows("\x1b[?1049l");
    terminal.types("echo af''ter\n");
    terminal.shows("after");
}

#[test]
fn a_cell_that_is_down_is_an_error() {
    assert_fails(&run(&["--addresses", "127.0.0.1:1", "top"]), 3, &["no replica answers at 127.0.0.1:1"]);
}
