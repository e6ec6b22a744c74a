//! What the other crates of Bramah need from this one.
//!
//! **Unstable.** This is not part of the public API. Anything here can change or disappear in any release, unless the
//! crate root also exports it.

pub use crate::batch::{
    LogEntry, append_to_run, check_requests, decode_outcomes, decode_requests, decode_touching,
    encode_outcomes, encode_tagged, max_batch_bytes, revokes,
};
pub use crate::cell_map::{CellMap, Extent, KnownCell, MAP_PATH, Mount, MountState};
pub use crate::command::{
    RecordLapses, RevokeSession, SetSpare, is_revoked, lapse_of, lapses, spares, standbys,
};
pub use crate::commitments::Commitments;
pub use crate::conditions::{Conditions, SessionStep};
pub use crate::disguise::{TOKEN_REVOKED, WRONG_CELL, writes_map};
pub use crate::failure::Failure;
pub use crate::ownership::FENCED;
pub use crate::quota::{capacity_of_disk, capacity_of_memory, is_capacity_of_disk};
pub use crate::relocation::Movable;
pub use crate::remedies::are_remedies;
pub use crate::reply::{MirrorEnd, Renewal};
pub use crate::secrets::batch_without_secrets;
pub use crate::session::Lapse;
pub use crate::state::{LiftFence, Standby};
pub use crate::tagged::Tagged;
pub use crate::timeline::{BeginTimeline, Timelines};
pub use crate::version::LAPSE_VERSION;
pub use crate::{caching, mirror, planted};

/// A live move from etcd.
pub mod moving {
    pub use crate::keyspace::changes::{Change, MAX_CHANGES, UNKNOWN_TTL, condensed};
    pub use crate::keyspace::link::{Link, Phase};
    pub use crate::state::{Move, MoveStep};
}
