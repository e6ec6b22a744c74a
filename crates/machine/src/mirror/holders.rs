//! Decides what a cell does when another one declares what it holds of its data (guarantees M-3, M-4).
//!
//! A cell is the *source* of the data that others mirror, and these are its *holders*. A holder can take the data over, and then
//! grants its locks (docs/mirrors.md). It does so in one of three ways:
//!
//! - In a *switch*, the source first makes its own data a mirror.
//! - In a *promotion*, the source goes on, and the copy becomes independent.
//! - A *fail-over* is a promotion while the source does not answer. The source must give up its locks if it returns.
//!
//! A restore begins a new *history* of the source, which lacks all that happened after the backup. It could lack a take-over, and
//! would grant the same locks. So each holder *declares* its [holdings](Holding) to the source every second.
//!
//! The replica that receives a declaration calls [`State::answer_declaration`]. That changes nothing. It compares each holding
//! with what the source knows, and returns a command if there is news. The command, once it is in the log, has three effects:
//!
//! - It replaces the source's [record](Holder) of the holder. A restored cell that lists others is *fenced*, which means
//!   read-only, until its leader has asked them. A record that shows a take-over keeps that fence up (`holder_records.rs`).
//! - The source [gives up](State::give_up) the data whose loss it has forgotten.
//! - The source ends its locks in data that has failed over (`contested_locks.rs`).
//!
//! Declarations carry no order. If an old one arrives after a newer one, its record stands until the next declaration.
//!
//! In the examples below, `east` is this cell, and `west` is the holder.

use super::command::{Action, MirrorCommand};
use super::contested_locks::Disputes;
use super::holdings::{Declaration, Holder, Holding, Standing, Tenure};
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

/// More than a cell can have of mirrors, ended mirrors and mounts together.
const MAX_HOLDINGS: usize = 2048;
/// For the paths and prefixes that they have in the source, which a mere reader can have stored.
const MAX_HOLDING_BYTES: usize = 256 << 10;

/// What one holding means for the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// The source has forgotten nothing about it.
    Known,
    /// The source has forgotten that it lost this data, and must give it up now.
    Forgotten,
    /// The source had forgotten that, and has given the data up, or an operator has decided against that.
    Handled,
    /// The holder says that the source has forgotten it, but lacks the right to be believed.
    Unproven,
}

