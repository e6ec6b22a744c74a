//! `bramah txn`: does several operations in one step, if all guards hold.

mod language;
mod file;
#[cfg(test)]
mod fuzz;

use std::io::IsTerminal;

use bramah_client::{Guard, TxnOp, TxnOutcome};
use serde_json::json;

use crate::cli::{Shared, TxnArgs};
use crate::command::helpers::connect::client;
use crate::input;
use crate::output::{Failure, Printer, put_counter};
use language::Operation;

/// Maximum size of a file with a transaction: a cell accepts no larger message.
const MAX_BYTES: u64 = 4 << 20;

/// Runs the transaction. Nothing is sent unless all of it can be parsed.
pub async fn run(shared: &Shared, args: TxnArgs) -> Result<(), Failure> {
    let args = lists(&args)?;
    let guards = args.guards.into_iter().map(guard);
    let then = args.then.into_iter().map(operation);
    let otherwise = args.otherwise.iter().cloned().map(operation);
    let client = client(shared).await?;
    let done = client.txn().when(guards).then(then).otherwise(otherwise).commit().await;
    client.close().await;
    let done = done?;
    let printer = Printer { json: shared.is_json() };
    let value =
        json!({ "held": done.held, "operations": done.outcomes.iter().map(as_json).collect::<Vec<_>>() });
    match (done.held, args.otherwise.is_empty()) {
        (true, _) => printer.answer("done: the guards held", value),
        (false, true) => Err(not_held("not done: a guard does not hold", shared, value)),
        (false, false) => {
            Err(not_held("a guard does not hold: the operations of --else were done", shared, value))
        }
    }
}

fn as_json(outcome: &TxnOutcome) -> serde_json::Value {
    let mut shown = json!(outcome);
    if let TxnOutcome::Counter(value) = outcome {
        put_counter(&mut shown, "counter", *value);
    }
    shown
}

fn read_all<T>(texts: &[String], read: fn(&str) -> Result<T, String>) -> Result<Vec<T>, Failure> {
    texts.iter().map(|text| read(text)).collect::<Result<_, _>>().map_err(Failure::usage)
}

/// This is a result, but with its own exit code.
fn not_held(text: &str, shared: &Shared, value: serde_json::Value) -> Failure {
    let printed = Printer { json: shared.is_json() }.answer(text, value);
    printed.err().unwrap_or_else(Failure::said)
}

fn guard(guard: language::Guard) -> Guard {
    match guard {
        language::Guard::Exists(path) => Guard::exists(path),
        language::Guard::Absent(path) => Guard::absent(path),
        language::Guard::Generation(path, generation) => Guard::generation(path, generation),
        language::Guard::Held(sequencer) => Guard::held(&sequencer),
        language::Guard::Counter(path, comparison, value) => Guard::counter(path, comparison, value),
    }
}

fn operation(operation: Operation) -> TxnOp {
    match operation {
        Operation::Set { path, contents, parents: false } => TxnOp::set(path, contents),
        Operation::Set { path, contents, parents: true } => TxnOp::set_with_parents(path, contents),
        Operation::MakeDirectory { path, parents: false } => TxnOp::mkdir(path),
        Operation::MakeDirectory { path, parents: true } => TxnOp::mkdir_all(path),
        Operation::Remove(path) => TxnOp::delete(path),
        Operation::RemoveTree(path) => TxnOp::delete_tree(path),
        Operation::Increment(path, delta) => TxnOp::increment(path, delta),
        Operation::Reset(path, value) => TxnOp::set_counter(path, value),
    }
}

/// The guards and operations.
#[derive(Debug, Default)]
struct Lists {
    guards: Vec<language::Guard>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
}

fn lists(args: &TxnArgs) -> Result<Lists, Failure> {
    if args.guards.is_empty() && args.then.is_empty() && args.otherwise.is_empty() {
        return from_file(args);
    }
    Ok(Lists {
        guards: read_all(&args.guards, language::guard)?,
        then: read_all(&args.then, language::operation)?,
        otherwise: read_all(&args.otherwise, language::operation)?,
    })
}

fn from_file(args: &TxnArgs) -> Result<Lists, Failure> {
    let nothing = || {
        Failure::usage("the transaction is empty")
            .with_next("add operations with --then or in a file; see `bramah txn --help`")
    };
    let (name, read) = match &args.file {
        Some(path) if path.as_os_str() != "-" => {
            let file = std::fs::File::open(path);
            (path.display().to_string(), file.and_then(|file| input::read_at_most(file, MAX_BYTES)))
        }
        None if std::io::stdin().is_terminal() => return Err(nothing()),
        _ => ("standard input".to_owned(), input::read_at_most(std::io::stdin().lock(), MAX_BYTES)),
    };
    let cannot = |why: &str| Failure::usage(format!("cannot read {name}: {why}"));
    let bytes = read.map_err(|error| cannot(&error.to_string()))?;
    let bytes = bytes.ok_or_else(|| cannot("a transaction is limited to 4 MiB; split it"))?;
    let text = input::text(&bytes).map_err(|why| cannot(&why))?;
    let lists = file::read(&text, &name).map_err(Failure::usage)?;
    let is_empty = lists.guards.is_empty() && lists.then.is_empty() && lists.otherwise.is_empty();
    if is_empty { Err(nothing()) } else { Ok(lists) }
}
