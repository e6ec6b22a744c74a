//! The contents of the fake cell besides counters: files, handles, locks and events.

use std::collections::{BTreeMap, VecDeque};

use bramah_wire::v1;
use bramah_wire::v1::event::Kind;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::handle_state::Place;
use bramah_wire::v1::operation::Operation as Op;
use bramah_wire::v1::outcome::Outcome;

use crate::fake::failure;

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) instance: u64,
    pub(crate) contents: Vec<u8>,
    pub(crate) generation: u64,
    /// The value of a counter.
    value: Option<i64>,
    changed: u64,
    ephemeral: bool,
    lock_generation: u64,
    shared: bool,
    holders: Vec<u64>,
    waiters: VecDeque<(u64, bool)>,
}

pub(crate) struct Handle {
    pub(crate) session: u64,
    pub(crate) path: String,
    instance: u64,
}

/// Files, each with a lock and the lock's queue.
#[derive(Default)]
pub(crate) struct World {
    /// Older cells ignore `try_acquire`.
    pub(crate) acquires_when_opening: bool,
    pub(crate) nodes: BTreeMap<String, Node>,
    pub(crate) handles: BTreeMap<u64, Handle>,
    last_handle: u64,
    pub(crate) revision: u64,
    pub(crate) events: Vec<v1::Event>,
    /// Watches that start can get only the events after this revision.
    pub(crate) kept_after: u64,
    /// The reported lock states, each with the session of its handle.
    pub(crate) places: Vec<(u64, v1::HandleState)>,
    /// Every executed operation, with its session and number.
    pub(crate) done: Vec<(u64, u64, Op)>,
    pub(crate) watch_messages: usize,
}

fn refused(code: Code, message: &str) -> Outcome {
    Outcome::Failure(failure(code, message))
}

fn stat(node: &Node) -> v1::Stat {
    v1::Stat {
        kind: if node.value.is_some() { v1::Kind::Counter } else { v1::Kind::File }.into(),
        instance: node.instance,
        content_generation: node.generation,
        modified_revision: node.changed,
        ephemeral: node.ephemeral,
        ..Default::default()
    }
}

fn contents(node: &Node) -> Outcome {
    Outcome::Contents(v1::FileContents { contents: node.contents.clone().into(), stat: Some(stat(node)) })
}

impl World {
    fn record(&mut self, path: &str, kind: Kind, more: v1::Event) {
        let (revision, path) = (self.revision, path.to_owned());
        self.events.push(v1::Event { revision, path, kind: kind.into(), ..more });
    }

    /// Writes a file, and creates it if it does not exist.
    pub(crate) fn set(&mut self, path: &str, contents: &str) -> u64 {
        self.revision += 1;
        let revision = self.revision;
        let made = !self.nodes.contains_key(path);
        let node = self.nodes.entry(path.to_owned()).or_default();
        if made {
            node.instance = revision;
        }
        node.generation += 1;
        node.changed = revision;
        node.contents = contents.into();
        let generation = node.generation;
        let kind = if made { Kind::Created } else { Kind::ContentsModified };
        self.record(path, kind, v1::Event { generation, ..Default::default() });
        generation
    }

    /// Sets a counter, and creates it if it does not exist.
    pub(crate) fn count(&mut self, path: &str, value: i64) {
        self.revision += 1;
        let revision = self.revision;
        let made = || Node { instance: revision, ..Node::default() };
        let node = self.nodes.entry(path.to_owned()).or_insert_with(made);
        node.generation += 1;
        (node.changed, node.value) = (revision, Some(value));
        self.record(path, Kind::CounterChanged, v1::Event { value, ..Default::default() });
    }

    pub(crate) fn delete(&mut self, path: &str) {
        self.revision += 1;
        let node = self.nodes.remove(path).unwrap();
        let waiters = node.waiters.into_iter().map(|(handle, _)| handle);
        for handle in node.holders.into_iter().chain(waiters) {
            self.report(handle, Place::Lost, 0, false);
        }
        self.record(path, Kind::Deleted, v1::Event::default());
    }

    fn report(&mut self, handle: u64, place: Place, lock_generation: u64, shared: bool) {
        let session = self.handles[&handle].session;
        let state =
            v1::HandleState { handle, place: place.into(), lock_generation, shared, ..Default::default() };
        self.places.push((session, state));
    }

    /// Closes a handle, as the cell does when an ACL no longer allows it.
    pub(crate) fn revoke(&mut self, handle: u64) {
        self.report(handle, Place::Closed, 0, false);
        self.close(handle);
    }

    /// The lock states of those handles of a session that hold a lock or wait for one.
    pub(crate) fn lock_states(&self, session: u64) -> Vec<v1::HandleState> {
        let own = self.handles.iter().filter(|(_, handle)| handle.session == session);
        let states = own.map(|(number, _)| self.state(*number));
        states.filter(|state| state.place() != Place::Apart).collect()
    }

