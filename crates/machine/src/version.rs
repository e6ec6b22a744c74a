//! Versions of the rules by which requests change the state.
//!
//! While a cell is upgraded, one replica after the other, old and new programs apply the same entries, and
//! must reach the same state. A program with a new rule therefore also keeps the old one. It applies the new
//! rule from the [`RaiseVersion`](crate::RaiseVersion) entry on, which the leader proposes once every member
//! supports the new version. `docs/adding.md` says how to change a rule.

/// The oldest version of the rules that this binary supports, with which every cell begins.
pub const OLDEST_VERSION: u32 = 1;
/// The newest version of the rules that this binary supports.
pub const NEWEST_VERSION: u32 = 8;
/// From this version on, sessions can cache.
pub(crate) const CACHING_VERSION: u32 = 4;
/// From this version on, a cell knows its [`History`](crate::History), and log entries record the wall-clock
/// time.
pub const HISTORY_VERSION: u32 = 5;
/// From this version on, sessions can be revoked, leaders record lapses, lock generations survive a deletion, locks wait
/// for their former holders, the cell knows its timelines, and a session can cache any number of subtrees.
pub const LAPSE_VERSION: u32 = 6;
/// From this version on, one table holds the embargoes, and replies, failures and new state are stored as what they are.
pub const EMBARGO_VERSION: u32 = 7;
/// From this version on, tokens have generations, a change of ACLs raises Consul's indexes, and a directory that guards
/// Consul's keys cannot be deleted.
pub const ACCESS_VERSION: u32 = 8;
/// From this version on, a work queue can be emptied at a quota and at the capacity.
pub(crate) const QUEUE_RESERVE_VERSION: u32 = 8;
/// From this version on, prefixes of keys have quotas, no quota refuses a release or a change of health, and Consul's API cleans
/// up after itself.
pub const SHARING_VERSION: u32 = 8;
/// From this version on, Consul's nodes and wide lists have indexes of their own, and the parsed catalog counts in the capacity.
pub const FLEET_VERSION: u32 = 8;
