//! Consul's table as a part of the state: it shares the ACLs, the quota and the time of the cell.

mod call;

use std::sync::Arc;

use crate::command::definition::Sender;
use crate::command::is_unused_service;
use crate::command::{Command, Delete, SetContents, Txn, TxnOperation};
use crate::consul::{
    Edit, Error, FileEdit, Limits, MAX_SESSIONS, Operation, ROOT, Reply, Session, Step, Subject, Table, Verb,
    folder_of,
};
use crate::names::path::Path;
use crate::names::principal::{Principal, Right};
use crate::results::outcome::Refusal;
use crate::results::stat::NodeKind;
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::Node;
use crate::tree::quota::{Claim, Usage};

/// A call that goes through more keys than this takes long.
const MANY_KEYS: usize = 2_000;

/// The table, if it was opened. This checks no permission.
pub fn table(state: &State) -> Option<&Arc<Table>> {
    state.consul.as_ref()
}

/// Whether the API has created this directory for a service that is gone, and nobody has given it ACLs or a quota.
pub fn is_abandoned(state: &State, directory: &Path) -> bool {
    is_unused_service(state, directory)
        && table(state).is_some_and(|table| table.attachment(directory).is_some())
}

/// What a principal may do with the table.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    pub state: &'a State,
    pub principal: &'a Principal,
}

impl Rights<'_> {
    /// A key has the ACL names of the nearest existing directory on the path `/consul/KEY`.
    pub fn may(&self, key: &str, right: Right) -> bool {
        if !self.state.uses_acls() || self.principal.is_superuser() {
            return true;
        }
        let mut path = String::new();
        let mut nearest = None::<&Node>;
        for name in std::iter::once(&ROOT[1..]).chain(key.split('/')) {
            path.extend(["/", name]);
            match Path::parse(&path).ok().and_then(|path| self.state.node(&path)) {
                Some(node) if node.kind.tag() == NodeKind::Directory => nearest = Some(node),
                _ => break,
            }
        }
        nearest.is_some_and(|node| self.state.may(self.principal, &node.acl, right))
    }

    /// A session belongs to its principal and to administrators.
    pub fn owns(&self, session: &Session) -> bool {
        session.principal == *self.principal
            || self.state.permissions(self.principal).permit_administration().is_ok()
    }

    /// Whether it may write or create a file of the tree.
    pub fn may_write(&self, path: &Path) -> bool {
        self.state.permissions(self.principal).permit_sender(Sender::Writer(path)).is_ok()
    }

    /// The result that a transaction would have. One that only reads needs no log entry.
    pub fn try_out(&self, steps: Vec<Step>) -> Result<Reply, Error> {
        self.state.consul.as_deref().cloned().unwrap_or_default().transact(steps, self, &mut Vec::new())
    }
}

impl Limits for Rights<'_> {
    fn may(&self, key: &str, right: Right) -> bool {
        Rights::may(self, key, right)
    }

    fn owns(&self, session: &Session) -> bool {
        Rights::owns(self, session)
    }

    fn check_room(&self, bytes: u64, claim: Claim) -> Result<(), Refusal> {
        let quotas = &self.state.tree.quotas;
        let usage = |bytes| Usage { nodes: 0, bytes };
        let claim = if self.state.rules.has_vital_writes() { claim } else { claim.min(Claim::Coordination) };
        quotas.check(&Path::internal(ROOT), Some(claim), usage(quotas.consul_bytes), usage(bytes))
    }

    fn is_over(&self, delay_ms: Option<u64>) -> bool {
        delay_ms.is_none_or(|until_ms| until_ms <= self.state.time_ms) && !self.state.delays_all_locks()
    }
}

impl Edit {
    /// What it does to the tree.
    pub(crate) fn command(&self) -> Command {
        let operation = |FileEdit { path, new, .. }: FileEdit| match new {
            Some((contents, _)) => {
                TxnOperation::SetContents(SetContents { path, contents, if_generation: None, parents: true })
            }
            None => TxnOperation::Delete(Delete { path, if_generation: None }),
        };
        let then = self.0.iter().cloned().map(operation).collect();
        Command::Txn(Txn { guards: Vec::new(), then, otherwise: Vec::new() })
    }
}

