//! What the other crates of Bramah need from this one.
//!
//! **Unstable.** This is not part of the public API. Anything here can change or disappear in any release, unless the
//! crate root also exports it.

pub use crate::apply::remedies::are_remedies;
pub use crate::apply::{Changes, apply};
pub use crate::capacity::relocation::Movable;
pub use crate::cells::embargoes::{HISTORY_DELAY_MS, RESTART_WAIT_MS};
pub use crate::cells::map::{CellMap, Extent, KnownCell, MAP_PATH, Mount, MountState};
pub use crate::cells::timeline::Timelines;
pub use crate::command::definition::Tagged;
pub use crate::command::prefix_quota::quotas;
pub use crate::command::{is_revoked, is_unused_service, lapse_of, lapses, spares, standbys};
pub use crate::compat::disguise::{Failure, TOKEN_REVOKED, WRONG_CELL, released, revealed, writes_map};
pub use crate::encoding::batch::{
    LogEntry, append_to_run, check_requests, decode_outcomes, decode_requests, decode_responses,
    decode_touching, encode_outcomes, encode_responses, encode_tagged, max_batch_bytes, only_renews,
    recorded_folders, revokes,
};
pub use crate::encoding::conditions::{Conditions, SessionStep};
pub use crate::keyspace::contested::lock_of;
pub use crate::keyspace::quotas::may_exceed_quota;
pub use crate::mirror::contested_locks::{Follower, followers, may_know};
pub use crate::mirror::holders::forgetting;
pub use crate::op::arguments::*;
pub use crate::permissions::descendants;
pub use crate::permissions::ownership::{FENCED, check_mounted, check_owned};
pub use crate::restore::commitments::Commitments;
pub use crate::restore::secrets::batch_without_secrets;
pub use crate::results::notice::{Cause, Embargo, Notice};
pub use crate::results::rejection::Rejection;
pub use crate::results::reply::{MirrorEnd, Opened, Renewal, Reply};
pub use crate::results::response::Response;
pub use crate::rules::{
    ACCESS_VERSION, EMBARGO_VERSION, FLEET_VERSION, GROUPS_VERSION, LAPSE_VERSION, SHARING_VERSION,
};
pub use crate::sessions::open_option::OpenOption;
pub use crate::sessions::session::Lapse;
pub use crate::state::counts::has_moved;
pub use crate::state::{
    Obstacle, Replacement, Roster, Standby, free_permit, notice_at, notices, obstacle, owner_of,
    room_for_history, roster,
};
pub use crate::{caching, mirror, planted};

/// A live move from etcd.
pub mod moving {
    pub use crate::command::{Consequence, Move, MoveStep};
    pub use crate::keyspace::changes::{
        Change, MAX_CHANGES, UNKNOWN_TTL, condensed, has_held_history, oldest_kept,
    };
    pub use crate::keyspace::link::{InCharge, Link, Phase};
    pub use crate::keyspace::move_cause::MoveCause;
    pub use crate::state::in_charge;
}

/// The table behind Consul's API.
pub mod consul {
    pub use crate::command::consul::{Rights, is_abandoned, table};
    pub use crate::consul::*;
}

/// Who may do what in the three stores.
pub mod access {
    pub use crate::encoding::conditions::is_superseded;
    pub use crate::names::principal::{ADMINS, EVERYBODY, READERS};
    pub use crate::names::store::Store;
    pub use crate::permissions::audit::{
        Entitlement, describe_keys, entitlements, manages_cell, may_learn, may_learn_own,
    };
    pub use crate::permissions::closed_cell::{AGENT, AGENTS, DISCOVERY, closing, is_blank};
    pub use crate::permissions::gaps::{are_nodes_shared, is_open_to_anonymous, is_shut, overlong_acls};
    pub use crate::permissions::groups::{ADMINS_AND_READERS, SECRET_DIRECTORIES, members, uses_groups};
    pub use crate::tree::acl_files::{generation_line, token_generation};
    pub use crate::tree::acl_includes::{MAX_INCLUDE_DEPTH, MAX_INCLUDED};
    pub use crate::tree::acl_text::AclLine;
}
