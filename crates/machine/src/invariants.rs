//! Invariants of the state. They are checked in tests, in debug builds, and for every snapshot that is read.

use std::collections::BTreeMap;

use crate::command::MAX_CONTENTS_BYTES;
use crate::command::prefix_quota::SetPrefixQuota;
use crate::limits::{MAX_KEY_BYTES, MAX_QUOTAS, MAX_TXN_PARTS};
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::planted::{self, Bug};
use crate::results::stat::NodeKind;
use crate::sessions::handle::{HANDLE_LIMIT, Handle, MAX_HANDLES_PER_SESSION, Place};
use crate::sessions::idempotency::Keys;
use crate::sessions::kept::bytes_of;
use crate::sessions::lock_delay::MAX_ORPHANED_DELAYS;
use crate::sessions::session::{
    MAX_KEPT_ANSWERS, MAX_KEPT_PER_SESSION, MAX_NUMBERS_AHEAD, Session, session_limit,
};
use crate::sessions::shares::{SharedLimit, Shares};
use crate::state::State;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, Node};
use crate::tree::quota::Quotas;

/// No count comes near this value in the life of a cell, so counting cannot overflow.
const MAX_COUNT: u64 = u64::MAX / 2;

/// In debug builds, a state up to this size is checked completely after each batch,
const SMALL_STATE: usize = 64;
/// and a larger one each time the revision passes a multiple of this number.
const REVISIONS_BETWEEN_FULL_CHECKS: u64 = 4096;

type Check = Result<(), String>;

fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(broken()) }
}

impl State {
    /// Checks every invariant over the whole state, and says which one is violated, and where. It scans all
    /// nodes, sessions, answers and keys.
    pub fn check_invariants(&self) -> Check {
        self.counts_are_sane()?;
        self.root_is_a_directory()?;
        self.nodes_are_sane()?;
        self.every_child_is_counted()?;
        self.answers_belong_to_sessions()?;
        self.handles_belong_to_sessions()?;
        self.locks_belong_to_nodes()?;
        self.quotas_are_counted()?;
        self.consul.iter().try_for_each(|table| table.check())?;
        self.declarations_belong_to_sessions()?;
        self.lapses_belong_to_sessions()?;
        self.keys_expire_in_order("idempotency key", &self.keys)?;
        self.keys_expire_in_order("session nonce", &self.nonces)
    }

    /// Checks the nodes that a batch changed, and sometimes the whole state. A violated invariant ends the
    /// process, because a wrong state must not be used for answers.
    pub(crate) fn assert_invariants_after(&self, events: &[Event]) {
        let of_consul = self.consul.as_ref().map_or(0, |table| table.keys.rows.len());
        let keys = self.key_count() + self.session_nonce_count() + of_consul;
        let size = self.node_count() + self.session_count() + self.kept_answer_count() + keys;
        let first = events.first().map_or(self.revision(), |event| event.revision - 1);
        let passed = first / REVISIONS_BETWEEN_FULL_CHECKS != self.revision() / REVISIONS_BETWEEN_FULL_CHECKS;
        let checked = if size <= SMALL_STATE || passed {
            self.check_invariants()
        } else {
            self.events_tell_the_truth(events)
        };
        if let Err(broken) = checked {
            panic!("the state of the cell is inconsistent: {broken}");
        }
    }

    fn declarations_belong_to_sessions(&self) -> Check {
        self.declarations.by_session.keys().try_for_each(|id| {
            ensure(self.session(*id).is_some(), || format!("session {id} may cache, but does not exist"))
        })
    }

    fn lapses_belong_to_sessions(&self) -> Check {
        self.sessions.revoked.iter().chain(self.sessions.lapses.keys()).try_for_each(|id| {
            ensure(self.session(*id).is_some(), || format!("session {id} is ending, but does not exist"))
        })
    }

