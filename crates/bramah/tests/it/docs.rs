//! What the guides say is true: each `console` block is typed into a cell, and each Rust block stands in a file that is
//! compiled and run.
//!
//! In a console block a line that begins with `$ ` is a command, `…` in what follows stands for anything, and a command
//! that ends with `&` runs on while the next ones do. All blocks of a page are typed into one shell and one new cell.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::{BRAMAH, ProcessCell, finish, finish_within};

const GUIDES: [&str; 13] = [
    "README.md",
    "docs/client.md",
    "docs/getting-started.md",
    "docs/permissions.md",
    "docs/locks.md",
    "docs/elections.md",
    "docs/sessions.md",
    "docs/watching.md",
    "docs/caching.md",
    "docs/discovery.md",
    "docs/http.md",
    "docs/transactions.md",
    "docs/recipes.md",
];

/// A guide sleeps where its reader would wait for a command in the background. A busy machine may need longer, so the
/// test waits for the event itself. Each entry is a guide, a text in its commands, and what is typed instead.
const SLEEPS: [(&str, &str, &str); 10] = [
    ("docs/locks.md", "-- sleep 5 &", "-- sh -c 'touch held; until test -e listed; do sleep 0.02; done' &"),
    ("docs/locks.md", "sleep 1; bramah lock", "wait_until test -e held; bramah lock"),
    ("docs/locks.md", "bramah lock ls", "bramah lock ls; touch listed"),
    ("docs/elections.md", "sleep 3'", "touch leads; exec sleep 1000'"),
    ("docs/elections.md", "sleep 1; bramah elect", "wait_until test -e leads; bramah elect"),
    ("docs/watching.md", "sleep 1; bramah set", "wait_until is_watched; bramah set"),
    ("docs/watching.md", "sleep 1; cat seen", "wait $!; cat seen"),
    (
        "docs/discovery.md",
        "'sleep 1; ",
        "'until bramah service lookup api >/dev/null 2>&1; do sleep 0.02; done; ",
    ),
    (
        "docs/discovery.md",
        "sleep 1; bramah service register",
        "wait_until test -s seen; bramah service register",
    ),
    (
        "docs/discovery.md",
        "bramah service deregister web web-1; sleep 1;",
        "wait_until grep web-3 seen; bramah service deregister web web-1; wait $!;",
    ),
];

/// The shell functions for [`SLEEPS`].
const WAITING: &str = r#"
wait_until() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { echo "not within 60 s: $*"; return 1; }
        sleep 0.02
    done
}
is_watched() { curl -s "http://$BRAMAH_ADDRESSES/metrics" | grep -E '^bramah_watches(\{.*\})? [1-9]'; }
"#;

fn without_sleeps(guide: &str, mut script: String) -> String {
    for (_, sleeping, waiting) in SLEEPS.into_iter().filter(|(of, ..)| *of == guide) {
        assert_eq!(script.matches(sleeping).count(), 1, "{guide} must have {sleeping:?} once");
        script = script.replace(sleeping, waiting);
    }
    format!("{WAITING}{script}")
}

/// Where the guides expect a replica.
const DEV_URL: &str = "http://localhost:7501";

fn url_of(cell: &ProcessCell) -> String {
    format!("http://{}", cell.layout.addresses().split(',').next().expect("a replica"))
}

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("crates/bramah is two below").to_owned()
}

/// A value for `PATH` with which a shell finds the binary under test, and the examples.
pub(crate) fn path_with_bramah() -> String {
    let folder = Path::new(BRAMAH).parent().expect("a binary is in a folder");
    format!("{0}:{0}/examples:{1}", folder.display(), std::env::var("PATH").unwrap_or_default())
}

/// The blocks of a page that are marked as this language.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        // A block in a list is indented.
        let Some((indent, mark)) = line.split_once("```").filter(|(indent, _)| indent.trim().is_empty())
        else {
            continue;
        };
        let body = lines.by_ref().take_while(|line| line.trim() != "```");
        let body: Vec<&str> = body.map(|line| line.strip_prefix(indent).unwrap_or(line)).collect();
        if mark == language {
            found.push(body.join("\n"));
        }
    }
    found
}

/// A command and what it prints.
struct Step {
    command: String,
    output: Vec<String>,
}

