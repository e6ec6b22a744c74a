//! Transactions.

use bramah_wire::v1;
use bramah_wire::v1::counter_compares::Comparison as WireComparison;
use bramah_wire::v1::guard::Guard as WireGuard;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::txn_operation::Operation as Part;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{AclNames, AclSet};
use super::counters::Counter;
use super::files::Written;
use super::nodes::Deleted;
use super::yes;
use crate::call::Call;
use crate::headers::EXACTLY_ONCE;
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Json, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/transactions", commit)
            .named("commit", "Make several changes atomically")
            .with(EXACTLY_ONCE),
    ]
}

/// If all guards hold, the operations in `then` are applied, otherwise those in `else`. They are applied atomically.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Transaction {
    #[serde(default, rename = "if")]
    guards: Vec<Guard>,
    #[serde(default)]
    then: Vec<TransactionOperation>,
    #[serde(default, rename = "else")]
    otherwise: Vec<TransactionOperation>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(rename_all = "snake_case")]
enum Guard {
    /// The node with this path exists.
    Exists(String),
    /// The node with this path does not exist.
    Absent(String),
    /// The contents of the node have this generation.
    Generation { path: String, is: u64 },
    /// The lock of this sequencer is still held.
    Held(String),
    /// The counter satisfies this comparison with the value.
    Counter { path: String, is: Comparison, value: i64 },
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    Less,
    AtMost,
    Equal,
    NotEqual,
    AtLeast,
    Greater,
}

/// The fields have the same meaning as in each operation's own route. Contents are text.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(rename_all = "snake_case")]
enum TransactionOperation {
    Set {
        path: String,
        contents: String,
        #[serde(default = "yes")]
        parents: bool,
    },
    CreateDirectory {
        path: String,
        #[serde(default = "yes")]
        parents: bool,
    },
    Delete {
        path: String,
        #[serde(default)]
        recursive: bool,
    },
    Increment {
        path: String,
        by: Option<i64>,
        floor: Option<i64>,
        ceiling: Option<i64>,
        #[serde(default = "yes")]
        create: bool,
    },
    ResetCounter {
        path: String,
        value: i64,
        expect: Option<i64>,
        #[serde(default = "yes")]
        create: bool,
    },
    SetAcl {
        path: String,
        acl: AclNames,
    },
}

#[derive(Serialize, JsonSchema)]
struct Committed {
    /// Whether all guards held.
    held: bool,
    /// One result for each operation that was applied.
    results: Vec<OperationResult>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum OperationResult {
    Written(Written),
    Counter(Counter),
    AclSet(AclSet),
    Deleted(Deleted),
}

async fn commit(call: Call, _: Empty, Json(transaction): Json<Transaction>) -> Result<Committed> {
    let txn = v1::Txn {
        guards: transaction.guards.into_iter().map(guard).collect::<Result<_>>()?,
        then: transaction.then.into_iter().map(part).collect(),
        otherwise: transaction.otherwise.into_iter().map(part).collect(),
    };
    let done = answer!(Txn, call.write(Operation::Txn(txn)).await?)?;
    let results =
        done.outcomes.into_iter().filter_map(|part| part.outcome).map(result).collect::<Result<_>>()?;
    Ok(Committed { held: done.held, results })
}

pub(super) fn parse_sequencer(text: &str) -> Result<v1::Sequencer> {
    let wrong = || {
        Problem::invalid(
            "a sequencer looks like /jobs/backup#x12.3; take it from the response that granted the lock",
        )
    };
    bramah_wire::sequencer::parse(text).ok_or_else(wrong)
}

fn guard(guard: Guard) -> Result<v1::Guard> {
    let guard = match guard {
        Guard::Exists(path) => WireGuard::Exists(path),
        Guard::Absent(path) => WireGuard::Absent(path),
        Guard::Generation { path, is } => WireGuard::Generation(v1::GenerationIs { path, generation: is }),
        Guard::Held(sequencer) => WireGuard::Held(parse_sequencer(&sequencer)?),
        Guard::Counter { path, is, value } => {
            let comparison = match is {
                Comparison::Less => WireComparison::Less,
                Comparison::AtMost => WireComparison::AtMost,
                Comparison::Equal => WireComparison::Equal,
                Comparison::NotEqual => WireComparison::NotEqual,
                Comparison::AtLeast => WireComparison::AtLeast,
                Comparison::Greater => WireComparison::Greater,
            };
            WireGuard::Counter(v1::CounterCompares { path, comparison: comparison.into(), value })
        }
    };
    Ok(v1::Guard { guard: Some(guard) })
}

fn part(operation: TransactionOperation) -> v1::TxnOperation {
    use TransactionOperation::{CreateDirectory, Delete, Increment, ResetCounter, Set, SetAcl};
    let part = match operation {
        Set { path, contents, parents } => Part::SetContents(v1::SetContents {
            path,
            contents: contents.into(),
            if_generation: None,
            parents,
        }),
        CreateDirectory { path, parents } => Part::CreateDirectory(v1::CreateDirectory { path, parents }),
        Delete { path, recursive: false } => Part::Delete(v1::Delete { path, if_generation: None }),
        Delete { path, recursive: true } => Part::DeleteTree(v1::DeleteTree { path }),
        Increment { path, by, floor, ceiling, create } => {
            Part::Increment(v1::Increment { path, delta: by.unwrap_or(1), create, floor, ceiling })
        }
        ResetCounter { path, value, expect, create } => {
            Part::ResetCounter(v1::ResetCounter { path, value, expect, create })
        }
        SetAcl { path, acl } => {
            Part::SetAcl(v1::SetAcl { path, names: Some(acl.into()), if_generation: None })
        }
    };
    v1::TxnOperation { operation: Some(part) }
}

fn result(outcome: Outcome) -> Result<OperationResult> {
    match outcome {
        Outcome::AclSet(v1::AclSet { generation, revision }) => {
            Ok(OperationResult::AclSet(AclSet { generation, revision }))
        }
        Outcome::Counter(_) => outcome.try_into().map(OperationResult::Counter),
        Outcome::Deleted(_) => outcome.try_into().map(OperationResult::Deleted),
        _ => outcome.try_into().map(OperationResult::Written),
    }
}
