//! `bramah snapshot deletions`: helps to find the moment before a mistake.

use bramah_etcd::escape;
use bramah_server::backup::{Until, utc_text};
use bramah_server::{Deletion, Store};
use serde_json::{Value, json};

use super::source::Source;
use crate::cli::{DeletionsArgs, Shared};
use crate::command::table;
use crate::input;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// Fails after it has shown what it found, if a part of the archive could not be searched.
pub(super) async fn run(shared: &Shared, args: &DeletionsArgs) -> Result<(), Failure> {
    let DeletionsArgs { search, prefix, limit } = args;
    let source = Source::of(&search.from, &search.store)?;
    let history = source.history(search.history, Until::End).await?;
    if !history.has_archive() {
        return Err(
            source.failed(&"these backups are from before version 5 of the cell, and have no archive")
        );
    }
    let prefix = prefix.as_deref().unwrap_or_default().as_bytes();
    let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
    let (found, problems) = history.deletions(search.since.unwrap_or(0), prefix, limit).await;
    let value = json!({
        "history": format!("{:016x}", history.id()),
        "deletions": found.iter().map(as_json).collect::<Value>(),
        "problems": problems,
    });
    Printer { json: shared.is_json() }.answer(describe(&found), value)?;
    match &problems[..] {
        [] => Ok(()),
        _ if shared.is_json() => Err(Failure::said()),
        _ => Err(source.failed(&format!("parts could not be searched: {}", problems.join("; ")))),
    }
}

fn describe(found: &[Deletion]) -> String {
    if found.is_empty() {
        return "nothing was deleted".to_owned();
    }
    let mut table = table::new(["TIME", "DELETED", "NAMES BEGIN WITH", "RESTORE --until"]);
    for Deletion { time_ms, store, count, prefix, before, .. } in found {
        let count = with_noun(*count, if *store == Store::Tree { "node" } else { "key" });
        table.add_row([
            utc_text(*time_ms),
            count,
            input::shortened(&escape::key(prefix)),
            before.to_string(),
        ]);
    }
    table.trim_fmt()
}

fn as_json(deletion: &Deletion) -> Value {
    json!({
        "time_ms": deletion.time_ms,
        "in": if deletion.store == Store::Tree { "tree" } else { "keyspace" },
        "count": deletion.count,
        "prefix": escape::key(&deletion.prefix),
        "until": deletion.before.to_string(),
    })
}
