//! Mirrors: read-only copies of a subtree or a prefix of keys in another cell (docs/mirrors.md).
//!
//! At the source, a [`Cursor`] yields the [`Difference`] between two states. At the target, a [`MirrorCommand`] applies
//! it in one step. A mirror that has no cursor at its source yet sends [checksums](crate::State::mirror_checksums).
//!
//! Nothing here talks to another cell; `server-mirrors` carries the differences.

mod item;
mod checksums;
mod source;
mod internal_files;
mod ended;
mod holdings;
mod pieces;
mod nodes;
mod command;
mod step;
mod administration;
mod holder_records;
pub(crate) mod contested_locks;
pub(crate) mod holders;
#[cfg(test)]
mod tests;

pub use crate::cells::mirrors::{Mirror, Pause, SourcePast, Upstream};
pub use crate::cells::timeline::Progress;
pub use crate::command::NoteProgress;
pub use crate::names::scope::Scope;
pub use checksums::MAX_BUCKETS;
pub(crate) use command::MalformedMirror;
pub use command::{Action, MirrorCommand, Position};
pub use ended::{End, EndedMirror};
pub use holdings::{Declaration, Holder, Holding, Tenure};
pub(crate) use item::malformed;
pub use item::{Difference, Item, Purpose};
pub(crate) use pieces::MAX_PIECE_BYTES;
pub use source::{Cursor, SourceError, Summary};

use self::contested_locks::may_know;
use crate::names::principal::Principal;
use crate::state::State;

/// Maximum number of mirrors in a cell, and of those that one mirror depends on.
pub const MAX_MIRRORS: usize = 64;
/// Maximum length of the path or the prefix of a mirror and its source, in bytes.
pub const MAX_SCOPE_BYTES: usize = 1024;
/// Maximum number of nodes or keys that one step changes before cell version 6.
pub const MAX_STEP_ITEMS: usize = 1_000_000;
/// Maximum size of the encoded items of one step before cell version 6.
pub const MAX_STEP_BYTES: usize = 512 << 20;

/// Why a command is refused that was made for an earlier position of its mirror.
pub const OVERTAKEN: &str = "the mirror was changed in the meantime; try again";

#[doc(hidden)]
impl State {
    /// The mirrors of this cell.
    pub fn mirrors(&self) -> impl Iterator<Item = &Mirror> {
        self.mirrors.iter()
    }

    /// The mirror with this id.
    pub fn mirror(&self, id: u64) -> Option<&Mirror> {
        self.mirrors.0.get(&id).map(|mirror| &**mirror)
    }

    /// The mirrors that a principal may know of.
    pub fn mirrors_for<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = &'a Mirror> {
        self.mirrors().filter(|mirror| may_know(self, principal, &mirror.target))
    }

    /// The mirror that contains a scope, if the principal may know of it.
    pub fn mirror_around(&self, principal: &Principal, scope: &Scope) -> Option<&Mirror> {
        self.mirrors().find(|mirror| mirror.target.contains(scope) && may_know(self, principal, scope))
    }

    /// The mirrors that hold a scope or a part of it. Data that was handed over is still this cell's own, until the other cell
    /// has all of it.
    pub fn mirrors_behind<'a>(&'a self, scope: &'a Scope) -> impl Iterator<Item = &'a Mirror> {
        self.mirrors().filter(|it| it.target.overlaps(scope) && !it.is_handed_over())
    }

    /// Whether a principal may change the members.
    pub fn administers(&self, principal: &Principal) -> bool {
        self.permissions(principal).permit_administration().is_ok()
    }
}
