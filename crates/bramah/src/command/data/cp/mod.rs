//! `bramah cp`: copies nodes or keys. It leaves alone what is equal already, so repeating it finishes an interrupted copy.

mod tally;
mod originals;
mod nodes;
mod guards;
mod keys;

use std::io::IsTerminal;

use bramah_server::backup::{Backup, utc_text};

use self::tally::Tally;
use crate::cli::{CpArgs, Shared, parse_addresses};
use crate::command::helpers::connect::client;
use crate::command::helpers::stores::Keys;
use crate::command::operate::backup as snapshot;
use crate::input;
use crate::output::{Failure, Printer};

/// How many nodes or keys are under way at once.
const AT_ONCE: usize = 64;

/// What is copied from.
enum Origin {
    Cell(Box<Shared>),
    Backup(Box<Backup>),
}

/// Runs the command.
pub async fn run(shared: &Shared, args: CpArgs) -> Result<(), Failure> {
    let origin = match &args.from_backup {
        None => Origin::Cell(Box::new(source_cell(shared, args.from.as_deref().map(input::bare)).await?)),
        Some(place) => {
            if std::io::stderr().is_terminal() && !shared.is_json() {
                eprintln!("reading {}", place.display());
            }
            Origin::Backup(Box::new(
                snapshot::read_at(place, &args.object_store, args.history, args.until.unwrap_or_default())
                    .await?,
            ))
        }
    };
    let mut tally = Tally::new(&args, !shared.is_json());
    let done = match Keys::connect(shared, args.flags.store(), &args.flags.user).await? {
        Some(target) => keys::copy(&origin, shared, &target, &args, &mut tally).await,
        None => nodes::copy(&origin, shared, &args, &mut tally).await,
    };
    let (mut text, json) = tally.finish(done)?;
    if let Origin::Backup(backup) = origin {
        text += &format!(
            "\nthe source is the cell {} as of {}",
            backup.header().cell,
            utc_text(backup.header().time_ms)
        );
    }
    Printer { json: shared.is_json() }.answer(text, json)
}

fn not_in_backup(name: &str) -> Failure {
    Failure::not_found(format!("the backup has no {name}")).with_next(
        "choose an earlier moment with --until; `bramah backup deletions` finds the one before a deletion",
    )
}

/// The flags that reach the cell of `--from`.
async fn source_cell(shared: &Shared, from: Option<&str>) -> Result<Shared, Failure> {
    let (addresses, expect_cell) = match from {
        None => return Ok(shared.clone()),
        Some(addresses) if addresses.contains(':') => {
            (vec![parse_addresses(addresses).map_err(Failure::usage)?], None)
        }
        Some(name) => {
            let client = client(shared).await?;
            let map = client.cell_map().await;
            client.close().await;
            let unknown = || {
                Failure::usage(format!("the cell {name:?} is not in the list of cells"))
                    .with_next("give its addresses")
            };
            (
                map?.cells.into_iter().find(|cell| cell.name == name).ok_or_else(unknown)?.addresses,
                Some(name.to_owned()),
            )
        }
    };
    let mut from = Shared { addresses, expect_cell, ..shared.clone() };
    from.separate_addresses();
    Ok(from)
}
