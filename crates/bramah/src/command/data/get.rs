//! `bramah get`: writes a file or the value of a key to standard output.

use std::io::IsTerminal;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_etcd::escape;
use serde_json::{Value, json};

use super::nodes::stat_json;
use crate::cli::{GetArgs, PathArgs, Shared};
use crate::command::helpers::connect::one_call;
use crate::command::helpers::stores::{Api, Consul, Store, named_key, node, note_consul_directory};
use crate::command::other_cells::etcd;
use crate::output::{Failure, Printer};

/// Writes a file or the value of a key to standard output.
pub async fn run(shared: &Shared, GetArgs { path, flags }: GetArgs) -> Result<(), Failure> {
    let key = match flags.store() {
        Store::Tree => {
            note_consul_directory(shared, &path);
            return in_tree(shared, PathArgs { path: node(&path)? }).await;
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

/// Writes the contents of a file to standard output unchanged; at a terminal, with a line end if they have
/// none.
pub async fn in_tree(shared: &Shared, args: PathArgs) -> Result<(), Failure> {
    let file = one_call(shared, async |client| client.get(&args.path).await).await?;
    let printer = Printer { json: shared.is_json() };
    if !shared.is_json() {
        printer.bytes(&file.contents)?;
        // Otherwise the prompt would follow on the same line.
        let is_open = !file.contents.is_empty() && !file.contents.ends_with(b"\n");
        return if is_open && std::io::stdout().is_terminal() { printer.bytes(b"\n") } else { Ok(()) };
    }
    let mut answer = json!({ "path": args.path, "stat": stat_json(&file.stat) });
    let (key, contents) = match std::str::from_utf8(&file.contents) {
        Ok(text) => ("contents", text.to_owned()),
        Err(_) => ("contents_base64", base64::engine::general_purpose::STANDARD.encode(&file.contents)),
    };
    answer[key] = Value::String(contents);
    printer.answer("", answer)
}