    fn counts_are_sane(&self) -> Check {
        ensure(self.rules.are_known(), || format!("version {} of the rules does not exist", self.version()))?;
        for (name, count) in [
            ("revision", self.tree.revisions.newest),
            ("instance", self.tree.instances),
            ("session", self.sessions.opened),
            ("lock generation", self.tree.deleted_lock_generation.unwrap_or(0)),
            ("handle", self.handles.opened),
            ("place", self.locks.tickets),
        ] {
            ensure(count <= MAX_COUNT, || format!("the {name} count {count} is impossibly large"))?;
        }
        Ok(())
    }

    fn root_is_a_directory(&self) -> Check {
        let kind = self.node(&Path::root()).map(|node| node.kind.tag());
        ensure(kind == Some(NodeKind::Directory), || format!("the root is {kind:?}, not a directory"))
    }

    fn nodes_are_sane(&self) -> Check {
        let guarded = self.nodes().filter(|(_, node)| node.is_guarded()).count() as u64;
        ensure(guarded == self.tree.guarded, || {
            format!("{guarded} nodes have ACL names, but another number is recorded")
        })?;
        self.nodes().try_for_each(|(path, node)| self.node_is_sane(path, node))
    }

    fn node_is_sane(&self, path: &Path, node: &Node) -> Check {
        let broken = |what: &str| format!("{path}: {what}");
        ensure((1..=self.tree.instances).contains(&node.instance), || {
            broken("its instance was never assigned")
        })?;
        ensure((1..=MAX_COUNT).contains(&node.content_generation), || {
            broken("its content generation is out of range")
        })?;
        ensure(node.lock_generation.max(node.acl_generation) <= MAX_COUNT, || {
            broken("a generation is out of range")
        })?;
        ensure(node.created_revision <= node.modified_revision, || {
            broken("it was changed before it was created")
        })?;
        ensure(node.modified_revision <= self.tree.revisions.newest, || {
            broken("it was changed at a future revision")
        })?;
        match &node.kind {
            Kind::File(file) => {
                ensure(file.contents().len() <= MAX_CONTENTS_BYTES, || broken("its contents are too long"))
            }
            _ => Ok(()),
        }
    }

    /// The paths are in order, so the children of a directory are next to each other, and one pass with a
    /// look-up for each directory finds them all.
    fn every_child_is_counted(&self) -> Check {
        let mut counted = 0;
        let mut children =
            self.tree.nodes.keys().filter(|path| !path.is_root() && !path.is_internal()).peekable();
        while let Some(first) = children.next() {
            let Some(directory) = first.parent() else { continue };
            let mut found = 1;
            while children.next_if(|path| path.is_child_of(&directory)).is_some() {
                found += 1;
            }
            let holds = self.node(&directory).map(|node| &node.kind);
            ensure(matches!(holds, Some(Kind::Directory { children }) if *children == found), || {
                format!("{directory} should be a directory of {found}, because {first} exists")
            })?;
            counted += found;
        }
        let claimed: u64 = self.nodes().map(|(_, node)| claimed_children(node)).fold(0, u64::saturating_add);
        ensure(claimed == counted, || {
            format!("directories record {claimed} children, but there are {counted}")
        })
    }

    fn answers_belong_to_sessions(&self) -> Check {
        let sessions = &self.sessions;
        self.sessions_have_openers()?;
        let parts = sessions
            .answers
            .iter()
            .map(|(.., answer)| crate::sessions::session::parts(answer))
            .sum::<usize>();
        ensure(parts == sessions.parts, || {
            format!("the kept answers have {parts} parts, but {} are recorded", sessions.parts)
        })?;
        // Newer rules limit the bytes, but answers that were kept before may be more.
        ensure(self.rules.limits_answers_by_bytes() || parts < MAX_KEPT_ANSWERS + MAX_TXN_PARTS, || {
            "there are too many kept answers".to_owned()
        })?;
        let mut kept = 0;
        let mut bytes = 0;
        for (&id, session) in &sessions.sessions {
            self.session_is_sane(id, session)?;
            kept += session.kept as usize;
            bytes += session.kept_bytes;
        }
        ensure(bytes == sessions.bytes, || {
            format!("sessions record {bytes} bytes of answers, but the cell records {}", sessions.bytes)
        })?;
        ensure(kept == sessions.answers.len(), || {
            format!("sessions record {kept} answers, but there are {}", sessions.answers.len())
        })
    }

