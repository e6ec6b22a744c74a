//! `bramah set`: writes a file or a key.

use std::io::Write;

use bramah_client::Client;
use bramah_etcd::escape;
use bramah_etcd::keyspace::MAX_LARGE_CALL_BYTES;
use serde_json::json;

use crate::cli::{SetArgs, Shared};
use crate::command::helpers::connect::one_call;
use crate::command::helpers::contents::{contents, contents_up_to};
use crate::command::helpers::stores::{Key, Keys, named_key, node, note_consul_directory};
use crate::output::{Failure, Printer};

/// Writes a file or a key.
pub async fn run(shared: &Shared, args: SetArgs) -> Result<(), Failure> {
    let Some(keys) = Keys::connect(shared, args.flags.store(), &args.flags.user).await? else {
        note_consul_directory(shared, &node(&args.path)?);
        return in_tree(shared, args).await;
    };
    let name = named_key(args.flags.store(), &args.path)?;
    let shown = escape::key(&name);
    let value = contents_up_to(&args, MAX_LARGE_CALL_BYTES as u64)?;
    keys.put(Key { name, value, ..Key::default() }, false).await?;
    Printer { json: shared.is_json() }.answer(format!("wrote {shown}"), json!({ "key": shown }))
}

/// Writes a file.
pub async fn in_tree(shared: &Shared, args: SetArgs) -> Result<(), Failure> {
    let contents = contents(&args)?;
    warn_of_lists(&args.path, &contents);
    let set = async |client: &Client| {
        let set = client.set(&args.path, contents.clone()).if_generation(args.if_generation);
        if args.parents { set.parents().await } else { set.await }
    };
    let written = one_call(shared, set).await?;
    let text = format!("{} has generation {}", args.path, written.generation);
    let answer = json!({
        "path": args.path,
        "generation": written.generation,
        "revision": written.revision,
        "created": written.created,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// A name may contain a comma, so the cell cannot refuse such a line of an ACL.
fn warn_of_lists(path: &str, contents: &[u8]) {
    let text = if path.starts_with("/acl/") { String::from_utf8_lossy(contents) } else { return };
    if let Some(line) = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().trim())
        .find(|line| line.contains([',', ';']))
    {
        // If the message cannot be printed, there is no terminal.
        let _ = writeln!(
            std::io::stderr(),
            "warning: {line:?} names one principal; write each principal on a line of its own"
        );
    }
}