    pub(crate) fn state(&self, handle: u64) -> v1::HandleState {
        let apart = v1::HandleState { handle, place: Place::Apart.into(), ..Default::default() };
        let open = &self.handles[&handle];
        let Some(node) = self.nodes.get(&open.path).filter(|node| node.instance == open.instance) else {
            return apart;
        };
        if node.holders.contains(&handle) {
            let (lock_generation, shared) = (node.lock_generation, node.shared);
            return v1::HandleState { place: Place::Holding.into(), lock_generation, shared, ..apart };
        }
        let waits = node.waiters.iter().any(|(waiter, _)| *waiter == handle);
        v1::HandleState { place: if waits { Place::Waiting } else { Place::Apart }.into(), ..apart }
    }

    /// Opens a handle for a client outside the test, and acquires the lock.
    pub(crate) fn lock_for_another_client(&mut self, path: &str) -> u64 {
        if !self.nodes.contains_key(path) {
            self.set(path, "");
        }
        let handle = self.open(u64::MAX, path);
        self.acquire(handle, false, true);
        assert_eq!(self.state(handle).place(), Place::Holding);
        handle
    }

    fn open(&mut self, session: u64, path: &str) -> u64 {
        self.last_handle += 1;
        let instance = self.nodes[path].instance;
        self.handles.insert(self.last_handle, Handle { session, path: path.to_owned(), instance });
        self.last_handle
    }

    pub(crate) fn close(&mut self, handle: u64) {
        self.leave(handle);
        self.handles.remove(&handle);
    }

    pub(crate) fn end(&mut self, session: u64) {
        let own = self.handles.iter().filter(|(_, handle)| handle.session == session);
        let own: Vec<_> = own.map(|(number, _)| *number).collect();
        own.into_iter().for_each(|handle| self.close(handle));
    }

    fn leave(&mut self, handle: u64) {
        let Some(open) = self.handles.get(&handle) else { return };
        let (path, instance) = (open.path.clone(), open.instance);
        if let Some(node) = self.nodes.get_mut(&path).filter(|node| node.instance == instance) {
            node.holders.retain(|holder| *holder != handle);
            node.waiters.retain(|(waiter, _)| *waiter != handle);
            self.grant(&path);
        }
    }

    fn grant(&mut self, path: &str) {
        while let Some(node) = self.nodes.get_mut(path)
            && let Some((handle, shared)) = node.waiters.front().copied()
            && (node.holders.is_empty() || (node.shared && shared))
        {
            if node.holders.is_empty() {
                node.lock_generation += 1;
            }
            node.shared = shared;
            node.waiters.pop_front();
            node.holders.push(handle);
            let generation = node.lock_generation;
            self.revision += 1;
            self.report(handle, Place::Holding, generation, shared);
            let session = self.handles[&handle].session;
            let more = v1::Event { session, handle, generation, shared, ..Default::default() };
            self.record(path, Kind::LockAcquired, more);
        }
    }

    fn acquire(&mut self, handle: u64, shared: bool, wait: bool) -> Outcome {
        let path = self.handles[&handle].path.clone();
        if self.state(handle).place() == Place::Apart {
            let node = self.nodes.get_mut(&path).unwrap();
            let free = node.waiters.is_empty() && (node.holders.is_empty() || (node.shared && shared));
            if !free && !wait {
                return refused(Code::LockHeld, "somebody holds it");
            }
            node.waiters.push_back((handle, shared));
            self.grant(&path);
        }
        self.answer(handle)
    }

    fn answer(&self, handle: u64) -> Outcome {
        Outcome::Lock(v1::LockState { state: Some(self.state(handle)), waiters: 0 })
    }

    /// Executes an operation. None: this module does not implement it.
    pub(crate) fn perform(&mut self, session: u64, operation: &Op) -> Option<Outcome> {
        let through = match operation {
            Op::Acquire(acquire) => Some(acquire.handle),
            Op::OnHandle(on) => Some(on.handle),
            Op::ReadOnHandle(on) => Some(on.handle),
            Op::Release(release) => Some(release.handle),
            Op::CancelAcquire(cancel) => Some(cancel.handle),
            _ => None,
        };
        if let Some(number) = through {
            let Some(handle) = self.handles.get(&number).filter(|handle| handle.session == session) else {
                return Some(refused(Code::UnknownHandle, "no such handle"));
            };
            let node = self.nodes.get(&handle.path);
            if node.is_none_or(|node| node.instance != handle.instance) {
                return Some(refused(Code::NodeDeleted, "it is gone"));
            }
        }
        Some(match operation {
            Op::OpenNode(open) => self.open_node(session, open),
            Op::CloseHandles(close) => {
                close.handles.iter().for_each(|handle| self.close(*handle));
                Outcome::Done(v1::Done {})
            }
            Op::Acquire(acquire) => self.acquire(acquire.handle, acquire.shared, acquire.wait),
            Op::CancelAcquire(cancel) => {
                if self.state(cancel.handle).place() == Place::Waiting {
                    self.leave(cancel.handle);
                }
                self.answer(cancel.handle)
            }
            Op::Release(release) if self.state(release.handle).place() == Place::Holding => {
                self.leave(release.handle);
                Outcome::Done(v1::Done {})
            }
            Op::Release(_) => refused(Code::LockNotHeld, "it holds nothing"),
            Op::OnHandle(on) => self.write(on),
            Op::ReadOnHandle(on) => self.read(on),
            Op::GetContents(get) => match self.nodes.get(&get.path) {
                Some(node) => contents(node),
                None => refused(Code::NotFound, "no such file"),
            },
            Op::GetCounter(get) => {
                let node = self.nodes.get(&get.path)?;
                Outcome::Counter(v1::CounterValue { value: node.value?, revision: node.changed })
            }
            Op::GetStat(get) => match self.nodes.get(&get.path) {
                Some(node) => Outcome::Stat(stat(node)),
                None => refused(Code::NotFound, "no such node"),
            },
            Op::Txn(txn) => self.set_if_held(txn),
            Op::ListLocks(list) => self.lock_of(&list.below),
            _ => return None,
        })
    }

