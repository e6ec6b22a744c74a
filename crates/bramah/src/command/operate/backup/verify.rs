//! `bramah backup verify`: checks that the backups and the archive can be restored.

use bramah_server::Verified;
use bramah_server::backup::{Until, utc_text};
use bramah_server::recovery::rehearse;
use serde_json::json;

use super::as_json;
use super::source::Source;
use crate::cli::{SearchArgs, Shared};
use crate::numbers::{with_noun, with_separators};
use crate::output::{Exit, Failure, Printer};

/// Fails if anything is missing, damaged or different.
pub(super) async fn run(shared: &Shared, args: &SearchArgs) -> Result<(), Failure> {
    let source = Source::of(&args.from, &args.store)?;
    let mut verified = Verified::default();
    if source.is_one_backup().await? {
        verified.latest = Some(source.read().await?);
        verified.backups = 1;
    } else {
        // For cron, an unclear history is a problem of the backups, and not of the command line.
        let history = source
            .history(args.history, Until::End)
            .await
            .map_err(|failure| Failure { exit: Exit::Refused, ..failure });
        verified = history?.verify(args.since.unwrap_or(0)).await;
    }
    let Verified { backups, digests_compared, entries, mut problems, latest, .. } = verified;
    let header = latest.as_ref().map(|backup| backup.header().clone());
    let mut lines = vec![format!(
        "read {} and {} log entries; compared the digests of {} with the archive",
        with_noun(backups, "backup"),
        with_separators(entries),
        with_noun(digests_compared, "backup"),
    )];
    if let Some(backup) = latest {
        let folder = tempfile::tempdir().map_err(|error| {
            Failure::refused(format!("cannot create a temporary folder: {error}")).with_next("set TMPDIR")
        })?;
        let time = utc_text(backup.header().time_ms);
        match rehearse(backup, &folder.path().join("data")).await {
            Ok(()) => lines
                .push(format!("restored the state of {time} into a temporary folder, with the same digest")),
            Err(error) => problems.push(format!("the restore into a temporary folder failed: {error}")),
        }
    }
    let value = json!({
        "backups": backups,
        "digests_compared": digests_compared,
        "entries": entries,
        "latest": header.as_ref().map(as_json),
        "problems": problems,
    });
    Printer { json: shared.is_json() }.answer(lines.join("\n"), value)?;
    match &problems[..] {
        [] => Ok(()),
        _ if shared.is_json() => Err(Failure::said()),
        _ => Err(source.failed(&problems.join("; "))),
    }
}
