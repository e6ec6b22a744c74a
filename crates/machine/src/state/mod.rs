//! The state of a cell, how it is read, and the changes that several commands have in common.
//!
//! The state joins the three stores with sessions and locks. It never decodes a request, or recognises the retry of a
//! session; `apply` does that.

pub(crate) mod bookkeeping;
pub(crate) mod counts;
mod standby;
mod roster;
mod restarts;
pub(crate) mod embargoes;
mod handles;
mod moving;
mod keyspace;
mod lock_delays;
mod locks;
mod permits;
mod removal;
mod fence;

use std::ops::Bound;
use std::sync::Arc;

pub use self::embargoes::{notice_at, notices};
pub use self::handles::owner_of;
pub use self::keyspace::{Obstacle, obstacle};
pub use self::moving::in_charge;
pub use self::permits::free_permit;
pub use self::roster::{Replacement, Roster, roster};
pub use self::standby::Standby;
use crate::cells::embargoes::Embargoes;
use crate::cells::forgotten_leases::ForgottenLeases;
use crate::cells::map::CellMap;
use crate::cells::mirrors::Mirrors;
use crate::cells::timeline::Timelines;
use crate::keyspace::{COMPARES_PER_ENTRY, Keyspace};
use crate::names::history::History;
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::results::outcome::Refusal;
use crate::results::stat::{DirectoryEntry, FileContents, Stat};
use crate::rules::{OLDEST_VERSION, Rules};
use crate::sessions::declarations::Declarations;
use crate::sessions::handle::Handles;
use crate::sessions::idempotency::Keys;
use crate::sessions::lock::Locks;
use crate::sessions::session::{Session, Sessions};
use crate::tree::Tree;
use crate::tree::event::{Change, Event};
use crate::tree::node::{Kind, NewNode, Node};
use crate::tree::quota::{Quota, Usage};

/// How many nodes and handles the commands of one entry may go through before larger commands are refused, because all
/// other commands wait for an entry.
pub(crate) const WORK_PER_ENTRY: usize = 100_000;
/// A command that goes through no more nodes and handles than this is never refused for that.
pub(crate) const FEW_STEPS: usize = 4;

/// Everything on which the replicas of a cell agree.
///
/// Cloning copies only pointers, and a clone is not affected by later changes, so it serves as a view for
/// reads and snapshots. While a view exists, a change copies the few map nodes on its path. Otherwise changes
/// are made in place.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) tree: Tree,
    pub(crate) sessions: Sessions,
    pub(crate) handles: Handles,
    pub(crate) locks: Locks,
    pub(crate) keys: Keys,
    /// The keys for opening sessions.
    pub(crate) nonces: Keys,
    pub(crate) keyspace: Keyspace,
    pub(crate) consul: Option<Arc<crate::consul::Table>>,
    pub(crate) declarations: Declarations,
    /// The time of the cell: the latest that a leader stamped, so it never goes back.
    pub(crate) time_ms: u64,
    /// The highest term of the applied entries.
    pub(crate) highest_term: u64,
    /// The rules of the cell version.
    pub(crate) rules: Rules,
    pub(crate) history: History,
    pub(crate) timelines: Timelines,
    /// The learners that may take over from a dead voter.
    pub(crate) spares: imbl::Vector<(u64, Standby)>,
    pub(crate) roster: Arc<Roster>,
    /// Derived from its file in the tree.
    pub(crate) cell_map: Arc<CellMap>,
    /// Derived from its file in the tree.
    pub(crate) has_fence: bool,
    /// Derived from its file in the tree.
    pub(crate) etcd_link: Option<Arc<crate::keyspace::link::Link>>,
    /// While the move returns from a restart: the standby had ended before that.
    pub(crate) was_alone: bool,
    /// Derived from its file in the tree.
    pub(crate) forgotten_leases: Arc<ForgottenLeases>,
    /// Derived from their files in the tree.
    pub(crate) mirrors: Mirrors,
    pub(crate) embargoes: Embargoes,
    /// The subtrees that a switch or a fail-over has brought here under the same path, the latest last.
    pub(crate) moved: Arc<Vec<Path>>,
    /// How many more nodes and handles the commands of this entry may go through. It is not replicated, because it
    /// begins again with each entry.
    pub(crate) work_left: usize,
    /// The same for the keys that calls of the keyspace compare or delete.
    pub(crate) compares_left: usize,
    /// The session whose command is being applied.
    pub(crate) acting: Option<SessionId>,
}