fn steps(block: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut goes_on = false;
    for line in block.lines() {
        match (line.strip_prefix("$ "), steps.last_mut()) {
            (Some(command), _) => steps.push(Step { command: command.to_owned(), output: Vec::new() }),
            (None, Some(step)) if goes_on => step.command.push_str(&format!("\n{line}")),
            (None, Some(step)) => step.output.push(line.to_owned()),
            (None, None) => panic!("a console block begins with a command: {block}"),
        }
        goes_on = line.ends_with('\\');
    }
    steps
}

/// Whether a line is as the guide has it, where `…` stands for anything, and how many spaces there are means nothing.
fn is_like(line: &str, pattern: &str) -> bool {
    let [line, pattern] = [line, pattern].map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let parts: Vec<&str> = pattern.split('…').collect();
    let [first, middle @ .., last] = parts.as_slice() else { return line == pattern };
    let Some(mut rest) = line.strip_prefix(first) else { return false };
    for part in middle {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// Types all commands of a page into one shell, with a mark after each, and takes the output apart at the marks.
fn type_in(guide: &str, page: &str, cell: &ProcessCell) -> Vec<(Step, Vec<String>)> {
    let steps: Vec<Step> = blocks(page, "console").iter().flat_map(|block| steps(block)).collect();
    let mut script = String::from("exec 2>&1\n");
    for (number, step) in steps.iter().enumerate() {
        // Some print no end of line.
        script.push_str(&format!("{}\nprintf '\\n--- {number}\\n'\n", step.command));
    }
    // What runs on in the background ends with the shell.
    script.push_str("kill $(jobs -p) 2>/dev/null\nwait\n");
    let script = without_sleeps(guide, script).replace(DEV_URL, &url_of(cell));
    let shell = Command::new("bash")
        .args(["-c", &script])
        .current_dir(cell.folder.path())
        .env("PATH", path_with_bramah())
        .env("BRAMAH_ADDRESSES", cell.layout.addresses())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a shell");
    let output = finish(shell);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut lines = text.lines();
    let told = (0..steps.len()).map(|number| {
        let mark = format!("--- {number}");
        let mut told: Vec<String> =
            lines.by_ref().take_while(|line| *line != mark).map(str::to_owned).collect();
        told.pop_if(|last| last.is_empty());
        told
    });
    let told: Vec<Vec<String>> = told.collect();
    steps.into_iter().zip(told).collect()
}

#[test]
fn what_the_guides_show_is_what_is_printed() {
    let mut wrong = Vec::new();
    for guide in GUIDES {
        let page = std::fs::read_to_string(repository().join(guide)).expect("the guide is there");
        let cell = ProcessCell::start_with_key();
        for (step, told) in type_in(guide, &page, &cell) {
            let alike = told.len() == step.output.len()
                && told.iter().zip(&step.output).all(|(line, pattern)| is_like(line, pattern));
            if !alike {
                let (expected, told) = (step.output.join("\n"), told.join("\n"));
                wrong.push(format!(
                    "{guide}: $ {}\n--- it says\n{expected}\n--- it prints\n{told}",
                    step.command
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// The Rust that a guide shows is a stretch of an example, so it compiles and runs as part of one.
#[test]
fn the_rust_of_the_guides_is_that_of_the_examples() {
    let examples: Vec<String> = std::fs::read_dir(repository().join("crates/bramah/examples"))
        .expect("the examples are there")
        .map(|entry| std::fs::read_to_string(entry.expect("an entry").path()).expect("text"))
        .map(|text| without_format(&text))
        .collect();
    for guide in GUIDES {
        let page = std::fs::read_to_string(repository().join(guide)).expect("the guide is there");
        for block in blocks(&page, "rust") {
            let block = without_format(&block);
            assert!(
                examples.iter().any(|example| example.contains(&block)),
                "{guide} shows this, and no example has it:\n{block}"
            );
        }
    }
}

/// The formatter decides where lines end. It also puts braces around the body of a match arm, and leaves out the comma
/// after it, if the arm is too long for a line; examples have a deeper indentation than the guides.
fn without_format(text: &str) -> String {
    text.chars().filter(|char| !char.is_whitespace() && !matches!(char, '{' | '}' | ',')).collect()
}

#[test]
fn the_examples_of_the_guides_run() {
    let of_locks = [
        "visitor 1",
        "held as /jobs/backup#x",
        "node-1 leads in term 1",
        "serving as /service/leader#x",
        "node-1 is now at 10.0.0.2:80",
        "ContentsModified",
        "the colour is blue",
        "2 nodes",
        "the cached colour is green",
        "item 1: to Alice",
        "uploading under /uploads",
    ];
    example_tells("locks", &of_locks);
    example_tells(
        "distributed_counter",
        &[
            "was the leader and died",
            "3000 increments were made, and the counter has the value 3000",
            "leads in term 2",
        ],
    );
    example_tells(
        "services",
        &[
            "web-1 is at 10.0.0.7:8080",
            "carts: no instance to send this call to",
            "it may have been done: false",
        ],
    );
}

/// The first address that the example is given refuses connections, so it has to retry.
fn http_example_runs(language: &str, file: &str, command: &[&str]) {
    let page =
        std::fs::read_to_string(repository().join("docs/http-examples.md")).expect("the guide is there");
    let cell = ProcessCell::start_with_key();
    std::fs::write(cell.folder.path().join(file), &blocks(&page, language)[0]).expect("it is written");
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let urls = [format!("http://{}", closed.local_addr().expect("an address")), url_of(&cell)];
    // The example limits its own time. Go may first have to compile its standard library.
    let output = match Command::new(command[0])
        .args(&command[1..])
        .arg(file)
        .args(urls)
        .current_dir(cell.folder.path())
        .output()
    {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return println!("LEFT OUT: {} is not installed", command[0]);
        }
        output => output.expect("it starts"),
    };
    let expected = "hello\nvisitor 1\nwritten under the lock\ncreated /config/owner\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_python_example_runs() {
    http_example_runs("python", "example.py", &["python3"]);
}

#[test]
fn the_go_example_runs() {
    // With the flags of the Go client's tests, which have compiled the standard library already.
    http_example_runs("go", "example.go", &["go", "run", "-race", "-gcflags=all=-N -l -dwarf=false"]);
}

fn example_tells(name: &str, lines: &[&str]) {
    let program = Path::new(BRAMAH).with_file_name("examples").join(name);
    let example =
        Command::new(program).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    // Thousands of increments follow each other, and after a stall a lease may last a minute.
    let output = finish_within(example.expect("cargo builds examples with tests"), Duration::from_secs(480));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let told = String::from_utf8_lossy(&output.stdout);
    for line in lines {
        assert!(told.contains(line), "{line:?} is not in {told}");
    }
}

#[test]
fn a_pattern_is_like_its_lines() {
    assert!(is_like("a b", "a b") && !is_like("a b c", "a b") && !is_like("b", "a"));
    assert!(is_like("held for 3 ms", "held for … ms") && !is_like("held for 3 s", "held for … ms"));
    assert!(is_like("anything", "…") && is_like("x 1 y 2 z", "x … y … z") && is_like("a  b", "a b"));
    assert_eq!(steps("$ a \\\n  b\nout\n$ c").len(), 2);
    assert_eq!(blocks("```console\n$ a\n```\n```rust\nb\n```\n", "rust"), ["b"]);
    assert_eq!(blocks("1. Run:\n   ```sh\n   a\n   ```\n", "sh"), ["a"]);
}

#[test]
fn the_typescript_example_keeps_its_lock_beyond_the_lease() {
    let strips_types =
        Command::new("node").args(["-e", "process.exit(process.features.typescript ? 0 : 1)"]).status();
    if !strips_types.is_ok_and(|status| status.success()) {
        return println!("LEFT OUT: Node.js 22.18 or newer is not installed");
    }
    let page =
        std::fs::read_to_string(repository().join("docs/http-examples.md")).expect("the guide is there");
    let cell = ProcessCell::start_with_key();
    let file = cell.folder.path().join("lock.mts");
    std::fs::write(&file, &blocks(&page, "typescript")[0]).expect("it is written");
    let output = Command::new("node").arg(file).arg(url_of(&cell)).output().expect("it starts");
    assert!(output.stdout.starts_with(b"exported under /jobs/export#x"), "{output:?}");
}
