//! `bramah du`: which directories and prefixes take the most room.

use bramah_server::internal::stores::Part;
use serde_json::json;

use crate::cli::{DuArgs, Shared};
use crate::command::helpers::stores::{Answers, Api, Store, name_in, note_consul_directory};
use crate::command::helpers::table;
use crate::numbers::{bytes, with_separators};
use crate::output::{Failure, Printer};

/// Runs the command.
pub async fn run(shared: &Shared, DuArgs { path, depth, limit, flags }: DuArgs) -> Result<(), Failure> {
    let depth = depth.unwrap_or(if path.is_some() { 1 } else { 2 });
    let (stores, prefix) = match (flags.store(), path.as_deref()) {
        (Store::Tree, None) => (Store::ALL.to_vec(), String::new()),
        (Store::Tree, Some(path)) => {
            note_consul_directory(shared, path);
            // The output ends each directory with a slash.
            (
                vec![Store::Tree],
                name_in(Store::Tree, Some(path.trim_end_matches('/')).filter(|it| !it.is_empty()))?,
            )
        }
        (store, prefix) => (vec![store], name_in(store, prefix)?),
    };
    let api = Api::connect(shared, &flags.user).await;
    let found = Answers::of(&api, &stores, |api, store| api.usage(store, &prefix, depth, limit))
        .await
        .or_failure()?;
    let parts = found
        .shown
        .iter()
        .flat_map(|(store, usage)| [&usage.total].into_iter().chain(&usage.parts).map(|it| (*store, it)));
    let mut text = parts_table(parts);
    let mut json = json!({});
    for (store, usage) in &found.shown {
        let store = store.name();
        json[store] = json!(usage);
        text.extend((usage.omitted > 0).then(|| {
            format!("\n{store}: {} more, which --limit leaves out", with_separators(usage.omitted))
        }));
        text.extend(usage.partial.then(|| format!("\n{store}: only what you may read is counted")));
    }
    found.report_missing(&mut text, &mut json);
    Printer { json: shared.is_json() }.answer(text, json)
}

pub(crate) fn parts_table<'a>(parts: impl Iterator<Item = (Store, &'a Part)>) -> String {
    let mut table = table::new(["store", "name", "size", "entries", "quota"]);
    for (store, part) in parts {
        let limits = [
            part.max_bytes.map(bytes),
            part.max_entries.map(|most| format!("{} entries", with_separators(most))),
        ];
        let quota = Vec::from_iter(limits.into_iter().flatten()).join(", ");
        let name = if part.name.is_empty() { "(all keys)" } else { &part.name };
        table.add_row([store.name(), name, &bytes(part.bytes), &with_separators(part.entries), &quota]);
    }
    table.trim_fmt()
}