impl Default for State {
    fn default() -> State {
        State::new()
    }
}

/// How large the history of the keyspace may be. It never takes the room that the next writes need.
pub fn room_for_history(state: &State) -> u64 {
    let keyspace = state.keyspace();
    state.keyspace_quota().saturating_sub(keyspace.bytes() - keyspace.store().history_bytes()) / 2
}

impl State {
    /// The state of a new cell, which has only the root directory.
    pub fn new() -> State {
        State {
            tree: Tree::new(),
            sessions: Sessions::default(),
            handles: Handles::default(),
            locks: Locks::default(),
            keys: Keys::of_callers(),
            nonces: Keys::of_openings(),
            keyspace: Keyspace::default(),
            consul: None,
            declarations: Declarations::default(),
            time_ms: 0,
            highest_term: 0,
            rules: Rules::of(OLDEST_VERSION),
            history: History::default(),
            timelines: Timelines::default(),
            spares: imbl::Vector::new(),
            roster: Arc::default(),
            cell_map: Arc::default(),
            has_fence: false,
            etcd_link: None,
            was_alone: false,
            forgotten_leases: Arc::default(),
            embargoes: Embargoes::default(),
            moved: Arc::default(),
            mirrors: Mirrors::default(),
            work_left: WORK_PER_ENTRY,
            compares_left: COMPARES_PER_ENTRY,
            acting: None,
        }
    }

    /// Refuses a command that goes through this many nodes or handles, if the earlier commands of its entry went
    /// through too many.
    pub(crate) fn check_work(&self, steps: usize) -> Result<(), Refusal> {
        let full = self.rules.limits_work_of_entries() && self.work_left == 0;
        if full && steps > FEW_STEPS { Err(Refusal::EntryFull) } else { Ok(()) }
    }

    /// Counts the nodes or handles that a command went through.
    pub(crate) fn count_work(&mut self, steps: usize) {
        self.work_left = self.work_left.saturating_sub(steps);
    }

    /// The event of a change of the lock, or of a handle, of the node with this path.
    pub(crate) fn event(&self, path: &Path, revision: u64, change: Change) -> Event {
        match self.node(path) {
            Some(node) => Event::of(node, path.clone(), revision, change),
            // The node was deleted with its last handle.
            None => Event { revision, path: path.clone(), change, instance: 0, acl: Arc::default() },
        }
    }

    /// The principal that opened a session.
    pub fn principal_of(&self, session: SessionId) -> Result<Principal, Refusal> {
        let found = self.session(session).ok_or(Refusal::SessionExpired { session })?;
        Ok(found.principal.clone())
    }

    /// The number of commands that caused an event. Opening and ending sessions does not count.
    pub fn revision(&self) -> u64 {
        self.tree.revisions.newest
    }

    /// The cell time in milliseconds since the Unix epoch, as the leaders stamped it.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The highest term of the applied entries.
    pub fn highest_term(&self) -> u64 {
        self.highest_term
    }

    /// The cell version. Commands have the same effect on all replicas that have the same version. It begins
    /// at [`OLDEST_VERSION`], and only [`RaiseVersion`](crate::RaiseVersion) raises it.
    pub fn version(&self) -> u32 {
        self.rules.version()
    }

    /// The history that this state belongs to.
    pub fn history(&self) -> History {
        self.history
    }

    /// The timelines that led to this state.
    #[doc(hidden)]
    pub fn timelines(&self) -> &Timelines {
        &self.timelines
    }

    /// Makes new nodes begin with the generation of the root, if the rules say so. Only a new history changes that
    /// generation, and it moves it past all generations of earlier histories. Newer rules also keep the lock generations of
    /// deleted nodes, and give work queues a reserve.
    pub(crate) fn follow_root_generation(&mut self) {
        let root = self.node(&Path::root()).filter(|_| self.rules.has_history());
        self.tree.first_generation = root.map_or(1, |root| root.content_generation);
        if self.rules.keeps_lock_generations() {
            self.tree.deleted_lock_generation.get_or_insert(0);
        }
        self.tree.has_queue_reserve = self.rules.has_queue_reserve();
    }

