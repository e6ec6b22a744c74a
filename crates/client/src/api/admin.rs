//! Permissions, quotas, and lists of locks and sessions (guarantees A-1, N-8, N-10).

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use serde::Serialize;

use super::client::Client;
use super::files::{Deleted, deleted};
use super::request::{Request, Target};
use crate::embargo::WithheldLocks;
use crate::error::Error;
use crate::node::AclNames;

/// The result of changing a node's ACL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AclSet {
    /// The new ACL generation of the node.
    pub generation: u64,
    /// The cell revision of the change.
    pub revision: u64,
}

/// The limits on a directory's contents. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct QuotaLimits {
    /// The maximum number of nodes below the directory.
    pub nodes: Option<u64>,
    /// The maximum total size of the contents below the directory, in bytes. A counter counts as 8 bytes.
    pub bytes: Option<u64>,
}

/// A directory's quota and its current usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Quota {
    /// The limits of this directory.
    pub limits: QuotaLimits,
    /// The number of nodes below the directory.
    pub used_nodes: u64,
    /// The total size of the contents below the directory, in bytes.
    pub used_bytes: u64,
}

/// A handle that holds a lock, or waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockParty {
    /// The handle's session.
    pub session: u64,
    /// The handle ID.
    pub handle: u64,
    /// The client name.
    pub client: String,
    /// The client's principal.
    pub principal: String,
    /// How long the handle has held the lock, or has waited for it, by the cell's clock.
    pub for_ms: u64,
    /// Whether the handle holds or requests the lock in shared mode.
    pub shared: bool,
}

/// A lock that is held, has waiters, or is blocked by a lock-delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// The node's path.
    pub path: String,
    /// Whether the lock is held in shared mode.
    pub shared: bool,
    /// The lock generation.
    pub generation: u64,
    /// The holders, at most 100.
    pub holders: Vec<LockParty>,
    /// The waiting handles in queue order, at most 100.
    pub waiters: Vec<LockParty>,
    /// The number of holders.
    pub holder_count: u64,
    /// The number of waiting handles.
    pub waiter_count: u64,
    /// The remaining lock-delay, or how long the lock is still withheld.
    pub delay_left_ms: u64,
    /// Why and until when the lock is withheld, or empty.
    pub withheld: String,
    #[serde(skip)]
    pub(crate) has_moved: bool,
}

/// One page of locks, ordered by path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockPage {
    /// The locks in this page.
    pub locks: Vec<LockInfo>,
    /// Whether there are more locks after these.
    pub more: bool,
    /// Where the cell grants no locks for the time being, as far as that concerns the listing.
    pub withheld: Vec<WithheldLocks>,
}

/// A summary of one session, which may belong to any client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SessionEntry {
    /// The session ID.
    pub session: u64,
    /// The client name.
    pub client: String,
    /// The client's principal.
    pub principal: String,
    /// The lease duration.
    pub lease_ms: u32,
    /// The number of open handles.
    pub handles: u64,
    /// How many of the handles hold a lock.
    pub holding: u64,
    /// How many of the handles wait for a lock.
    pub waiting: u64,
    /// How long the session has been open, by the cell's clock.
    pub open_for_ms: u64,
}

/// One page of sessions, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SessionPage {
    /// The sessions in this page.
    pub sessions: Vec<SessionEntry>,
    /// Whether there are more sessions after these.
    pub more: bool,
}

impl From<v1::LockParty> for LockParty {
    fn from(party: v1::LockParty) -> Self {
        let v1::LockParty { session, handle, client, principal, for_ms, shared } = party;
        Self { session, handle, client, principal, for_ms, shared }
    }
}

impl From<v1::LockInfo> for LockInfo {
    fn from(lock: v1::LockInfo) -> Self {
        Self {
            path: lock.path,
            shared: lock.shared,
            generation: lock.generation,
            holders: lock.holders.into_iter().map(LockParty::from).collect(),
            waiters: lock.waiters.into_iter().map(LockParty::from).collect(),
            holder_count: lock.holder_count,
            waiter_count: lock.waiter_count,
            delay_left_ms: lock.delay_left_ms,
            withheld: lock.withheld,
            has_moved: lock.has_moved,
        }
    }
}

impl From<v1::SessionInfo> for SessionEntry {
    fn from(info: v1::SessionInfo) -> Self {
        let v1::SessionInfo { session, client, principal, lease_ms, handles, holding, waiting, open_for_ms } =
            info;
        Self { session, client, principal, lease_ms, handles, holding, waiting, open_for_ms }
    }
}

impl Request<'_, AclSet> {
    /// Applies the change only if the node has this ACL generation. Otherwise the call fails with
    /// [`Error::GenerationMismatch`], which contains the current generation. `None` means no condition.
    pub fn if_generation(self, generation: impl Into<Option<u64>>) -> Self {
        self.refine(|operation| {
            if let Operation::SetAcl(set) = operation {
                set.if_generation = generation.into();
            }
        })
    }
}

impl Request<'_, LockPage> {
    /// Lists only the locks at and below this path. Default: all locks.
    pub fn below(self, path: impl Into<String>) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.below = path.into();
            }
        })
    }

    /// Starts the page after this path. Default: at the first lock.
    pub fn after(self, path: impl Into<String>) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.after = path.into();
            }
        })
    }

    /// Lists only locks that have waiters. Older replicas ignore this filter.
    pub fn waited_for(self) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.waited_for = true;
            }
        })
    }

    /// The maximum number of locks to return. Default: 100; at most 1,000.
    pub fn limit(self, locks: u32) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.limit = locks;
            }
        })
    }
}

