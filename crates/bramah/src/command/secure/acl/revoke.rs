//! `bramah acl revoke`: takes back some or all rights of a principal.

use std::collections::BTreeSet;

use bramah_client::Client;
use bramah_server::internal::rights::{Holder, Principals, Privilege, PrivilegeKind};
use serde_json::json;

use super::audit::Audit;
use super::editor::Editor;
use super::privileges::{self, is_of_services};
use super::{lists, ls};
use crate::cli::{RevokeArgs, Shared};
use crate::output::{Failure, Printer};

pub(super) async fn run(shared: &Shared, client: &Client, args: &RevokeArgs) -> Result<(), Failure> {
    let RevokeArgs { principal, flags } = args;
    let name = principal.name();
    let named = privileges::named_by(flags).map_err(Failure::usage)?;
    if named.is_empty() && flags.read_only {
        return Err(Failure::usage("--read-only needs a flag that names a part, such as --directory"));
    }
    let takes_all = named.is_empty() && !flags.public;
    let mut editor = Editor::new(shared, client).await?;
    let takes_admin = takes_all || named.contains(&Privilege::of(PrivilegeKind::Admin));
    if takes_admin && editor.administrators == [name] {
        return Err(lists::last_administrator());
    }
    if takes_all {
        editor.take_all(name).await?;
    } else {
        let all: Principals = ls::connect(shared).await?.get("principals").await?;
        let holder = all.principals.into_iter().find(|it| it.name == name).unwrap_or_default();
        // By itself, --public is about the principal's own services.
        let public = if named.is_empty() {
            holder.privileges.iter().cloned().collect()
        } else {
            privileges::services_named_by(flags)
        };
        for services in public.iter().filter(|it| flags.public && is_of_services(it)) {
            editor.tree.unpublish(services, &[]).await?;
        }
        for privilege in taken_from(&holder, &named) {
            editor.take(name, &privilege, false).await?;
        }
    }

    let audit = Audit::of(shared, client, principal).await;
    let subjects = if takes_all { vec![None] } else { named.iter().map(Some).collect() };
    let remaining =
        BTreeSet::from_iter(subjects.into_iter().filter_map(|it| audit.as_ref().ok()?.remaining_of(it)));
    editor.tree.warnings.extend(remaining.iter().map(|rights| {
        format!("{name} may still {rights}. That comes from another grant, a group, or an ACL that allows everybody")
    }));
    let mut text =
        audit.as_ref().map_or_else(|error| format!("the result cannot be shown: {error}"), Audit::text);
    if !editor.has_changed() {
        text += &format!(
            "\nnothing has changed, because no such right was granted to {name}; `bramah acl ls` shows all grants"
        );
    }
    let answer = json!({
        "principal": name,
        "changed": editor.has_changed(),
        "audit": audit.ok().map(|it| it.as_json()),
        "warnings": editor.report_warnings(),
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// The named privileges with their copies, in the order in which they can be taken.
fn taken_from(holder: &Holder, named: &BTreeSet<Privilege>) -> BTreeSet<Privilege> {
    let held = || holder.privileges.iter().chain(&holder.copies);
    // To take the reading from a principal that also writes would leave it with a right that no grant gives.
    let is_part_of_wider =
        |it: &Privilege| it.read_only && held().any(|own| !own.read_only && own.implies(it));
    let staying = Vec::from_iter(holder.privileges.iter().filter(|it| !named.contains(it)));
    let orphans = holder.copies.iter().filter(|copy| staying.iter().all(|it| !it.is_copied_as(copy)));
    let narrower = held().filter(|own| named.iter().any(|it| it.implies(own)));
    named.iter().filter(|it| !is_part_of_wider(it)).chain(narrower).chain(orphans).cloned().collect()
}
