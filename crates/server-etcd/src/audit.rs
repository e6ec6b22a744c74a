//! Describes changes of the keyspace for the audit log. Values and passwords are left out.

use std::sync::Arc;

use bramah_machine::keyspace::{Applied, AuthChange, ImportStep, KeyRange, Operation, Reply, Step, Txn};
use bramah_server_front::audit::{Change, KeyspaceChange, Sender};
use bramah_server_front::observer::Observer;

use crate::caller::Caller;

/// A call that is under way, and will be reported if it is done.
pub(crate) struct Audited {
    sender: Arc<Sender>,
    user: Option<String>,
    operation: Operation,
}

impl Audited {
    /// `None` if nobody wants to know of changes.
    pub(crate) fn of(observer: &Observer, caller: &Caller, operation: &Operation) -> Option<Box<Audited>> {
        observer.wants_changes().then(|| {
            Box::new(Audited { sender: sender(caller), user: user(caller), operation: operation.clone() })
        })
    }

    pub(crate) fn report(self, observer: &Observer, applied: &Applied) {
        let mut change =
            KeyspaceChange { user: self.user, revision: applied.revision, ..KeyspaceChange::default() };
        let operation = match self.operation {
            Operation::Step(step) => {
                change.keys.extend(written(&step));
                if matches!(step, Step::Put(_)) { "etcd_put" } else { "etcd_delete" }
            }
            Operation::Txn(txn) => {
                add_written(&txn, 0, &applied.reply, &mut change.keys);
                "etcd_txn"
            }
            Operation::Compact(_) => "etcd_compact",
            Operation::Grant { id, .. } => change.about([id], "etcd_grant_lease"),
            Operation::Revoke(id) => change.about([id], "etcd_revoke_lease"),
            Operation::Auth(auth) => describe_auth(auth, &mut change),
            Operation::Alarm(_, true) => "etcd_raise_alarm",
            Operation::Alarm(_, false) => "etcd_disarm_alarm",
            Operation::Import(_, ImportStep::Finish(_)) => "etcd_import",
            Operation::Renew(_)
            | Operation::Import(..)
            | Operation::SetTokenKey(_)
            | Operation::Upkeep { .. } => return,
        };
        observer
            .done(&self.sender, Change { operation, keyspace: Some(Box::new(change)), ..Change::default() });
    }
}

pub(crate) fn report_order(observer: &Observer, caller: &Caller, operation: &'static str) {
    let keyspace = Some(Box::new(KeyspaceChange { user: user(caller), ..KeyspaceChange::default() }));
    observer.done(&sender(caller), Change { operation, keyspace, ..Change::default() });
}

/// A snapshot changes nothing, but it gives away all keys.
pub(crate) fn report_snapshot(observer: &Observer, caller: &Caller, revision: i64) {
    tracing::info!(principal = %caller.identity.principal, address = ?caller.address, "sending a snapshot to a client");
    let keyspace =
        Some(Box::new(KeyspaceChange { user: user(caller), revision, ..KeyspaceChange::default() }));
    observer.done(&sender(caller), Change { operation: "etcd_snapshot", keyspace, ..Change::default() });
}

fn user(caller: &Caller) -> Option<String> {
    caller.user().map(str::to_owned)
}

pub(crate) fn sender(caller: &Caller) -> Arc<Sender> {
    Arc::new(Sender {
        principal: caller.identity.principal.clone(),
        address: caller.address,
        ..Sender::default()
    })
}

fn written(step: &Step) -> Option<(&'static str, KeyRange)> {
    match step {
        Step::Put(put) => Some(("put", KeyRange::key(put.key.clone()))),
        Step::Delete(delete) => Some(("delete", delete.range.clone())),
        Step::Read(_) | Step::Nested(_) => None,
    }
}

/// Adds the keys of the branches that a transaction has taken.
fn add_written(txn: &Txn, index: u32, reply: &Reply, keys: &mut Vec<(&'static str, KeyRange)>) {
    let (Reply::Txn(held, replies), Some(branches)) = (reply, txn.0.get(index as usize)) else { return };
    for (step, applied) in (if *held { &branches.then } else { &branches.otherwise }).iter().zip(replies) {
        match step {
            Step::Nested(nested) => add_written(txn, *nested, &applied.reply, keys),
            step => keys.extend(written(step)),
        }
    }
}

fn describe_auth(auth: AuthChange, change: &mut KeyspaceChange) -> &'static str {
    match auth {
        AuthChange::Enable => "etcd_enable_auth",
        AuthChange::Disable => "etcd_disable_auth",
        AuthChange::AddUser { name, .. } => change.about([name], "etcd_add_user"),
        AuthChange::DeleteUser { name } => change.about([name], "etcd_delete_user"),
        AuthChange::ChangePassword { name, .. } => change.about([name], "etcd_change_password"),
        AuthChange::GrantRole { user, role } => change.about([user, role], "etcd_grant_role"),
        AuthChange::RevokeRole { user, role } => change.about([user, role], "etcd_revoke_role"),
        AuthChange::AddRole { name } => change.about([name], "etcd_add_role"),
        AuthChange::DeleteRole { name } => change.about([name], "etcd_delete_role"),
        AuthChange::GrantPermission { role, grant } => {
            let rights =
                [("read", grant.read), ("write", grant.write)].into_iter().filter(|(_, granted)| *granted);
            change.keys.extend(rights.map(|(right, _)| (right, grant.range.clone())));
            change.about([role], "etcd_grant_permission")
        }
        AuthChange::RevokePermission { role, range } => {
            change.keys.push(("revoke", range));
            change.about([role], "etcd_revoke_permission")
        }
    }
}