impl Request<'_, SessionPage> {
    /// Starts the page after the session with this ID. Default: at the first session.
    pub fn after(self, session: u64) -> Self {
        self.refine(|operation| {
            if let Operation::ListSessions(list) = operation {
                list.after = session;
            }
        })
    }

    /// The maximum number of sessions to return. Default: 100; at most 1,000.
    pub fn limit(self, sessions: u32) -> Self {
        self.refine(|operation| {
            if let Operation::ListSessions(list) = operation {
                list.limit = sessions;
            }
        })
    }
}

impl Client {
    /// Sets the ACL names of a node, which control access to it. [`Request::if_generation`] adds a condition.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`].
    pub fn set_acl_names(&self, path: impl Into<String>, names: AclNames) -> Request<'_, AclSet> {
        let set = v1::SetAcl { path: path.into(), names: Some(names.into()), if_generation: None };
        Request::new(Target::Client(self), Operation::SetAcl(set), acl_set)
    }

    /// Sets the ACL names of a node. If `if_generation` is given, the node must have that ACL generation.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`], [`Error::GenerationMismatch`].
    #[deprecated(note = "use `set_acl_names(path, names).if_generation(7)`")]
    pub async fn set_acl(
        &self,
        path: impl Into<String>,
        names: AclNames,
        if_generation: Option<u64>,
    ) -> Result<AclSet, Error> {
        self.set_acl_names(path, names).if_generation(if_generation).await
    }

    /// Sets a directory's quota. A quota never prevents a deletion.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::WrongKind`], [`Error::PermissionDenied`].
    pub async fn set_quota(&self, path: impl Into<String>, limits: QuotaLimits) -> Result<(), Error> {
        let QuotaLimits { nodes, bytes } = limits;
        done(self.call(Operation::SetQuota(v1::SetQuota { path: path.into(), nodes, bytes })).await?)
    }

    /// Returns a directory's quota and its current usage.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::WrongKind`].
    pub async fn quota(&self, path: impl Into<String>) -> Result<Quota, Error> {
        match self.call(Operation::GetQuota(v1::GetQuota { path: path.into() })).await? {
            Outcome::Quota(v1::QuotaState { nodes, bytes, used_nodes, used_bytes }) => {
                Ok(Quota { limits: QuotaLimits { nodes, bytes }, used_nodes, used_bytes })
            }
            _ => Err(Error::unexpected("get the quota")),
        }
    }

    /// Atomically deletes a node and all nodes below it.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`].
    pub async fn delete_tree(&self, path: impl Into<String>) -> Result<Deleted, Error> {
        deleted(self.call(Operation::DeleteTree(v1::DeleteTree { path: path.into() })).await?)
    }

    /// Lists one page of the locks that are held, have waiters, or are blocked by a lock-delay, ordered by
    /// path. [`Request::below`], [`Request::after`] and [`Request::limit`] select the page.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::PermissionDenied`].
    pub fn lock_page(&self) -> Request<'_, LockPage> {
        Request::new(Target::Client(self), Operation::ListLocks(v1::ListLocks::default()), locks)
    }

    /// Like [`Client::lock_page`], with the options as arguments. Lists the locks at and below `below`,
    /// starting after the path `after`. An empty string disables either filter. `limit` is at most 1,000, and
    /// 0 selects the default of 100.
    ///
    /// # Errors
    /// The errors of [`Client::lock_page`].
    #[deprecated(note = "use `lock_page().below(path).after(path).limit(100)`")]
    pub async fn list_locks(
        &self,
        below: impl Into<String>,
        after: impl Into<String>,
        limit: u32,
    ) -> Result<LockPage, Error> {
        self.lock_page().below(below).after(after).limit(limit).await
    }

    /// Lists one page of the cell's sessions, oldest first. [`Request::after`] and [`Request::limit`] select
    /// the page.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`].
    pub fn session_page(&self) -> Request<'_, SessionPage> {
        Request::new(Target::Client(self), Operation::ListSessions(v1::ListSessions::default()), sessions)
    }

    /// Like [`Client::session_page`], with the options as arguments. Starts after the session ID `after`, or
    /// at the first session if `after` is 0. `limit` is at most 1,000, and 0 selects the default of 100.
    ///
    /// # Errors
    /// The errors of [`Client::session_page`].
    #[deprecated(note = "use `session_page().after(session).limit(100)`")]
    pub async fn list_sessions(&self, after: u64, limit: u32) -> Result<SessionPage, Error> {
        self.session_page().after(after).limit(limit).await
    }
}

fn locks(outcome: Outcome) -> Result<LockPage, Error> {
    match outcome {
        Outcome::Locks(v1::LockPage { locks, more, withheld }) => {
            let withheld = withheld.into_iter().map(WithheldLocks::from).collect();
            Ok(LockPage { locks: locks.into_iter().map(LockInfo::from).collect(), more, withheld })
        }
        _ => Err(Error::unexpected("list locks")),
    }
}

fn sessions(outcome: Outcome) -> Result<SessionPage, Error> {
    match outcome {
        Outcome::Sessions(v1::SessionPage { sessions, more }) => {
            Ok(SessionPage { sessions: sessions.into_iter().map(SessionEntry::from).collect(), more })
        }
        _ => Err(Error::unexpected("list sessions")),
    }
}

pub(crate) fn acl_set(outcome: Outcome) -> Result<AclSet, Error> {
    match outcome {
        Outcome::AclSet(v1::AclSet { generation, revision }) => Ok(AclSet { generation, revision }),
        _ => Err(Error::unexpected("set an ACL")),
    }
}

pub(crate) fn done(outcome: Outcome) -> Result<(), Error> {
    match outcome {
        Outcome::Done(v1::Done {}) => Ok(()),
        _ => Err(Error::unexpected("a command")),
    }
}
