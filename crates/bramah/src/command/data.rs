//! `get`, `set`, `ls` and `rm`, in the store that their flags choose.

use std::io::IsTerminal;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_etcd::escape;
use bramah_etcd::keyspace::MAX_LARGE_CALL_BYTES;
use bytes::Bytes;
use serde_json::{Value, json};

use super::stores::{Api, Consul, Key, Keys, Store, key, name_in, node, note_consul_directory};
use super::{etcd, table, tree};
use crate::cli::{GetArgs, LsArgs, PathArgs, RmArgs, SetArgs, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// An empty name usually comes from a variable that is not set, and as a prefix it would mean all keys.
fn named_key(store: Store, text: &str) -> Result<Bytes, Failure> {
    if text.is_empty() { Err(Failure::usage("the key is empty")) } else { key(store, text) }
}

/// Writes a file or the value of a key to standard output.
pub async fn get(shared: &Shared, GetArgs { path, flags }: GetArgs) -> Result<(), Failure> {
    let key = match flags.store() {
        Store::Tree => {
            note_consul_directory(shared, &path);
            return tree::get(shared, PathArgs { path: node(&path)? }).await;
        }
        Store::Etcd => return etcd::keys::get(shared, &flags.user, path.as_ref(), None).await,
        Store::Consul => named_key(Store::Consul, &path)?,
    };
    let found = Consul(Api::connect(shared, &flags.user).await?).get(&key).await?;
    let entry =
        found.ok_or_else(|| Failure::not_found(format!("the key {} does not exist", escape::key(&key))))?;
    let printer = Printer { json: shared.is_json() };
    if !printer.json && !std::io::stdout().is_terminal() {
        return printer.bytes(&entry.value);
    }
    let json = json!({
        "key": escape::key(&key),
        "value": str::from_utf8(&entry.value).ok(),
        "value_base64": BASE64_STANDARD.encode(&entry.value),
        "flags": entry.flags.to_string(),
        "session": entry.session,
    });
    printer.answer(escape::value(entry.value.strip_suffix(b"\n").unwrap_or(&entry.value)), json)
}

/// Writes a file or a key.
pub async fn set(shared: &Shared, args: SetArgs) -> Result<(), Failure> {
    let Some(keys) = Keys::connect(shared, args.flags.store(), &args.flags.user).await? else {
        note_consul_directory(shared, &node(&args.path)?);
        return tree::set(shared, args).await;
    };
    let name = named_key(args.flags.store(), &args.path)?;
    let shown = escape::key(&name);
    let value = tree::contents_up_to(&args, MAX_LARGE_CALL_BYTES as u64)?;
    keys.put(Key { name, value, ..Key::default() }, false).await?;
    Printer { json: shared.is_json() }.answer(format!("wrote {shown}"), json!({ "key": shown }))
}

/// Lists a directory, or all keys with a prefix.
pub async fn ls(shared: &Shared, args: LsArgs) -> Result<(), Failure> {
    let name = name_in(args.flags.store(), args.path.as_deref())?;
    let consul = match args.flags.store() {
        Store::Tree => {
            note_consul_directory(shared, &name);
            return tree::ls(shared, &name, &args).await;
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

/// Deletes a node, a key, or all keys with a prefix.
pub async fn rm(shared: &Shared, args: RmArgs) -> Result<(), Failure> {
    let Some(keys) = Keys::connect(shared, args.flags.store(), &args.flags.user).await? else {
        note_consul_directory(shared, &node(&args.path)?);
        return tree::rm(shared, args).await;
    };
    let name = named_key(args.flags.store(), &args.path)?;
    let shown = escape::key(&name);
    if !keys.delete(name, args.recursive).await? {
        let next = (!args.recursive).then(|| "-r deletes all keys with a prefix".to_owned());
        return Err(Failure { next, ..Failure::not_found(format!("no key matches {shown}")) });
    }
    Printer { json: shared.is_json() }.answer("", json!({ "key": shown, "deleted": true }))
}
