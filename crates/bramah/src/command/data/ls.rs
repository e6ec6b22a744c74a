//! `bramah ls`: lists a directory, or all keys with a prefix.

use bramah_etcd::escape;
use serde_json::{Value, json};

use super::nodes::{kind_mark, kind_name, stat_json};
use crate::cli::{LsArgs, Shared};
use crate::command::helpers::connect::one_call;
use crate::command::helpers::stores::{Api, Consul, Store, name_in, note_consul_directory};
use crate::command::helpers::table;
use crate::command::other_cells::etcd;
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Lists a directory, or all keys with a prefix.
pub async fn run(shared: &Shared, args: LsArgs) -> Result<(), Failure> {
    let name = name_in(args.flags.store(), args.path.as_deref())?;
    let consul = match args.flags.store() {
        Store::Tree => {
            note_consul_directory(shared, &name);
            return in_tree(shared, &name, &args).await;
        }
        Store::Etcd => return etcd::keys::ls(shared, &args.flags.user, name.as_ref(), args.long, None).await,
        Store::Consul => Consul(Api::connect(shared, &args.flags.user).await?),
    };
    let keys = consul.list(&name).await?;
    let printer = Printer { json: shared.is_json() };
    if keys.is_empty() {
        consul.check_readable(&escape::parse(name.as_bytes())).await?;
    }
    if printer.json {
        return printer.answer("", json!({ "keys": keys }));
    }
    if !args.long {
        return printer.answer(Vec::from_iter(keys.into_iter().map(|it| it.key)).join("\n"), Value::Null);
    }
    let mut table = table::new(["key", "bytes", "flags", "session"]);
    for it in keys {
        table.add_row([
            it.key,
            with_separators(it.length),
            it.flags,
            it.session.unwrap_or_else(|| "-".into()),
        ]);
    }
    printer.answer(table.trim_fmt(), Value::Null)
}

/// Lists a directory.
pub async fn in_tree(shared: &Shared, path: &str, args: &LsArgs) -> Result<(), Failure> {
    let entries = one_call(shared, async |client| client.list(path).await).await?;
    let listed: Vec<Value> = entries
        .iter()
        .map(|entry| {
            let mut listed = stat_json(&entry.stat);
            listed["name"] = Value::String(entry.name.clone());
            listed
        })
        .collect();
    let answer = json!({ "path": path, "entries": listed });
    let text = if args.long {
        let mut table = table::new(["name", "kind", "bytes", "generation", "revision"]);
        for entry in &entries {
            let stat = &entry.stat;
            let kind = kind_name(stat);
            let known = |number: String| if stat.is_hidden() { "-".to_owned() } else { number };
            let row = [
                entry.name.clone(),
                kind.into(),
                known(with_separators(stat.length)),
                known(stat.content_generation.to_string()),
                known(stat.modified_revision.to_string()),
            ];
            table.add_row(row);
        }
        table.trim_fmt()
    } else {
        let mark = |stat| if args.names { "" } else { kind_mark(stat) };
        let names = entries.iter().map(|entry| format!("{}{}", entry.name, mark(&entry.stat)));
        names.collect::<Vec<_>>().join("\n")
    };
    Printer { json: shared.is_json() }.answer(text, answer)
}
