//! `bramah quota`: how much a directory or a prefix of keys may hold.

use bramah_client::{Code, Quota, QuotaLimits};
use bramah_server::internal::stores::Part;
use serde_json::json;

use super::du::parts_table;
use crate::cli::{QuotaCommand, Shared, StoreFlags};
use crate::command::helpers::connect::with_client;
use crate::command::helpers::stores::{Answers, Api, Store, name_in, note_consul_directory};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Runs the command.
pub async fn run(shared: &Shared, command: QuotaCommand) -> Result<(), Failure> {
    let (path, flags, limits) = match command {
        QuotaCommand::Ls(flags) => return list(shared, &flags).await,
        QuotaCommand::Get { path, flags } => (path, flags, None),
        QuotaCommand::Set { path, flags, nodes, bytes } => {
            (Some(path), flags, Some(QuotaLimits { nodes, bytes }))
        }
    };
    let name = name_in(flags.store(), path.as_deref())?;
    match flags.store() {
        Store::Tree => of_directory(shared, &name, limits).await,
        Store::Etcd | Store::Consul => of_prefix(shared, &flags, name, limits).await,
    }
}

fn amount(used: u64, limit: Option<u64>, unit: &str) -> String {
    match limit {
        Some(limit) => format!("{} of {} {unit}", with_separators(used), with_separators(limit)),
        None => format!("{} {unit} (no limit)", with_separators(used)),
    }
}

async fn of_directory(shared: &Shared, path: &str, new: Option<QuotaLimits>) -> Result<(), Failure> {
    let reading = with_client(shared, async |client| {
        if let Some(limits) = new {
            client.set_quota(path, limits).await?;
        }
        match client.quota(path).await {
            // The right to set a quota does not include the right to read the directory.
            Err(error) if new.is_some() && error.code() == Code::PermissionDenied => Ok(None),
            quota => Ok(Some(quota?)),
        }
    });
    let Some(quota @ Quota { limits, used_nodes, used_bytes, .. }) = reading.await? else {
        let text = format!("set the quota of {path}; you may not read how much it holds");
        return Printer { json: shared.is_json() }.answer(text, json!({ "path": path, "quota": null }));
    };
    note_consul_directory(shared, path);
    let text = format!(
        "{path}: {}, {}",
        amount(used_nodes, limits.nodes, "nodes"),
        amount(used_bytes, limits.bytes, "bytes")
    );
    Printer { json: shared.is_json() }.answer(text, json!({ "path": path, "quota": quota }))
}

async fn of_prefix(
    shared: &Shared,
    flags: &StoreFlags,
    name: String,
    new: Option<QuotaLimits>,
) -> Result<(), Failure> {
    let api = Api::connect(shared, &flags.user).await?;
    if let Some(QuotaLimits { nodes, bytes }) = new {
        api.set_quota(
            flags.store(),
            &Part { name: name.clone(), max_entries: nodes, max_bytes: bytes, ..Part::default() },
        )
        .await?;
    }
    let usage = api.usage(flags.store(), &name, 0, 0).await?;
    let Part { entries, bytes, max_entries, max_bytes, .. } = usage.total;
    let shown = if name.is_empty() { "all keys" } else { &name };
    let mut text =
        format!("{shown}: {}, {}", amount(entries, max_entries, "keys"), amount(bytes, max_bytes, "bytes"));
    text.extend(usage.partial.then_some("\nonly the keys and quotas that you may read are shown"));
    Printer { json: shared.is_json() }.answer(
        text,
        json!({ "store": flags.store().name(), "prefix": usage.total, "partial": usage.partial }),
    )
}

async fn list(shared: &Shared, flags: &StoreFlags) -> Result<(), Failure> {
    let stores = if flags.store() == Store::Tree { Store::ALL.to_vec() } else { vec![flags.store()] };
    let api = Api::connect(shared, &flags.user).await;
    let found = Answers::of(&api, &stores, Api::quotas).await.or_failure()?;
    let mut text =
        parts_table(found.shown.iter().flat_map(|(store, parts)| parts.iter().map(|part| (*store, part))));
    let mut json = found.shown.iter().map(|(store, parts)| (store.name(), json!(parts))).collect();
    found.report_missing(&mut text, &mut json);
    Printer { json: shared.is_json() }.answer(text, json)
}
