//! `bramah cell` and `bramah mount`: the list of cells, and the directories that other cells store.

use std::time::Duration;

use bramah_client::{CellMap, Client, Mount, MountState};
use serde_json::{Value, json};

use super::connect::{client, status_builder};
use super::table;
use crate::cli::{CellCommand, MountCommand, Shared};
use crate::input;
use crate::output::{Failure, Printer};

/// The status must stay quick when the cell is in trouble.
const STATUS_LIMIT: Duration = Duration::from_secs(1);

/// Runs `bramah cell`.
pub async fn cell(shared: &Shared, command: CellCommand) -> Result<(), Failure> {
    run(shared, async |client| match command {
        CellCommand::Add { name, replicas } => {
            let name = input::bare(&name);
            let before = client.cell_map().await?;
            client.add_cell(name, replicas).await?;
            Ok((added(name, &before, &client.cell_map().await?), json!({ "added": name })))
        }
        CellCommand::List => Ok(list_cells(&client.cell_map().await?)),
        CellCommand::Remove { name } => {
            let name = input::bare(&name);
            client.remove_cell(name).await?;
            Ok((format!("removed {name} from the list of cells"), json!({ "removed": name })))
        }
    })
    .await
}

/// Runs `bramah mount`.
pub async fn mount(shared: &Shared, command: MountCommand) -> Result<(), Failure> {
    run(shared, async |client| match command {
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

async fn run(
    shared: &Shared,
    work: impl AsyncFnOnce(&Client) -> Result<(String, Value), Failure>,
) -> Result<(), Failure> {
    let client = client(shared).await?;
    let done = work(&client).await;
    client.close().await;
    let (text, value) = done?;
    Printer { json: shared.is_json() }.answer(text, value)
}

/// What `cell add` has done, and what the operator must see to.
fn added(name: &str, before: &CellMap, after: &CellMap) -> String {
    let mut text = format!("/ls/{name} now reaches the cell {name}");
    if before.cells.is_empty() {
        text += &format!(
            "\nsequencers of this cell now begin with /ls/{}; services that compare them must accept both forms",
            after.name
        );
    }
    let history = |map: &CellMap| map.cells.iter().find(|cell| cell.name == name).map(|cell| cell.history);
    for Mount { path, home, cells, state, .. } in &after.mounts {
        let takes_part = *state != MountState::Removed && cells.iter().chain([home]).any(|cell| cell == name);
        if takes_part && history(before) != history(after) {
            text += &format!(
                "\n{name} has a new identity; repeat in {home}: bramah mount add {path} {}",
                cells.join(" ")
            );
        }
    }
    text
}

fn list_cells(map: &CellMap) -> (String, Value) {
    let (mut table, mut cells) = (table::new(["cell", "history", "addresses"]), Vec::new());
    table.add_row([&map.name, &format!("{:016x}", map.history), "(this cell)"]);
    for cell in &map.cells {
        let history = format!("{:016x}", cell.history);
        table.add_row([&cell.name, &history, &cell.addresses.join(",")]);
        cells.push(json!({ "name": cell.name, "history": history, "addresses": cell.addresses }));
    }
    (table.trim_fmt(), json!({ "cell": map.name, "cells": cells }))
}

fn list_mounts(mounts: &[Mount]) -> (String, Value) {
    let mut table = table::new(["path", "state", "home", "cells"]);
    for Mount { path, state, home, cells, .. } in mounts {
        table.add_row([path, &state.to_string(), home, &cells.join(",")]);
    }
    (table.trim_fmt(), json!({ "mounts": mounts }))
}

/// The mounts for `bramah status`; `None` if the leader does not tell them.
pub(super) async fn live_mounts(shared: &Shared, leader: Option<&str>) -> Option<Vec<Mount>> {
    let builder = status_builder(shared).addresses(leader?).deadline(shared.timeout.min(STATUS_LIMIT));
    let mounts = builder.without_session().await.ok()?.cell_map().await.ok()?.mounts;
    Some(mounts.into_iter().filter(|mount| mount.state != MountState::Removed).collect())
}

pub(super) fn status_line(Mount { path, state, cells, .. }: &Mount) -> String {
    format!("mount {path}: {state} on {}\n", cells.join(", "))
}