    fn session_is_sane(&self, id: SessionId, session: &Session) -> Check {
        let broken = |what: &str| format!("session {id}: {what}");
        ensure((1..=self.sessions.opened).contains(&id.0), || broken("it was never opened"))?;
        ensure(session.kept <= MAX_KEPT_PER_SESSION, || broken("it keeps too many answers"))?;
        let mut found = 0;
        let mut bytes = 0;
        for (number, outcome) in self.sessions.answers.of(id) {
            found += 1;
            bytes += bytes_of(outcome);
            ensure(*number > session.confirmed, || broken("it keeps an answer that was confirmed"))?;
            ensure(*number - session.confirmed <= MAX_NUMBERS_AHEAD, || {
                broken("it keeps an answer too far ahead")
            })?;
            ensure(*number <= session.highest, || broken("it keeps an answer that a retry would not find"))?;
        }
        ensure((found, bytes) == (session.kept, session.kept_bytes), || {
            broken("it records a wrong number of answers")
        })
    }

    fn sessions_have_openers(&self) -> Check {
        let sessions = &self.sessions.sessions;
        let limit = session_limit(self.rules);
        ensure(sessions.len() as u64 <= limit.most + limit.reserve, || {
            "there are too many sessions".to_owned()
        })?;
        let mut openers = Shares::default();
        sessions.values().for_each(|session| openers.add(&session.principal, 1));
        ensure(openers == self.sessions.openers, || {
            "the number of sessions of each principal is wrong".to_owned()
        })
    }

    /// Each session records the number of its handles, and each ephemeral node that of the handles on it:
    /// without one, it would have been deleted.
    fn handles_belong_to_sessions(&self) -> Check {
        let SharedLimit { most, reserve, .. } = HANDLE_LIMIT;
        let most = if self.rules.reserves_shares() { most + reserve } else { most };
        ensure(self.handle_count() as u64 <= most, || "there are too many handles".to_owned())?;
        let mut open: BTreeMap<u64, u64> = BTreeMap::new();
        let mut placed = 0;
        for (&(session, id), handle) in &self.handles.table {
            let broken = |what: &str| format!("handle {id} of session {session}: {what}");
            ensure((1..=self.handles.opened).contains(&id.0), || broken("it was never opened"))?;
            ensure(self.session(session).is_some(), || broken("the session does not exist"))?;
            *open.entry(handle.instance).or_default() += 1;
            placed += usize::from(handle.place != Place::Apart);
            self.place_is_kept(session, id, handle).map_err(|what| broken(&what))?;
        }
        let mut with_options =
            self.handles.owners.keys().chain(self.handles.permits.keys().map(|(_, who)| who));
        ensure(with_options.all(|who| self.handles.table.contains_key(who)), || {
            "a closed handle has an owner or permits".to_owned()
        })?;
        let at_locks: usize = self.locks().map(|lock| lock.holders.len() + lock.waiters.len()).sum();
        ensure(placed == at_locks, || {
            format!("{placed} handles hold a lock or wait for one, but locks know {at_locks}")
        })?;
        let waiting: usize = self.locks().map(|lock| lock.waiters.len()).sum();
        ensure(waiting == self.waiter_count(), || {
            format!("{waiting} handles wait for a lock, but {} are recorded", self.waiter_count())
        })?;
        let mut all_names = 0;
        for (id, session) in self.sessions() {
            let handles = self.handles.of(id).count() as u64;
            ensure(handles == session.handles && handles <= MAX_HANDLES_PER_SESSION, || {
                format!("session {id} records {} handles, but has {handles}", session.handles)
            })?;
            let names: i64 = self.handles.of(id).map(|(_, handle)| handle.name_bytes()).sum();
            ensure(names == session.names as i64, || {
                format!("session {id} records {} bytes of names, but has {names}", session.names)
            })?;
            all_names += session.names;
        }
        ensure(all_names == self.sessions.names, || {
            "the recorded size of the names in handles is wrong".to_owned()
        })?;
        for (path, node) in self.nodes() {
            let Some(count) = node.ephemeral else { continue };
            // A mirror counts as a handle.
            let found = open.get(&node.instance).copied().unwrap_or(0)
                + u64::from(self.mirrors.at(path, false).is_some());
            ensure(count == found, || format!("{path} records {count} open handles, but has {found}"))?;
            let stays = planted::is(Bug::EphemeralStays);
            let kept = claimed_children(node) > 0 || self.is_delayed(node.instance);
            ensure(count > 0 || kept || stays, || format!("{path} is ephemeral, but no handle has it open"))?;
        }
        Ok(())
    }