    /// The transaction with which a leader publishes its value.
    fn set_if_held(&mut self, txn: &v1::Txn) -> Outcome {
        let (Some(v1::guard::Guard::Held(lock)), Some(v1::txn_operation::Operation::SetContents(set))) =
            (&txn.guards[0].guard, &txn.then[0].operation)
        else {
            panic!("the fake cell has no {txn:?}");
        };
        let is_held = |node: &Node| node.lock_generation == lock.generation && !node.holders.is_empty();
        let held = self.nodes.get(&lock.path).is_some_and(is_held);
        if held {
            self.set(&set.path, &String::from_utf8_lossy(&set.contents));
        }
        Outcome::Txn(v1::TxnDone { held, outcomes: Vec::new() })
    }

    fn lock_of(&self, path: &str) -> Outcome {
        let party =
            |handle: &u64| v1::LockParty { session: self.handles[handle].session, ..Default::default() };
        let lock = self.nodes.get(path).map(|node| v1::LockInfo {
            path: path.to_owned(),
            generation: node.lock_generation,
            holders: node.holders.iter().map(party).collect(),
            ..Default::default()
        });
        Outcome::Locks(v1::LockPage { locks: lock.into_iter().collect(), ..Default::default() })
    }

    fn open_node(&mut self, session: u64, open: &v1::OpenNode) -> Outcome {
        let created = !self.nodes.contains_key(&open.path);
        match &open.create {
            None if created => return refused(Code::NotFound, "no such node"),
            Some(create) if create.must && !created => return refused(Code::AlreadyExists, "it is there"),
            Some(create) if created => {
                self.set(&open.path, &String::from_utf8_lossy(&create.contents));
                self.nodes.get_mut(&open.path).unwrap().ephemeral = create.ephemeral;
            }
            _ => {}
        }
        let handle = self.open(session, &open.path);
        if open.try_acquire && self.acquires_when_opening {
            self.acquire(handle, open.shared, false);
        }
        Outcome::NodeOpened(v1::NodeOpened {
            has_moved: false,
            handle,
            instance: self.nodes[&open.path].instance,
            created,
            lock_generation: self.state(handle).lock_generation,
        })
    }

    fn write(&mut self, on: &v1::OnHandle) -> Outcome {
        let path = self.handles[&on.handle].path.clone();
        match &on.verb {
            Some(v1::on_handle::Verb::SetContents(set))
                if set.if_generation.is_some_and(|wanted| wanted != self.nodes[&path].generation) =>
            {
                refused(Code::GenerationMismatch, "somebody wrote it")
            }
            Some(v1::on_handle::Verb::SetContents(set)) => {
                let generation = self.set(&path, &String::from_utf8_lossy(&set.contents));
                Outcome::Written(v1::Written { generation, revision: self.revision, created: false })
            }
            Some(v1::on_handle::Verb::Delete(_)) => {
                self.delete(&path);
                Outcome::Deleted(v1::Deleted { revision: self.revision })
            }
            other => panic!("the fake cell has no {other:?}"),
        }
    }

    fn read(&self, on: &v1::ReadOnHandle) -> Outcome {
        let handle = &self.handles[&on.handle];
        let node = &self.nodes[&handle.path];
        match &on.verb {
            Some(v1::read_on_handle::Verb::Contents(_)) => contents(node),
            Some(v1::read_on_handle::Verb::Sequencer(_)) if node.holders.contains(&on.handle) => {
                let (path, instance) = (handle.path.clone(), node.instance);
                let (generation, shared) = (node.lock_generation, node.shared);
                Outcome::Sequencer(v1::Sequencer { path, instance, generation, shared })
            }
            Some(v1::read_on_handle::Verb::Sequencer(_)) => refused(Code::LockNotHeld, "it holds nothing"),
            Some(v1::read_on_handle::Verb::Permit(_)) => {
                let file = |number: &u32| self.nodes.get(&format!("{}/{number}", handle.path));
                let number = (0..).find(|number| file(number).is_none_or(|file| file.holders.is_empty()));
                Outcome::Permit(v1::FreePermit { number })
            }
            other => panic!("the fake cell has no {other:?}"),
        }
    }
}
