//! Counters.

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::yes;
use crate::call::Call;
use crate::headers::{EXACTLY_ONCE, SEQUENCER};
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/counters/{path}", read).named("read_counter", "Read a counter"),
        Route::new("POST /v1/counters/{path}", increment)
            .named("increment", "Add to a counter")
            .with(&[SEQUENCER])
            .with(EXACTLY_ONCE),
        Route::new("PUT /v1/counters/{path}", reset)
            .named("reset_counter", "Set a counter")
            .with(&[SEQUENCER])
            .with(EXACTLY_ONCE),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct IncrementOptions {
    /// The amount to add, which may be negative. Default: 1.
    by: Option<i64>,
    /// Reject a result below this value.
    floor: Option<i64>,
    /// Reject a result above this value.
    ceiling: Option<i64>,
    /// Create the counter and its parent directories if they are missing.
    #[serde(default = "yes")]
    create: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ResetOptions {
    /// The new value.
    value: i64,
    /// Set the counter only if it currently has this value.
    expect: Option<i64>,
    /// Create the counter and its parent directories if they are missing.
    #[serde(default = "yes")]
    create: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CounterValue {
    value: i64,
    /// The value as a string, because many JSON parsers round integers of 2^53 and above.
    value_text: String,
}

impl From<i64> for CounterValue {
    fn from(value: i64) -> Self {
        Self { value, value_text: value.to_string() }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Counter {
    #[serde(flatten)]
    value: CounterValue,
    /// The revision at which the counter last changed.
    revision: u64,
}

impl TryFrom<Outcome> for Counter {
    type Error = Problem;

    fn try_from(outcome: Outcome) -> Result<Self> {
        let v1::CounterValue { value, revision } = answer!(Counter, outcome)?;
        Ok(Self { value: value.into(), revision })
    }
}

async fn read(call: Call, _: Empty, (): ()) -> Result<Counter> {
    call.execute(Operation::GetCounter(v1::GetCounter { path: call.path.clone() })).await?.try_into()
}

async fn increment(call: Call, options: IncrementOptions, (): ()) -> Result<Counter> {
    let IncrementOptions { by, floor, ceiling, create } = options;
    let increment = v1::Increment { path: call.path.clone(), delta: by.unwrap_or(1), create, floor, ceiling };
    call.write(Operation::Increment(increment)).await?.try_into()
}

async fn reset(call: Call, ResetOptions { value, expect, create }: ResetOptions, (): ()) -> Result<Counter> {
    let reset = v1::ResetCounter { path: call.path.clone(), value, expect, create };
    call.write(Operation::ResetCounter(reset)).await?.try_into()
}
