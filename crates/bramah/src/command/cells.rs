//! `bramah cell` and `bramah mount`: the list of cells, and the directories that other cells store.

use std::time::Duration;

use bramah_client::diagnosis::{Problem, Severity};
use bramah_client::{CellMap, Client, Error, Mount, MountState, UndoneSwitch};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::connect::{client, status_builder};
use super::mirror::{confirm_resuming, mirrored_by};
use super::table;
use crate::cli::{CellCommand, Consent, MountCommand, Shared};
use crate::input;
use crate::output::{Failure, Printer};

/// The status must stay quick when the cell is in trouble.
const STATUS_LIMIT: Duration = Duration::from_secs(1);
/// The other cells of a mount may be far away.
const MOUNT_LIMIT: Duration = Duration::from_secs(3);

/// Runs `bramah cell`.
pub async fn cell(shared: &Shared, command: CellCommand) -> Result<(), Failure> {
    run(shared, async |client| match command {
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
    let (mut paused, mut mirrors, mut lines) = (client.mirrors().await?, Vec::new(), Vec::new());
    paused.retain(|mirror| mirror.restored);
    for mirror in &paused {
        if let Some((line, preview)) = confirm_resuming(client, &mirror.target, consent).await? {
            lines.push(line);
            mirrors.push(preview);
        }
    }
    let (is_fenced, (undone, silent)) = (client.is_fenced().await?, client.undone_switches().await?);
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
    let (mut lines, becomes) = (Vec::new(), if dry_run { "would become" } else { "is now" });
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

/// The mounts for `bramah status`, and the problems with other cells; `None` if the leader does not tell them.
pub(super) async fn live_mounts(shared: &Shared, leader: Option<&str>) -> Option<(Vec<Mount>, Vec<Problem>)> {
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

pub(super) fn status_line(Mount { path, state, cells, .. }: &Mount) -> String {
    format!("mount {path}: {state} on {}\n", cells.join(", "))
}
