//! A source remembers the cells that declare holdings, and gives up the data that it finds to be theirs (guarantee M-3).

use super::command::{Action, MirrorCommand};
use super::contested_locks::Disputes;
use super::holdings::{Declaration, Holder, Holding, Standing, Tenure};
use super::item::append;
use crate::cells::map::{MAX_CELLS, check_name, is_always_own};
use crate::cells::mirrors::Mirror;
use crate::keyspace::Effects;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::names::scope::Scope;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::event::Event;

const RECORDS: &str = "/ls/holders/";
/// More than a cell can have of mirrors, ended mirrors and mounts together.
const MAX_HOLDINGS: usize = 2048;
/// For all their paths and prefixes, which a mere reader can have stored.
const MAX_HOLDING_BYTES: usize = 256 << 10;

/// The command that drops the record of a cell, if there is one. The cell gets a new one if it declares anything again.
pub fn forgetting(state: &State, cell: &str) -> Option<MirrorCommand> {
    state.holders().any(|(known, _)| known == cell).then(|| declared((cell, 0), None, Vec::new(), Vec::new()))
}

fn declared(
    (cell, history): (&str, u64),
    holder: Option<Holder>,
    yielded: Vec<Holding>,
    disputed: Vec<Scope>,
) -> MirrorCommand {
    let (cell, proves_rollback, lock_ttl) = (cell.to_owned(), false, None);
    let action = Action::Declared { cell, history, holder, yielded, disputed, proves_rollback, lock_ttl };
    MirrorCommand::new(0, Scope::Tree(Path::root()), action)
}

fn check_size(Declaration { cell, holdings, .. }: &Declaration) -> Result<(), Refusal> {
    check_name(cell).map_err(Refusal::invalid)?;
    let bytes: usize = holdings.iter().map(|it| it.source.as_bytes().len()).sum();
    if holdings.len() > MAX_HOLDINGS || bytes > MAX_HOLDING_BYTES {
        return Err(Refusal::invalid(format!(
            "a cell can declare at most {MAX_HOLDINGS} holdings, with names of {MAX_HOLDING_BYTES} bytes"
        )));
    }
    Ok(())
}

#[doc(hidden)]
impl State {
    /// The command that a declaration to this cell, which has this name, calls for. Usually there is none.
    ///
    /// # Errors
    /// If the principal may not declare this, or the cell knows too many holders.
    pub fn answer_declaration(
        &self,
        name: &str,
        principal: &Principal,
        declaration: &Declaration,
    ) -> Result<Option<MirrorCommand>, Refusal> {
        let Declaration { cell, history, holdings, .. } = declaration;
        check_size(declaration)?;
        let before = self.holders().find(|(known, _)| known == cell).map(|(_, holder)| holder);
        let is_known = |it: &Holding| before.as_ref().is_some_and(|holder| holder.standing.knows(it));
        let forgotten = holdings.iter().filter(|it| self.has_forgotten(it, before.as_ref()));
        let (forgotten, unproven): (Vec<_>, Vec<_>) =
            forgotten.partition(|it| is_known(it) || self.may_claim(principal, it));
        let Disputes { all: disputes, begun: disputed, is_unproven } =
            self.disputes(principal, holdings, before.as_ref());
        let is_unproven = is_unproven || !unproven.is_empty();
        // A mount that both cells have needs no record.
        let is_kept =
            is_unproven || !forgotten.is_empty() || holdings.iter().any(|it| it.tenure != Tenure::Mounted);
        let holder = is_kept.then(|| Holder {
            source: name.into(),
            principal: principal.clone(),
            standing: Standing::Heard(forgotten.iter().map(|it| it.digest()).collect()),
            is_rival: is_unproven || disputes.iter().any(|(_, scope)| scope.is_some()),
            promoted_copies: self.promoted_copies(cell, holdings),
            shared: self.shared_among(principal, holdings),
            mounted: Vec::new(),
            is_awaited: is_unproven && before.as_ref().is_some_and(|it| it.is_awaited),
            disputes,
        });
        if !self.rules.records_holders() || holder == before {
            return Ok(None);
        }
        self.permit_declaring(principal, holdings, before.as_ref())?;
        // The entry that notes a restart may still be under way, and will let the claim count.
        let holder = holder.map(|holder| Holder { is_awaited: is_unproven, ..holder });
        let yielded = forgotten.into_iter().filter(|it| !is_known(it)).cloned().collect();
        Ok(Some(declared((cell, *history), holder, yielded, disputed)))
    }