/// The command that drops the record of a cell, if there is one. The cell gets a new one if it declares anything again.
pub fn forgetting(state: &State, cell: &str) -> Option<MirrorCommand> {
    state.holders().any(|(known, _)| known == cell).then(|| declared((cell, 0), None, Vec::new(), Vec::new()))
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

        // Disputes are examined apart, because a fail-over also concerns a source that has forgotten nothing.
        let Disputes { all: disputes, begun: disputed, mut is_unproven } =
            self.disputes(principal, holdings, before.as_ref());
        let mut yielded = Vec::new();
        let mut handled = Vec::new();
        for holding in holdings {
            match self.examine(holding, principal, before.as_ref()) {
                Finding::Known => {}
                Finding::Forgotten => {
                    yielded.push(holding.clone());
                    handled.push(holding.digest());
                }
                Finding::Handled => handled.push(holding.digest()),
                Finding::Unproven => is_unproven = true,
            }
        }

        // A mount that both cells know cannot be taken over, so a cell that has only such mounts needs no record.
        let has_only_mounts = holdings.iter().all(|holding| holding.tenure == Tenure::Mounted);
        let needs_record = !has_only_mounts || !handled.is_empty() || is_unproven;
        let record = needs_record.then(|| Holder {
            source: name.into(),
            principal: principal.clone(),
            standing: Standing::Heard(handled),
            // A rival has data that is still writable here. The status warns of it, and an operator must choose a side.
            is_rival: is_unproven || disputes.iter().any(|(_, refused)| refused.is_some()),
            promoted_copies: self.promoted_copies(cell, holdings),
            shared: self.shared_among(principal, holdings),
            // Only earlier releases have filled this in.
            mounted: Vec::new(),
            // After a restart of all replicas, locks wait until the holder is heard. An unproven claim must not end that wait:
            //
            // 1. East is down, and west fails over. West has only a reader's credentials for east.
            // 2. East starts, and examines west's declaration before it has applied the entry that notes its restart. The claim
            //    is therefore unproven.
            // 3. That entry is applied, and the locks wait for west.
            // 4. This record is applied. If it ended the wait, east would grant west's locks until the next declaration,
            //    which it believes.
            //
            // Without a restart, `hear_holder` clears the flag, so a reader cannot withhold locks.
            is_awaited: is_unproven,
            disputes,
        });
        if !self.rules.records_holders() || !is_news(record.as_ref(), before.as_ref()) {
            return Ok(None);
        }
        self.permit_declaring(principal, holdings, before.as_ref())?;
        Ok(Some(declared((cell, *history), record, yielded, disputed)))
    }

    fn examine(&self, holding: &Holding, principal: &Principal, record: Option<&Holder>) -> Finding {
        if !self.has_forgotten(holding, record) {
            Finding::Known
        } else if record.is_some_and(|record| record.standing.knows(holding)) {
            // Each holding takes effect once. An operator may lift the fence that it has raised, in order to keep the restored
            // data. The same declaration arrives a second later, and must not raise the fence again.
            Finding::Handled
        } else if self.may_claim(principal, holding) {
            Finding::Forgotten
        } else {
            Finding::Unproven
        }
    }

    /// Whether this cell takes the data for its own, because it has lost the part of its past in which the holder took it over.
    pub(super) fn has_forgotten(&self, holding: &Holding, record: Option<&Holder>) -> bool {
        if !self.overlooks(holding) {
            return false;
        }
        let promoted_at = match holding.tenure {
            // A mount and a switch need the source's consent, which it records. Without that record, it has lost its past:
            //
            // 1. East makes a backup, and then switches /jobs to west.
            // 2. East is restored from the backup, in which /jobs is its own. Both cells would grant the locks in /jobs.
            Tenure::Mounted | Tenure::Switched(_) => return true,
            Tenure::Mirrored => return false,
            // A promotion needs no consent. A source that has no record of it may just have gone on beside the copy.
            Tenure::Promoted(revision) | Tenure::FailedOver(revision) => revision,
        };
        if self.is_fenced() {
            // The cell has lost its past, and is read-only already. Clients may have moved to west, so it must not resume unasked.
            return true;
        }
        if holding.history == self.history.id {
            // The cell was not restored since west copied from it. If this is a fail-over, `disputes` ends the locks.
            return false;
        }
        // West has promoted a copy of an earlier history, and this cell, which was restored since, has no fence. It has
        // forgotten the promotion unless it has heard from west that the mirror outlived the restore.
        match record {
            // The backup is older than the mirror, so the restored cell did not know whom to wait for.
            None => true,
            // West has told this before, and was not believed.
            Some(record) if record.is_rival => true,
            // A restore stops west's mirror, which keeps the earlier history. Later this cell goes down, and west fails over.
            // `disputes` looks only at the present history, so both cells would grant the locks.
            Some(_) if matches!(holding.tenure, Tenure::FailedOver(_)) => true,
            // West was heard, or an operator has stopped waiting for it. Its news may still be late: in a chain of mirrors, it
            // passes on the promotion of a third cell only once it has learnt of it. A promotion moves its revision to the time of
            // day, and a restore does that to the generation with which new nodes begin. So the smaller number came first, as far
            // as the two clocks agree. If they do not, a late promotion counts as one that was made beside the running source.
            Some(_) => promoted_at < self.tree.first_generation,
        }
    }

    /// Whether the data is writable in the holder, and this cell has no record of that.
    pub(super) fn overlooks(&self, Holding { source, history, tenure, .. }: &Holding) -> bool {
        // Each cell has its own `/acl` and `/services`, whatever others do with their copies.
        let is_own = matches!(source, Scope::Tree(top) if is_always_own(top));
        // A cell that was founded empty succeeds no other, even if an earlier one had its name.
        let is_of_namesake = *history != self.history.id && self.history.began_empty;
        if is_own || is_of_namesake || planted::is(Bug::RestoreUnfenced) {
            return false;
        }
        match (*tenure, source) {
            (Tenure::Mounted, Scope::Tree(top)) => self.cell_map.mount_at(top).is_none(),
            (Tenure::Promoted(revision) | Tenure::FailedOver(revision) | Tenure::Switched(revision), _) => {
                // All of the data must be read-only. If only /jobs/config is a mirror here, the locks in the rest of /jobs are not safe.
                let is_read_only_here = self.mirrors().any(|mirror| mirror.target.contains(source));
                // A mirror that has ended here since shows that an operator has made the data writable on purpose, in whichever way.
                // For example, east switches /jobs to west, and later takes it back. West may still declare the first switch, but
                // east's record of the second has at least that revision.
                let was_taken_back =
                    self.ended_records().any(|end| end.target.overlaps(source) && end.revision >= revision);
                !is_read_only_here && !was_taken_back
            }
            (Tenure::Mirrored | Tenure::Mounted, _) => false,
        }
    }

    /// Whether this cell believes a holding that would make its data read-only, or end its locks.
    pub(super) fn may_claim(&self, principal: &Principal, holding: &Holding) -> bool {
        // West declares a mount, and the message is delayed. The mount is removed in both cells, and then the message arrives.
        // It looks like a forgotten mount, but a cell that has kept its past cannot have forgotten one.
        if holding.tenure == Tenure::Mounted && !self.may_have_lost_past() {
            return false;
        }
        // A mirror needs only a reader's credentials. If those always counted, any reader could stop the cell. They count while
        // the cell has a reason to doubt its own past.
        self.administers(principal)
            || (self.doubts_its_past() && self.may_read_around(principal, &holding.source))
    }

    /// Whether the cell was ever restored, or all its replicas have just restarted with data, which may have been a rollback.
    fn may_have_lost_past(&self) -> bool {
        // Only a new history raises the first generation.
        self.tree.first_generation > 1 || self.recent_restart().is_some_and(|restart| restart.revision > 0)
    }

    /// Whether the cell has been restored or restarted so recently that it still waits for what others know of its past.
    fn doubts_its_past(&self) -> bool {
        self.is_fenced() || self.delays_all_locks() || self.is_restart_unsettled()
    }

    /// Refuses a principal that may not write the record of this holder.
    fn permit_declaring(
        &self,
        principal: &Principal,
        holdings: &[Holding],
        record: Option<&Holder>,
    ) -> Result<(), Refusal> {
        let is_trusted = match record {
            // Otherwise any reader could declare in west's name that it holds nothing, and so lift the fence.
            Some(record) => record.principal == *principal,
            None if self.holders().count() >= MAX_CELLS => {
                return Err(Refusal::invalid(format!("at most {MAX_CELLS} cells can hold data of one cell")));
            }
            None => holdings.iter().any(|it| self.may_read_around(principal, &it.source)),
        };
        if is_trusted { Ok(()) } else { self.permissions(principal).permit_administration() }
    }

    /// Whether a principal may read a scope. If a restore has taken the top of a subtree away, its nearest ancestor decides.
    pub(super) fn may_read_around(&self, principal: &Principal, scope: &Scope) -> bool {
        let Scope::Tree(top) = scope else { return self.may_read_scope(principal, scope) };
        let nearest =
            std::iter::successors(Some(top.clone()), Path::parent).find(|at| self.node(at).is_some());
        nearest.is_some_and(|at| self.may_read_scope(principal, &Scope::Tree(at)))
    }

    /// For each mirror of this cell whose data the holder has copied and promoted: the mirror's id, and the revision of the
    /// promotion. This cell passes them on to the mirror's own source, which cannot see the holder.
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

    /// Makes forgotten data read-only, when the command is applied. It becomes a paused mirror of its holder if that is possible.
    /// Otherwise the whole cell is fenced.
    pub(super) fn give_up(
        &mut self,
        (cell, history): (&str, u64),
        holdings: Vec<Holding>,
        events: &mut Vec<Event>,
        effects: &mut Effects,
    ) {
        // A fenced cell changes nothing anyway, so its operator can still choose which side to keep.
        let was_fenced = self.is_fenced();
        for holding in holdings {
            let id = holding.digest();
            let Holding { source, target, tenure, .. } = holding;
            // Two declarations were examined before the command of the first was applied. That one has done the work.
            if self.mirrors().any(|it| it.target.contains(&source)) {
                continue;
            }
            let mirror = Mirror::new(id, source.clone(), cell.to_owned(), target, history);
            // A mount belongs in the map, and not among the mirrors. Only an operator adds it again.
            let may_become_mirror = !was_fenced && tenure != Tenure::Mounted;
            if may_become_mirror && self.rejoin(mirror, events, effects).is_ok() {
                continue;
            }
            self.raise_fence();
            // The fence refuses only new locks. Those that the cell has granted since its restore must end too. The locks of
            // etcd end by a dispute, which the next declaration begins.
            if let Scope::Tree(top) = &source {
                self.evict_holders(top, events);
            }
        }
    }
}

/// Whether a record must be written. A declaration that repeats the last one must not cost a log entry every second.
fn is_news(record: Option<&Holder>, before: Option<&Holder>) -> bool {
    match (record, before) {
        (None, None) => false,
        // Only a restart begins a wait, so `is_awaited` is news only if it falls.
        (Some(record), Some(before)) => {
            *before != Holder { is_awaited: record.is_awaited && before.is_awaited, ..record.clone() }
        }
        _ => true,
    }
}

fn declared(
    (cell, history): (&str, u64),
    holder: Option<Holder>,
    yielded: Vec<Holding>,
    disputed: Vec<Scope>,
) -> MirrorCommand {
    let cell = cell.to_owned();
    let action =
        Action::Declared { cell, history, holder, yielded, disputed, proves_rollback: false, lock_ttl: None };
    // The action concerns no mirror, so the id and the target mean nothing.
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
