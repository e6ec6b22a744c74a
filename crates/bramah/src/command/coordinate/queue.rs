//! `bramah queue`: puts items into a work queue, counts them, and retries the failed ones.

use bramah_client::{Client, Error, WorkQueueStatus};
use serde_json::json;

use crate::cli::{QueueCommand, SetArgs, Shared};
use crate::command::helpers::connect::with_client;
use crate::command::helpers::contents::contents;
use crate::input;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// Runs the command.
pub async fn run(shared: &Shared, command: QueueCommand) -> Result<(), Failure> {
    let printer = Printer { json: shared.is_json() };
    match command {
        QueueCommand::Put { queue, value, file } => {
            let item = contents(&SetArgs {
                path: queue.clone(),
                value,
                file,
                if_generation: None,
                parents: true,
                flags: Default::default(),
            })?;
            let number =
                with_client(shared, async |client| Ok(client.work_queue(&queue).put(item).await?)).await?;
            printer.answer(
                format!("put item {number} into {queue}"),
                json!({ "queue": queue, "number": number }),
            )
        }
        QueueCommand::Status { queue } => {
            let status =
                with_client(shared, async |client| Ok(client.work_queue(&queue).status().await?)).await?;
            let WorkQueueStatus { ready, in_progress, delayed, failed, .. } = status;
            let text =
                format!("{ready} ready, {in_progress} in progress, {delayed} delayed, {failed} failed");
            printer.answer(text, json!(status))
        }
        QueueCommand::Retry { queue, items } => {
            let numbers = with_client(shared, async |client| retry(client, &queue, &items).await).await?;
            let text = format!("moved {} back into {queue}", with_noun(numbers.len() as u64, "item"));
            printer.answer(text, json!({ "queue": queue, "retried": numbers }))
        }
    }
}

async fn retry(client: &Client, path: &str, wanted: &[String]) -> Result<Vec<u64>, Failure> {
    let queue = client.work_queue(path);
    let mut names = Vec::new();
    if queue.status().await?.failed > 0 {
        names.extend(client.list(format!("{path}/failed")).await?.into_iter().map(|entry| entry.name));
    }
    let is_meant =
        |name: &str, item: &str| name.trim_start_matches('0') == input::bare(item).trim_start_matches('0');
    if let Some(unknown) = wanted.iter().find(|item| !names.iter().any(|name| is_meant(name, item))) {
        let message = format!("{path} has no failed item {unknown}; see `bramah ls {path}/failed`");
        return Err(Error::NotFound { message }.into());
    }
    names.retain(|name| wanted.is_empty() || wanted.iter().any(|item| is_meant(name, item)));
    let mut numbers = Vec::new();
    for name in &names {
        let so_far =
            format!("{} of {} were moved; repeat the command for the others", numbers.len(), names.len());
        numbers.push(queue.retry(name).await.map_err(|error| Failure::from(error).with_next(so_far))?);
    }
    Ok(numbers)
}