    fn permit_declaring(
        &self,
        principal: &Principal,
        holdings: &[Holding],
        before: Option<&Holder>,
    ) -> Result<(), Refusal> {
        let is_trusted = match before {
            Some(before) => before.principal == *principal,
            None if self.holders().count() >= MAX_CELLS => {
                return Err(Refusal::invalid(format!("at most {MAX_CELLS} cells can hold data of one cell")));
            }
            None => holdings.iter().any(|it| self.may_read_around(principal, &it.source)),
        };
        if is_trusted { Ok(()) } else { self.permissions(principal).permit_administration() }
    }

    /// Whether the cell has just been restored or restarted, and still listens to what others know of its past.
    fn may_have_lost_locks(&self) -> bool {
        self.is_fenced() || self.delays_all_locks() || self.is_restart_unsettled()
    }

    /// Whether a holding may take effect. A reader must not be able to make data read-only whenever it likes.
    pub(super) fn may_claim(&self, principal: &Principal, holding: &Holding) -> bool {
        let is_open = self.may_have_lost_locks();
        // News of a mount can arrive after its removal, so it stops only a cell that may have lost its past.
        (holding.tenure != Tenure::Mounted || self.may_have_lost_past())
            && (self.administers(principal) || (is_open && self.may_read_around(principal, &holding.source)))
    }

    /// Whether this cell takes the data for its own, although it has lost a past in which that became another's.
    fn has_forgotten(&self, holding: &Holding, holder: Option<&Holder>) -> bool {
        let is_successor = holding.history != self.history.id;
        // A promotion does not stop a source that has kept its past.
        let is_stranger = holder.is_none_or(|holder| holder.is_rival);
        self.overlooks(holding)
            && match holding.tenure {
                Tenure::Promoted(revision) | Tenure::FailedOver(revision) => {
                    // Both numbers begin at the time of day. This finds a promotion whose news was still under way in a chain.
                    let is_before_restore = revision < self.tree.first_generation;
                    self.is_fenced() || (is_successor && (is_stranger || is_before_restore))
                }
                Tenure::Mirrored | Tenure::Mounted | Tenure::Switched(_) => true,
            }
    }

    /// Whether the cell was restored, or all its replicas have just restarted with data.
    fn may_have_lost_past(&self) -> bool {
        self.tree.first_generation > 1 || self.recent_restart().is_some_and(|restart| restart.revision > 0)
    }

    /// Whether the data is writable in the other cell, and this one has no record of that.
    pub(super) fn overlooks(&self, Holding { source, history, tenure, .. }: &Holding) -> bool {
        let is_own = matches!(source, Scope::Tree(top) if is_always_own(top));
        let is_namesake = *history != self.history.id && self.history.began_empty;
        if is_own || is_namesake || planted::is(Bug::RestoreUnfenced) {
            return false;
        }
        match (*tenure, source) {
            (Tenure::Mounted, Scope::Tree(top)) => self.cell_map.mount_at(top).is_none(),
            (Tenure::Promoted(revision) | Tenure::FailedOver(revision) | Tenure::Switched(revision), _) => {
                !self.mirrors().any(|it| it.target.overlaps(source))
                    && !self.current_ends().any(|it| it.target.overlaps(source) && it.revision >= revision)
            }
            (Tenure::Mirrored | Tenure::Mounted, _) => false,
        }
    }

