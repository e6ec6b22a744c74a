//! Which rules each cell version has. No other file of the state machine compares a version, except to read or write a format.
//!
//! While a cell is upgraded, old and new programs apply the same entries, and must reach the same state. A program with a new rule
//! therefore also keeps the old behaviour. The rule applies from the [`RaiseVersion`](crate::RaiseVersion) entry on, which the
//! leader proposes once every member supports its version. `docs/formats.md` describes the versions, and `docs/adding.md` says how
//! to add a rule.

/// The oldest version of the rules that this binary supports, with which every cell begins.
pub const OLDEST_VERSION: u32 = 1;
/// The newest version of the rules that this binary supports.
pub const NEWEST_VERSION: u32 = 9;

/// The rules of one cell version. They have no order, so that code must ask for a rule by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    version: u32,
}

/// Makes a method of [`Rules`] for each name, which is true from the version before its group on.
macro_rules! rules {
    ($($since:expr => { $($(#[$doc:meta])* $name:ident,)* })*) => {
        impl Rules {
            $($(
                $(#[$doc])*
                pub(crate) const fn $name(self) -> bool {
                    self.includes($since)
                }
            )*)*
        }
    };
}

rules! {
    2 => {
        /// Kept answers are limited by bytes, and not by their number. Each idempotency key counts against its sender.
        limits_answers_by_bytes,
        /// A refusal is kept as its reason, and not as its text.
        keeps_reasons_of_refusals,
        /// A principal with few sessions, and a session with few handles, may exceed the limit of the cell.
        reserves_shares,
        /// The names that handles keep are limited by bytes.
        limits_names_of_handles,
        /// An entry goes through a limited number of nodes and handles.
        limits_work_of_entries,
        /// A lock-delay goes on after its node is deleted.
        delays_outlive_nodes,
        /// An ephemeral directory that becomes empty in a transaction is removed only at its end.
        empties_after_transactions,
        /// Refusals of commands reveal nothing of hidden nodes, and ACL names may not lock everybody out.
        hides_nodes_in_refusals,
        /// An ACL file may be in UTF-16, and may have comments after names.
        reads_acl_files_as_text,
    }
    3 => {
        /// The cell has etcd's keyspace.
        has_keyspace,
    }
    CACHING_VERSION => {
        /// Sessions can cache subtrees.
        has_caches,
        /// The cell may have 500,000 sessions.
        allows_many_sessions,
    }
    HISTORY_VERSION => {
        /// The cell knows its history, and a restore moves all counts past those of the earlier one.
        has_history,
        /// The cell has a map of other cells and of mounts.
        has_map,
        /// The upkeep of the keyspace may make a revision without changes, in order to compact the newest one.
        compacts_newest_revision,
    }
    LAPSE_VERSION => {
        /// Requests may have tagged commands.
        has_tagged_commands,
        /// A lock that a deletion or an ACL change has taken away waits for its former holders.
        awaits_former_holders,
        /// A new node begins with the highest lock generation that a deleted node had.
        keeps_lock_generations,
        /// An opening can also acquire the lock.
        opens_with_lock,
        /// Sessions, handles and kept answers count towards the capacity.
        counts_bookkeeping,
        /// The cached subtrees of a session are merged if there are too many.
        merges_cached_subtrees,
        /// A restored cell can be fenced.
        enforces_fence,
        /// The cell records which other cells hold its data, and how its mirrors have ended.
        records_holders,
        /// Mirrors can be handed over and taken over, and record when their source last confirmed them.
        switches_mirrors,
        /// Mirrored keys keep their time to live, under a lease that no other key may use.
        mirrors_leases,
        /// Only memory limits the step of a mirror, and the keys that it replaces need no room.
        limits_steps_by_memory,
    }
    EMBARGO_VERSION => {
        /// One stored table holds the embargoes, which end by themselves.
        stores_embargoes,
        /// After a restart of all replicas, the cell waits only for the cells that it lists.
        awaits_only_listed_cells,
        /// The dispute about a fail-over ends when its data has been a mirror.
        mirrors_end_disputes,
        /// Replies and rejections are kept as what they are, and not in their released forms.
        keeps_typed_responses,
        /// An opening has options.
        has_open_options,
        /// The move from etcd records its causes as values, and not as texts.
        types_move_causes,
        /// A compaction frees nothing that the standby etcd has yet to repeat.
        holds_history_for_standby,
        /// The leases begin anew when a move returns from a restart without its standby.
        renews_leases_on_return,
    }
    8 => {
        /// All tokens of a principal can be revoked by raising its generation.
        has_token_generations,
        /// A change of rights raises Consul's indexes.
        rights_raise_consul_indexes,
        /// A directory that guards Consul's keys cannot be deleted.
        protects_guarding_directories,
        /// A work queue can be emptied at a quota and at the capacity.
        has_queue_reserve,
        /// Prefixes of keys have quotas, and directories in `/consul` get no new ones.
        has_prefix_quotas,
        /// No quota refuses a change of health, or a release of Consul's.
        has_vital_writes,
        /// Consul's API drops its tombstones, and the directories of the services that it has created.
        cleans_up_after_consul,
        /// The reply to a renewal of Consul's says whether the session still existed.
        tells_consul_renewals,
        /// Consul's nodes and wide lists have indexes of their own.
        has_wider_stamps,
        /// The parsed catalog counts towards the capacity.
        counts_catalog,
    }
    9 => {
        /// A refusal for lack of a right names the path that was asked for, and not a directory above it.
        refuses_asked_paths,
    }
}

impl Rules {
    pub(crate) const fn of(version: u32) -> Rules {
        Rules { version }
    }

    pub(crate) const fn version(self) -> u32 {
        self.version
    }

    /// Whether this binary has these rules.
    pub(crate) const fn are_known(self) -> bool {
        OLDEST_VERSION <= self.version && self.version <= NEWEST_VERSION
    }

    /// Whether these rules have what a version has added.
    pub(crate) const fn includes(self, version: u32) -> bool {
        self.version >= version
    }

    /// The newer of these rules and the others.
    pub(crate) fn raised_to(self, other: Rules) -> Rules {
        Rules::of(self.version.max(other.version))
    }
}

// The formats and the other crates know versions by these names.

/// From this version on, sessions can cache.
pub(crate) const CACHING_VERSION: u32 = 4;
/// From this version on, a cell knows its [`History`](crate::History), and log entries record the wall-clock
/// time.
pub const HISTORY_VERSION: u32 = 5;
/// From this version on, sessions can be revoked, leaders record lapses, and the cell knows its timelines.
pub const LAPSE_VERSION: u32 = 6;
/// From this version on, one table holds the embargoes, and replies, failures and new state are stored as what they are.
pub const EMBARGO_VERSION: u32 = 7;
/// From this version on, tokens have generations.
pub const ACCESS_VERSION: u32 = 8;
/// From this version on, prefixes of keys have quotas, and Consul's API cleans up after itself.
pub const SHARING_VERSION: u32 = 8;
/// From this version on, Consul's nodes and wide lists have indexes of their own.
pub const FLEET_VERSION: u32 = 8;
/// From this version on, a cell can have groups of principals.
pub const GROUPS_VERSION: u32 = 9;