    /// The lock lists the handle in the same place that the handle records.
    fn place_is_kept(&self, session: SessionId, id: HandleId, handle: &Handle) -> Check {
        let lock = self.locks.table.get(&handle.instance);
        let kept = match handle.place {
            Place::Apart => lock.is_none_or(|lock| !lock.holders.contains_key(&(session, id))),
            Place::Waiting { ticket } => lock
                .and_then(|lock| lock.waiters.get(&ticket))
                .is_some_and(|waiter| (waiter.session, waiter.handle) == (session, id)),
            Place::Holding { generation } => {
                let current = self.node(&handle.path).map(|node| node.lock_generation);
                lock.is_some_and(|lock| lock.holders.contains_key(&(session, id)))
                    && current == Some(generation)
            }
        };
        ensure(kept, || "the lock lists it in another place".to_owned())
    }

    /// Locks are exclusive where they must be, and no handle waits for a lock that it could have.
    fn locks_belong_to_nodes(&self) -> Check {
        let mut delays = 0;
        for (instance, lock) in &self.locks.table {
            let broken = |what: &str| format!("lock {}: {what}", lock.path);
            let node = self.node(&lock.path).map(|node| node.instance);
            ensure(node == Some(*instance), || broken("its node does not exist"))?;
            let alone = lock.holders.len() <= 1 || planted::is(Bug::ExclusiveBesideShared);
            ensure(lock.shared || alone, || broken("several handles hold it exclusively"))?;
            delays += usize::from(lock.free_at_ms != 0);
            ensure(
                lock.free_at_ms == 0 || self.locks.delays.contains(&(lock.free_at_ms, *instance)),
                || broken("its lock-delay never ends"),
            )?;
            let first = lock.waiters.get_min().map(|(_, waiter)| waiter);
            ensure(
                first.is_none_or(|first| !lock.takes(first.shared, self.handles.permits_of(*instance))),
                || broken("the first in the queue could have it"),
            )?;
            ensure(!lock.is_idle(), || broken("it is free and should be removed"))?;
            let waiters = lock.waiters.values().map(|waiter| (waiter.session, waiter.handle));
            let mut all = lock.holders.keys().copied().chain(waiters);
            ensure(all.all(|who| self.handles.table.contains_key(&who)), || {
                broken("one of its handles does not exist")
            })?;
            ensure(lock.waiters.get_max().is_none_or(|(last, _)| *last <= self.locks.tickets), || {
                broken("a number in its queue was never assigned")
            })?;
        }
        let locks = self.locks.table.len();
        ensure(locks == self.locks.named(), || format!("not all of the {locks} locks can be found by name"))?;
        ensure(delays == self.locks.delays.len(), || "a lock-delay belongs to no lock".to_owned())?;
        let mut former_holders = self.locks.former_holders.by_handle.keys();
        ensure(former_holders.all(|(session, _)| self.session(*session).is_some()), || {
            "the session of a former holder does not exist".to_owned()
        })?;
        let orphaned_delays = self.locks.orphaned_delays.by_path.len();
        ensure(orphaned_delays <= MAX_ORPHANED_DELAYS, || {
            "there are too many lock-delays of deleted nodes".to_owned()
        })
    }

