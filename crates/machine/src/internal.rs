//! What the other crates of Bramah need from this one.
//!
//! **Unstable.** This is not part of the public API. Anything here can change or disappear in any release, unless the
//! crate root also exports it.

pub use crate::apply::{respond, respond_with_news};
pub use crate::batch::{
    LogEntry, append_to_run, check_requests, decode_outcomes, decode_requests, decode_responses,
    decode_touching, encode_outcomes, encode_responses, encode_tagged, max_batch_bytes, only_renews, revokes,
};
pub use crate::capacity::SetCapacity;
pub use crate::cell_map::{CellMap, Extent, KnownCell, MAP_PATH, Mount, MountState};
pub use crate::command::{
    OpenOption, RecordLapses, RevokeSession, SetSpare, is_revoked, lapse_of, lapses, spares, standbys,
};
pub use crate::commitments::Commitments;
pub use crate::conditions::{Conditions, SessionStep};
pub use crate::disguise::{Failure, TOKEN_REVOKED, WRONG_CELL, released, revealed, writes_map};
pub use crate::embargo::{Cause, Embargo, HISTORY_DELAY_MS, Notice, RESTART_WAIT_MS};
pub use crate::mirror::contested_locks::{Follower, followers, may_know};
pub use crate::mirror::holders::forgetting;
pub use crate::ownership::{FENCED, check_mounted, check_owned};
pub use crate::rejection::Rejection;
pub use crate::relocation::Movable;
pub use crate::remedies::are_remedies;
pub use crate::reply::{MirrorEnd, Opened, Renewal, Reply};
pub use crate::response::Response;
pub use crate::secrets::batch_without_secrets;
pub use crate::session::Lapse;
pub use crate::state::counts::has_moved;
pub use crate::state::room_for_history;
pub use crate::state::{
    LiftFence, NoteMembers, Obstacle, Replacement, Roster, Standby, free_permit, notice_at, notices,
    obstacle, owner_of, roster,
};
pub use crate::tagged::Tagged;
pub use crate::timeline::{BeginTimeline, Timelines};
pub use crate::version::{EMBARGO_VERSION, LAPSE_VERSION};
pub use crate::{caching, mirror, planted};

/// A live move from etcd.
pub mod moving {
    pub use crate::keyspace::changes::{
        Change, MAX_CHANGES, UNKNOWN_TTL, condensed, has_held_history, oldest_kept,
    };
    pub use crate::keyspace::link::{InCharge, Link, Phase};
    pub use crate::keyspace::move_cause::MoveCause;
    pub use crate::state::{Consequence, Move, MoveStep, in_charge};
}

/// The table behind Consul's API.
pub mod consul {
    pub use crate::consul::*;
    pub use crate::consul_rules::{Rights, table};
}
