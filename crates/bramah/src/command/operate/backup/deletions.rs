//! `bramah backup deletions`: finds a mistake, and the command that undoes it.

use bramah_etcd::escape;
use bramah_server::backup::{Until, utc_text};
use bramah_server::internal::store_of;
use bramah_server::{Deletion, StoredHistory};
use serde_json::{Value, json};

use super::source::Source;
use crate::cli::{DeletionsArgs, SearchArgs, Shared};
use crate::command::helpers::stores::{Store, flag_of};
use crate::command::helpers::table;
use crate::input;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer, shell_word};

/// Fails after it has shown what it found, if a part of the archive could not be searched.
pub(super) async fn run(shared: &Shared, args: &DeletionsArgs) -> Result<(), Failure> {
    let DeletionsArgs { search, prefix, limit } = args;
    let source = Source::of(&search.from, &search.store)?;
    let mut histories = match search.history {
        Some(id) => vec![source.history(Some(id), Until::End).await?],
        None => source.as_folder()?.histories().await.map_err(|error| source.failed(&error))?,
    };
    let has_several = histories.len() > 1;
    histories.retain(StoredHistory::has_archive);
    if histories.is_empty() {
        return Err(source.failed(&"there is no archive here; archives require cell version 5 or later"));
    }
    let prefix = prefix.as_deref().unwrap_or_default().as_bytes();
    let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
    let since_ms = search.since.unwrap_or(0);
    let mut found = Vec::new();
    let mut hidden = Vec::new();
    let mut problems = Vec::new();
    // After a restore to a wrong moment, the deletion is in an earlier history.
    let is_recent = |history: &&StoredHistory| {
        history.ends_after_gap() || history.spans().last().is_some_and(|span| span.to_ms + 1_000 > since_ms)
    };
    for history in histories.iter().filter(is_recent) {
        let (mut deletions, more) = history.deletions(since_ms, prefix, usize::MAX).await;
        hidden.extend(Deletion::keep_largest(&mut deletions, limit));
        found.extend(deletions.into_iter().map(|deletion| (history.id(), deletion)));
        problems.extend(more);
    }
    let commands = Vec::from_iter(
        found.iter().map(|(history, it)| undoing(search, has_several.then_some(*history), it)),
    );
    let value = json!({ "deletions": found.iter().zip(&commands).map(as_json).collect::<Value>(), "omitted": hidden.len(), "problems": problems });
    let note = hidden.first().map(|Deletion { time_ms, before, .. }| {
        let count = with_noun(hidden.len() as u64, "smaller deletion");
        let time = utc_text(*time_ms);
        format!("\nnot shown: {count}, the first at {time} (after {before}); raise --limit, or narrow --since and --prefix")
    });
    let mut text = describe(&found, has_several) + &note.unwrap_or_default();
    if !commands.is_empty() {
        text += &format!(
            "\n\nThese commands undo them, in the same order. Try one with --dry-run first.\n{}",
            commands.join("\n")
        );
    }
    Printer { json: shared.is_json() }.answer(text, value)?;
    match &problems[..] {
        [] => Ok(()),
        _ if shared.is_json() => Err(Failure::said()),
        _ => Err(source.failed(&format!("parts could not be searched: {}", problems.join("; ")))),
    }
}

fn describe(found: &[(u64, Deletion)], has_several: bool) -> String {
    if found.is_empty() {
        return "nothing was deleted".to_owned();
    }
    let mut table = table::new(["TIME", "DELETED", "NAMES BEGIN WITH", "RESTORE --until"]);
    for (history, deletion @ Deletion { time_ms, count, prefix, before, .. }) in found {
        let noun = match store_of(deletion) {
            Store::Tree => "node",
            Store::Etcd => "key",
            Store::Consul => "Consul key",
        };
        let count = with_noun(*count, noun);
        table.add_row([
            utc_text(*time_ms),
            count,
            input::shortened(&escape::key(prefix)),
            if has_several { format!("{before} --history {history:016x}") } else { before.to_string() },
        ]);
    }
    table.trim_fmt()
}

fn undoing(search: &SearchArgs, history: Option<u64>, deletion: &Deletion) -> String {
    let store = store_of(deletion);
    let name = match (store, deletion.scope()) {
        (Store::Tree, path) => String::from_utf8_lossy(path).into_owned(),
        // The command would take the one for a flag, and the other for a mistake.
        (_, [first @ b'-', rest @ ..]) | (Store::Consul, [first @ b'/', rest @ ..]) => {
            format!("\\x{first:02x}{}", escape::key(rest))
        }
        (Store::Etcd | Store::Consul, prefix) => escape::key(prefix),
    };
    let recursive = if deletion.count > 1 || store == Store::Tree { " -r" } else { "" };
    let mut command = format!("bramah cp{recursive}{}", flag_of(store));
    for (flag, value) in [
        ("from-backup", Some(search.from.display().to_string())),
        ("backup-endpoint", search.store.backup_endpoint.clone()),
        ("backup-region", Some(search.store.backup_region.clone())),
        ("history", history.or(search.history).map(|id| format!("{id:016x}"))),
        ("until", Some(deletion.before.to_string())),
    ] {
        command.extend(
            value.filter(|value| !value.is_empty()).map(|value| format!(" --{flag} {}", shell_word(&value))),
        );
    }
    format!("{command} --no-clobber {0} {0}", shell_word(&name))
}

fn as_json(((history, deletion), command): (&(u64, Deletion), &String)) -> Value {
    let store = match store_of(deletion) {
        Store::Etcd => "keyspace",
        store @ (Store::Tree | Store::Consul) => store.name(),
    };
    json!({
        "history": format!("{history:016x}"),
        "time_ms": deletion.time_ms,
        "in": store,
        "count": deletion.count,
        "prefix": escape::key(&deletion.prefix),
        "until": deletion.before.to_string(),
        "command": command,
    })
}
