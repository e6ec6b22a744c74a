//! `bramah mount`: the directories that other cells store.

use std::time::Duration;

use crate::command::helpers::connect::status_builder;
use bramah_client::diagnosis::{Problem, Severity};
use bramah_client::{CellMap, Client, Error, Mount, MountState, UndoneSwitch};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::cell::with_client;
use crate::cli::{MountCommand, Shared};
use crate::command::helpers::table;
use crate::input;
use crate::output::Failure;

/// The status must stay quick when the cell is in trouble.
const STATUS_LIMIT: Duration = Duration::from_secs(1);
/// The other cells of a mount may be far away.
const MOUNT_LIMIT: Duration = Duration::from_secs(3);

/// Runs `bramah mount`.
pub async fn run(shared: &Shared, command: MountCommand) -> Result<(), Failure> {
    with_client(shared, async |client| match command {
        MountCommand::Add { path, cells } => {
            let cells: Vec<String> = cells.iter().flat_map(|text| input::items(text)).collect();
            client.mount(&path, &cells).await?;
            Ok((format!("mounted {path} on {}", cells.join(", ")), json!({ "path": path, "cells": cells })))
        }
        MountCommand::List => Ok(list_mounts(&client.cell_map().await?.mounts)),
        MountCommand::Remove { path } => {
            let before = client.cell_map().await?.mounts;
            client.unmount(&path).await?;
            let removed = client.cell_map().await?.mounts != before;
            let text = if removed { format!("unmounted {path}") } else { format!("{path} is not mounted") };
            Ok((text, json!({ "path": path, "removed": removed })))
        }
    })
    .await
}

fn list_mounts(mounts: &[Mount]) -> (String, Value) {
    let mut table = table::new(["path", "state", "home", "cells"]);
    for Mount { path, state, home, cells, .. } in mounts {
        table.add_row([path, &state.to_string(), home, &cells.join(",")]);
    }
    (table.trim_fmt(), json!({ "mounts": mounts }))
}

/// The mounts for `bramah status`, and the problems with other cells; `None` if the leader does not tell them.
pub(crate) async fn live_mounts(shared: &Shared, leader: Option<&str>) -> Option<(Vec<Mount>, Vec<Problem>)> {
    let builder = status_builder(shared).addresses(leader?).deadline(shared.timeout.min(STATUS_LIMIT));
    let client = builder.without_session().await.ok()?;
    let CellMap { mut mounts, cells, .. } = client.cell_map().await.ok()?;
    mounts.retain(|mount| mount.state != MountState::Removed);
    let patient = client.with_deadline(shared.timeout.min(MOUNT_LIMIT)).ok()?;
    let undone = async { if cells.is_empty() { None } else { patient.undone_switches().await.ok() } };
    let (problems, undone) =
        tokio::join!(join_all(mounts.iter().map(|mount| problem_of(&patient, mount))), undone);
    let forgotten = undone.unwrap_or_default().0.into_iter().map(|UndoneSwitch { target, cell, .. }| {
        let what = format!("{target} was taken over by the cell {cell}, but is no mirror here");
        Problem::new(Severity::Degraded, what, "run `bramah cell resume` in this cell")
    });
    Some((mounts, problems.into_iter().flatten().chain(forgotten).collect()))
}

/// A listing needs all cells of a mount.
async fn problem_of(client: &Client, Mount { path, state, .. }: &Mount) -> Option<Problem> {
    let (what, advice) = match state {
        MountState::Closed => (
            format!("the mount {path} is closed"),
            "after a restore, run `bramah cell resume`; otherwise repeat the interrupted `bramah mount` command",
        ),
        _ => {
            let error = client.directory_page(path).limit(1).await.err().filter(Error::is_retryable)?;
            (
                format!("the mount {path} cannot be used: {error}"),
                "check the status of its cells; run `bramah cell resume` in one that was restored",
            )
        }
    };
    Some(Problem::new(Severity::Degraded, what, advice))
}

pub(crate) fn status_line(Mount { path, state, cells, .. }: &Mount) -> String {
    format!("mount {path}: {state} on {}\n", cells.join(", "))
}
