//! The `bramah` binary: the replica, the commands and the demo. It is a library only for its tests.

#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "no other program uses this library")]

pub mod input;
mod numbers;
mod platform;
mod memory_limit;
pub mod output;
pub mod log;
pub mod settings;
pub mod cli;
pub mod command;
pub mod bench;
pub mod demo;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use cli::{Cli, Command, Helper};
use command::{coordinate, data, helpers, install, operate, other_cells, run_cell, secure};
use output::{Exit, Failure, Printer};

/// Runs the command line, and returns the exit code.
pub fn main() -> ExitCode {
    // Parsing all commands takes most of the time of a helper, and several huge pages of a process that lives long.
    match std::env::args_os().nth(1).as_ref().and_then(|name| name.to_str()) {
        Some("server" | "proxy" | "agent" | "lock" | "elect" | "watch" | "run") => {
            _ = platform::suspend_huge_pages()
        }
        Some(name) if Helper::has_subcommand(name) => {
            if let Ok(helper) = Helper::try_parse() {
                return finish(run_helper(&helper), false);
            }
        }
        _ => {}
    }
    let cli = match Cli::read(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return refuse_arguments(&error),
    };
    let as_json = cli.shared.is_json();
    finish(run(cli), as_json)
}

fn finish(result: Result<(), Failure>, as_json: bool) -> ExitCode {
    let failure = result.err();
    log::finish(failure.as_ref(), as_json);
    failure.map_or(Exit::Done, |failure| failure.exit).into()
}

/// Runs the command.
pub fn run(cli: Cli) -> Result<(), Failure> {
    bramah_server::internal::raise_low_default_of_open_files();
    let shared = cli.shared;
    let printer = Printer { json: shared.is_json() };
    match cli.command {
        Command::Bench(args) => bench::run(&shared, &args),
        Command::Completions(args) => {
            let mut script = Vec::new();
            clap_complete::generate(args.shell, &mut Cli::command(), "bramah", &mut script);
            printer.bytes(&script)
        }
        Command::ManPages(args) => install::man_pages::run(&shared, &args),
        Command::Settings => printer.bytes(settings::page::page().as_bytes()),
        Command::Init(args) => run_cell::init::run(&shared, args),
        Command::Server(args) => block_on(run_cell::server::run(args)),
        Command::Check(args) => block_on(run_cell::check::run(&shared, args)),
        Command::Dev(args) => block_on(run_cell::dev::run(&shared, args)),
        Command::Proxy(args) => block_on(coordinate::proxy::run(&shared, args)),
        Command::Agent(args) => block_on(coordinate::agent::run(&shared, args)),
        Command::Demo(args) => block_on(demo::run(&shared, args)),
        Command::Counter(args) => block_on(data::counter::run(&shared, args)),
        Command::Get(args) => block_on(data::get::run(&shared, args)),
        Command::Set(args) => block_on(data::set::run(&shared, args)),
        Command::Mkdir(args) => block_on(data::mkdir::run(&shared, args)),
        Command::Ls(args) => block_on(data::ls::run(&shared, args)),
        Command::Stat(args) => block_on(data::stat::run(&shared, args)),
        Command::Cp(args) => block_on(data::cp::run(&shared, args)),
        Command::Rm(args) => block_on(data::rm::run(&shared, args)),
        Command::Tree(args) => block_on(data::tree::run(&shared, args)),
        Command::Lock(args) => block_on(coordinate::lock::run(&shared, args)),
        Command::Queue(command) => block_on(coordinate::queue::run(&shared, command)),
        Command::Elect(args) => block_on(coordinate::elect::run(&shared, args)),
        Command::Watch(args) => block_on(data::watch::run(&shared, args)),
        Command::Txn(args) => block_on(data::txn::run(&shared, args)),
        Command::Acl(args) => block_on(secure::acl::run(&shared, args)),
        Command::Du(args) => block_on(operate::du::run(&shared, args)),
        Command::Quota(args) => block_on(operate::quota::run(&shared, args)),
        Command::Service(args) => block_on(coordinate::service::run(&shared, args)),
        Command::Route(args) => block_on(coordinate::route::run(&shared, args)),
        Command::Run(args) => block_on(coordinate::run::run(&shared, args)),
        Command::Session(args) => block_on(operate::session::run(&shared, args)),
        Command::Cell(args) => block_on(other_cells::cell::run(&shared, args)),
        Command::Mount(args) => block_on(other_cells::mount::run(&shared, args)),
        Command::Tied(args) => run_helper(&Helper::Tied(args)),
        Command::Supervise(args) => run_helper(&Helper::Supervise(args)),
        Command::Listen(args) => run_helper(&Helper::Listen(args)),
        Command::Interrupted => helpers::job::interrupted(),
        Command::Token(args) => block_on(secure::token::run(&shared, args)),
        Command::Cert(args) => secure::cert::run(&shared, args),
        Command::Member(args) => block_on(operate::member::run(&shared, args)),
        Command::Mirror(args) => block_on(other_cells::mirror::run(&shared, args)),
        Command::Snapshot(args) => block_on(operate::backup::run(&shared, args)),
        Command::Etcd(args) => block_on(other_cells::etcd::run(&shared, args)),
        Command::Status(args) => block_on(operate::status::run(&shared, args)),
        Command::Ready(args) => block_on(operate::ready::run(&shared, &args)),
        Command::Top(args) => block_on(operate::top::run(&shared, args)),
    }
}

fn run_helper(helper: &Helper) -> Result<(), Failure> {
    match helper {
        Helper::Tied(args) => helpers::tied::run(args),
        Helper::Supervise(args) => block_on(helpers::job::supervise(args)),
        Helper::Listen(args) => block_on(helpers::job::listen(args)),
    }
}

/// Runs a command on the main thread. The replicas of a demo, and commands that run under a lock, die with
/// the *thread* that started them (prctl(2), PR_SET_PDEATHSIG), so it must live as long as the process.
fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::refused(format!("cannot start: {error}")))?;
    runtime.block_on(helpers::trace::in_trace_of_caller(command))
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
    let has_key = arguments.iter().any(|word| word == "--keys" || word == "--consul");
    pair[0]
        .to_str()
        .filter(|path| path.starts_with('/') || has_key && !path.starts_with('-') && *path != "set")
        .map(str::to_owned)
}

/// Whether arguments that could not be parsed ask for JSON.
fn asks_for_json(arguments: impl Iterator<Item = OsString>) -> bool {
    let arguments: Vec<OsString> = arguments.collect();
    let pair = |pair: &[OsString]| pair[0] == "--output" && pair[1].eq_ignore_ascii_case("json");
    let alone = |one: &OsString| one == "--json" || one.eq_ignore_ascii_case("--output=json");
    arguments.iter().any(alone) || arguments.windows(2).any(pair)
}
