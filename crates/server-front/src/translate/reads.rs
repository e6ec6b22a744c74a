//! Reads the state with the permissions of the caller, which decide what it sees (guarantee A-2).

use bramah_machine::internal::{
    Notice, Rejection, check_mounted, check_owned, free_permit, has_moved, may_know, notice_at, notices,
};
use bramah_machine::mirror::Scope;
use bramah_machine::{
    DirectoryEntry, Extent, HandleId, Lock, Path, Permissions, Place, Principal, Readable, Refusal, Session,
    SessionId, State,
};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::outcome::Outcome as Reply;
use prost::Message;

use super::embargoes::withheld_locks;
use super::failures::{failed, failure, refused_for};
use super::operations::{NodeRead, Read};
use super::outcomes::{sequencer, stat};
use crate::pinned::PinnedStates;

/// Maximum size of a page, so that it fits easily into one message.
const MAX_PAGE_BYTES: usize = 2 << 20;

/// Maximum number of holders, and of waiting handles, that are listed for one lock.
const MAX_PARTIES: usize = 100;

/// Maximum number of handles that are counted for one page of sessions.
const MAX_HANDLES_COUNTED: u64 = 100_000;

/// The caller for whom a read is made.
#[derive(Clone, Debug)]
pub struct Caller {
    pub principal: Principal,
    pub session: Option<SessionId>,
}

impl Caller {
    fn session(&self) -> Result<SessionId, v1::Failure> {
        let why = "a handle belongs to a session; open a session to use one";
        self.session.ok_or_else(|| super::invalid(why))
    }
}

/// Reads the newest state, or the kept state of a listing that continues.
pub fn read(state: &State, pinned: &PinnedStates, caller: &Caller, read: &Read) -> v1::Outcome {
    let permissions = state.permissions(&caller.principal);
    let reply = StateReader { state, permissions, pinned, caller }.read(read);
    reply.map_or_else(failed, |reply| v1::Outcome { outcome: Some(reply) })
}

struct StateReader<'a> {
    state: &'a State,
    permissions: Permissions<'a>,
    pinned: &'a PinnedStates,
    caller: &'a Caller,
}

