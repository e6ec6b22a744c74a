//! What other cells hold of this one (guarantee M-3).
//!
//! A source need not list the cells that mirror it, and a restore or a rollback can make it forget those that it lists. So each cell
//! *declares* to its sources what it has of them. A source remembers who did, and gives up the data that it finds to be another's.

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::command::{Action, MirrorCommand};
use super::ended::{End, EndedMirror};
use super::item::append;
use crate::cell_map::{MAX_CELLS, MountState, check_name, is_always_own};
use crate::keyspace::Effects;
use crate::mirror_table::{Mirror, Scope};
use crate::planted::{self, Bug};
use crate::version::LAPSE_VERSION;
use crate::{Event, Path, Principal, Refusal, State};

const RECORDS: &str = "/ls/holders/";

/// Data of one cell that another cell has. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Holding {
    /// The data in the cell from which it came.
    pub source: Scope,
    /// The id of the history that it came from.
    pub history: u64,
    /// The data in the cell that holds it.
    pub target: Scope,
    /// How that cell holds it.
    pub tenure: Tenure,
}

/// How a cell holds data of another. The order is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Tenure {
    /// As a mirror, which may be promoted at any time.
    Mirrored,
    /// As an active mount.
    Mounted,
    /// By a promotion, with the [revision](EndedMirror::revision) of its record.
    Promoted(u64),
    /// By a switch, with the same.
    Switched(u64),
}

/// All that one cell holds of another.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct Declaration {
    /// The name of the cell that declares it.
    pub cell: String,
    /// The id of that cell's history.
    pub history: u64,
    /// What it holds.
    pub holdings: Vec<Holding>,
}

/// The record of a cell that holds data of this one. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The name that this cell had then.
    source: String,
    /// Only this principal and administrators may declare in the holder's name.
    principal: Principal,
    standing: Standing,
}

/// What is known of a holder. The order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Standing {
    /// It has declared nothing since this cell was restored.
    Unheard,
    /// The fence was lifted without it, so its next declaration is only recorded.
    Waived,
    /// The digests of its holdings that this cell has forgotten. Each takes effect once, so that an operator can overrule it.
    Heard(Vec<u64>),
}

impl Holding {
    fn digest(&self) -> u64 {
        let mut encoded = Vec::new();
        append(self, &mut encoded);
        XxHash3_64::oneshot(&encoded)
    }
}

#[doc(hidden)]
impl State {
    /// What this cell has to declare to a cell in its list. `None` if they have nothing to do with each other.
    pub fn holdings_of(&self, cell: &str) -> Option<Vec<Holding>> {
        let history = self.cell_map.cell(cell)?.history;
        let mirrors = self.mirrors().filter(|it| it.cell == cell).map(|it| {
            let Mirror { source, history, target, .. } = it.clone();
            Some(Holding { source, history, target, tenure: Tenure::Mirrored })
        });
        // A removed mirror holds nothing, which its source must still learn.
        let ended = self.current_ends().filter(|it| it.cell == cell).map(|it| {
            let EndedMirror { source, history, target, revision, end, .. } = it;
            let tenure = match end {
                End::Promotion => Tenure::Promoted(revision),
                End::Switch => Tenure::Switched(revision),
                End::Removal => return None,
            };
            Some(Holding { source, history, target, tenure })
        });
        let active = self.cell_map.mounts.iter().filter(|it| it.state == MountState::Active);
        let mounts = active.filter(|it| it.includes(cell)).map(|it| {
            let scope = Scope::Tree(it.path.clone());
            Some(Holding { source: scope.clone(), history, target: scope, tenure: Tenure::Mounted })
        });
        let all: Vec<_> = mirrors.chain(ended).chain(mounts).collect();
        (!all.is_empty()).then(|| all.into_iter().flatten().collect())
    }

    /// The command that a declaration to this cell, which has this name, calls for. Usually there is none.
    ///
    /// # Errors
    /// If the principal may not declare this, or the cell knows too many holders.
    pub fn answer_declaration(
        &self,
        name: &str,
        principal: &Principal,
        Declaration { cell, history, holdings }: &Declaration,
    ) -> Result<Option<MirrorCommand>, Refusal> {
        check_name(cell).map_err(Refusal::invalid)?;
        let before = self.holders().find(|(known, _)| known == cell).map(|(_, holder)| holder);
        let standing = before.as_ref().map(|holder| &holder.standing);
        let is_known = |it: &Holding| match standing {
            Some(Standing::Heard(known)) => known.contains(&it.digest()),
            Some(Standing::Waived) => true,
            Some(Standing::Unheard) | None => false,
        };
        let forgotten: Vec<_> =
            holdings.iter().filter(|it| self.has_forgotten(it, before.is_some())).collect();
        let digests = forgotten.iter().map(|it| it.digest()).collect::<Vec<u64>>();
        let yielded: Vec<Holding> = forgotten.into_iter().filter(|it| !is_known(it)).cloned().collect();
        let is_kept = !digests.is_empty() || holdings.iter().any(|it| it.tenure != Tenure::Mounted);
        let standing = Standing::Heard(digests);
        let holder = is_kept.then(|| Holder { source: name.into(), principal: principal.clone(), standing });
        if self.version < LAPSE_VERSION || holder == before {
            return Ok(None);
        }
        if before.is_none() && self.holders().count() >= MAX_CELLS {
            return Err(Refusal::invalid(format!("at most {MAX_CELLS} cells can hold data of one cell")));
        }
        let is_trusted = match &before {
            Some(before) => before.principal == *principal,
            None => holdings.iter().any(|it| self.may_read_around(principal, &it.source)),
        };
        // A reader must not be able to make data read-only whenever it likes.
        let may_claim = |it: &Holding| {
            self.may_read_around(principal, &it.source)
                && (self.is_fenced() || self.delays_all_locks() || self.recent_restart().is_some())
        };
        if !(is_trusted && yielded.iter().all(may_claim)) {
            self.permissions(principal).permit_administration()?;
        }
        let action = Action::Declared { cell: cell.clone(), history: *history, holder, yielded };
        Ok(Some(MirrorCommand::new(0, Scope::Tree(Path::root()), action)))
    }

