//! The `bramah` program: the replica, the commands and the demo. It is a library only for its tests.

pub mod bench;
pub mod cli;
pub mod command;
pub mod demo;
pub mod input;
pub mod output;
pub mod log;
pub mod settings;

use std::ffi::OsString;
use std::process::ExitCode;

use cli::Cli;
use output::{Exit, Failure};

/// Runs the command line, and returns the exit code.
pub fn main() -> ExitCode {
    let cli = match Cli::read(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return refuse_arguments(&error),
    };
    let as_json = cli.shared.is_json();
    let failure = command::run(cli).err();
    log::finish(failure.as_ref(), as_json);
    failure.map_or(Exit::Done, |failure| failure.exit).into()
}

/// Help and version are results; everything else means wrong usage.
fn refuse_arguments(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() {
        if let Some(path) = contents_taken_for_flag(std::env::args_os()) {
            Failure::usage(format!("{path} was not written: what follows it is a flag"))
                .with_next("put -- before contents that look like a flag; see `bramah set --help`")
                .write(asks_for_json(std::env::args_os()));
            return Exit::Usage.into();
        }
        let printed = error.print();
        return if printed.is_ok() { Exit::Done.into() } else { Exit::Refused.into() };
    }
    if asks_for_json(std::env::args_os()) {
        Failure::usage(error.to_string().trim_end()).write(true);
    } else if error.print().is_err() {
        return Exit::Refused.into();
    }
    Exit::Usage.into()
}

/// The file in `bramah set FILE -h`. A script that writes contents from a variable must not continue as if
/// they had been written.
fn contents_taken_for_flag(arguments: impl Iterator<Item = OsString>) -> Option<String> {
    let arguments: Vec<OsString> = arguments.collect();
    // The `set` of `acl` and `quota` writes no contents.
    let writes = |pair: &[OsString]| pair[1] == "set" && pair[0] != "acl" && pair[0] != "quota";
    let set = arguments.windows(2).position(writes)?;
    let pair = arguments[set..].windows(2).find(|pair| pair[1] == "-h" || pair[1] == "-V")?;
    pair[0].to_str().filter(|path| path.starts_with('/')).map(str::to_owned)
}

/// Whether arguments that could not be parsed ask for JSON.
fn asks_for_json(arguments: impl Iterator<Item = OsString>) -> bool {
    let arguments: Vec<OsString> = arguments.collect();
    let pair = |pair: &[OsString]| pair[0] == "--output" && pair[1].eq_ignore_ascii_case("json");
    let alone = |one: &OsString| one == "--json" || one.eq_ignore_ascii_case("--output=json");
    arguments.iter().any(alone) || arguments.windows(2).any(pair)
}
