//! `bramah acl get` and `bramah acl set`: the ACL names of nodes.

use std::collections::BTreeSet;

use bramah_client::{AclNames, Client, Code, ReplicaStatus};
use bramah_etcd::keyspace::ACL as ETCD;
use serde_json::json;

use super::lists;
use super::subtree::{self, Walked};
use crate::cli::{AclSetArgs, Shared};
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

pub(super) async fn show(shared: &Shared, client: &Client, path: &str) -> Result<(), Failure> {
    let stat = client.stat(path).await?;
    print(shared, path, &stat.acl, stat.acl_generation)
}

pub(super) async fn run(shared: &Shared, client: &Client, args: &AclSetArgs) -> Result<(), Failure> {
    let rename = |_: &str, old: &AclNames| AclNames {
        read: args.read.as_ref().unwrap_or(&old.read).clone(),
        write: args.write.as_ref().unwrap_or(&old.write).clone(),
        change_acl: args.change_acl.as_ref().unwrap_or(&old.change_acl).clone(),
    };
    let path = &args.path;
    let given = [&args.read, &args.write, &args.change_acl];
    for acl in BTreeSet::from_iter(given.into_iter().flatten().filter(|acl| !acl.is_empty())) {
        if !shared.is_json() && !path.starts_with("/ls/") && is_missing(client, &lists::file(acl)).await {
            eprintln!(
                "warning: {} does not exist, so this ACL allows nobody; '' allows everybody",
                lists::file(acl)
            );
        }
    }
    let stat = match client.stat(path).await {
        Err(error) if error.code() == Code::PermissionDenied => {
            if given.contains(&&None) || args.dry_run {
                return Err(Failure::from(error).with_next(
                    "to change a node that you may not read, give --read, --write and --change-acl",
                ));
            }
            let names = rename(path, &AclNames::default());
            let set = client.set_acl_names(path, names.clone()).await?;
            if !args.recursive {
                return print(shared, path, &names, set.generation);
            }
            client.stat(path).await?
        }
        stat => stat?,
    };
    let names = rename(path, &stat.acl);
    if !args.force && stat.acl == AclNames::default() && names != stat.acl {
        refuse_outage(client, path).await?;
    }
    let walked = if args.recursive {
        subtree::change(client, path, &rename, args.dry_run).await?
    } else if args.dry_run {
        Walked { changed: Vec::from_iter((names != stat.acl).then(|| path.clone())), ..Walked::default() }
    } else {
        // The change applies only to the names that were read, not to those that somebody else has set meanwhile.
        let set = client.set_acl_names(path, names.clone()).if_generation(stat.acl_generation).await?;
        return print(shared, path, &names, set.generation);
    };
    let count = with_noun(walked.changed.len() as u64, "node");
    let text = match args.dry_run {
        true => walked
            .changed
            .iter()
            .map(|path| format!("{path}\n"))
            .chain([format!("would change {count}")])
            .collect(),
        false => format!("changed {count}"),
    };
    let left_out = Vec::from_iter(walked.left_out.iter().map(|(path, _)| path));
    let answer =
        json!({ "path": path, "changed": walked.changed, "left_out": left_out, "dry_run": args.dry_run });
    Printer { json: shared.is_json() }.answer(text, answer)?;
    walked.complete()
}

async fn is_missing(client: &Client, path: &str) -> bool {
    client.stat(path).await.is_err_and(|error| error.code() == Code::NotFound)
}

/// Whether etcd's clients use the cell, and would be shut out as soon as it has ACLs.
pub(super) async fn etcd_needs_acl(client: &Client, status: &ReplicaStatus) -> bool {
    let is_used = status.keyspace.as_ref().is_some_and(|it| it.keys + it.leases > 0 && !it.auth_enabled);
    is_used && is_missing(client, &lists::file(ETCD)).await
}

/// Refuses the first ACL of a cell while it would close another store that has data.
async fn refuse_outage(client: &Client, path: &str) -> Result<(), Failure> {
    let status = client.status().await?;
    let named_cell = path.strip_prefix("/ls/").and_then(|rest| rest.split('/').next());
    if status.uses_acls == Some(true) || named_cell.is_some_and(|cell| cell != "local" && cell != status.cell)
    {
        return Ok(());
    }
    let shuts_consul =
        status.consul.is_some_and(|it| it.keys + it.sessions > 0) && is_missing(client, "/consul").await;
    let whose = match (etcd_needs_acl(client, &status).await, shuts_consul) {
        (true, true) => "etcd's and Consul's",
        (true, false) => "etcd's",
        (false, true) => "Consul's",
        (false, false) => return Ok(()),
    };
    let failure =
        Failure::refused(format!("the first ACL in this cell would shut all clients out of {whose} keys"));
    Err(failure.with_next("run `bramah acl init` first, which keeps their access, or add --force"))
}

fn print(shared: &Shared, path: &str, names: &AclNames, generation: u64) -> Result<(), Failure> {
    let [read, write, change_acl] = [&names.read, &names.write, &names.change_acl]
        .map(|name| if name.is_empty() { "everybody" } else { name });
    let text = format!("{path}: read {read}, write {write}, change-acl {change_acl}");
    Printer { json: shared.is_json() }
        .answer(text, json!({ "path": path, "acl": names, "acl_generation": generation }))
}