    /// Whether this cell takes the data for its own, although it has lost a past in which that became another's.
    fn has_forgotten(&self, Holding { source, history, tenure, .. }: &Holding, is_known: bool) -> bool {
        let is_successor = *history != self.history.id;
        let is_own = matches!(source, Scope::Tree(top) if is_always_own(top));
        if is_own || (is_successor && self.history.began_empty) || planted::is(Bug::RestoreUnfenced) {
            return false;
        }
        let remembers = |revision| {
            self.mirrors().any(|it| it.target.overlaps(source))
                || self.current_ends().any(|it| it.target.overlaps(source) && it.revision >= revision)
        };
        match (*tenure, source) {
            (Tenure::Mounted, Scope::Tree(top)) => self.cell_map.mount_at(top).is_none(),
            (Tenure::Switched(revision), _) => !remembers(revision),
            // A promotion does not stop a source that is running.
            (Tenure::Promoted(revision), _) => {
                (self.is_fenced() || (is_successor && !is_known)) && !remembers(revision)
            }
            (Tenure::Mirrored | Tenure::Mounted, _) => false,
        }
    }

    /// A restore may have taken the top of a subtree away.
    fn may_read_around(&self, principal: &Principal, scope: &Scope) -> bool {
        let Scope::Tree(top) = scope else { return self.may_read_scope(principal, scope) };
        let nearest =
            std::iter::successors(Some(top.clone()), Path::parent).find(|at| self.node(at).is_some());
        nearest.is_some_and(|at| self.may_read_scope(principal, &Scope::Tree(at)))
    }

    pub(super) fn record_holder(&mut self, cell: &str, holder: Option<&Holder>) {
        let (path, mut encoded) = (Path::internal(&format!("{RECORDS}{cell}")), Vec::new());
        let Some(holder) = holder else { return drop(self.tree.nodes.remove(&path)) };
        append(holder, &mut encoded);
        self.write_internal(path, encoded.into());
    }

    /// Makes forgotten data a paused mirror of its holder, or else raises the fence. A cell that is fenced already leaves the
    /// decision to its operator.
    pub(super) fn give_up(
        &mut self,
        (cell, history): (&str, u64),
        holdings: Vec<Holding>,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) {
        let was_fenced = self.is_fenced();
        for holding in holdings {
            let (id, Holding { source, target, tenure, .. }) = (holding.digest(), holding);
            // The answer to an earlier declaration may have come in between.
            if self.mirrors().any(|it| it.target.contains(&source)) {
                continue;
            }
            let mirror = Mirror::new(id, source.clone(), cell.to_owned(), target, history);
            if was_fenced || tenure == Tenure::Mounted || self.rejoin(mirror, events, effects).is_err() {
                self.raise_fence();
                if let Scope::Tree(top) = &source {
                    self.evict_holders(top, events);
                }
            }
        }
    }

    /// The cells that keep the fence up: those that have taken over data, and those that neither have declared anything nor can be asked.
    pub fn holders_in_doubt(&self) -> Vec<String> {
        let is_in_doubt = |(cell, holder): &(String, Holder)| match &holder.standing {
            Standing::Unheard => self.cell_map.cell(cell).is_none(),
            Standing::Waived => false,
            Standing::Heard(forgotten) => !forgotten.is_empty(),
        };
        self.holders().filter(is_in_doubt).map(|(cell, _)| cell).collect()
    }

    /// For a restored cell with this name. Returns whether it has any holders.
    pub(crate) fn doubt_holders(&mut self, name: &str) -> bool {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            let kept = (holder.source == name).then_some(Holder { standing: Standing::Unheard, ..holder });
            self.record_holder(&cell, kept.as_ref());
        }
        self.holders().next().is_some()
    }

    pub(crate) fn waive_holders(&mut self) {
        let unheard = self.holders().filter(|(_, holder)| holder.standing == Standing::Unheard);
        for (cell, holder) in unheard.collect::<Vec<_>>() {
            self.record_holder(&cell, Some(&Holder { standing: Standing::Waived, ..holder }));
        }
    }

    /// Takes over the holders of a later state, if the rules of this one have any.
    pub(crate) fn keep_later_holders(&mut self, later: &[(String, Holder)]) {
        if self.version >= LAPSE_VERSION {
            later.iter().for_each(|(cell, holder)| self.record_holder(cell, Some(holder)));
        }
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = (String, Holder)> {
        self.records_in(RECORDS).map(|(path, holder)| (path.as_str()[RECORDS.len()..].to_owned(), holder))
    }
}
