//! Names that programs may still use. Each passes its call on to the present one.

use crate::cells::map::Extent;
use crate::names::path::Path;
use crate::names::principal::{AclNames, Principal, Right};
use crate::permissions::ownership::{check_mounted, check_owned};
use crate::restore::commitments::Commitments;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::state::counts::{CHANGES_PER_MS, COUNT_GAP};

/// Ten years. A state that seems older comes from a machine with a wrong clock.
const MAX_LOST_MS: u64 = 10 * 365 * 24 * 3_600_000;

/// Decides who has which right on many nodes of one state.
#[deprecated(note = "use `State::permissions` and `State::may`, which are as fast")]
#[derive(Debug)]
pub struct Verdicts<'a> {
    state: &'a State,
}

#[allow(deprecated, reason = "existing programs use it")]
impl<'a> Verdicts<'a> {
    /// Decides by this state.
    pub fn of(state: &'a State) -> Verdicts<'a> {
        Verdicts { state }
    }

    /// Whether these ACL names give a principal a right. [`State::may`] replaces this.
    pub fn may(&mut self, principal: &Principal, acl: &AclNames, right: Right) -> bool {
        self.state.may(principal, acl, right)
    }

    /// Refuses a principal that may not read a node. [`Permissions::read`](crate::Permissions::read) replaces this.
    pub fn permit_reading(&mut self, principal: &Principal, path: &Path) -> Result<(), Refusal> {
        self.state.permissions(principal).read(path).map(drop)
    }
}

impl State {
    /// Refuses a principal that may not read or watch a node (guarantee A-2).
    #[deprecated(note = "use `State::permissions`, which also returns what may be read")]
    pub fn permit_reading(&self, principal: &Principal, path: &Path) -> Result<(), Refusal> {
        self.permissions(principal).read(path).map(drop)
    }

    /// Refuses a principal that may not learn whether a sequencer is valid (guarantee L-4).
    #[deprecated(note = "use `State::permissions`")]
    pub fn permit_fencing(&self, principal: &Principal, path: &Path) -> Result<(), Refusal> {
        self.permissions(principal).permit_fencing(path)
    }

    /// The released form of [`check_mounted`].
    #[doc(hidden)]
    pub fn check_mounted(&self, path: &Path) -> Result<(), Refusal> {
        Ok(check_mounted(self, path)?)
    }

    /// The released form of [`check_owned`].
    #[doc(hidden)]
    pub fn check_owned(&self, path: &Path, extent: Extent) -> Result<(), Refusal> {
        Ok(check_owned(self, path, extent)?)
    }

    /// Does what [`State::begin_history`] does, without a clock.
    ///
    /// # Errors
    /// As [`State::begin_history`].
    #[deprecated(note = "use `begin_history`")]
    pub fn begin_new_cell(&mut self) -> Result<(), Refusal> {
        self.continue_at(self.highest_count() + COUNT_GAP, self.digest().max(1))
    }

    /// Begins a history for a state after which the old cell may have continued for this long, in milliseconds.
    ///
    /// # Errors
    /// As [`State::begin_history`].
    #[deprecated(note = "use `begin_history`")]
    pub fn begin_new_cell_after(&mut self, lost_ms: u64) -> Result<(), Refusal> {
        let gap = COUNT_GAP + lost_ms.min(MAX_LOST_MS) * CHANGES_PER_MS;
        self.continue_at(self.highest_count() + gap, self.digest().max(1))
    }

    /// Does nothing.
    #[doc(hidden)]
    #[deprecated(note = "a past lease delays no lock")]
    pub fn keep_leases_of(&mut self, _: &Commitments) {}
}
