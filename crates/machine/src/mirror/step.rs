//! Takes a mirror from one state of its source to a later one, completely or not at all.

use bytes::Bytes;

use super::command::Action;
use super::item::{Content, Difference, Item, Value, check_size, malformed};
use super::{MAX_MIRRORS, MAX_SCOPE_BYTES};
use crate::cells::mirrors::{Mirror, Upstream};
use crate::keyspace::{Effects, Version};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::outcome::{QuotaKind, Refusal};
use crate::results::rejection::Rejection;
use crate::state::State;
use crate::tree::event::Event;

const MAX_TROUBLE_BYTES: usize = 1024;

#[doc(hidden)]
impl State {
    /// Applies an action of the leader. One that an earlier leader has sent, or that arrives twice, finds the mirror at
    /// another position.
    pub(super) fn advance_mirror(
        &mut self,
        mirror: Mirror,
        action: Action,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<(), Rejection> {
        let is_at = |position| !mirror.is_stopped && mirror.position() == position;
        match action {
            Action::Stage { at, index, bytes } if is_at(at) => self.stage(mirror.id, index, bytes)?,
            Action::Step { at, revision, current_ms, pieces, rest, checksum }
                if is_at(at) && Some(revision) >= mirror.revision =>
            {
                let difference = self.assemble(mirror.id, pieces, rest, checksum)?;
                self.check_mirror_step(&mirror, &difference)?;
                self.write_items(&mirror.target, difference.items, events, effects)?;
                let revision = Some(revision);
                let upstream = difference.upstream;
                self.save_mirror(Mirror { revision, current_ms, upstream, trouble: String::new(), ..mirror });
            }
            Action::Report { at, mut trouble, stops } if is_at(at) => {
                trouble.truncate(trouble.floor_char_boundary(MAX_TROUBLE_BYTES));
                self.save_mirror(Mirror { trouble, is_stopped: stops, ..mirror });
            }
            Action::Past { at, past } if is_at(at) => self.save_mirror(Mirror { past, ..mirror }),
            _ => return Err(Rejection::MirrorOvertaken),
        }
        Ok(())
    }

    /// From cell version 6 on, only memory limits a step, and the leader checks that.
    pub(super) fn check_step_size(&self, items: u64, bytes: u64) -> Result<(), Refusal> {
        if self.rules.limits_steps_by_memory() { Ok(()) } else { check_size(items, bytes) }
    }

    /// Refuses a step that closes a cycle, exposes protected nodes, or does not fit. The leader asks before it puts a
    /// large difference into the log.
    pub fn check_mirror_step(&self, mirror: &Mirror, difference: &Difference) -> Result<(), Refusal> {
        let Difference { items, upstream, .. } = difference;
        self.check_step_size(items.len() as u64, 0)?;
        if !self.rules.mirrors_leases() && items.iter().any(Item::has_ttl) {
            return Err(malformed());
        }
        self.check_upstream(&mirror.target, upstream)?;
        if difference.has_guarded_keys || items.iter().any(Item::is_guarded) {
            self.check_protected(&mirror.target)?;
        }
        match &mirror.target {
            Scope::Tree(top) => self.check_room_for_nodes(top, items),
            Scope::Keys(prefix) => {
                let puts = items.iter().filter(|item| item.content.is_some());
                let bytes = puts.clone().map(|item| item.name.len() as u64 + item.content_bytes()).sum();
                let replaced = items.iter().filter_map(|item| self.key_bytes(&mirror.target, item));
                self.check_room_for_keys(prefix, (puts.count() as u64, bytes), replaced)
            }
        }
    }

    pub(super) fn check_upstream(&self, target: &Scope, upstream: &Upstream) -> Result<(), Refusal> {
        if upstream.iter().any(|(history, scope)| *history == self.history.id && scope.overlaps(target)) {
            return Err(Refusal::invalid(format!(
                "the mirrors would form a cycle: the source is itself copied from {target} in this cell"
            )));
        }
        if upstream.len() > MAX_MIRRORS
            || upstream.iter().any(|(_, it)| it.as_bytes().len() > MAX_SCOPE_BYTES)
        {
            return Err(Refusal::invalid(format!(
                "the source depends on more than {MAX_MIRRORS} other mirrors"
            )));
        }
        Ok(())
    }

    /// Protected data needs a cell that protects it too. Otherwise anybody could write the files in `/acl`, and the first
    /// node with ACL names would lock the clients of the keyspace out.
    pub(super) fn check_protected(&self, target: &Scope) -> Result<(), Refusal> {
        match target {
            Scope::Tree(_) if !self.uses_acls() => Err(Refusal::invalid(
                "nodes at the source have ACLs, but this cell has none; run `bramah acl init` here first",
            )),
            Scope::Keys(_) if self.keyspace_is_open() => Err(Refusal::invalid(
                "the keys are protected at the source, but everybody may read the keyspace of this cell; enable Auth \
                 or restrict /acl/etcd here first",
            )),
            _ => Ok(()),
        }
    }

    /// From cell version 6 on, the history and the `replaced` keys do not count, because a compaction follows the step.
    pub(super) fn check_room_for_keys(
        &self,
        prefix: &Bytes,
        (keys, bytes): (u64, u64),
        replaced: impl Iterator<Item = u64>,
    ) -> Result<(), Refusal> {
        let (freed_keys, freed_bytes) = match self.rules.limits_steps_by_memory() {
            true => replaced.fold((0, self.keyspace.store().history_bytes()), |(keys, sum), bytes| {
                (keys + 1, sum + bytes)
            }),
            false => (0, 0),
        };
        let each = Version { key: prefix.clone(), ..Version::default() }.bytes();
        let would_be = self.keyspace.bytes() - freed_bytes + keys * each + bytes;
        let of_capacity = self.tree.quotas.capacity_for_keyspace(keys.saturating_sub(freed_keys));
        let allowed = self.keyspace_quota().min(of_capacity.unwrap_or(u64::MAX));
        match keys {
            0 => Ok(()),
            _ if self.keyspace.alarms().next().is_some() => {
                Err(Refusal::invalid("the keyspace of this cell has an alarm; disarm it"))
            }
            _ if would_be <= allowed => Ok(()),
            _ => {
                let path = Path::root();
                let directory = Path::root();
                Err(Refusal::QuotaExceeded { path, directory, what: QuotaKind::Bytes, would_be, allowed })
            }
        }
    }

    /// Applies items with one revision. An error changes nothing.
    pub(super) fn write_items(
        &mut self,
        target: &Scope,
        items: Vec<Item>,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        if let Scope::Tree(top) = target {
            return self.atomically(events, |state, events| state.write_nodes(top, items, events));
        }
        let changes = items.into_iter().map(|item| match (item.name_in(target), item.content) {
            (key, Some(_)) if key.is_empty() => Err(Refusal::invalid(
                "the source's prefix is itself a key, which would have no name in this cell",
            )),
            (key, None) => Ok((key, None)),
            (key, Some(Content { value: Value::Bytes(value), is_ephemeral, acl: None })) => {
                Ok((key, Some((value, is_ephemeral.then_some(0)))))
            }
            (key, Some(Content { value: Value::Leased(value, ttl), is_ephemeral: true, acl: None })) => {
                Ok((key, Some((value, Some(ttl)))))
            }
            _ => Err(malformed()),
        });
        self.keyspace.write_mirrored(changes.collect::<Result<_, _>>()?, self.time_ms, &mut effects.events);
        self.count_keyspace();
        Ok(())
    }

    /// Undoes a change that fails halfway.
    pub(super) fn atomically(
        &mut self,
        events: &mut Vec<Event>,
        change: impl FnOnce(&mut State, &mut Vec<Event>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let before = self.clone();
        let seen = events.len();
        change(self, events).inspect_err(|_| {
            *self = before;
            events.truncate(seen);
        })
    }
}