    fn promoted_copies(&self, cell: &str, holdings: &[Holding]) -> Vec<(u64, u64)> {
        let promoted_at = |mirror: &Mirror| {
            let copies = holdings.iter().filter(|it| it.source.overlaps(&mirror.target));
            let revisions = copies.filter_map(|it| match it.tenure {
                Tenure::Promoted(revision) | Tenure::FailedOver(revision) => Some(revision),
                Tenure::Mirrored | Tenure::Mounted | Tenure::Switched(_) => None,
            });
            Some((mirror.id, revisions.max()?))
        };
        self.mirrors().filter(|mirror| mirror.cell != cell).filter_map(promoted_at).collect()
    }

    /// The cells that have taken over data which is still writable here.
    pub fn rivals(&self) -> Vec<String> {
        self.holders().filter(|(_, holder)| holder.is_rival).map(|(cell, _)| cell).collect()
    }

    /// A restore may have taken the top of a subtree away.
    pub(super) fn may_read_around(&self, principal: &Principal, scope: &Scope) -> bool {
        let Scope::Tree(top) = scope else { return self.may_read_scope(principal, scope) };
        let nearest =
            std::iter::successors(Some(top.clone()), Path::parent).find(|at| self.node(at).is_some());
        nearest.is_some_and(|at| self.may_read_scope(principal, &Scope::Tree(at)))
    }

    pub(super) fn record_holder(&mut self, cell: &str, holder: Option<&Holder>) {
        let (path, mut encoded) = (Path::internal(&format!("{RECORDS}{cell}")), Vec::new());
        if let Some(holder) = holder {
            append(holder, &mut encoded);
            self.write_internal(path, encoded.into());
        } else {
            self.tree.nodes.remove(&path);
        }
        self.update_embargoes(cell, holder);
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

    /// The cells that keep the fence up, because they have taken over data.
    pub fn holders_in_doubt(&self) -> Vec<String> {
        let is_in_doubt = |(cell, holder): &(String, Holder)| match &holder.standing {
            // Only a restore by an earlier release doubts a cell that it cannot ask.
            Standing::Unheard => self.cell_map.cell(cell).is_none(),
            Standing::Waived => false,
            Standing::Heard(forgotten) => holder.is_rival || !forgotten.is_empty(),
        };
        self.holders().filter(is_in_doubt).map(|(cell, _)| cell).collect()
    }

    /// For a restored cell with this name. One that has been silent since the last restore is gone.
    pub(crate) fn doubt_holders(&mut self, name: &str) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            let stays = holder.source == name && holder.standing != Standing::Waived;
            let kept = stays.then_some(holder.settled(Standing::Unheard));
            self.record_holder(&cell, kept.as_ref());
        }
        self.forget_unlisted_doubts();
    }

    /// A restored cell waits only for the cells that it lists.
    pub(crate) fn forget_unlisted_doubts(&mut self) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            if holder.standing == Standing::Unheard && self.cell_map.cell(&cell).is_none() {
                self.record_holder(&cell, None);
            }
        }
    }

    /// Stops waiting for the holders that have not declared anything. An operator also overrules the rivals, and the wait after a restart.
    pub(crate) fn waive_holders(&mut self, overrules: bool) {
        for (cell, holder) in self.holders().collect::<Vec<_>>() {
            if holder.standing == Standing::Unheard || (overrules && holder.is_rival) {
                self.record_holder(&cell, Some(&holder.settled(Standing::Waived)));
            } else if overrules && holder.is_awaited {
                self.record_holder(
                    &cell,
                    Some(&Holder { shared: Vec::new(), mounted: Vec::new(), ..holder }),
                );
            }
        }
    }

    /// Takes over the holders of a later state, if the rules of this one have any.
    pub(crate) fn keep_later_holders(&mut self, later: &[(String, Holder)]) {
        if self.rules.records_holders() {
            later.iter().for_each(|(cell, holder)| self.record_holder(cell, Some(holder)));
        }
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = (String, Holder)> {
        self.records_in(RECORDS).map(|(path, holder)| (path.as_str()[RECORDS.len()..].to_owned(), holder))
    }
}