    fn keys_expire_in_order(&self, what: &str, keys: &Keys) -> Check {
        ensure(self.rules.limits_answers_by_bytes() || keys.kept.len() <= keys.most, || {
            format!("there are too many entries of the kind {what}")
        })?;
        ensure(keys.kept.len() == keys.by_expiry.len(), || {
            format!("a {what} is out of the order of expiry")
        })?;
        let mut owners = Shares::default();
        for (key, kept) in &keys.kept {
            let broken = |why: &str| format!("{what} {key:02x?}: {why}");
            ensure((1..=MAX_KEY_BYTES).contains(&key.len()), || broken("its length is not allowed"))?;
            ensure(keys.by_expiry.contains(&(kept.expires_ms, key.clone())), || broken("it never expires"))?;
            owners.add(&kept.owner, kept.bytes());
        }
        ensure(owners == keys.owners, || format!("the recorded owners are wrong for the kind {what}"))
    }

    fn quotas_are_counted(&self) -> Check {
        for (set, used) in SetPrefixQuota::all_of(self) {
            ensure(set.count(self) == Ok(used), || format!("{set:?} records {used:?}, but has other keys"))?;
        }
        let quotas = &self.tree.quotas.table;
        ensure(quotas.len() <= MAX_QUOTAS, || "there are too many quotas".to_owned())?;
        let limits = quotas.iter().map(|(directory, (quota, _))| (directory.clone(), *quota));
        let counted = Quotas::over(limits, self.nodes());
        ensure(counted.cell == self.tree.quotas.cell, || {
            format!("the cell records {:?}, but contains {:?}", self.tree.quotas.cell, counted.cell)
        })?;
        quotas.iter().zip(&counted.table).try_for_each(|((directory, (_, usage)), (_, (_, found)))| {
            let there = self.tree.directory_node(directory).is_ok();
            ensure(there, || format!("{directory} has a quota, but is not a directory"))?;
            ensure(found == usage, || format!("{directory} records {usage:?}, but contains {found:?}"))
        })
    }

    /// The cheap check after a batch: each node is in the state that its last event describes, and its parent
    /// exists. Earlier events may be out of date, even within one command if that is a transaction.
    fn events_tell_the_truth(&self, events: &[Event]) -> Check {
        let of_nodes = events.iter().filter(|event| event.change.is_of_the_node());
        let last: BTreeMap<&Path, &Event> = of_nodes.map(|event| (&event.path, event)).collect();
        last.into_values().try_for_each(|event| self.event_tells_the_truth(event))
    }

    fn event_tells_the_truth(&self, event: &Event) -> Check {
        let path = &event.path;
        let found = self.node(path);
        let Some(node) = found.filter(|_| event.change != Change::Deleted) else {
            let gone = found.is_none() && event.change == Change::Deleted;
            return ensure(gone, || format!("{path} is not in the state that {:?} describes", event.change));
        };
        self.node_is_sane(path, node)?;
        ensure(node.modified_revision == event.revision, || format!("{path} does not match its event"))?;
        let parent = path.parent().and_then(|parent| self.node(&parent).map(claimed_children));
        ensure(path.is_root() || parent.is_some_and(|children| children > 0), || {
            format!("the parent of {path} does not exist")
        })
    }
}

