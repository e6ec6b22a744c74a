//! Gives privileges and takes them away, in ordinary ACLs and etcd roles. Each step can be repeated.

use bramah_client::Client;
use bramah_etcd::keyspace::{ACL as ETCD, ROOT};
use bramah_server::internal::Right;
use bramah_server::internal::access::{ADMINS, DISCOVERY, EVERYBODY, READERS};
use bramah_server::internal::rights::{ALL_SERVICES, Privilege, PrivilegeKind, SERVICES, acl_of};

use super::directories::Directories;
use super::{lists, subtree};
use crate::cli::Shared;
use crate::command::other_cells::etcd::{Roles, is_moving_from_etcd};
use crate::output::{Exit, Failure};

/// A privilege for a principal.
pub(super) type Grant = (String, Privilege);

pub(super) struct Editor<'a> {
    shared: &'a Shared,
    client: &'a Client,
    pub(super) tree: Directories<'a>,
    /// It connects when it is first needed.
    roles: Option<Roles>,
    pub(super) administrators: Vec<String>,
    has_auth: bool,
}

impl<'a> Editor<'a> {
    pub(super) async fn new(shared: &'a Shared, client: &'a Client) -> Result<Editor<'a>, Failure> {
        // After this read, the replica's status is current too.
        if lists::lines(client, ADMINS).await?.is_empty() {
            return Err(Failure::refused("the cell has no administrators yet")
                .with_next("run `bramah acl init` first"));
        }
        let status = client.status().await?;
        let uses_groups = status.uses_groups;
        Ok(Editor {
            shared,
            client,
            tree: Directories { client, uses_groups, has_changed: false, warnings: Vec::new() },
            roles: None,
            administrators: lists::members(client, ADMINS, |_| uses_groups).await?,
            has_auth: status.keyspace.is_some_and(|keyspace| keyspace.auth_enabled),
        })
    }

    pub(super) fn has_changed(&self) -> bool {
        self.tree.has_changed || self.roles.as_ref().is_some_and(Roles::has_changed)
    }

    /// Prints the warnings, and returns them for the JSON output.
    pub(super) fn report_warnings(&mut self) -> Vec<String> {
        self.tree.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        std::mem::take(&mut self.tree.warnings)
    }

    /// Refuses grants that cannot be made, before anything has changed.
    pub(super) async fn check(&self, grants: &[Grant], has_password: bool) -> Result<(), Failure> {
        for (principal, privilege) in grants {
            if privilege.store().is_none() && !self.tree.uses_groups {
                let failure = Failure::refused(format!(
                    "{} needs groups, which this cell does not have yet",
                    privilege.flags()
                ));
                return Err(failure.with_next("run `bramah acl convert`, which needs cell version 9"));
            }
            if is_of_etcd(privilege) && principal == ROOT {
                return Err(Failure::usage(
                    "etcd's user root may use all keys; give the application another name",
                ));
            }
        }
        if self.enables_auth(grants, has_password)
            && self.unlimited().await?.iter().any(|name| name == EVERYBODY)
        {
            let failure = Failure::refused(
                "this needs etcd's Auth, which would shut out the anonymous clients that /acl/etcd allows",
            );
            return Err(failure.with_next(
                "give them tokens or certificates, and list their principals there in place of *",
            ));
        }
        Ok(())
    }

    /// `password` is for etcd's Auth, with the name of its user.
    pub(super) async fn give(
        &mut self,
        grants: &[Grant],
        password: Option<(&str, &str)>,
    ) -> Result<(), Failure> {
        self.check(grants, password.is_some()).await?;
        // etcd's part comes first, because a move or a missing role refuses it as a whole.
        let of_etcd = self.give_keys(grants, password).await;
        self.explained(of_etcd).await?;
        // Discovery comes before the services, so that a query that a new service wakes may list it.
        let (discovery, others): (Vec<_>, Vec<_>) =
            grants.iter().partition(|(_, privilege)| privilege.kind == PrivilegeKind::Discovery);
        for (principal, privilege) in discovery.into_iter().chain(others) {
            let line = [lists::name(principal)];
            match (privilege.kind, privilege.directory()) {
                (_, Some(path)) => self.tree.give(principal, &path, privilege).await?,
                (PrivilegeKind::AllServices, _) => self.tree.give_all_services(principal).await?,
                (PrivilegeKind::Discovery, _) => self.give_discovery(principal).await?,
                (PrivilegeKind::Reader, _) => self.tree.edit(READERS, &[], &line).await?,
                (PrivilegeKind::Admin, _) => self.tree.edit(ADMINS, &[], &line).await?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn give_discovery(&mut self, principal: &str) -> Result<(), Failure> {
        let line = [lists::name(principal)];
        self.tree.edit(DISCOVERY, &[], &line).await?;
        // With `--directory /services`, release 0.1.2 has put this ACL in the place of `discovery`.
        let copy = acl_of(Right::Read, SERVICES);
        if subtree::find(self.client, SERVICES).await?.is_some_and(|stat| stat.acl.read == copy) {
            self.tree.edit(&copy, &[], &line).await?;
        }
        Ok(())
    }

    fn enables_auth(&self, grants: &[Grant], has_password: bool) -> bool {
        !self.has_auth
            && (has_password
                || grants.iter().any(|(_, privilege)| is_of_etcd(privilege) && !is_root(privilege)))
    }

    /// Those whom `/acl/etcd` gives all keys while Auth is disabled. With groups, administrators do not need that file.
    async fn unlimited(&self) -> Result<Vec<String>, Failure> {
        Ok(lists::members(self.client, ETCD, |group| self.tree.uses_groups && group != ADMINS).await?)
    }

    async fn give_keys(&mut self, grants: &[Grant], password: Option<(&str, &str)>) -> Result<(), Failure> {
        let enables_auth = self.enables_auth(grants, password.is_some());
        if enables_auth {
            let admins = lists::lines_for(self.client, &[ADMINS], self.tree.uses_groups).await?;
            self.tree.edit(ETCD, &[], &admins).await?;
        }
        for (principal, privilege) in grants.iter().filter(|(_, privilege)| is_of_etcd(privilege)) {
            match is_root(privilege) {
                true if self.has_auth => self.roles().await?.give_role(principal, ROOT).await?,
                // Without Auth, the cell can still import from etcd, or be in the middle of a move.
                true => self.tree.edit(ETCD, &[], &[lists::name(principal)]).await?,
                false => {
                    self.roles().await?.give_prefix(principal, &privilege.name, privilege.read_only).await?
                }
            }
        }
        if enables_auth {
            self.enable_auth(grants).await?;
        }
        if let Some((user, password)) = password {
            self.roles().await?.set_password(user, password).await?;
        }
        Ok(())
    }

    /// Whoever has all keys so far keeps them by the role `root`, unless these grants name a prefix for it.
    async fn enable_auth(&mut self, grants: &[Grant]) -> Result<(), Failure> {
        let has = |name: &str, is_wanted: fn(&Privilege) -> bool| {
            grants.iter().any(|(of, it)| of == name && is_wanted(it))
        };
        let is_narrowed = |name: &String| {
            has(name, is_of_etcd) && !has(name, is_root) && !self.administrators.contains(name)
        };
        let (narrowed, unlimited): (Vec<_>, Vec<_>) =
            self.unlimited().await?.into_iter().partition(is_narrowed);
        self.roles().await?.enable_auth(&unlimited).await?;
        self.has_auth = true;
        for name in narrowed {
            self.tree.edit(ETCD, &[lists::name(&name)], &[]).await?;
            self.tree.warnings.push(format!(
                "{name} had all of etcd's keys by /acl/etcd, and now has only what was granted; --all-keys gives them back"
            ));
        }
        Ok(())
    }

    /// With `keeps_reading`, a privilege to write becomes one to read, without a gap.
    pub(super) async fn take(
        &mut self,
        principal: &str,
        privilege: &Privilege,
        keeps_reading: bool,
    ) -> Result<(), Failure> {
        if is_of_etcd(privilege) {
            let taken = self.take_keys(principal, privilege, keeps_reading).await;
            return self.explained(taken).await;
        }
        let acls = match (privilege.kind, privilege.directory()) {
            (_, Some(path)) if keeps_reading => vec![acl_of(Right::Write, &path)],
            (_, Some(path)) if privilege.read_only => vec![acl_of(Right::Read, &path)],
            (_, Some(path)) => vec![acl_of(Right::Write, &path), acl_of(Right::Read, &path)],
            (PrivilegeKind::AllServices, _) => vec![ALL_SERVICES.to_owned(), acl_of(Right::Write, SERVICES)],
            (PrivilegeKind::Discovery, _) => vec![DISCOVERY.to_owned(), acl_of(Right::Read, SERVICES)],
            (PrivilegeKind::Reader, _) if self.tree.uses_groups => vec![READERS.to_owned()],
            (PrivilegeKind::Admin, _) => vec![ADMINS.to_owned()],
            _ => Vec::new(),
        };
        for acl in acls {
            self.tree.edit(&acl, &[lists::name(principal)], &[]).await?;
        }
        Ok(())
    }

    async fn take_keys(
        &mut self,
        principal: &str,
        privilege: &Privilege,
        keeps_reading: bool,
    ) -> Result<(), Failure> {
        if is_root(privilege) {
            self.tree.edit(ETCD, &[lists::name(principal)], &[]).await?;
        }
        match (self.has_auth, is_root(privilege)) {
            (false, _) => Ok(()),
            (true, true) => self.roles().await?.take_role(principal, ROOT).await,
            (true, false) => self.roles().await?.take_prefix(principal, &privilege.name, keeps_reading).await,
        }
    }

    /// Removes a principal from etcd's Auth and from every ACL file, also from those that were written by hand.
    pub(super) async fn take_all(&mut self, principal: &str) -> Result<(), Failure> {
        let of_etcd = match self.has_auth {
            true if principal == ROOT => {
                self.tree.warnings.push("etcd's Auth needs its user root, so that user stays".to_owned());
                Ok(())
            }
            true => async { self.roles().await?.remove_user(principal).await }.await,
            false => Ok(()),
        };
        let mut acls = lists::all(self.client).await?;
        // An administrator may be removing itself, and needs its own groups until the end.
        acls.sort_by_key(|acl| (acl == ADMINS, lists::groups_of(acl).is_empty()));
        for acl in acls {
            self.tree.edit(&acl, &[lists::name(principal)], &[]).await?;
        }
        self.explained(of_etcd).await.map_err(|failure| {
            let message = format!(
                "{principal} is in no ACL file any more, but keeps its roles in etcd's Auth: {}",
                failure.message
            );
            Failure { message, ..failure }
        })
    }

    pub(super) async fn roles(&mut self) -> Result<&mut Roles, Failure> {
        let roles = match self.roles.take() {
            Some(roles) => roles,
            None => Roles::connect(self.shared).await?,
        };
        Ok(self.roles.insert(roles))
    }

    /// Says what to do about a refusal in etcd's protocol.
    async fn explained(&self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        let Err(failure) = outcome else { return outcome };
        let is_moving = failure.exit == Exit::Refused && is_moving_from_etcd(self.shared).await;
        let next = match () {
            () if is_moving && self.has_auth => {
                "until `bramah etcd finish`, clients sign in as the users that etcd had"
            }
            () if is_moving => {
                "until `bramah etcd finish`, admit a client with `bramah acl grant NAME --all-keys`"
            }
            () if failure.code == "permission_denied" && !self.tree.uses_groups => {
                "until `bramah acl convert`, this needs etcd's role root, or a token from `bramah token create --superuser`"
            }
            () => return Err(failure),
        };
        Err(failure.with_next(next))
    }
}

pub(super) fn is_of_etcd(privilege: &Privilege) -> bool {
    matches!(privilege.kind, PrivilegeKind::Keys | PrivilegeKind::AllKeys)
}

/// Whether it is the right to do everything with etcd's keys.
pub(super) fn is_root(privilege: &Privilege) -> bool {
    *privilege == Privilege::of(PrivilegeKind::AllKeys)
}