    /// The number of nodes, including the root.
    pub fn node_count(&self) -> usize {
        let following = self.tree.nodes.range(Path::internal("/ls/")..);
        self.tree.nodes.len() - following.take_while(|(path, _)| path.is_internal()).count()
    }

    /// The number of sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.sessions.len()
    }

    /// How many answers are kept for sessions that have not confirmed them. The answer to a transaction counts once
    /// here, and once for each operation towards [`MAX_KEPT_ANSWERS`](crate::MAX_KEPT_ANSWERS).
    pub fn kept_answer_count(&self) -> usize {
        self.sessions.answers.len()
    }

    /// The number of callers' idempotency keys that are kept.
    pub fn key_count(&self) -> usize {
        self.keys.kept.len()
    }

    /// How many keys of session openings are remembered.
    pub fn session_nonce_count(&self) -> usize {
        self.nonces.kept.len()
    }

    /// A session, if it has not ended.
    pub fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.sessions.get(&id)
    }

    /// All sessions, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.sessions.iter().map(|(id, session)| (*id, session))
    }

    /// The sessions that were opened after this one, oldest first.
    pub fn sessions_after(&self, after: SessionId) -> impl Iterator<Item = (SessionId, &Session)> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.sessions.sessions.range(range).map(|(id, session)| (*id, session))
    }

    /// The quota of a directory, which has no limits unless some were set (guarantee N-10).
    pub fn quota(&self, directory: &Path) -> Result<Quota, Refusal> {
        self.tree.directory_node(directory)?;
        Ok(self.tree.quotas.table.get(directory).map_or_else(Quota::default, |(quota, _)| *quota))
    }

    /// How much is below a directory, at any depth. Without a quota, this scans everything below it: call it on a
    /// clone of the state, not on the thread that applies entries.
    pub fn usage(&self, directory: &Path) -> Result<Usage, Refusal> {
        self.tree.directory_node(directory)?;
        Ok(self.tree.usage(directory))
    }

    /// All nodes, in the order of their paths.
    pub fn nodes(&self) -> impl Iterator<Item = (&Path, &Node)> {
        self.tree.nodes.iter().filter(|(path, _)| !path.is_internal()).map(|(path, node)| (path, &**node))
    }

    /// The nodes in a directory, in the order of their names. This checks no permission.
    #[doc(hidden)]
    pub fn children(&self, directory: &Path) -> impl Iterator<Item = (&Path, &Node)> + use<'_> {
        self.tree.children(directory.clone()).map(|(path, node)| (path, &**node))
    }

    /// A node, if it exists.
    pub fn node(&self, path: &Path) -> Option<&Node> {
        self.tree.nodes.get(path).map(|node| &**node)
    }

    /// Reads a file. The contents are shared, and not copied.
    pub fn get_contents(&self, path: &Path) -> Result<FileContents, Refusal> {
        self.tree.contents(path)
    }

    /// The metadata of a node.
    pub fn stat(&self, path: &Path) -> Result<Stat, Refusal> {
        self.tree.find(path).map(|node| node.stat())
    }

    /// The value of a counter, and the revision that last changed it.
    pub fn get_counter(&self, path: &Path) -> Result<(i64, u64), Refusal> {
        self.tree.find(path)?.as_counter(path)
    }

    /// Up to `limit` nodes of a directory in the order of their names, beginning after the name `after` if it is given,
    /// and whether there are more.
    pub fn read_directory(
        &self,
        path: &Path,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<DirectoryEntry>, bool), Refusal> {
        self.tree.directory(path, after, limit)
    }

    /// Creates or replaces an [internal](Path::is_internal) file.
    pub(crate) fn write_internal(&mut self, path: Path, contents: bytes::Bytes) {
        let node = Node::new(Kind::File(contents.into()), 1, 0, NewNode::default());
        self.tree.nodes.insert(path, Arc::new(node));
    }

    /// Computes the fields that are derived from internal files, for a state that was read from a snapshot.
    pub(crate) fn load_internal_files(&mut self) -> Result<(), String> {
        self.load_fence();
        self.derive_embargoes();
        self.load_forgotten_leases()?;
        self.load_etcd_link()?;
        self.load_cell_map()?;
        self.load_mirrors()
    }
}
