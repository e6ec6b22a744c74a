//! `bramah rm`: deletes a node, a key, or all keys with a prefix.

use bramah_etcd::escape;
use serde_json::json;

use super::large_tree;
use crate::cli::{RmArgs, Shared};
use crate::command::helpers::connect::client;
use crate::command::helpers::stores::{Keys, named_key, node, note_consul_directory};
use crate::output::{Failure, Printer};

/// Deletes a node, a key, or all keys with a prefix.
pub async fn run(shared: &Shared, args: RmArgs) -> Result<(), Failure> {
    let Some(keys) = Keys::connect(shared, args.flags.store(), &args.flags.user).await? else {
        note_consul_directory(shared, &node(&args.path)?);
        return in_tree(shared, args).await;
    };
    let name = named_key(args.flags.store(), &args.path)?;
    let shown = escape::key(&name);
    if !keys.delete(name, args.recursive).await? {
        let next = (!args.recursive).then(|| "-r deletes all keys with a prefix".to_owned());
        return Err(Failure { next, ..Failure::not_found(format!("no key matches {shown}")) });
    }
    Printer { json: shared.is_json() }.answer("", json!({ "key": shown, "deleted": true }))
}

/// Deletes a node.
pub async fn in_tree(shared: &Shared, args: RmArgs) -> Result<(), Failure> {
    let client = client(shared).await?;
    let deleted = match args.if_generation {
        _ if args.recursive => large_tree::delete(&client, &args.path, !shared.is_json()).await,
        generation => client.delete(&args.path).if_generation(generation).await.map(drop),
    };
    client.close().await;
    deleted?;
    Printer { json: shared.is_json() }.answer("", json!({ "path": args.path, "deleted": true }))
}
