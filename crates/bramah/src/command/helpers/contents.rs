//! Reads the contents that a command writes: from its argument, a file, or standard input.

use std::fs::File;
use std::io::{IsTerminal, Read, Stdin, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;

use bytes::Bytes;

use crate::cli::SetArgs;
use crate::input::read_at_most;
use crate::output::Failure;

/// Maximum size of a file in bytes (guarantee N-6).
const MAX_CONTENTS_BYTES: u64 = 256 * 1024;

pub(crate) fn contents(args: &SetArgs) -> Result<Bytes, Failure> {
    contents_up_to(args, MAX_CONTENTS_BYTES)
}

pub(crate) fn contents_up_to(args: &SetArgs, limit: u64) -> Result<Bytes, Failure> {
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
