//! The commands for mirrors. The order of all fields and variants is part of the durable format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::item::{Difference, append};
use super::source::Summary;
use crate::mirror_table::{Mirror, Scope};
use crate::{MAX_CONTENTS_BYTES, Path};

pub(super) const PIECE_BYTES: usize = MAX_CONTENTS_BYTES;
/// Larger steps are applied on another thread, and invalidate all that is cached of the mirror.
const SMALL_STEP_BYTES: usize = 32 << 10;

/// A command for one mirror. It needs [`HISTORY_VERSION`](crate::HISTORY_VERSION).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorCommand {
    pub(super) id: u64,
    pub(super) target: Scope,
    pub(super) action: Action,
}

/// The history and the revision of the source that a mirror must have for an action to apply.
pub type Position = (u64, Option<u64>);

/// What happens to a mirror. Operators ask for the first four, and the leader sends the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "most fields are those of `Mirror`")]
pub enum Action {
    /// Adds the mirror, without data. It does nothing if the same mirror exists.
    Add { cell: String, source: Scope, summary: Summary, now_ms: u64 },
    /// Deletes the mirror with its data.
    Remove,
    /// Makes the data writable, and deletes what depends on sessions and leases of the source.
    Promote,
    /// Lets a stopped mirror follow this history, under a new id.
    Resync { id: u64, history: u64 },
    /// Stores a piece of the next step.
    Stage { at: Position, index: u32, bytes: Bytes },
    /// Applies a difference, whose encoding consists of so many stored pieces and the rest.
    Step { at: Position, revision: u64, current_ms: u64, pieces: u32, rest: Bytes, checksum: u64 },
    /// Records why the mirror does not advance.
    Report { at: Position, trouble: String, stops: bool },
}

impl Mirror {
    /// Where the mirror is now.
    pub fn position(&self) -> Position {
        (self.history, self.revision)
    }

    /// A command for this mirror.
    pub fn command(&self, action: Action) -> MirrorCommand {
        MirrorCommand::new(self.id, self.target.clone(), action)
    }

    /// The commands that take this mirror to a later revision. Only the last one changes what readers see.
    pub fn step(&self, difference: &Difference, revision: u64, current_ms: u64) -> Vec<MirrorCommand> {
        let (at, mut rest, mut commands) = (self.position(), difference.encode(), Vec::new());
        let checksum = XxHash3_64::oneshot(&rest);
        while rest.len() > PIECE_BYTES {
            let (index, bytes) = (commands.len() as u32, rest.split_to(PIECE_BYTES));
            commands.push(self.command(Action::Stage { at, index, bytes }));
        }
        let pieces = commands.len() as u32;
        commands.push(self.command(Action::Step { at, revision, current_ms, pieces, rest, checksum }));
        commands
    }
}

impl MirrorCommand {
    /// A command for the mirror with this id and target.
    pub fn new(id: u64, target: Scope, action: Action) -> MirrorCommand {
        MirrorCommand { id, target, action }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut encoded = Vec::new();
        append(self, &mut encoded);
        encoded.into()
    }

    pub(crate) fn decode(encoded: &[u8]) -> Option<MirrorCommand> {
        postcard::from_bytes(encoded).ok()
    }

    /// The target of the mirror, if an operator asks for the action.
    pub(crate) fn managed(&self) -> Option<&Scope> {
        match self.action {
            Action::Add { .. } | Action::Remove | Action::Promote | Action::Resync { .. } => {
                Some(&self.target)
            }
            Action::Stage { .. } | Action::Step { .. } | Action::Report { .. } => None,
        }
    }

    pub(crate) fn may_take_long(&self) -> bool {
        match &self.action {
            Action::Add { .. } | Action::Remove | Action::Promote => true,
            Action::Step { pieces, rest, .. } => *pieces > 0 || rest.len() > SMALL_STEP_BYTES,
            Action::Resync { .. } | Action::Stage { .. } | Action::Report { .. } => false,
        }
    }

    /// The subtrees that the command may change.
    pub(crate) fn touched(&self) -> Vec<Path> {
        match (&self.target, &self.action) {
            (Scope::Tree(top), _) if self.may_take_long() => vec![top.clone()],
            (Scope::Tree(top), Action::Step { rest, .. }) => {
                let items = Difference::decode(rest).unwrap_or_default().items;
                items.iter().filter_map(|item| item.path_in(top).ok()).collect()
            }
            _ => Vec::new(),
        }
    }
}
