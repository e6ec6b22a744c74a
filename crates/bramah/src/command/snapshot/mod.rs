//! `bramah snapshot …`: makes and checks backups, and starts new cells from them.

mod inspect;
mod restore;
mod save;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bramah_server::backup::{Backup, BackupError, BackupHeader, utc_text};
use serde_json::{Value, json};

use crate::cli::{Shared, SnapshotCommand};
use crate::numbers::with_separators;
use crate::output::Failure;

/// Runs the command.
pub async fn run(shared: &Shared, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save { file } => save::run(shared, &file).await,
        SnapshotCommand::Inspect { file } => inspect::run(shared, &file),
        SnapshotCommand::Restore(args) => restore::run(shared, args).await,
    }
}

/// Whether a file stands for standard input or output.
fn is_stream(file: &Path) -> bool {
    file == Path::new("-")
}

/// Reads and checks a whole backup.
fn read(file: &Path) -> Result<Backup, Failure> {
    let failed = |error: BackupError| Failure::refused(format!("{}: {error}", file.display()));
    let input: Box<dyn Read> = match is_stream(file) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(File::open(file).map_err(|error| failed(error.into()))?),
    };
    Backup::read(io::BufReader::new(input)).map_err(failed)
}

fn describe(header: &BackupHeader) -> String {
    format!(
        "cell       {} ({:016x})\nrevision   {}\nnodes      {}\nmade       {} by replica {}, version {}\nlog entry  {} \
         of term {}; the cell worked at version {}",
        header.cell,
        header.cell_id,
        with_separators(header.revision),
        with_separators(header.nodes),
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
        "time_ms": header.time_ms,
        "replica": header.replica,
        "version": header.program,
        "index": header.index,
        "term": header.term,
        "cell_version": header.version,
    })
}
