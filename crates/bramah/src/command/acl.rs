//! `bramah acl` and `bramah quota`: who may do what, and how much a directory may hold.

use bramah_client::{AclNames, QuotaLimits};
use serde_json::json;

use super::acl_init::ETCD_FILE;
use super::connect::client;
use crate::cli::{AclCommand, QuotaCommand, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// Shows or sets the names of a node's ACLs.
pub async fn acl(shared: &Shared, command: AclCommand) -> Result<(), Failure> {
    let client = client(shared).await?;
    let (path, done) = match command {
        AclCommand::Init { admins } => {
            let done = super::acl_init::init(&client, &admins).await;
            client.close().await;
            let keeps_etcd = done?;
            let mut text = format!(
                "{} may write /acl, and change the ACL of / and the members; nobody else may",
                admins.join(", ")
            );
            if keeps_etcd {
                text += &format!(
                    "\netcd clients use this cell, so {ETCD_FILE} allows everybody: list their principals there"
                );
            }
            let answer = json!({ "acl": "admins", "admins": admins, "keyspace_left_open": keeps_etcd });
            return Printer { json: shared.is_json() }.answer(text, answer);
        }
        AclCommand::Get { path } => {
            let stat = client.stat(&path).await;
            (path, stat.map(|stat| (stat.acl, stat.acl_generation)))
        }
        AclCommand::Set { path, read, write, change_acl } => {
            let set = async {
                let stat = client.stat(&path).await?;
                let names = AclNames {
                    read: read.unwrap_or(stat.acl.read),
                    write: write.unwrap_or(stat.acl.write),
                    change_acl: change_acl.unwrap_or(stat.acl.change_acl),
                };
                // The change applies only to the names that were read, not to those that somebody else has
                // set meanwhile.
                let set =
                    client.set_acl_names(&path, names.clone()).if_generation(stat.acl_generation).await?;
                Ok((names, set.generation))
            };
            let set = set.await;
            (path, set)
        }
    };
    client.close().await;
    let (names, generation) = done?;
    let shown = |name: &str| if name.is_empty() { "everybody".to_owned() } else { name.to_owned() };
    let text = format!(
        "{path}: read {}, write {}, change-acl {}",
        shown(&names.read),
        shown(&names.write),
        shown(&names.change_acl)
    );
    let answer = json!({ "path": path, "acl": names, "acl_generation": generation });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// Shows or sets the quota of a directory.
pub async fn quota(shared: &Shared, command: QuotaCommand) -> Result<(), Failure> {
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