impl State {
    /// The table, which is created if it does not exist.
    pub(crate) fn open_consul(&mut self) -> &mut Table {
        // A restored cell begins beyond all counts of the history that it has lost.
        let first = self.tree.first_generation;
        let tree_revision = self.revision();
        Arc::make_mut(self.consul.get_or_insert_with(|| Arc::new(Table::at(first, tree_revision))))
    }

    /// Does an operation on an open table. `on_tree` executes a command for the same caller.
    pub(crate) fn call_consul(
        &mut self,
        operation: Operation,
        principal: &Principal,
        changed: &mut Vec<Arc<str>>,
        on_tree: impl FnOnce(&mut State, Command) -> Result<(), Error>,
    ) -> Result<Reply, Error> {
        if let Operation::Edit(edit) = &operation {
            self.check_edit(edit, principal)?;
            let directories = edit.0.iter().filter_map(|file| file.path.parent());
            let new_services =
                Vec::from_iter(directories.filter(|it| self.node(it).is_none() && Subject::of(it).is_some()));
            on_tree(self, edit.command())?;
            if self.rules.cleans_up_after_consul() {
                new_services
                    .into_iter()
                    .for_each(|directory| self.open_consul().attach(directory, Default::default()));
            }
        }
        let mut table = self.consul.take().unwrap_or_default();
        let result =
            operate(Arc::make_mut(&mut table), operation, Rights { state: self, principal }, changed);
        if self.rules.cleans_up_after_consul() {
            self.tree.quotas.consul_bytes = table.bytes();
            Arc::make_mut(&mut table).keys.reap_tombstones(|| self.tree.quotas.free_bytes());
        }
        self.set_consul(table);
        result
    }

    fn check_edit(&self, Edit(files): &Edit, principal: &Principal) -> Result<(), Error> {
        if files.iter().any(|file| self.node(&file.path).map(|node| node.modified_revision) != file.known) {
            return Err(Error::Overtaken);
        }
        let is_wanted = |path| self.tree.directory_node(path).is_ok() && !is_abandoned(self, path);
        if self.rules.cleans_up_after_consul()
            && files.iter().any(|file| file.new.is_none() && is_wanted(&file.path))
        {
            return Err(Error::Overtaken);
        }
        let growth = |file: &FileEdit| {
            let before = table(self).and_then(|table| table.attachment(&file.path)).map_or(0, |it| it.len());
            file.new.as_ref().map_or(0, |(_, attachment)| attachment.len().saturating_sub(before)) as u64
        };
        let bytes = self.tree.quotas.consul_bytes + files.iter().map(growth).sum::<u64>();
        Ok(Rights { state: self, principal }.check_room(bytes, Claim::Coordination)?)
    }

    pub(crate) fn set_consul(&mut self, table: Arc<Table>) {
        self.tree.quotas.consul_bytes = table.bytes();
        self.tree.quotas.has_catalog = self.rules.counts_catalog();
        self.consul = Some(table);
    }

    /// Follows the rise of the cell version to 8. The new stamps begin at the present revision, so that no index falls.
    pub(crate) fn begin_wider_stamps(&mut self) {
        let Some(mut table) = self.consul.take() else { return };
        Arc::make_mut(&mut table).raise_indexes(self.tree.revisions.newest);
        self.set_consul(table);
    }

    /// Stamps what a command has changed in the tree, whatever the command was.
    pub(crate) fn stamp_for_consul(&mut self, events: &[Event]) {
        let Some(table) = &mut self.consul else { return };
        let mut health_writes = std::mem::take(&mut self.tree.health_writes);
        let matters = |event: &&Event| event.changes_acls() || Subject::of(&event.path).is_some();
        for event in events.iter().filter(|event| event.change.is_of_the_node()).filter(matters) {
            let place = health_writes.iter().position(|path| *path == event.path);
            let only_changes_health = place.map(|place| health_writes.swap_remove(place)).is_some();
            Arc::make_mut(table).note(event, self.rules, only_changes_health);
        }
        let changes_rights = |event: &Event| {
            event.changes_acls()
                || (matches!(event.change, Change::Created { .. } | Change::Deleted)
                    && folder_of(&event.path).is_some())
        };
        if self.rules.rights_raise_consul_indexes() && events.iter().any(changes_rights) {
            Arc::make_mut(table).raise_indexes(self.tree.revisions.newest);
        }
        self.tree.quotas.consul_bytes = table.bytes();
    }

