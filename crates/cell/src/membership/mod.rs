//! Who the members are: how they are changed, and how a replica joins.
//!
//! `route` takes a `Change` to the leader, where `reconfigure` makes it. A replica with an empty folder finds
//! out with `identify` to which cell it belongs. `join` then asks the leader to let it in, and `participation`
//! keeps it from following and voting too early. `reconcile` runs all the time, and has the leader finish what
//! an earlier one began.

mod change;
mod versions;
mod reconfigure;
mod route;
mod identify;
mod participation;
mod join;
mod copied_folder;
mod reconcile;
mod spares;

pub use change::{Change, ChangeError, MAX_MEMBERS, MAX_VOTERS};
pub(crate) use identify::identify;
pub(crate) use join::{enter_cell, waits_to_enter};
pub(crate) use participation::Participation;
pub(crate) use reconcile::reconcile;
pub(crate) use reconfigure::{Reconfiguration, Standing, raise_version_when_possible, refusal};
pub(crate) use route::change_members;
pub(crate) use spares::{REPLACE_AFTER, begin_readmission, end_readmission, use_spares};
pub(crate) use versions::Versions;
