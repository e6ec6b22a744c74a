//! What one cell holds of another (guarantee M-3).
//!
//! A source need not list the cells that mirror it, and a restore or a rollback can make it forget those that it lists. So each cell
//! *declares* to its sources what it has of them.

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::ended::{End, EndedMirror};
use super::item::append;
use crate::cells::map::MountState;
use crate::cells::mirrors::Mirror;
use crate::cells::timeline::Progress;
use crate::names::principal::Principal;
use crate::names::scope::Scope;
use crate::state::State;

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
    /// By a promotion while the source did not answer, with the same.
    FailedOver(u64),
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
    /// Not used any more.
    pub seen: Option<Progress>,
}

/// The record of a cell that holds data of this one. The order of the fields is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The name that this cell had then.
    pub(super) source: String,
    /// Only this principal and administrators may declare in the holder's name.
    pub(super) principal: Principal,
    pub(super) standing: Standing,
    /// It has taken over data that is still writable here, and an operator must choose a side.
    pub(super) is_rival: bool,
    /// The highest revision at which it has promoted a copy of each of this cell's mirrors, by their ids.
    pub(super) promoted_copies: Vec<(u64, u64)>,
    /// The data that a switch may move between the two cells.
    pub(crate) shared: Vec<Scope>,
    /// The mounts that both cells have. Only cell version 6 waits for them.
    pub(crate) mounted: Vec<Scope>,
    /// It has not shown since all replicas restarted that it has taken over nothing.
    pub(crate) is_awaited: bool,
    /// The digests of its fail-overs, each with the data whose locks this cell refuses until the matter is settled.
    pub(super) disputes: Vec<(u64, Option<Scope>)>,
}

/// What is known of a holder. The order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Standing {
    /// It has declared nothing since this cell was restored.
    Unheard,
    /// The fence was lifted without it, so its next declaration is only recorded.
    Waived,
    /// The digests of its holdings that this cell has forgotten. Each takes effect once, so that an operator can overrule it.
    Heard(Vec<u64>),
}

impl Holder {
    /// The record of a holder that keeps this cell from no locks.
    pub(super) fn settled(self, standing: Standing) -> Holder {
        let disputes = self.disputes.iter().map(|(digest, _)| (*digest, None)).collect();
        Holder { standing, is_rival: false, shared: Vec::new(), mounted: Vec::new(), disputes, ..self }
    }
}

impl Standing {
    /// Whether a holding that this cell has forgotten has had its effect.
    pub(super) fn knows(&self, holding: &Holding) -> bool {
        match self {
            Standing::Unheard => false,
            Standing::Waived => true,
            Standing::Heard(known) => known.contains(&holding.digest()),
        }
    }
}

impl Holding {
    pub(super) fn digest(&self) -> u64 {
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
        let ended = self.ends_to_tell().filter(|it| it.cell == cell).map(|it| {
            let EndedMirror { source, history, target, revision, end, .. } = it;
            let tenure = match end {
                End::Promotion => Tenure::Promoted(revision),
                End::Switch => Tenure::Switched(revision),
                End::FailOver => Tenure::FailedOver(revision),
                End::Removal => return None,
            };
            Some(Holding { source, history, target, tenure })
        });
        // The same holds for a removed mount.
        let shared =
            self.cell_map.mounts.iter().filter(|it| it.state != MountState::Closed && it.includes(cell));
        let mounts = shared.map(|it| {
            let scope = Scope::Tree(it.path.clone());
            let holding = Holding { source: scope.clone(), history, target: scope, tenure: Tenure::Mounted };
            (it.state == MountState::Active).then_some(holding)
        });
        let all: Vec<_> = mirrors.chain(ended).chain(mounts).collect();
        (!all.is_empty()).then(|| all.into_iter().flatten().collect())
    }

    /// The ends of this cell's mirrors, and the promotions of their copies in third cells, which their sources cannot see.
    pub(super) fn ends_to_tell(&self) -> impl Iterator<Item = EndedMirror> {
        let of_copies =
            self.holders().flat_map(|(_, holder)| holder.promoted_copies).filter_map(|(id, revision)| {
                let Mirror { target, cell, source, history, .. } = self.mirror(id)?.clone();
                Some(EndedMirror { target, cell, source, revision, end: End::Promotion, history })
            });
        self.current_ends().chain(of_copies)
    }
}
