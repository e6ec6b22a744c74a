//! `bramah acl convert`: lets the grants of a cell refer to its administrators and readers (guarantee A-13).
//!
//! Nobody lacks a right at any moment in between, and a conversion that was interrupted can be repeated.

use std::collections::BTreeSet;

use bramah_client::{AclNames, Client};
use bramah_etcd::keyspace::{ACL as ETCD, ROOT};
use bramah_server::internal::access::{
    ADMINS, ADMINS_AND_READERS, AclLine, DISCOVERY, EVERYBODY, READERS, SECRET_DIRECTORIES,
};
use bramah_server::internal::rights::{ALL_SERVICES, Holder, Principals, parse_acl};
use bramah_server::internal::{GROUPS_VERSION, text_lines};
use serde_json::json;

use super::editor::{Editor, is_root};
use super::{lists, ls, subtree};
use crate::cli::Shared;
use crate::command::helpers::stores::Api;
use crate::command::helpers::{edited_file, table};
use crate::numbers::with_noun;
use crate::output::{Failure, Printer};

/// What is left to convert.
pub(super) struct Conversion<'a> {
    client: &'a Client,
    api: Api,
    editor: Editor<'a>,
    /// The files with comments that would begin to count as `#include` lines.
    with_comments: Vec<String>,
    /// The files that get groups, with the names that those replace.
    files: Vec<(String, Vec<AclLine>)>,
    /// The administrators whose role `root` in etcd's Auth the list replaces.
    with_root: Vec<String>,
    /// Whether the nodes that only administrators may read are yet to be opened to readers.
    opens_tree: bool,
    /// Principals, each with a right that it will get.
    gains: BTreeSet<(String, String)>,
    remarks: Vec<String>,
}

pub(super) async fn run(shared: &Shared, client: &Client, is_confirmed: bool) -> Result<(), Failure> {
    let mut conversion = Conversion::plan(shared, client).await?;
    let is_needed = conversion.is_needed();
    let mut table = table::new(["principal", "gains the right to"]);
    table.add_rows(conversion.gains.iter().map(|(name, right)| [name, right]));
    let mut lines = match (is_needed, conversion.gains.is_empty()) {
        (false, _) => vec!["the cell has groups, and nothing is left to convert".to_owned()],
        (true, true) => vec!["nobody gains or loses a right".to_owned()],
        (true, false) => vec![table.trim_fmt(), "nobody loses a right".to_owned()],
    };
    if is_needed {
        lines.append(&mut conversion.remarks.clone());
        let files = with_noun(conversion.files.len() as u64, "ACL file");
        lines.push(match is_confirmed {
            true => format!("converted the cell: /acl/{ADMINS} and /acl/{READERS} now apply to all grants"),
            false => {
                format!("nothing was changed; to convert {files} and etcd's roles, repeat this with --yes")
            }
        });
    }
    let gains = Vec::from_iter(
        conversion.gains.iter().map(|(name, right)| json!({ "principal": name, "right": right })),
    );
    let answer = json!({
        "changed": is_needed && is_confirmed,
        "converted": !is_needed || is_confirmed,
        "gains": gains,
        "losses": [],
        "remarks": conversion.remarks,
    });
    if is_confirmed {
        conversion.make().await?;
    }
    Printer { json: shared.is_json() }.answer(lines.join("\n"), answer)
}

