//! The commands for mirrors. The order of all fields and variants is part of the durable format.

use std::hash::Hasher;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::ended::End;
use super::holdings::{Holder, Holding};
use super::item::{Difference, append, malformed};
use super::pieces::{self, PIECE_BYTES};
use super::source::Summary;
use crate::cells::mirrors::{Mirror, Pause, SourcePast};
use crate::command::definition::{Context, Definition, Facts, Nodes, Sender, Touches, Use};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::outcome::Refusal;
use crate::results::response::Response;
use crate::rules::{HISTORY_VERSION, LAPSE_VERSION};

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

/// What happens to a mirror. The leader sends steps and reports, and operators ask for the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "most fields are those of `Mirror`")]
pub enum Action {
    /// Adds the mirror, without data. It does nothing if the same mirror exists.
    Add { cell: String, source: Scope, summary: Summary, now_ms: u64 },
    /// Deletes the mirror with its data.
    Remove,
    /// The promotion of cell version 5. It moves no counts, and deletes leased keys at once.
    Promote,
    /// Lets a stopped mirror follow this history, under a new id.
    Resync { id: u64, history: u64 },
    /// Stores a piece of the next step.
    Stage { at: Position, index: u32, bytes: Bytes },
    /// Applies a difference, whose encoding consists of so many stored pieces and the rest.
    Step { at: Position, revision: u64, current_ms: u64, pieces: u32, rest: Bytes, checksum: u64 },
    /// Records why the mirror does not advance.
    Report { at: Position, trouble: String, stops: bool },
    /// Makes the data writable, as a new history. This and the following actions need cell version 6.
    TakeOver { now_ms: u64, lock_delay_ms: Option<u64>, end: End },
    /// Makes data of this cell the paused mirror of the cell that is about to take it over, or that did so before a restore.
    HandOver { cell: String, source: Scope, summary: Summary, now_ms: u64, pause: Pause },
    /// Stops the steps until the mirror is resumed.
    Pause,
    /// Continues a paused mirror.
    Resume,
    /// Records the past of the source that the next steps come from.
    Past { at: Position, past: SourcePast },
    /// Records that the other cell has all the data that was handed over, which gives the mirror the revision 0.
    Confirm,
    /// Replaces the record of a cell that has declared its holdings, and gives up some of them, or their locks. It concerns no existing mirror.
    Declared {
        cell: String,
        history: u64,
        holder: Option<Holder>,
        yielded: Vec<Holding>,
        disputed: Vec<Scope>,
        /// This and the next field count only under cell version 6.
        proves_rollback: bool,
        lock_ttl: Option<i64>,
    },
    /// Shortens the embargoes on keys to the usual delay. It concerns no mirror either.
    ForgetLeases,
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
        self.clone().into_step(difference.clone(), revision, current_ms).collect()
    }

    /// The same, but each piece is encoded only when it is needed, and its items are freed.
    pub fn into_step(
        self,
        difference: Difference,
        revision: u64,
        current_ms: u64,
    ) -> impl Iterator<Item = MirrorCommand> {
        let at = self.position();
        let mut hasher = XxHash3_64::new();
        let mut pieces = 0;
        let mut items = difference.items.into_iter();
        let mut encoded = Vec::new();
        append(&difference.upstream, &mut encoded);
        let mut waiting = Some(encoded);
        std::iter::from_fn(move || {
            let mut encoded = waiting.take()?;
            while encoded.len() <= PIECE_BYTES
                && let Some(item) = items.next()
            {
                item.encode(&mut encoded);
            }
            waiting = (encoded.len() > PIECE_BYTES).then(|| encoded.split_off(PIECE_BYTES));
            hasher.write(&encoded);
            let index = pieces;
            let bytes = Bytes::from(encoded);
            pieces += 1;
            Some(self.command(match waiting {
                Some(_) => Action::Stage { at, index, bytes },
                None => Action::Step {
                    at,
                    revision,
                    current_ms,
                    pieces: index,
                    rest: bytes,
                    checksum: hasher.finish(),
                },
            }))
        })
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
    fn managed(&self) -> Option<&Scope> {
        match self.action {
            Action::Add { .. }
            | Action::Remove
            | Action::Promote
            | Action::Resync { .. }
            | Action::TakeOver { .. }
            | Action::HandOver { .. }
            | Action::Pause
            | Action::Confirm
            | Action::ForgetLeases
            | Action::Resume => Some(&self.target),
            Action::Stage { .. }
            | Action::Step { .. }
            | Action::Report { .. }
            | Action::Past { .. }
            | Action::Declared { .. } => None,
        }
    }

    /// The cell version that has the action.
    pub fn since_version(&self) -> u32 {
        match self.action {
            Action::TakeOver { .. }
            | Action::HandOver { .. }
            | Action::Pause
            | Action::Resume
            | Action::Confirm
            | Action::Past { .. }
            | Action::ForgetLeases
            | Action::Declared { .. } => LAPSE_VERSION,
            Action::Add { .. }
            | Action::Remove
            | Action::Promote
            | Action::Resync { .. }
            | Action::Stage { .. }
            | Action::Step { .. }
            | Action::Report { .. } => HISTORY_VERSION,
        }
    }

    /// The data that the command gives up to another cell.
    pub fn yielded(&self) -> &[Holding] {
        if let Action::Declared { yielded, .. } = &self.action { yielded } else { &[] }
    }

    fn may_take_long(&self) -> bool {
        match &self.action {
            Action::Add { .. }
            | Action::Remove
            | Action::Promote
            | Action::TakeOver { .. }
            | Action::HandOver { .. } => true,
            Action::Step { pieces, rest, .. } => *pieces > 0 || rest.len() > SMALL_STEP_BYTES,
            Action::Declared { yielded, disputed, .. } => !yielded.is_empty() || !disputed.is_empty(),
            Action::Resume => matches!(self.target, Scope::Keys(_)),
            Action::Resync { .. }
            | Action::Stage { .. }
            | Action::Report { .. }
            | Action::Pause
            | Action::Confirm
            | Action::ForgetLeases
            | Action::Past { .. } => false,
        }
    }

    /// The subtrees that the command may change.
    fn touched(&self) -> Vec<Path> {
        match (&self.target, &self.action) {
            // The generation of the root changes too.
            (Scope::Tree(_), Action::TakeOver { .. }) => vec![Path::root()],
            (Scope::Tree(top), _) if self.may_take_long() => vec![top.clone()],
            (Scope::Tree(top), Action::Step { rest, .. }) => {
                let items = pieces::decode(std::slice::from_ref(rest)).unwrap_or_default().items;
                items.iter().filter_map(|item| item.path_in(top).ok()).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Definition for MirrorCommand {
    fn facts(&self) -> Facts<'_> {
        // The leader sends the other actions. No client can, because their path is internal.
        Facts {
            since: self.since_version(),
            sender: self.managed().map_or(Sender::Anybody, Sender::MirrorManager),
            touches: Touches::Mirror(self),
            takes_long: self.may_take_long(),
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, caller, events, effects, .. }: Context<'_>) -> Response {
        state.apply_to_mirror(self, &caller.principal, events, effects)
    }
}

impl Nodes for MirrorCommand {
    fn nodes(&self) -> Vec<(Path, Use)> {
        self.touched().into_iter().map(|top| (top, Use::Delete)).collect()
    }
}

/// A command for a mirror that cannot be decoded. Its entry is valid, so it must be refused like any other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MalformedMirror;

impl Definition for MalformedMirror {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, _: Context<'_>) -> Result<(), Refusal> {
        Err(malformed())
    }
}
