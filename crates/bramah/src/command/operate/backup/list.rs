//! `bramah backup list`: shows the scheduled backups, and the times that can be restored.

use std::path::Path;

use bramah_server::backup::utc_text;
use bramah_server::{Span, StoredBackup, StoredHistory};
use serde_json::{Value, json};

use super::source::Source;
use crate::cli::{Shared, StoreArgs};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Reads only names. `verify` reads the files.
pub(super) async fn run(shared: &Shared, from: &Path, store: &StoreArgs) -> Result<(), Failure> {
    let source = Source::of(from, store)?;
    let histories = source.as_folder()?.histories().await.map_err(|error| source.failed(&error))?;
    if histories.is_empty() {
        return Err(source.failed(&"there are no scheduled backups"));
    }
    let text = histories.iter().map(describe).collect::<Vec<_>>().join("\n\n");
    let value = json!({ "histories": histories.iter().map(as_json).collect::<Value>() });
    Printer { json: shared.is_json() }.answer(text, value)
}

fn describe(history: &StoredHistory) -> String {
    let mut lines = vec![format!("cell {}, history {:016x}", history.cell(), history.id())];
    for StoredBackup { time_ms, revision, keys, name, .. } in history.backups() {
        let keys = if history.has_archive() {
            format!(", {} etcd keys", with_separators(*keys))
        } else {
            String::new()
        };
        lines.push(format!(
            "  backup      {}, revision {}{keys}: {name}",
            utc_text(*time_ms),
            with_separators(*revision)
        ));
    }
    if !history.has_archive() {
        lines.push(
            "  no archive  the cell version was below 5, so only these backups can be restored".to_owned(),
        );
        return lines.join("\n");
    }
    let spans = history.spans();
    for (place, span) in spans.iter().enumerate() {
        // Times are shown in whole seconds, so only the entry names the very end.
        let from = utc_text(span.from_ms + 1_000);
        let to = utc_text(span.to_ms);
        lines.push(format!(
            "  restorable  {from} to {to} (entry:{} to entry:{})",
            span.first_entry, span.last_entry
        ));
        if place + 1 < spans.len() || history.ends_after_gap() {
            lines
                .push(format!("  GAP         the archive lacks log entries from {} on", span.last_entry + 1));
        }
    }
    lines.join("\n")
}

fn as_json(history: &StoredHistory) -> Value {
    let backup = |StoredBackup { name, time_ms, revision, keys, index, .. }: &StoredBackup| json!({ "name": name, "time_ms": time_ms, "revision": revision, "keys": index.map(|_| keys), "index": index });
    let span = |Span { from_ms, to_ms, first_entry, last_entry, .. }: Span| json!({ "from_ms": from_ms, "to_ms": to_ms, "first_entry": first_entry, "last_entry": last_entry });
    json!({
        "cell": history.cell(),
        "history": format!("{:016x}", history.id()),
        "backups": history.backups().iter().map(backup).collect::<Value>(),
        "restorable": history.spans().into_iter().map(span).collect::<Value>(),
        "ends_after_gap": history.ends_after_gap(),
    })
}