impl StateReader<'_> {
    fn read(&self, read: &Read) -> Result<Reply, v1::Failure> {
        match read {
            Read::Mounted(path, read) => {
                check_mounted(self.state, path).map_err(refuse).and_then(|()| self.read(read))
            }
            Read::Map(cell) => Ok(self.map(cell)),
            Read::Node(path, extent, node_read) => {
                check_owned(self.state, path, *extent).map_err(refuse)?;
                self.node(&self.permissions.read(path).map_err(refuse)?, node_read)
            }
            Read::OnHandle(handle, node_read) => {
                let node = self.permissions.read_through(self.caller.session()?, *handle).map_err(refuse)?;
                check_owned(self.state, node.path(), node_read.extent()).map_err(refuse)?;
                self.node(&node, node_read)
            }
            Read::SequencerOf(handle) => {
                let held = self.permissions.sequencer_through(self.caller.session()?, *handle);
                held.map(|held| Reply::Sequencer(sequencer(held))).map_err(refuse)
            }
            Read::FreePermit(handle) => {
                let found = free_permit(self.state, self.caller.session()?, *handle, rand::random());
                found.map(|number| Reply::Permit(v1::FreePermit { number })).map_err(refuse)
            }
            Read::Check(sequencer) => {
                let mut checked = self.permissions.check_sequencer(sequencer).map_err(refuse);
                if let Err(failure) = &mut checked
                    && let Some(mirror) =
                        self.state.mirror_around(&self.caller.principal, &Scope::Tree(sequencer.path.clone()))
                {
                    failure.message = format!(
                        "{} is in a mirror; check its sequencers in the cell {}",
                        sequencer.path, mirror.cell
                    );
                }
                checked.map(|()| Reply::Done(v1::Done {}))
            }
            Read::Locks { below, extent, after, limit, waited_for } => {
                check_owned(self.state, below, *extent).map_err(refuse)?;
                let found = self.permissions.locks_below(below, after.as_ref());
                let page =
                    self.locks(found.filter(|lock| !waited_for || lock.waiters().next().is_some()), *limit);
                Ok(Reply::Locks(v1::LockPage { withheld: self.withheld_below(below), ..page }))
            }
            Read::Sessions { after, limit } => Ok(self.sessions(*after, *limit)),
            Read::Quota(path) => {
                // Each cell has its own quota for its part of a spread directory.
                let is_spread =
                    self.state.cell_map().mount_at(path).is_some_and(|mount| mount.cells.len() > 1);
                check_owned(self.state, path, if is_spread { Extent::Part(None) } else { Extent::Node })
                    .map_err(refuse)?;
                self.permissions.read(path).and_then(|node| quota(&node)).map_err(refuse)
            }
        }
    }

    /// Every client needs the map, so no ACL hides it.
    fn map(&self, cell: &str) -> Reply {
        let text = format!("self {cell} {:x}\n{}", self.state.history().id, self.state.cell_map().entries());
        let stat = v1::Stat {
            kind: v1::Kind::File.into(),
            content_generation: self.state.map_generation(),
            length: text.len() as u64,
            ..v1::Stat::default()
        };
        Reply::Contents(v1::FileContents { contents: text.into(), stat: Some(stat) })
    }

    fn node(&self, node: &Readable<'_>, node_read: &NodeRead) -> Result<Reply, v1::Failure> {
        let reply = match node_read {
            NodeRead::Contents => node.contents().map(|file| {
                Reply::Contents(v1::FileContents { contents: file.contents, stat: Some(stat(&file.stat)) })
            }),
            NodeRead::Stat => node.stat().map(|found| Reply::Stat(stat(&found))),
            NodeRead::Counter => {
                node.counter().map(|(value, revision)| Reply::Counter(v1::CounterValue { value, revision }))
            }
            NodeRead::Directory { after, limit, at_revision } => {
                return self.directory(node, (!after.is_empty()).then_some(after), *limit, *at_revision);
            }
        };
        reply.map_err(refuse)
    }

    /// One page, on which all entries have the same revision (guarantee N-7).
    fn directory(
        &self,
        node: &Readable<'_>,
        after: Option<&String>,
        limit: usize,
        at_revision: u64,
    ) -> Result<Reply, v1::Failure> {
        let after = after.map(String::as_str);
        if at_revision == 0 || at_revision == self.state.revision() {
            let directory = page(node.directory(after, limit).map_err(refuse)?, self.state.revision());
            if directory.more {
                self.pinned.keep(self.state, self.caller.session);
            }
            return Ok(Reply::Directory(directory));
        }
        let state = self.pinned.at(at_revision).ok_or_else(|| gone(node.path(), at_revision))?;
        let found = node.directory_in(&state, after, limit).map_err(refuse)?;
        // The node of a handle may have had this name only before or after that revision.
        let found = found.ok_or_else(|| gone(node.path(), at_revision))?;
        Ok(Reply::Directory(page(found, state.revision())))
    }

    fn locks<'b>(&self, found: impl Iterator<Item = &'b Lock>, limit: usize) -> v1::LockPage {
        let mut found = found.peekable();
        let mut budget = PageBudget(MAX_PAGE_BYTES);
        let locks = std::iter::from_fn(|| {
            let info = found.peek().map(|lock| self.lock(lock)).filter(|info| budget.reserve(info))?;
            found.next();
            Some(info)
        });
        let locks = locks.take(limit).collect();
        v1::LockPage { locks, more: found.peek().is_some(), withheld: Vec::new() }
    }

    fn withheld_below(&self, top: &Path) -> Vec<v1::WithheldLocks> {
        let asked = Scope::Tree(top.clone());
        let is_shown = |Notice { embargo, .. }: &&Notice| {
            let is_within = top.is_root() || asked.contains(&embargo.scope);
            embargo.scope.contains(&asked)
                || (is_within && may_know(self.state, &self.caller.principal, &embargo.scope))
        };
        notices(self.state).iter().filter(is_shown).take(MAX_PARTIES).map(withheld_locks).collect()
    }

    fn lock(&self, lock: &Lock) -> v1::LockInfo {
        let holder = |(session, handle, since)| self.party(session, handle, since, lock.shared);
        let waiter = |waiter: &bramah_machine::Waiter| {
            self.party(waiter.session, waiter.handle, waiter.since_ms, waiter.shared)
        };
        let notice = notice_at(self.state, &lock.path);
        let withheld_ms = notice.as_ref().and_then(Notice::left_ms).unwrap_or(0);
        v1::LockInfo {
            path: lock.path.as_str().to_owned(),
            shared: lock.shared,
            generation: self.state.node(&lock.path).map_or(0, |node| node.lock_generation),
            holders: lock.holders().take(MAX_PARTIES).map(holder).collect(),
            waiters: lock.waiters().take(MAX_PARTIES).map(waiter).collect(),
            holder_count: lock.holders().count() as u64,
            waiter_count: lock.waiters().count() as u64,
            delay_left_ms: lock.free_at_ms.saturating_sub(self.state.time_ms()).max(withheld_ms),
            withheld: notice.map(|it| it.to_string()).unwrap_or_default(),
            has_moved: has_moved(self.state, &lock.path),
        }
    }

    fn party(&self, session: SessionId, handle: HandleId, since_ms: u64, shared: bool) -> v1::LockParty {
        let (client, principal) = self.state.session(session).map_or_else(Default::default, names);
        let for_ms = self.state.time_ms().saturating_sub(since_ms);
        v1::LockParty { session: session.0, handle: handle.0, client, principal, for_ms, shared }
    }

    fn sessions(&self, after: SessionId, limit: usize) -> Reply {
        let mut found = self.state.sessions_after(after).peekable();
        let mut budget = PageBudget(MAX_PAGE_BYTES);
        let mut counted = 0;
        let sessions = std::iter::from_fn(|| {
            let (id, session) = found.next_if(|_| counted < MAX_HANDLES_COUNTED && budget.is_left())?;
            counted += session.handles;
            let info = self.session(id, session);
            budget.reserve(&info);
            Some(info)
        });
        let sessions = sessions.take(limit).collect();
        Reply::Sessions(v1::SessionPage { sessions, more: found.peek().is_some() })
    }

    fn session(&self, id: SessionId, session: &Session) -> v1::SessionInfo {
        let mut handles = 0;
        let mut holding = 0;
        let mut waiting = 0;
        for handle in self.permissions.handles_of(id) {
            handles += 1;
            match handle.place {
                Place::Apart => {}
                Place::Waiting { .. } => waiting += 1,
                Place::Holding { .. } => holding += 1,
            }
        }
        let (client, principal) = names(session);
        v1::SessionInfo {
            session: id.0,
            client,
            principal,
            lease_ms: session.lease_ms,
            handles,
            holding,
            waiting,
            open_for_ms: self.state.time_ms().saturating_sub(session.opened_ms),
        }
    }
}

