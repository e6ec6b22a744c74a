//! `bramah backup restore`: creates the data folder of a new cell that begins with a backup.

use std::io::Write;

use bramah_server::Member;
use bramah_server::backup::utc_text;
use bramah_server::recovery::{self, Restored};
use serde_json::json;

use super::describe;
use super::source::{Found, Source, is_stream};
use crate::cli::{RestoreArgs, Shared};
use crate::output::{Failure, Printer};

/// Shows the backup and what will happen, asks for confirmation, and creates the folder.
pub(super) async fn run(shared: &Shared, args: RestoreArgs) -> Result<(), Failure> {
    if !args.yes && (shared.is_json() || is_stream(&args.file)) {
        let what = if shared.is_json() { "--json" } else { "a backup from standard input" };
        return Err(Failure::usage(format!("{what} leaves no way to ask for confirmation: add --yes")));
    }
    let found =
        Source::of(&args.file, &args.store)?.find(args.history, args.until.unwrap_or_default()).await?;
    let cell = args.cell.clone().unwrap_or_else(|| found.backup.header().cell.clone());
    if !args.yes {
        Printer { json: false }.answer(plan(&found, &args, &cell), json!(null))?;
        confirm(&cell)?;
    }
    let notes = if args.yes { notes(&found) } else { String::new() };
    let Found { backup, passed_over, .. } = found;
    let state = super::as_json(backup.header());
    let RestoreArgs { data, member, lock_delay, .. } = args;
    let addresses = Member { peer_address: member.peers.clone(), client_address: member.clients.clone() };
    let into = Restored { cell, replica: member.id, member: addresses };
    let revision = backup.header().revision;
    let resume = super::resume_note(&backup);
    let owner = recovery::restore_with_lock_delay(backup, into, &data, lock_delay).await?;
    let folder = data.display();
    let cell = &owner.cell;
    let id = owner.replica;
    let peers = &member.peers;
    let clients = &member.clients;
    let text = format!(
        "{notes}{folder} is the data folder of a new cell: start its replica with\n  bramah server --cell {cell} --replica {id} \
         --data {folder} --members {id}={peers}/{clients} --peers-listen {peers} --clients-listen {clients}\nthen add \
         others with `bramah member add`{}{resume}",
        super::lock_delay_note(lock_delay)
    );
    let value = json!({
        "cell": owner.cell,
        "cell_id": format!("{:016x}", owner.cell_id),
        "replica": owner.replica,
        "data": data,
        "backup_revision": revision,
        "state": state,
        "passed_over": passed_over,
    });
    Printer { json: shared.is_json() }.answer(text, value)
}

/// Where a state from the archive comes from, in whole lines.
fn notes(found: &Found) -> String {
    let Some(base) = &found.base else { return String::new() };
    let unusable: String =
        found.passed_over.iter().map(|why| format!("A newer backup cannot be used: {why}\n")).collect();
    let time = utc_text(found.backup.header().time_ms);
    format!("{unusable}This is the state of {time}, from {base} and the archive.\n")
}

fn plan(found: &Found, args: &RestoreArgs, cell: &str) -> String {
    format!(
        "{}\n\n{}Replica {} becomes a new cell with the name {cell} and this state, in the empty folder {}. Everything that \
         the old cell acknowledged later is missing. All sessions end, and with them locks, ephemeral nodes and \
         registered instances. The old cell is not changed, and its replicas cannot join the new one: make sure that \
         clients reach only one of the two.\n",
        describe(found.backup.header()),
        notes(found),
        args.member.id,
        args.data.display(),
    )
}

fn confirm(cell: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout();
    // If the question cannot be printed, nobody answers it.
    let _ =
        write!(stdout, "Type the name of the new cell, {cell}, to continue: ").and_then(|()| stdout.flush());
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    if read.is_ok() && answer.trim() == cell {
        return Ok(());
    }
    Err(Failure::refused("nothing was changed: the answer was not the name of the cell"))
}
