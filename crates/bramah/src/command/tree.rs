//! `get`, `set`, `mkdir`, `ls`, `stat` and `rm`: files and directories.

use std::fs::File;
use std::io::{IsTerminal, Read, Stdin, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;

use base64::Engine;
use bramah_client::{Client, Stat};
use bytes::Bytes;
use serde_json::{Value, json};

use super::connect::{client, one_call};
use super::{large_tree, table};
use crate::cli::{LsArgs, MkdirArgs, PathArgs, RmArgs, SetArgs, Shared};
use crate::input::read_at_most;
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Maximum size of a file in bytes (guarantee N-6).
const MAX_CONTENTS_BYTES: u64 = 256 * 1024;

/// Writes the contents of a file to standard output unchanged; at a terminal, with a line end if they have
/// none.
pub async fn get(shared: &Shared, args: PathArgs) -> Result<(), Failure> {
    let file = one_call(shared, async |client| client.get(&args.path).await).await?;
    let printer = Printer { json: shared.is_json() };
    if !shared.is_json() {
        printer.bytes(&file.contents)?;
        // Otherwise the prompt would follow on the same line.
        let is_open = !file.contents.is_empty() && !file.contents.ends_with(b"\n");
        return if is_open && std::io::stdout().is_terminal() { printer.bytes(b"\n") } else { Ok(()) };
    }
    let mut answer = json!({ "path": args.path, "stat": stat_json(&file.stat) });
    let (key, contents) = match std::str::from_utf8(&file.contents) {
        Ok(text) => ("contents", text.to_owned()),
        Err(_) => ("contents_base64", base64::engine::general_purpose::STANDARD.encode(&file.contents)),
    };
    answer[key] = Value::String(contents);
    printer.answer("", answer)
}

/// Writes a file.
pub async fn set(shared: &Shared, args: SetArgs) -> Result<(), Failure> {
    let contents = contents(&args)?;
    warn_of_lists(&args.path, &contents);
    let set = async |client: &Client| {
        let set = client.set(&args.path, contents.clone()).if_generation(args.if_generation);
        if args.parents { set.parents().await } else { set.await }
    };
    let written = one_call(shared, set).await?;
    let text = format!("{} has generation {}", args.path, written.generation);
    let answer = json!({
        "path": args.path,
        "generation": written.generation,
        "revision": written.revision,
        "created": written.created,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// A name may contain a comma, so the cell cannot refuse such a line of an ACL.
fn warn_of_lists(path: &str, contents: &[u8]) {
    let text = if path.starts_with("/acl/") { String::from_utf8_lossy(contents) } else { return };
    if let Some(line) = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().trim())
        .find(|line| line.contains([',', ';']))
    {
        // If the message cannot be printed, there is no terminal.
        let _ = writeln!(
            std::io::stderr(),
            "warning: {line:?} names one principal; write each principal on a line of its own"
        );
    }
}

pub(super) fn contents(args: &SetArgs) -> Result<Bytes, Failure> {
    contents_up_to(args, MAX_CONTENTS_BYTES)
}

pub(super) fn contents_up_to(args: &SetArgs, limit: u64) -> Result<Bytes, Failure> {
    match (&args.file, &args.value) {
        (Some(path), _) if path.as_os_str() != "-" => {
            let name = path.display().to_string();
            let file = File::open(path);
            read(file.map_err(|error| Failure::usage(format!("cannot open {name}: {error}")))?, &name, limit)
        }
        (None, Some(value)) if value != "-" => Ok(Bytes::copy_from_slice(value.as_bytes())),
        (None, None) => unasked_input(&args.path, limit),
        _ => read(std::io::stdin().lock(), "standard input", limit),
    }
}

/// Reads standard input when the user did not explicitly choose it: perhaps the contents came from a variable
/// without a value, or looked like a flag. Empty input therefore means missing contents, unless it comes from
/// a pipe or a file.
fn unasked_input(path: &str, limit: u64) -> Result<Bytes, Failure> {
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        // If the message cannot be printed, there is no terminal.
        let _ = writeln!(std::io::stderr(), "Type the contents of {path}, and end them with Ctrl-D.");
    }
    let contents = read(stdin.lock(), "standard input", limit)?;
    if !contents.is_empty() || !is_device(&stdin) {
        return Ok(contents);
    }
    Err(Failure::usage(format!(
        "{path} was not written: no contents were given, and standard input is empty"
    ))
    .with_next("use '' for an empty file, and put -- before contents that look like a flag"))
}

/// Such as a terminal, or `/dev/null`, which is the standard input of programs that get none.
fn is_device(stdin: &Stdin) -> bool {
    let file = stdin.as_fd().try_clone_to_owned().map(File::from);
    file.and_then(|file| file.metadata()).is_ok_and(|known| known.file_type().is_char_device())
}

fn read(reader: impl Read, name: &str, limit: u64) -> Result<Bytes, Failure> {
    let cannot = |why: &str| Failure::usage(format!("cannot read {name}: {why}"));
    let bytes = read_at_most(reader, limit).map_err(|error| cannot(&error.to_string()))?;
    let bytes = bytes.ok_or_else(|| {
        cannot(&format!(
            "it is longer than {limit} bytes, the limit for a file or a value; split it, or store only its name"
        ))
    })?;
    Ok(bytes.into())
}

/// Creates a directory.
pub async fn mkdir(shared: &Shared, args: MkdirArgs) -> Result<(), Failure> {
    let mkdir = async |client: &Client| {
        if args.parents { client.mkdir_all(&args.path).await } else { client.mkdir(&args.path).await }
    };
    let made = one_call(shared, mkdir).await?;
    let answer = json!({ "path": args.path, "revision": made.revision, "created": made.created });
    Printer { json: shared.is_json() }.answer("", answer)
}

/// Lists a directory.
pub async fn ls(shared: &Shared, path: &str, args: &LsArgs) -> Result<(), Failure> {
    let entries = one_call(shared, async |client| client.list(path).await).await?;
    let listed: Vec<Value> = entries
        .iter()
        .map(|entry| {
            let mut listed = stat_json(&entry.stat);
            listed["name"] = Value::String(entry.name.clone());
            listed
        })
        .collect();
    let answer = json!({ "path": path, "entries": listed });
    let text = if args.long {
        let mut table = table::new(["name", "kind", "bytes", "generation", "revision"]);
        for entry in &entries {
            let stat = &entry.stat;
            let kind = kind_name(stat);
            let known = |number: String| if stat.is_hidden() { "-".to_owned() } else { number };
            let row = [
                entry.name.clone(),
                kind.into(),
                known(with_separators(stat.length)),
                known(stat.content_generation.to_string()),
                known(stat.modified_revision.to_string()),
            ];
            table.add_row(row);
        }
        table.trim_fmt()
    } else {
        let mark = |stat| if args.names { "" } else { kind_mark(stat) };
        let names = entries.iter().map(|entry| format!("{}{}", entry.name, mark(&entry.stat)));
        names.collect::<Vec<_>>().join("\n")
    };
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// Shows the metadata of a node.
pub async fn stat(shared: &Shared, args: PathArgs) -> Result<(), Failure> {
    let stat = one_call(shared, async |client| client.stat(&args.path).await).await?;
    let mut table = table::new([args.path.as_str(), ""]);
    table.add_row(["kind", kind_name(&stat)]);
    for (name, number) in [
        ("bytes", stat.length),
        ("children", stat.children),
        ("content generation", stat.content_generation),
        ("instance", stat.instance),
        ("created at revision", stat.created_revision),
        ("last changed at revision", stat.modified_revision),
    ] {
        table.add_row([name.to_owned(), with_separators(number)]);
    }
    table.add_row(["ephemeral", if stat.ephemeral { "yes" } else { "no" }]);
    table.add_row(["checksum".to_owned(), format!("{:016x}", stat.checksum)]);
    let mut answer = stat_json(&stat);
    answer["path"] = Value::String(args.path.clone());
    Printer { json: shared.is_json() }.answer(table.trim_fmt(), answer)
}

/// Deletes a node.
pub async fn rm(shared: &Shared, args: RmArgs) -> Result<(), Failure> {
    let client = client(shared).await?;
    let deleted = match args.if_generation {
        _ if args.recursive => large_tree::delete(&client, &args.path, !shared.is_json()).await,
        generation => client.delete(&args.path).if_generation(generation).await.map(drop),
    };
    client.close().await;
    deleted?;
    Printer { json: shared.is_json() }.answer("", json!({ "path": args.path, "deleted": true }))
}

pub(super) fn stat_json(stat: &Stat) -> Value {
    let mut shown = json!({
        "kind": kind_name(stat),
        "instance": stat.instance,
        "content_generation": stat.content_generation,
        "lock_generation": stat.lock_generation,
        "acl_generation": stat.acl_generation,
        // As text, because JSON readers may store numbers as floating point.
        "checksum": format!("{:016x}", stat.checksum),
        "length": stat.length,
        "children": stat.children,
        "created_revision": stat.created_revision,
        "modified_revision": stat.modified_revision,
        "ephemeral": stat.ephemeral,
        "acl": stat.acl,
    });
    if stat.is_hidden() {
        // The other fields mean nothing then.
        shown["hidden"] = Value::Bool(true);
    }
    shown
}

fn kind_name(stat: &Stat) -> &'static str {
    match stat.kind {
        bramah_client::Kind::Directory => "directory",
        bramah_client::Kind::File => "file",
        bramah_client::Kind::Counter => "counter",
        _ => "unknown to this binary",
    }
}

/// The same marks as in `ls -F`.
pub(super) fn kind_mark(stat: &Stat) -> &'static str {
    match stat.kind {
        bramah_client::Kind::Directory => "/",
        bramah_client::Kind::Counter => "#",
        _ => "",
    }
}