fn refuse(refusal: impl Into<Rejection>) -> v1::Failure {
    refused_for(refusal.into())
}

fn quota(directory: &Readable<'_>) -> Result<Reply, Refusal> {
    let (quota, used) = directory.quota()?;
    Ok(Reply::Quota(v1::QuotaState {
        nodes: quota.nodes,
        bytes: quota.bytes,
        used_nodes: used.nodes,
        used_bytes: used.bytes,
    }))
}

fn names(session: &Session) -> (String, String) {
    (session.client.as_ref().to_owned(), session.principal.name().to_owned())
}

/// As many of the entries as fit into one message.
fn page((found, more): (Vec<DirectoryEntry>, bool), revision: u64) -> v1::DirectoryPage {
    let asked = found.len();
    let mut budget = PageBudget(MAX_PAGE_BYTES);
    let entries: Vec<_> = found.into_iter().map(entry).take_while(|entry| budget.reserve(entry)).collect();
    let more = more || entries.len() < asked;
    v1::DirectoryPage { entries, more, revision }
}

fn entry(entry: DirectoryEntry) -> v1::DirectoryEntry {
    v1::DirectoryEntry { name: entry.name, stat: Some(stat(&entry.stat)) }
}

fn gone(path: &Path, revision: u64) -> v1::Failure {
    let why = format!(
        "this replica does not keep revision {revision} of {path}: the next page of a listing is \
         available for 30 s, from the replica that served the previous page, unless that is near its memory \
         limit; start the listing again"
    );
    failure(Code::RevisionGone, why)
}

/// How many bytes the page may still take.
struct PageBudget(usize);

impl PageBudget {
    /// Reserves space for this if there is any left. The first item is always accepted, because no single one
    /// is too large.
    fn reserve(&mut self, message: &impl Message) -> bool {
        let fits = self.is_left();
        self.0 = self.0.saturating_sub(message.encoded_len() + 4);
        fits
    }

    fn is_left(&self) -> bool {
        self.0 > 0
    }
}
