//! `bramah backup …`: makes and checks backups, and starts new cells from them.

mod source;
mod inspect;
mod list;
mod deletions;
mod verify;
mod restore;
mod save;
mod at_start;

use std::path::Path;
use std::time::Duration;

use bramah_server::backup::{Backup, BackupHeader, Until, utc_text};
use serde_json::{Value, json};

pub(crate) use self::at_start::restore_at_start;
use crate::cli::{Shared, SnapshotCommand, StoreArgs};
use crate::command::helpers::wording::lock_wait;
use crate::numbers::{with_noun, with_separators};
use crate::output::Failure;

/// Runs the command.
pub async fn run(shared: &Shared, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save { file, store } => save::run(shared, &file, &store).await,
        SnapshotCommand::Inspect { file, store } => inspect::run(shared, &file, &store).await,
        SnapshotCommand::List { from, store } => list::run(shared, &from, &store).await,
        SnapshotCommand::Deletions(args) => deletions::run(shared, &args).await,
        SnapshotCommand::Verify(args) => verify::run(shared, &args).await,
        SnapshotCommand::Restore(args) => restore::run(shared, args).await,
    }
}

/// Reads a backup, or rebuilds the state of a moment from an archive.
pub(crate) async fn read_at(
    place: &Path,
    store: &StoreArgs,
    history: Option<u64>,
    until: Until,
) -> Result<Backup, Failure> {
    let found = source::Source::of(place, store)?.find(history, until).await?;
    for why in &found.passed_over {
        eprintln!("warning: {why}");
    }
    Ok(found.backup)
}

fn describe(header: &BackupHeader) -> String {
    let history =
        if header.history == 0 { String::new() } else { format!("history    {:016x}\n", header.history) };
    let consul = match header.consul_keys {
        0 => String::new(),
        keys => format!("Consul     {}\n", with_noun(keys, "key")),
    };
    format!(
        "cell       {} ({:016x})\n{history}revision   {}\nnodes      {}\netcd keys  {}, at revision {}\n{consul}made       {} by \
         replica {}, version {}\nlog entry  {} of term {}; cell version {}",
        header.cell,
        header.cell_id,
        with_separators(header.revision),
        with_separators(header.nodes),
        with_separators(header.keys),
        with_separators(header.keyspace_revision.unsigned_abs()),
        utc_text(header.time_ms),
        header.replica,
        header.program,
        with_separators(header.index),
        header.term,
        header.version,
    )
}

fn as_json(header: &BackupHeader) -> Value {
    json!({
        "cell": header.cell,
        "cell_id": format!("{:016x}", header.cell_id),
        "revision": header.revision,
        "nodes": header.nodes,
        "keys": header.keys,
        "keyspace_revision": header.keyspace_revision,
        "consul_keys": header.consul_keys,
        "history": (header.history != 0).then(|| format!("{:016x}", header.history)),
        "time_ms": header.time_ms,
        "replica": header.replica,
        "version": header.program,
        "index": header.index,
        "term": header.term,
        "cell_version": header.version,
    })
}

/// A further sentence about the time for which a new cell grants no locks.
pub(crate) fn lock_delay_note(chosen: Option<Duration>) -> String {
    lock_wait(chosen).map_or(String::new(), |wait| format!(". The new cell {wait}"))
}

/// A further sentence for a state that lists other cells.
fn resume_note(backup: &Backup) -> &'static str {
    match backup.state().cell_map().cells.is_empty() {
        true => "",
        false => {
            ". It lists other cells: if it replaces the old one, run `bramah cell resume` once it has started"
        }
    }
}