impl<'a> Conversion<'a> {
    pub(super) async fn plan(shared: &'a Shared, client: &'a Client) -> Result<Conversion<'a>, Failure> {
        let editor = Editor::new(shared, client).await?;
        let status = client.status().await?;
        if status.cell_version < GROUPS_VERSION {
            let failure = Failure::refused(format!(
                "groups need cell version {GROUPS_VERSION}, and the cell has {}",
                status.cell_version
            ));
            return Err(failure.with_next("upgrade all replicas, and remove `hold_version`"));
        }
        let api = ls::connect(shared).await?;
        let cell = ls::complete(&api).await?;
        let acls = lists::all(client).await?;
        if let Some(taken) =
            acls.iter().find(|acl| !cell.uses_groups && [READERS, ADMINS_AND_READERS].contains(&acl.as_str()))
        {
            let failure =
                Failure::refused(format!("{} exists, and would get another meaning", lists::file(taken)));
            return Err(failure.with_next(
                "copy it to another name, give that to its nodes with `bramah acl set`, and delete it",
            ));
        }
        let mut this = Conversion {
            client,
            api,
            editor,
            with_comments: Vec::new(),
            files: Vec::new(),
            with_root: Vec::new(),
            opens_tree: client.stat("/").await?.acl.read == ADMINS,
            gains: BTreeSet::new(),
            remarks: Vec::new(),
        };
        let of_all_services = lists::members(client, ALL_SERVICES, |_| cell.uses_groups).await?;
        for acl in acls {
            this.plan_file(acl, &cell, &of_all_services).await?;
        }
        if !cell.uses_groups || this.files.iter().any(|(acl, _)| acl == ETCD) {
            this.plan_keys(&cell, status.keyspace.is_some_and(|it| it.auth_enabled));
        }
        if this.opens_tree {
            let readers = lists::members(client, READERS, |_| true).await?;
            this.gains.extend(
                readers.into_iter().map(|name| (name, "read what only administrators may read".to_owned())),
            );
        }
        if !this.files.is_empty() {
            let remark = "a former administrator keeps what was copied for it: look for it in `bramah acl ls`, and revoke it";
            this.remarks.push(remark.to_owned());
        }
        Ok(this)
    }

    async fn plan_file(
        &mut self,
        acl: String,
        cell: &Principals,
        of_all_services: &[String],
    ) -> Result<(), Failure> {
        let lines = lists::lines(self.client, &acl).await?;
        if !cell.uses_groups && lines.iter().any(|line| matches!(line, AclLine::Include(_))) {
            self.remarks.push(format!(
                "a comment in {} begins with #include, and gets a space so that it stays one",
                lists::file(&acl)
            ));
            self.with_comments.push(acl.clone());
        }
        let groups = lists::groups_of(&acl);
        let is_listed = |name: &String| lines.contains(&lists::name(name));
        // In a converted file, an administrator's name is a grant of its own.
        if cell.uses_groups && lines.contains(&lists::include(ADMINS)) {
            return Ok(());
        }
        if groups.is_empty() {
            if acl != ADMINS && !cell.uses_groups && cell.administrators.iter().any(is_listed) {
                let file = lists::file(&acl);
                self.remarks.push(format!("{file} names an administrator, and stays as it is; `#include {ADMINS}` would follow the list"));
            }
            return Ok(());
        }
        let of_services = of_all_services.iter().filter(|_| groups.contains(&ALL_SERVICES));
        let (copied, missing): (Vec<_>, Vec<_>) =
            cell.administrators.iter().chain(of_services).partition(|name| is_listed(name));
        let right = match (&*acl, parse_acl(&acl)) {
            _ if lines.contains(&lists::name(EVERYBODY)) => None,
            (_, Some((right, path))) => Some(format!("{right} {path}")),
            (ETCD, _) => None,
            (DISCOVERY, _) => Some("look up services".to_owned()),
            _ => Some("run an agent, and change Consul's nodes".to_owned()),
        };
        self.gains.extend(missing.into_iter().filter_map(|name| Some((name.clone(), right.clone()?))));
        self.files.push((acl, copied.into_iter().map(|name| lists::name(name)).collect()));
        Ok(())
    }

    fn plan_keys(&mut self, cell: &Principals, has_auth: bool) {
        let is_open = !has_auth
            && cell.principals.iter().any(|it| it.name == EVERYBODY && it.other.contains(&lists::file(ETCD)));
        for name in cell.administrators.iter().filter(|name| *name != ROOT) {
            let has_all_keys = |holder: &&Holder| {
                holder.name == *name && holder.privileges.iter().chain(&holder.copies).any(is_root)
            };
            match cell.principals.iter().find(has_all_keys) {
                None if cell.uses_groups || is_open => {}
                None => drop(
                    self.gains
                        .insert((name.clone(), "read, write and administer all of etcd's keys".to_owned())),
                ),
                // The list gives nothing to a caller that has signed in, so it cannot take the place of that role.
                Some(holder) if has_auth && holder.has_password => {
                    self.remarks.push(format!(
                        "{name} has a password, and keeps etcd's role root until `bramah acl revoke`"
                    ));
                }
                Some(_) if has_auth => self.with_root.push(name.clone()),
                Some(_) => {}
            }
        }
    }

    fn is_needed(&self) -> bool {
        !self.editor.tree.uses_groups || !self.files.is_empty() || self.opens_tree
    }

    pub(super) async fn make(&mut self) -> Result<(), Failure> {
        let unfinished = |failure: Failure| Failure {
            message: format!("the conversion is not complete, and can be repeated: {}", failure.message),
            ..failure
        };
        if self.is_needed() { self.take_steps().await.map_err(unfinished) } else { Ok(()) }
    }

    async fn take_steps(&mut self) -> Result<(), Failure> {
        let client = self.client;
        for acl in &self.with_comments {
            edited_file::edit(client, &lists::file(acl), |old| Some(without_includes(old))).await?;
        }
        self.api.post("groups").await?;
        if subtree::find(client, &lists::file(READERS)).await?.is_none() {
            lists::replace(client, READERS, &[]).await?;
        }
        // A move from etcd refuses this step, so `/acl/etcd` comes later, and tells the next attempt that it is still due.
        for name in &self.with_root {
            self.editor.roles().await?.take_role(name, ROOT).await?;
        }
        for (acl, copied) in &self.files {
            lists::edit(client, acl, copied, &lists::lines_for(client, lists::groups_of(acl), true).await?)
                .await?;
        }
        if self.opens_tree { open_to_readers(client).await } else { Ok(()) }
    }
}

fn without_includes(contents: &[u8]) -> String {
    let kept = |line: &String| match AclLine::parse(line) {
        Some(AclLine::Include(_)) => line.replacen('#', "# ", 1) + "\n",
        _ => format!("{line}\n"),
    };
    text_lines(contents).iter().map(kept).collect()
}

/// Lets readers read the nodes that only administrators may read, except for the secrets of the cell.
async fn open_to_readers(client: &Client) -> Result<(), Failure> {
    let groups = lists::lines_for(client, lists::groups_of(ADMINS_AND_READERS), true).await?;
    lists::edit(client, ADMINS_AND_READERS, &[], &groups).await?;
    // If they were created later, they would get the ACLs of the root.
    for directory in SECRET_DIRECTORIES {
        subtree::create(client, directory).await?;
    }
    let opened = |own: &AclNames| AclNames { read: ADMINS_AND_READERS.to_owned(), ..own.clone() };
    let rename =
        |path: &str, own: &AclNames| match own.read == ADMINS && path != "/" && !lists::is_secret(path) {
            true => opened(own),
            false => own.clone(),
        };
    // What the walk leaves out belongs to other cells, or is hidden from the administrators too.
    subtree::change(client, "/", &rename, false).await?;
    // The root comes last, because it tells whether this step was finished.
    let root = client.stat("/").await?;
    client.set_acl_names("/", opened(&root.acl)).if_generation(root.acl_generation).await?;
    Ok(())
}
