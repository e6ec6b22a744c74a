//! Gives directories ACLs of their own, and makes services public.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bramah_client::{AclNames, Client, Code};
use bramah_server::internal::Right;
use bramah_server::internal::access::{ADMINS, ADMINS_AND_READERS, AclLine, DISCOVERY, EVERYBODY, READERS};
use bramah_server::internal::rights::{ALL_SERVICES, Privilege, PrivilegeKind, SERVICES, acl_of, parse_acl};

use super::lists::{self, is_within};
use super::subtree::{self, Rename};
use crate::output::Failure;

pub(super) const NODES: &str = "/services/.nodes";
pub(super) const RUNNING_AGENTS: &str = "/services/.agents";
/// The right to these reaches the services of others, so no grant of the registry includes them.
const OF_AGENTS: [&str; 2] = [NODES, RUNNING_AGENTS];

/// Changes the tree and its ACL files, and remembers what has come of that.
pub(super) struct Directories<'a> {
    pub(super) client: &'a Client,
    pub(super) uses_groups: bool,
    pub(super) has_changed: bool,
    pub(super) warnings: Vec<String>,
}

impl Directories<'_> {
    pub(super) async fn edit(
        &mut self,
        acl: &str,
        removed: &[AclLine],
        added: &[AclLine],
    ) -> Result<(), Failure> {
        self.has_changed |= lists::edit(self.client, acl, removed, added).await?;
        Ok(())
    }

    /// Gives a directory ACLs of its own, and lists the principal in them. Nodes below it that have other ACLs keep those.
    pub(super) async fn give(
        &mut self,
        principal: &str,
        path: &str,
        privilege: &Privilege,
    ) -> Result<(), Failure> {
        let is_service = privilege.kind == PrivilegeKind::Service;
        self.supply_missing_lists(path).await?;
        // Consul's keys exist without their directory.
        let is_unused = self.create(path).await? && !path.starts_with("/consul/");
        let old = self.client.stat(path).await?.acl;
        // A team that shares a part of its directory for reading goes on writing there, so it must go on reading too.
        let is_shared = is_service || (privilege.read_only && parse_acl(&old.read).is_some());
        let read = match &*old.read {
            "" | DISCOVERY if is_service => old.read.clone(),
            former => {
                self.own_acl(Right::Read, path, former, is_unused && !is_shared, &[lists::name(principal)])
                    .await?
            }
        };
        let write = match privilege.read_only {
            true => old.write.clone(),
            false => {
                self.own_acl(Right::Write, path, &old.write, is_unused, &[lists::name(principal)]).await?
            }
        };
        let rights = if privilege.read_only { &[Right::Read][..] } else { &[Right::Read, Right::Write] };
        let first_nodes = RefCell::new(BTreeMap::new());
        let rename = |node: &str, own: &AclNames| {
            let new = renamed(own, &old, &read, &write);
            for (right, acl) in rights.iter().zip([&new.read, &new.write]) {
                let key = (right.to_string(), acl.clone());
                first_nodes.borrow_mut().entry(key).or_insert_with(|| node.to_owned());
            }
            new
        };
        self.rename(path, &rename).await?;
        for ((right, acl), node) in first_nodes.into_inner() {
            if ![&read, &write].contains(&&acl) && !self.allows(&acl, principal).await? {
                self.warnings.push(format!(
                    "{principal} may not {right} {node}, which has the ACL {acl} of its own; it needs a grant of its own"
                ));
            }
        }
        Ok(())
    }

    /// A mirror brings the ACL names of a grant from its source, but not their files. Until they exist, nobody may read it.
    async fn supply_missing_lists(&mut self, path: &str) -> Result<(), Failure> {
        if !self.client.stat(path).await.is_err_and(|error| error.code() == Code::PermissionDenied) {
            return Ok(());
        }
        for acl in [Right::Read, Right::Write].map(|right| acl_of(right, path)) {
            if subtree::find(self.client, &lists::file(&acl)).await?.is_none() {
                let groups = lists::lines_for(self.client, lists::groups_of(&acl), self.uses_groups).await?;
                self.edit(&acl, &[], &groups).await?;
            }
        }
        Ok(())
    }

    async fn allows(&self, acl: &str, principal: &str) -> Result<bool, Failure> {
        let is_listed = |members: Vec<String>| members.iter().any(|it| it == principal || it == EVERYBODY);
        Ok(acl.is_empty() || is_listed(lists::members(self.client, acl, |_| self.uses_groups).await?))
    }

    /// Lets a principal write every service, also those to come and those that were granted to others.
    pub(super) async fn give_all_services(&mut self, principal: &str) -> Result<(), Failure> {
        let line = [lists::name(principal)];
        self.edit(ALL_SERVICES, &[], &line).await?;
        // The directories of the agents would inherit the wider right if they were created later.
        for directory in OF_AGENTS {
            self.create(directory).await?;
        }
        let old = self.client.stat(SERVICES).await?.acl;
        let write = self.own_acl(Right::Write, SERVICES, &old.write, false, &[]).await?;
        let rename = |path: &str, own: &AclNames| match OF_AGENTS.iter().any(|it| is_within(path, it)) {
            true => own.clone(),
            false => renamed(own, &old, &old.read, &write),
        };
        self.rename(SERVICES, &rename).await?;
        // An older binary may have granted a service, and so have left the group out.
        let group = lists::lines_for(self.client, &[ALL_SERVICES], self.uses_groups).await?;
        for acl in
            lists::all(self.client).await?.iter().filter(|acl| lists::groups_of(acl).contains(&ALL_SERVICES))
        {
            self.edit(acl, &[], &group).await?;
        }
        Ok(())
    }

    /// Lets everybody read a service, or all of them.
    pub(super) async fn publish(&mut self, services: &Privilege) -> Result<(), Failure> {
        let top = services.directory().unwrap_or_else(|| SERVICES.to_owned());
        self.create(&top).await?;
        let old = self.client.stat(&top).await?.acl;
        let rename = |path: &str, own: &AclNames| match is_in_service(path)
            && [&*old.read, DISCOVERY].contains(&&*own.read)
        {
            true => AclNames { read: String::new(), ..own.clone() },
            false => own.clone(),
        };
        self.rename(&top, &rename).await
    }

    /// Leaves public services to those who may look up all. The `spared` ones stay public.
    pub(super) async fn unpublish(&mut self, services: &Privilege, spared: &[String]) -> Result<(), Failure> {
        let top = services.directory().unwrap_or_else(|| SERVICES.to_owned());
        if subtree::find(self.client, &top).await?.is_none() {
            return Ok(());
        }
        let discovery = lists::lines_for(self.client, lists::groups_of(DISCOVERY), self.uses_groups).await?;
        // In a cell that was never closed, the file may be missing, and the administrators would lose the service too.
        if lists::lines(self.client, DISCOVERY).await?.iter().all(|line| !discovery.contains(line)) {
            self.edit(DISCOVERY, &[], &discovery).await?;
        }
        let is_spared = |path: &str| !is_in_service(path) || spared.iter().any(|it| is_within(path, it));
        let rename = |path: &str, own: &AclNames| match own.read.is_empty() && !is_spared(path) {
            true => AclNames { read: DISCOVERY.to_owned(), ..own.clone() },
            false => own.clone(),
        };
        self.rename(&top, &rename).await
    }

    /// Returns whether the directory was missing.
    async fn create(&mut self, path: &str) -> Result<bool, Failure> {
        let is_new = subtree::create(self.client, path).await?;
        self.has_changed |= is_new;
        Ok(is_new)
    }

    async fn rename(&mut self, top: &str, rename: Rename<'_>) -> Result<(), Failure> {
        let walked = subtree::change(self.client, top, rename, false).await?;
        self.has_changed |= !walked.changed.is_empty();
        walked.complete()
    }

    /// Adds lines to an ACL such as `write:apps:shop`, and returns that name. Unless the directory `is_exclusive`, all who had the
    /// right by the `former` ACL keep it, so that a grant causes no outage.
    async fn own_acl(
        &mut self,
        right: Right,
        path: &str,
        former: &str,
        is_exclusive: bool,
        added: &[AclLine],
    ) -> Result<String, Failure> {
        let acl = acl_of(right, path);
        if acl == former {
            self.edit(&acl, &[], added).await?;
            return Ok(acl);
        }
        let mut groups = lists::groups_of(&acl).to_vec();
        // What an administrator has hidden from the readers stays hidden.
        groups.retain(|group| *group != READERS || former != ADMINS);
        let standard = lists::lines_for(self.client, &groups, self.uses_groups).await?;
        let mut kept = if is_exclusive { Vec::new() } else { self.lines_keeping(former).await? };
        kept.retain(|line| {
            *line != lists::include(READERS) && !standard.contains(line) && !added.contains(line)
        });
        lists::replace(self.client, &acl, &[&standard[..], &kept, added].concat()).await?;
        self.has_changed = true;
        if !kept.is_empty() {
            self.warnings
                .push(format!("all who could {right} {path} still can; {} lists them", lists::file(&acl)));
        }
        Ok(acl)
    }

    /// The lines that allow whom this ACL allows.
    async fn lines_keeping(&self, former: &str) -> Result<Vec<AclLine>, Failure> {
        let is_group = !["", ADMINS_AND_READERS].contains(&former) && parse_acl(former).is_none();
        if self.uses_groups && is_group {
            return Ok(vec![lists::include(former)]);
        }
        // The principals of another grant are copied, so that each of their rights shows, and can be revoked by itself.
        let mut lines = lists::lines(self.client, former).await?;
        lines.retain(|line| self.uses_groups || matches!(line, AclLine::Name(_)));
        Ok(lines)
    }
}

/// The names of a node below a directory whose `old` names are replaced.
fn renamed(own: &AclNames, old: &AclNames, read: &str, write: &str) -> AclNames {
    AclNames {
        read: if own.read == old.read { read } else { &own.read }.to_owned(),
        write: if own.write == old.write { write } else { &own.write }.to_owned(),
        change_acl: if own.change_acl.is_empty() { ADMINS } else { &own.change_acl }.to_owned(),
    }
}

/// The directories of the registry whose names begin with a dot are no services.
fn is_in_service(path: &str) -> bool {
    !path.starts_with("/services/.")
}