    /// Refuses to delete a directory whose keys would then have other ACLs.
    pub(crate) fn check_guarded_keys(&self, path: &Path) -> Result<(), Refusal> {
        let Some((table, folder)) = table(self).zip(folder_of(path)) else { return Ok(()) };
        let Ok(directory) = self.tree.directory_node(path) else { return Ok(()) };
        if !self.rules.protects_guarding_directories() || !self.uses_acls() {
            return Ok(());
        }
        let guards_keys = match path.parent().and_then(|parent| self.node(&parent)) {
            Some(parent) if !folder.is_empty() => {
                parent.acl != directory.acl && table.keys.has_folder(folder)
            }
            _ => table.keys.count() > 0,
        };
        if !guards_keys {
            return Ok(());
        }
        Err(Refusal::invalid(
            "the directory holds the ACLs of keys in Consul's API, which it does not list; delete those keys first",
        ))
    }

    /// Whether these operations go through many keys at this cell time.
    pub(crate) fn consul_may_take_long<'a>(
        &self,
        operations: impl Iterator<Item = &'a Operation>,
        now_ms: u64,
    ) -> bool {
        let Some(Table { keys, sessions, .. }) = self.consul.as_deref() else { return false };
        let mut left = MANY_KEYS;
        for operation in operations {
            left -= match operation {
                Operation::Txn(steps) => {
                    let trees =
                        steps.iter().filter(|step| matches!(step.verb, Verb::DeleteTree | Verb::GetTree));
                    trees.flat_map(|step| keys.below(&step.key)).take(left).count()
                }
                Operation::End(id) => keys.held_by(*id).take(left).count(),
                Operation::Upkeep { .. } => {
                    sessions.overdue(now_ms).into_iter().flat_map(|id| keys.held_by(id)).take(left).count()
                }
                Operation::Open | Operation::Create(..) | Operation::Renew(_) | Operation::Edit(_) => 0,
            };
        }
        left == 0
    }
}

fn operate(
    table: &mut Table,
    operation: Operation,
    rights: Rights<'_>,
    changed: &mut Vec<Arc<str>>,
) -> Result<Reply, Error> {
    let now_ms = rights.state.time_ms;
    table.keys.pass_time(now_ms);
    match operation {
        Operation::Open | Operation::Upkeep { ends_sessions: false } => {}
        Operation::Txn(steps) => return table.transact(steps, &rights, changed),
        Operation::Create(id, terms) => {
            if rights.principal.name().is_empty() && !rights.may("", Right::Write) {
                return Err(Error::Denied);
            }
            if table.sessions.count() >= MAX_SESSIONS {
                return Err(Error::TooManySessions);
            }
            rights.check_room(table.bytes() + terms.bytes(), Claim::Coordination)?;
            table.revision += 1;
            table.sessions.changed = table.revision;
            let session = Session {
                terms,
                principal: rights.principal.clone(),
                created: table.revision,
                ends_ms: None,
            };
            table.sessions.renew(id, session, now_ms);
        }
        Operation::Renew(id) => {
            let session = table.own_session(id, &rights)?.clone();
            return Ok(Reply::Session(table.sessions.renew(id, session, now_ms)));
        }
        Operation::End(id) => {
            table.own_session(id, &rights)?;
            table.end_session(id, now_ms, changed);
        }
        Operation::Upkeep { ends_sessions: true } => {
            table.sessions.overdue(now_ms).into_iter().for_each(|id| table.end_session(id, now_ms, changed));
        }
        Operation::Edit(Edit(files)) => {
            for FileEdit { path, new, .. } in files {
                new.into_iter().for_each(|(_, attachment)| table.attach(path.clone(), attachment));
            }
        }
    }
    Ok(Reply::Done)
}

#[cfg(test)]
mod tests;
