//! `bramah quota`: how much a directory may hold.

use bramah_client::QuotaLimits;
use serde_json::json;

use super::connect::client;
use crate::cli::{QuotaCommand, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Shows or sets the quota of a directory.
pub async fn run(shared: &Shared, command: QuotaCommand) -> Result<(), Failure> {
    let client = client(shared).await?;
    let (path, set) = match command {
        QuotaCommand::Get { path } => (path, Ok(())),
        QuotaCommand::Set { path, nodes, bytes } => {
            let set = client.set_quota(&path, QuotaLimits { nodes, bytes }).await;
            (path, set)
        }
    };
    let quota = match set {
        Ok(()) => client.quota(&path).await,
        Err(error) => Err(error),
    };
    client.close().await;
    let quota = quota?;
    let of = |used: u64, limit: Option<u64>, unit: &str| match limit {
        Some(limit) => format!("{} of {} {unit}", with_separators(used), with_separators(limit)),
        None => format!("{} {unit} (no limit)", with_separators(used)),
    };
    let text = format!(
        "{path}: {}, {}",
        of(quota.used_nodes, quota.limits.nodes, "nodes"),
        of(quota.used_bytes, quota.limits.bytes, "bytes")
    );
    Printer { json: shared.is_json() }.answer(text, json!({ "path": path, "quota": quota }))
}
