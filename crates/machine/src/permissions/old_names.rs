//! Names that programs may still use. They say the same as [`Permissions`](super::Permissions).

use crate::names::path::Path;
use crate::names::principal::{AclNames, Principal, Right};
use crate::results::outcome::Refusal;
use crate::state::State;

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

    /// The same as [`State::may`].
    pub fn may(&mut self, principal: &Principal, acl: &AclNames, right: Right) -> bool {
        self.state.may(principal, acl, right)
    }

    /// The same as [`Permissions::read`](crate::Permissions::read).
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
}
