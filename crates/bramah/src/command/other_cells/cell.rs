//! `bramah cell`: the list of other cells.

use bramah_client::{CellMap, Client, Error, Mount, MountState, UndoneSwitch};
use serde_json::{Value, json};

use super::mirror::{confirm_resuming, mirrored_by};
use crate::cli::{CellCommand, Consent, Shared};
use crate::command::helpers::connect::client;
use crate::command::helpers::table;
use crate::input;
use crate::output::{Failure, Printer};

/// Runs `bramah cell`.
pub async fn run(shared: &Shared, command: CellCommand) -> Result<(), Failure> {
    with_client(shared, async |client| match command {
        CellCommand::Add { name, replicas } => {
            let name = input::bare(&name);
            let before = client.cell_map().await?;
            client.add_cell(name, replicas).await?;
            Ok((added(name, &before, &client.cell_map().await?), json!({ "added": name })))
        }
        CellCommand::List => {
            // A proxy does not know the followers.
            let followers = client.followers().await.unwrap_or_default();
            let (text, mut value) = list_cells(&client.cell_map().await?);
            value["followers"] = json!(followers);
            Ok((text + &mirrored_by(&followers), value))
        }
        CellCommand::Resume { consent, force, forget_leases } => {
            resume(client, consent, force, forget_leases).await
        }
        CellCommand::Remove { name } => {
            let name = input::bare(&name);
            client.remove_cell(name).await?;
            Ok((format!("removed {name} from the list of cells"), json!({ "removed": name })))
        }
    })
    .await
}

async fn resume(
    client: &Client,
    consent: Consent,
    force: bool,
    forget_leases: bool,
) -> Result<(String, Value), Failure> {
    let mut paused = client.mirrors().await?;
    let mut mirrors = Vec::new();
    let mut lines = Vec::new();
    paused.retain(|mirror| mirror.restored);
    for mirror in &paused {
        if let Some((line, preview)) = confirm_resuming(client, &mirror.target, consent).await? {
            lines.push(line);
            mirrors.push(preview);
        }
    }
    let is_fenced = client.is_fenced().await?;
    let (undone, silent) = client.undone_switches().await?;
    let has_given_up = force && !consent.dry_run && !silent.is_empty();
    for (cell, error) in silent {
        let why = format!("{cell} cannot show that this cell owns its data: {error}");
        // A cell that has taken over data, and is not in the list, is not found.
        refuse_unless(force || !(is_fenced || matches!(error, Error::NotFound { .. })), &why)?;
    }
    lines.extend(redo_switches(client, &undone, consent.dry_run, force).await?);
    let opened = match if consent.dry_run { Ok(Vec::new()) } else { client.reopen_mounts().await } {
        // A cell that has only restarted has no mount to reopen, and must be able to give up a partner that is gone.
        Err(_)
            if force && client.cell_map().await?.mounts.iter().all(|it| it.state != MountState::Closed) =>
        {
            Vec::new()
        }
        opened => opened?,
    };
    if (is_fenced || force) && !consent.dry_run {
        client.lift_fence().await?;
    }
    if forget_leases {
        if !consent.dry_run {
            client.forget_leases().await?;
        }
        let wait = if consent.dry_run { "would no longer wait" } else { "no longer wait" };
        lines.push(format!(
            "etcd's free locks {wait} for more than two minutes; a held one ends with its lease"
        ));
    }
    let accepts = if consent.dry_run { "would accept changes" } else { "accepts changes now" };
    lines.extend(is_fenced.then(|| format!("this cell {accepts}")));
    lines.extend(has_given_up.then(|| "locks no longer wait for the cells that did not answer".to_owned()));
    lines.extend(opened.iter().map(|mount| format!("reopened the mount {}", mount.path)));
    let mut closed = client.cell_map().await?.mounts;
    closed.retain(|mount| mount.state == MountState::Closed);
    lines.extend(closed.iter().map(|Mount { path, .. }| match consent.dry_run {
        true => format!("the mount {path} is closed"),
        false => {
            format!("the mount {path} stays closed, because another cell no longer has it; see docs/cells.md")
        }
    }));
    for mirror in paused.iter().filter(|_| !consent.dry_run) {
        let (line, status) = super::mirror::resume(client, &mirror.target).await?;
        lines.push(line);
        mirrors.push(status);
    }
    let text = if lines.is_empty() {
        "no mount is closed, and no restore has paused a mirror".to_owned()
    } else {
        lines.join("\n")
    };
    Ok((text, json!({ "opened": opened, "closed": closed, "mirrors": mirrors, "undone_switches": undone })))
}

/// Only the operator can know that no client uses the data in the other cell.
fn refuse_unless(may_go_on: bool, why: &str) -> Result<(), Failure> {
    if !may_go_on {
        return Err(Failure::refused(format!(
            "{why}; nothing is resumed. Repeat the command later, or add --force if no client uses this data in another cell"
        )));
    }
    eprintln!("warning: {why}");
    Ok(())
}

/// Makes data read-only that another cell had taken over, and returns a line about each. Only the operator knows which side
/// is right, so nothing is discarded.
async fn redo_switches(
    client: &Client,
    undone: &[UndoneSwitch],
    dry_run: bool,
    force: bool,
) -> Result<Vec<String>, Failure> {
    let mut lines = Vec::new();
    let becomes = if dry_run { "would become" } else { "is now" };
    for switch @ UndoneSwitch { target, cell, .. } in undone {
        match if dry_run { Ok(()) } else { client.redo_switch(switch).await } {
            Ok(()) => lines.push(format!(
                "{target} was taken over by {cell}, and {becomes} read-only here; `bramah mirror list` says how to go on"
            )),
            Err(error @ Error::InvalidArgument { .. }) => {
                refuse_unless(force, &format!("{target} was taken over by {cell}, but {error}"))?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(lines)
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
    let mut table = table::new(["cell", "history", "addresses"]);
    let mut cells = Vec::new();
    table.add_row([&map.name, &format!("{:016x}", map.history), "(this cell)"]);
    for cell in &map.cells {
        let history = format!("{:016x}", cell.history);
        table.add_row([&cell.name, &history, &cell.addresses.join(",")]);
        cells.push(json!({ "name": cell.name, "history": history, "addresses": cell.addresses }));
    }
    (table.trim_fmt(), json!({ "cell": map.name, "cells": cells }))
}

/// Connects, does the work, and prints its answer as text or as JSON.
pub(super) async fn with_client(
    shared: &Shared,
    work: impl AsyncFnOnce(&Client) -> Result<(String, Value), Failure>,
) -> Result<(), Failure> {
    let client = client(shared).await?;
    let done = work(&client).await;
    client.close().await;
    let (text, value) = done?;
    Printer { json: shared.is_json() }.answer(text, value)
}
