//! Who the members are: how they are changed, and how a replica joins.
//!
//! `route` takes a `Change` to the leader, where `reconfigure` makes it. A replica with an empty folder finds
//! out with `identify` to which cell it belongs. `join` then asks the leader to let it in, and `participation`
//! keeps it from following and voting too early. `reconcile` runs all the time, and has the leader finish what
//! an earlier one began.
//!
//! # How a replica joins
//!
//! 1. The replica starts with `--join`, and repeatedly asks all members to admit it.
//! 2. On `bramah member add`, the leader adds it as a *learner*, which gets the log and has no vote. The
//!    membership entry is replicated like any write.
//! 3. The leader now accepts the request. It removes the learner and adds it again, so that openraft forgets
//!    how much of the log an earlier replica with the same number had (`reconfigure/readmission.rs`). The
//!    replica then gets the log, or first a snapshot. It takes full part once it has stored that entry.
//! 4. `bramah member promote` waits until the replica is at most 1,000 entries behind. The leader then
//!    records the id of its folder (`folders`), and changes the voters.

mod change;
mod versions;
mod reconfigure;
mod route;
mod identify;
mod participation;
mod folders;
mod join;
mod copied_folder;
mod reconcile;
mod spares;

pub use change::{Change, ChangeError, MAX_MEMBERS, MAX_VOTERS};
pub(crate) use folders::end_if_superseded;
pub(crate) use identify::identify;
pub(crate) use join::{enter_cell, waits_to_enter};
pub use participation::Part;
pub(crate) use participation::Participation;
pub(crate) use reconcile::reconcile;
pub(crate) use reconfigure::{Reconfiguration, Standing, raise_version_when_possible, refusal};
pub(crate) use route::change_members;
pub(crate) use spares::{REPLACE_AFTER, begin_readmission, suspension, use_spares};
pub(crate) use versions::Versions;
