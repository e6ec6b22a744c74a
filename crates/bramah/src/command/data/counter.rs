//! `bramah counter incr|get|reset`.

use bramah_client::{Client, IncrementOptions};
use serde_json::json;

use crate::cli::{CounterCommand, Shared};
use crate::command::helpers::connect::one_call;
use crate::output::{Failure, Printer, put_counter};

/// Runs the command, and prints the value of the counter.
pub async fn run(shared: &Shared, command: CounterCommand) -> Result<(), Failure> {
    let call = async |client: &Client| match &command {
        CounterCommand::Incr { path, delta, floor, ceiling, no_create } => {
            let options = IncrementOptions { create: !no_create, floor: *floor, ceiling: *ceiling };
            client.counter(path).add(*delta, options).await
        }
        CounterCommand::Get(args) => client.counter(&args.path).get().await,
        CounterCommand::Reset { path, value, expect } => {
            client.counter(path).set(*value).if_value(*expect).await
        }
    };
    let value = one_call(shared, call).await?;
    let path = match command {
        CounterCommand::Incr { path, .. } | CounterCommand::Reset { path, .. } => path,
        CounterCommand::Get(args) => args.path,
    };
    let mut answer = json!({ "path": path });
    put_counter(&mut answer, "value", value);
    Printer { json: shared.is_json() }.answer(value.to_string(), answer)
}