fn claimed_children(node: &Node) -> u64 {
    match node.kind {
        Kind::Directory { children } => children,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::testing::*;

    fn cell() -> Cell {
        let mut cell = Cell::with(&["/a", "/a/b"]);
        let session = cell.open_session();
        cell.apply(numbered(session, 5, 3), set("/a/f", "x")).unwrap();
        cell.apply(key("k"), increment("/n", 1)).unwrap();
        cell.apply(key("k"), open_session(12_000)).unwrap();
        cell
    }

    fn damage(node: &str, change: impl FnOnce(&mut Node)) -> State {
        let mut state = cell().state;
        change(Arc::make_mut(state.tree.nodes.get_mut(&path(node)).unwrap()));
        state
    }

    /// Each invariant sees the damage it is there for.
    #[test]
    fn every_invariant_can_be_broken() {
        let mut damaged = vec![
            damage("/a", |node| node.kind = Kind::Directory { children: 1 }),
            damage("/a", |node| node.kind = Kind::Counter(0)),
            damage("/a/b", |node| node.kind = Kind::Directory { children: 1 }),
            damage("/", |node| node.kind = Kind::Counter(0)),
            damage("/a/f", |node| node.instance = 99),
            damage("/a/f", |node| node.content_generation = 0),
            damage("/a/f", |node| node.lock_generation = u64::MAX),
            damage("/a/f", |node| node.modified_revision = 1),
            damage("/a/f", |node| node.modified_revision = 99),
            damage("/a/f", |node| {
                node.kind = Kind::File(Bytes::from(vec![0; MAX_CONTENTS_BYTES + 1]).into())
            }),
        ];
        let mut damage_with = |change: fn(&mut State)| {
            let mut state = cell().state;
            change(&mut state);
            damaged.push(state);
        };
        damage_with(|state| drop(state.tree.nodes.remove(&path("/a"))));
        damage_with(|state| drop(state.tree.nodes.remove(&Path::root())));
        damage_with(|state| state.tree.revisions = crate::tree::Revisions::at(u64::MAX));
        damage_with(|state| state.sessions.opened = 0);
        damage_with(|state| drop(state.sessions.sessions.remove(&SessionId(1))));
        damage_with(|state| state.sessions.answers.remove_up_to(SessionId(1), 5, |_| ()));
        damage_with(|state| state.sessions.sessions.get_mut(&SessionId(1)).unwrap().confirmed = 5);
        damage_with(|state| state.sessions.sessions.get_mut(&SessionId(1)).unwrap().highest = 4);
        damage_with(|state| state.keys.by_expiry.clear());
        damage_with(|state| state.nonces.by_expiry.clear());
        damage_with(|state| state.nonces.most = 0);
        for (index, state) in damaged.iter().enumerate() {
            assert!(state.check_invariants().is_err(), "damage {index} was not seen");
        }
        assert_eq!(cell().state.check_invariants(), Ok(()));
    }

    /// The cheap check after a batch sees a change that its event does not tell.
    #[test]
    fn events_are_held_to_the_state() {
        let cell = cell();
        let told = |text, change| {
            let revision = cell.state.revision();
            Event { revision, path: path(text), change, instance: 1, acl: Arc::default() }
        };
        assert_eq!(cell.state.events_tell_the_truth(&cell.events), Ok(()));
        for lie in [
            told("/n", Change::Deleted),
            told("/gone", Change::CounterChanged { value: 1 }),
            told("/a/f", Change::ContentsModified { generation: 2 }),
        ] {
            assert!(cell.state.events_tell_the_truth(&[lie]).is_err());
        }
    }

    /// In a state that is too large to be checked whole, what a transaction does and undoes, or does to the root, is
    /// no lie.
    #[test]
    fn a_large_state_takes_every_legal_history() {
        use crate::command::{Command, Delete, Request, SetAcl, SetContents, Txn, TxnOperation};
        use crate::encoding::batch::Batch;
        use crate::sessions::session::Identity;
        let mut cell = cell();
        for number in 0..2 * SMALL_STATE {
            cell.run(increment(&format!("/a/{number}"), 1)).unwrap();
        }
        let write = |text| {
            let contents = bytes::Bytes::from_static(b"x");
            TxnOperation::SetContents(SetContents {
                path: path(text),
                contents,
                if_generation: None,
                parents: false,
            })
        };
        let remove = |text| TxnOperation::Delete(Delete { path: path(text), if_generation: None });
        let txn = |then| Command::Txn(Txn { guards: Vec::new(), then, otherwise: Vec::new() });
        let names = crate::names::principal::AclNames::default();
        for command in [
            txn(vec![remove("/a/f"), write("/a/f")]),
            txn(vec![write("/t"), remove("/t")]),
            txn(vec![
                remove("/a/f"),
                write("/a/f"),
                remove("/a/f"),
                write("/a/b/f"),
                remove("/a/b/f"),
                remove("/a/b"),
            ]),
            Command::SetAcl(SetAcl { path: Path::root(), names, if_generation: None }),
        ] {
            let request = Request { identity: Identity::Anonymous, command };
            let batch = Batch { time_ms: 0, requests: vec![request] };
            let outcomes = cell.state.apply_decoded(batch, 1, &mut cell.events);
            assert!(outcomes[0].is_ok(), "{outcomes:?}");
            cell.state.check_invariants().unwrap();
        }
    }
}
