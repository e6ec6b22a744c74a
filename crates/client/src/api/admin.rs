//! Permissions, quotas, and lists of locks and sessions (guarantees A-1, N-8, N-10).

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use serde::Serialize;

use super::client::Client;
use super::files::{Deleted, deleted};
use super::request::{Request, Target};
use crate::error::Error;
use crate::node::AclNames;

/// The result of a change of ACL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AclSet {
    /// The new ACL generation of the node.
    pub generation: u64,
    /// The cell's revision of the change.
    pub revision: u64,
}

/// How much a directory may contain; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QuotaLimits {
    /// The maximum number of nodes below the directory.
    pub nodes: Option<u64>,
    /// The maximum number of bytes of contents below the directory. A counter has 8 bytes.
    pub bytes: Option<u64>,
}

/// The quota of a directory, and how much of it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Quota {
    /// The limits of this directory.
    pub limits: QuotaLimits,
    /// The number of nodes below the directory.
    pub used_nodes: u64,
    /// The number of bytes of contents below the directory.
    pub used_bytes: u64,
}

/// A handle that holds a lock, or waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockParty {
    /// The session of the handle.
    pub session: u64,
    /// The number of the handle.
    pub handle: u64,
    /// The name of the client.
    pub client: String,
    /// The principal of the client.
    pub principal: String,
    /// How long the handle has held the lock, or has waited for it, by the cell's clock.
    pub for_ms: u64,
    /// Whether the handle shares the lock, or would share it.
    pub shared: bool,
}

/// A lock that a handle holds or waits for, or that a lock-delay keeps free.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// The path of the node.
    pub path: String,
    /// Whether the holders share the lock.
    pub shared: bool,
    /// The lock generation.
    pub generation: u64,
    /// The holders, at most 100.
    pub holders: Vec<LockParty>,
    /// The waiting handles in their order, at most 100.
    pub waiters: Vec<LockParty>,
    /// The number of holders.
    pub holder_count: u64,
    /// The number of waiting handles.
    pub waiter_count: u64,
    /// How much longer the lock-delay keeps the lock free.
    pub delay_left_ms: u64,
}

/// A page of a list of locks, ordered by path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LockPage {
    /// The locks in this part.
    pub locks: Vec<LockInfo>,
    /// Whether there are more locks after these.
    pub more: bool,
}

/// A session of the cell, of any client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SessionEntry {
    /// The number of the session.
    pub session: u64,
    /// The name of the client.
    pub client: String,
    /// The principal of the client.
    pub principal: String,
    /// The length of the lease.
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

/// A page of a list of sessions, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SessionPage {
    /// The sessions in this part.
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
    /// Only if the node has this ACL generation. Otherwise the call fails with [`Error::GenerationMismatch`], which
    /// has the current one. `None` means no condition.
    pub fn if_generation(self, generation: impl Into<Option<u64>>) -> Self {
        self.refine(|operation| {
            if let Operation::SetAcl(set) = operation {
                set.if_generation = generation.into();
            }
        })
    }
}

impl Request<'_, LockPage> {
    /// Only the lock of this node, and those of the nodes below it. Default: all locks.
    pub fn below(self, path: impl Into<String>) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.below = path.into();
            }
        })
    }

    /// Only locks after that of this path. Default: from the first one.
    pub fn after(self, path: impl Into<String>) -> Self {
        self.refine(|operation| {
            if let Operation::ListLocks(list) = operation {
                list.after = path.into();
            }
        })
    }

    /// Only locks for which somebody waits. Replicas with an older version return all.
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
    /// Only sessions after the one with this number. Default: from the first one.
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
    /// Sets the ACL names of a node, which say who may do what with it. [`Request::if_generation`] adds a condition.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`].
    pub fn set_acl_names(&self, path: impl Into<String>, names: AclNames) -> Request<'_, AclSet> {
        let set = v1::SetAcl { path: path.into(), names: Some(names.into()), if_generation: None };
        Request::new(Target::Client(self), Operation::SetAcl(set), acl_set)
    }

    /// Sets the ACL names of a node. `if_generation`: the ACL generation that the node must have.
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

    /// Limits how much a directory may contain. The limits never prevent a deletion.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::WrongKind`], [`Error::PermissionDenied`].
    pub async fn set_quota(&self, path: impl Into<String>, limits: QuotaLimits) -> Result<(), Error> {
        let QuotaLimits { nodes, bytes } = limits;
        done(self.call(Operation::SetQuota(v1::SetQuota { path: path.into(), nodes, bytes })).await?)
    }

    /// The quota of a directory, and how much of it is used.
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

    /// Deletes a node and all nodes below it in one step.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::PermissionDenied`].
    pub async fn delete_tree(&self, path: impl Into<String>) -> Result<Deleted, Error> {
        deleted(self.call(Operation::DeleteTree(v1::DeleteTree { path: path.into() })).await?)
    }

    /// A part of the locks that are held, waited for, or kept free by a lock-delay, ordered by path.
    /// [`Request::below`], [`Request::after`] and [`Request::limit`] select the part.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`], [`Error::PermissionDenied`].
    pub fn lock_page(&self) -> Request<'_, LockPage> {
        Request::new(Target::Client(self), Operation::ListLocks(v1::ListLocks::default()), locks)
    }

    /// As [`Client::lock_page`]: the locks at and below `below` (empty: all), after the path `after` (empty: from the
    /// first one), at most `limit` (0: 100; at most 1,000).
    ///
    /// # Errors
    /// As [`Client::lock_page`].
    #[deprecated(note = "use `lock_page().below(path).after(path).limit(100)`")]
    pub async fn list_locks(
        &self,
        below: impl Into<String>,
        after: impl Into<String>,
        limit: u32,
    ) -> Result<LockPage, Error> {
        self.lock_page().below(below).after(after).limit(limit).await
    }

    /// A part of the cell's sessions, oldest first. [`Request::after`] and [`Request::limit`] select the part.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`].
    pub fn session_page(&self) -> Request<'_, SessionPage> {
        Request::new(Target::Client(self), Operation::ListSessions(v1::ListSessions::default()), sessions)
    }

    /// As [`Client::session_page`]: the sessions after the one with the number `after` (0: from the first one), at
    /// most `limit` (0: 100; at most 1,000).
    ///
    /// # Errors
    /// As [`Client::session_page`].
    #[deprecated(note = "use `session_page().after(session).limit(100)`")]
    pub async fn list_sessions(&self, after: u64, limit: u32) -> Result<SessionPage, Error> {
        self.session_page().after(after).limit(limit).await
    }
}

fn locks(outcome: Outcome) -> Result<LockPage, Error> {
    match outcome {
        Outcome::Locks(v1::LockPage { locks, more }) => {
            Ok(LockPage { locks: locks.into_iter().map(LockInfo::from).collect(), more })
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
