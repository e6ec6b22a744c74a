//! `bramah acl apply`: gives a cell the grants and quotas of a file. This is not atomic, but it can be repeated.

use bramah_client::Client;
use bramah_server::internal::access::{ADMINS, AclLine};
use bramah_server::internal::rights::{Principals, Privilege, PrivilegeKind};
use bramah_server::internal::stores::{Part, Store};
use serde_json::{Value, json};

use super::difference::{Change, additions, removals};
use super::editor::{Editor, Grant, is_of_etcd, is_root};
use super::rights_file::Rights;
use super::{export, lists, ls, subtree};
use crate::cli::{AclApplyArgs, Shared};
use crate::command::helpers::stores::Api;
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

pub(super) async fn run(shared: &Shared, client: &Client, args: &AclApplyArgs) -> Result<(), Failure> {
    let wanted = Rights::read(&args.file)?;
    let mut editor = Editor::new(shared, client).await?;
    let api = ls::connect(shared).await?;
    let identity: Value = api.get("identity").await?;
    let caller = identity["principal"].as_str().unwrap_or_default();
    let mut cell = ls::complete(&api).await?;
    let quotas = export::quotas(&api).await?;

    let mut changes = additions(&wanted, &cell, &quotas);
    let grants = grants_in(&changes, &wanted);
    editor.check(&grants, false).await?;
    if args.prune && !has_administrator_afterwards(client, &wanted, &cell).await? {
        return Err(lists::last_administrator().with_next("give a principal `admin = true` in the file"));
    }
    if !args.dry_run && !changes.is_empty() {
        editor.give(&grants, None).await?;
        for change in &changes {
            make(change, &mut editor, &api, &wanted).await?;
        }
        // A grant lists those who had the directory before, and the first prefix gives the role root to others.
        cell = ls::complete(&api).await?;
    }
    let mut surplus = removals(&wanted, &cell, &quotas, caller);
    if args.prune {
        if surplus.contains(&Change::Revoke(caller.to_owned(), Privilege::of(PrivilegeKind::Admin), false)) {
            editor.tree.warnings.push(format!("by this file, you ({caller}) are no administrator any more"));
        }
        for change in surplus.iter().filter(|_| !args.dry_run) {
            make(change, &mut editor, &api, &wanted).await?;
        }
        changes.append(&mut surplus);
    }
    report(shared, args, [&changes, &surplus], &export::inexpressible(&cell), &editor.report_warnings())
}

fn grants_in(changes: &[Change], wanted: &Rights) -> Vec<Grant> {
    let mut grants = Vec::new();
    for change in changes {
        let Change::Grant(name, privilege) = change else { continue };
        grants.push((name.clone(), privilege.clone()));
        // The first prefix of a cell would otherwise take all keys from a principal that the file gives both.
        let all_keys = wanted.principals[name].iter().filter(|it| is_of_etcd(privilege) && is_root(it));
        grants.extend(all_keys.map(|it| (name.clone(), it.clone())));
    }
    grants
}

async fn has_administrator_afterwards(
    client: &Client,
    wanted: &Rights,
    cell: &Principals,
) -> Result<bool, Failure> {
    let admin = Privilege::of(PrivilegeKind::Admin);
    if wanted.principals.values().any(|privileges| privileges.contains(&admin)) {
        return Ok(true);
    }
    // A group that `/acl/admins` includes is no part of the file, and stays.
    for line in lists::lines(client, ADMINS).await? {
        if let AclLine::Include(group) = line
            && cell.uses_groups
            && !lists::members(client, &group, |acl| acl != ADMINS).await?.is_empty()
            && group != ADMINS
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes any change but a grant. Those are made together.
async fn make(change: &Change, editor: &mut Editor<'_>, api: &Api, wanted: &Rights) -> Result<(), Failure> {
    let client = editor.tree.client;
    let made = async {
        match change {
            Change::Grant(..) => Ok(()),
            Change::Revoke(name, privilege, keeps_reading) => {
                editor.take(name, privilege, *keeps_reading).await
            }
            Change::Publish(services) => editor.tree.publish(services).await,
            Change::Unpublish(services) => {
                editor
                    .tree
                    .unpublish(
                        services,
                        &Vec::from_iter(wanted.public.iter().filter_map(Privilege::directory)),
                    )
                    .await
            }
            Change::Quota(Store::Tree, path, limits) => {
                subtree::create(client, path).await?;
                Ok(client.set_quota(path, *limits).await?)
            }
            Change::Quota(store, name, limits) => {
                let quota = Part {
                    name: name.clone(),
                    max_entries: limits.nodes,
                    max_bytes: limits.bytes,
                    ..Part::default()
                };
                api.set_quota(*store, &quota).await
            }
        }
    };
    made.await.map_err(|failure| Failure {
        message: format!("cannot {change}: {}; --dry-run shows what is left to do", failure.message),
        ..failure
    })
}

fn report(
    shared: &Shared,
    args: &AclApplyArgs,
    changes_and_surplus: [&[Change]; 2],
    left_alone: &[String],
    warnings: &[String],
) -> Result<(), Failure> {
    let [changes, surplus] = changes_and_surplus.map(|all| Vec::from_iter(all.iter().map(Change::to_string)));
    let mut lines = changes.clone();
    let count = with_noun(changes.len() as u64, "change");
    lines.push(match (changes.is_empty(), args.dry_run) {
        (true, _) => "the cell has all that the file says".to_owned(),
        (false, true) => format!("would make {count}"),
        (false, false) => format!("made {count}"),
    });
    let mut list = |heading: &str, items: &[String]| {
        lines.extend(items.first().map(|_| heading.to_owned()));
        lines.extend(items.iter().map(|item| format!("  {item}")));
    };
    list("--prune would also:", &surplus);
    list("left alone, because the file cannot express it:", if args.prune { left_alone } else { &[] });
    let answer = json!({
        "changed": !args.dry_run && !changes.is_empty(),
        "dry_run": args.dry_run,
        "changes": changes,
        "not_pruned": surplus,
        "left_alone": left_alone,
        "warnings": warnings,
    });
    Printer { json: shared.is_json() }.answer(lines.join("\n"), answer)
}
