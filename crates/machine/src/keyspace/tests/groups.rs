//! Guarantee A-13, in etcd's keys.

use super::*;
use crate::command::{EnableGroups, SetAcl};
use crate::names::principal::AclNames;
use crate::testing::{execute, path, set, set_with};

/// A cell with ACLs in which `ann` is an administrator, and `carol` a reader. etcd has a user `ann` without a role.
fn cell(has_auth: bool) -> Replicas {
    let mut cell = Replicas::new();
    for name in ["root", "ann"] {
        cell.call(Operation::Auth(AuthChange::AddUser { name: name.into(), password: Some(bytes("hash")) }))
            .unwrap();
    }
    cell.call(Operation::Auth(AuthChange::GrantRole { user: "root".into(), role: "root".into() })).unwrap();
    cell.call(Operation::Grant { id: 1, ttl: 60 }).unwrap();
    if has_auth {
        cell.call(Operation::Auth(AuthChange::Enable)).unwrap();
    }
    cell.command(set_with("/acl/admins", "ann", None, true));
    cell.command(set("/acl/cell-readers", "carol"));
    let names = AclNames { read: "admins".into(), ..AclNames::default() };
    cell.command(Command::SetAcl(SetAcl { path: path("/acl"), names, if_generation: None }));
    cell
}

impl Replicas {
    fn enable_groups(&mut self) {
        for state in [&mut self.state, &mut self.other] {
            execute(state, None, EnableGroups).unwrap();
        }
        self.restart_other();
    }

    /// Whether a principal may read, write and administer.
    fn rights_of(&mut self, name: &str) -> [bool; 3] {
        self.principal = Principal::named(name).unwrap();
        let access = self.state.keyspace_access(&self.principal, self.token.as_ref());
        let reads = access.and_then(|it| it.permit_read(&KeyRange::prefix(Bytes::new()))).is_ok();
        let administers = self.state.permit_import(&self.principal, self.token.as_ref()).is_ok();
        [reads, self.call(Operation::Step(put("a", "b", 0))).is_ok(), administers]
    }
}

#[test]
fn the_lists_apply_once_the_cell_has_groups() {
    for has_auth in [false, true] {
        let mut cell = cell(has_auth);
        assert_eq!(["ann", "carol"].map(|name| cell.rights_of(name)), [[false; 3]; 2]);
        cell.enable_groups();
        assert_eq!(
            ["ann", "carol", "bob"].map(|name| cell.rights_of(name)),
            [[true; 3], [true, false, false], [false; 3]]
        );
        cell.command(set("/acl/admins", "bob"));
        assert_eq!(["ann", "bob"].map(|name| cell.rights_of(name)), [[false; 3], [true; 3]]);
        cell.restart_other();
    }
}

#[test]
fn a_reader_changes_no_lease() {
    for has_auth in [false, true] {
        let mut cell = cell(has_auth);
        cell.enable_groups();
        cell.principal = Principal::named("carol").unwrap();
        for operation in [Operation::Grant { id: 2, ttl: 60 }, Operation::Renew(1), Operation::Revoke(1)] {
            assert_eq!(cell.refusal(operation), Some(Error::PermissionDenied));
        }
    }
}

#[test]
fn a_password_gives_no_right_from_the_lists() {
    let mut cell = cell(true);
    cell.enable_groups();
    cell.token = Some(Token { user: "ann".into(), revision: u64::MAX });
    assert_eq!(["stranger", "ann", "carol"].map(|name| cell.rights_of(name)), [[false; 3]; 3]);
}
