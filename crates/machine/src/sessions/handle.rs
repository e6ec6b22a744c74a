//! Handles, by which sessions use nodes (guarantees H-1, H-3; Chubby §2.2).
//!
//! They are part of the replicated state. A handle therefore works after any change of leader, and a closed one never
//! comes back, not even by a delayed copy of a command that used it (guarantee H-5).

use std::num::NonZeroU32;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::Right;
use crate::names::sequencer::Sequencer;
use crate::results::outcome::Refusal;
use crate::sessions::shares::{DynamicLimit, SharedLimit};

/// Maximum number of handles of one session.
pub const MAX_HANDLES_PER_SESSION: u64 = 10_000;
/// Maximum number of handles of all sessions together.
pub const MAX_HANDLES: usize = 1_000_000;
/// How many handles each session may have even if all sessions together have [`MAX_HANDLES`].
pub const HANDLES_SHARE: u64 = 8;
/// The limits on handles, with a reserve for sessions that have few.
pub(crate) const HANDLE_LIMIT: SharedLimit =
    SharedLimit { most: MAX_HANDLES as u64, share: HANDLES_SHARE, reserve: MAX_HANDLES as u64 / 10 };
/// Maximum size of the names in all handles, in bytes, besides the share of each session. A handle keeps the name of its node, even
/// after the node was deleted, and the name of the lock that it is tied to.
pub const MAX_HANDLE_NAMES_BYTES: u64 = 256 * 1024 * 1024;
pub(crate) const NAME_LIMIT: DynamicLimit = DynamicLimit { most: MAX_HANDLE_NAMES_BYTES, share: 4 * 1024 };

/// Maximum number of permits of a semaphore.
pub(crate) const MAX_PERMITS: u32 = 10_000;
/// Maximum length of the owner of a handle.
pub(crate) const MAX_OWNER_BYTES: usize = 64;

/// What a handle may be used for. Any other use is refused without checking the ACLs again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Mode {
    /// Read the node.
    pub read: bool,
    /// Write, lock and delete the node.
    pub write: bool,
    /// Change the ACL names of the node.
    pub change_acl: bool,
}

impl Mode {
    /// The rights that the mode contains.
    pub fn rights(self) -> impl Iterator<Item = Right> {
        let asked =
            [(self.read, Right::Read), (self.write, Right::Write), (self.change_acl, Right::ChangeAcl)];
        asked.into_iter().filter_map(|(asked, right)| asked.then_some(right))
    }

    pub(crate) fn has(self, right: Right) -> bool {
        self.rights().any(|has| has == right)
    }
}

/// A handle of a session on one instance of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Handle {
    /// The node that it was opened on.
    pub path: Path,
    /// The instance that it was opened on. A later node with the same name is another instance (guarantee H-3).
    pub instance: u64,
    /// The rights with which it was opened.
    pub mode: Mode,
    /// If the session dies while the handle holds its lock, nobody else gets the lock for this many milliseconds
    /// (guarantee L-5).
    pub lock_delay_ms: u32,
    /// If set, every operation through the handle fails once this sequencer is no longer valid (guarantee
    /// L-4).
    pub sequencer: Option<Sequencer>,
    /// Whether it holds the lock of its node, or waits for it.
    pub place: Place,
    /// When it was opened, in cell time.
    pub opened_ms: u64,
}

impl Handle {
    /// The number of bytes in the names that it keeps.
    pub(crate) fn name_bytes(&self) -> i64 {
        let bytes = |path: &Path| path.as_str().len() as i64;
        bytes(&self.path) + self.sequencer.as_ref().map_or(0, |sequencer| bytes(&sequencer.path))
    }
}

/// Whether a handle holds the lock of its node, or waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Place {
    /// Neither.
    Apart,
    /// It waits in the queue.
    Waiting {
        /// Its number in the queue. Lower numbers come first.
        ticket: u64,
    },
    /// It holds the lock.
    Holding {
        /// The lock generation with which it holds the lock.
        generation: u64,
    },
}

/// All handles.
#[derive(Clone, Debug, Default)]
pub(crate) struct Handles {
    pub(crate) table: OrdMap<(SessionId, HandleId), Arc<Handle>>,
    /// How many handles were ever opened, which is the number of the latest one.
    pub(crate) opened: u64,
    /// How many wait for a lock. It follows from the table, so snapshots do not contain it.
    pub(crate) waiting: usize,
    /// The handles that limit how many share a lock, by the instance of its node. All of one instance have the same limit.
    pub(crate) permits: OrdMap<(u64, (SessionId, HandleId)), NonZeroU32>,
    pub(crate) owners: OrdMap<(SessionId, HandleId), Arc<str>>,
}

impl Handles {
    /// How many handles may share the lock of this instance, if that is limited.
    pub(crate) fn permits_of(&self, instance: u64) -> Option<NonZeroU32> {
        let ((found, _), permits) = self.permits.get_next(&(instance, (SessionId(0), HandleId(0))))?;
        (*found == instance).then_some(*permits)
    }

    /// The handles of a session, oldest first.
    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = (HandleId, &Arc<Handle>)> {
        let range = (session, HandleId(0))..=(session, HandleId(u64::MAX));
        self.table.range(range).map(|((_, id), handle)| (*id, handle))
    }

    pub(crate) fn find(&self, session: SessionId, id: HandleId) -> Result<&Arc<Handle>, Refusal> {
        self.table.get(&(session, id)).ok_or(Refusal::UnknownHandle { session, handle: id })
    }

    /// Adds a handle from a snapshot.
    pub(crate) fn restore(&mut self, (session, id): (SessionId, HandleId), handle: Handle) {
        self.waiting += usize::from(matches!(handle.place, Place::Waiting { .. }));
        self.table.insert((session, id), Arc::new(handle));
    }

    pub(crate) fn place(&mut self, session: SessionId, id: HandleId, place: Place) {
        if let Some(handle) = self.table.get_mut(&(session, id)) {
            self.waiting += usize::from(matches!(place, Place::Waiting { .. }));
            self.waiting -= usize::from(matches!(handle.place, Place::Waiting { .. }));
            Arc::make_mut(handle).place = place;
        }
    }
}
