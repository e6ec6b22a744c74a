//! Quotas: limits for the nodes and bytes in a directory (guarantee N-10).

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::limits::MAX_QUOTAS;
use crate::names::path::Path;
use crate::names::principal::ACL_DIRECTORY;
use crate::results::invalid::Invalid;
use crate::results::outcome::{QuotaKind, Refusal};
use crate::tree::node::{Kind, Node};

/// About how much memory a node takes besides its path and its contents.
pub(crate) const NODE_BYTES: u64 = 320;

/// The memory for a key besides its versions: its place in the index, and a reserve for deleting all keys at once.
pub(crate) const KEY_BYTES: u64 = 448;
/// About how much memory a file of the registry takes in Consul's catalog and its DNS zone, besides a copy of its contents.
const PARSED_BYTES: u64 = 1_024;

/// The file in [`ACL_DIRECTORY`] that lists revoked tokens.
const REVOKED_TOKENS: &str = "/revoked-tokens";

/// What a refusal names in place of a directory if the capacity is used up.
const MEMORY: &str = "/ls/memory";
const DISK: &str = "/ls/disk";

/// What a write is for, which decides how far it may exceed the capacity from cell version 6 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    Data,
    /// The counter of an item in a work queue. It is exempt from quotas, and leaves room to finish the items that have one.
    FirstAttempt,
    /// The other nodes for such an item, which are exempt from quotas too.
    ItemInProgress,
    /// A node that is ephemeral, locked, created for a handle, or in the registry.
    Coordination,
    /// A change of health, or the release of one of Consul's locks. Others depend on these, so they are exempt from quotas.
    Vital,
    /// A file in `/acl`. It is also exempt from the quota of the root.
    Access,
    /// The list of revoked tokens, which is only one file.
    Revocation,
}

impl Claim {
    pub(crate) fn of(path: &Path, coordinates: bool) -> Claim {
        match path.as_str().strip_prefix(ACL_DIRECTORY) {
            Some(REVOKED_TOKENS) => Claim::Revocation,
            Some(rest) if rest.is_empty() || rest.starts_with('/') => Claim::Access,
            _ if coordinates || path.as_str().starts_with("/services/") => Claim::Coordination,
            _ => Claim::Data,
        }
    }

    pub(crate) fn limit(self, capacity: u64) -> u64 {
        match self {
            Claim::Data => capacity,
            Claim::FirstAttempt => capacity.saturating_add(capacity / 300),
            Claim::ItemInProgress | Claim::Coordination => capacity.saturating_add(capacity / 100),
            Claim::Vital => capacity.saturating_add(capacity / 64),
            Claim::Access => capacity.saturating_add(capacity / 50),
            Claim::Revocation => u64::MAX,
        }
    }
}

/// Limits for a directory with everything below it. Those of the root apply to the cell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Quota {
    /// Maximum number of nodes; `None`: no limit.
    pub nodes: Option<u64>,
    /// Maximum size of all contents in bytes, with 8 bytes for each counter; `None`: no limit.
    pub bytes: Option<u64>,
}

/// How much a directory contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Usage {
    /// The number of nodes below it.
    pub nodes: u64,
    /// The size of all contents below it in bytes.
    pub bytes: u64,
}

impl Usage {
    /// How much one node counts.
    pub(crate) fn of(kind: &Kind) -> Usage {
        let bytes = match kind {
            Kind::Directory { .. } => 0,
            Kind::File(file) => file.contents().len() as u64,
            Kind::Counter(_) => 8,
        };
        Usage { nodes: 1, bytes }
    }

    pub(crate) fn of_key(key: &[u8], value: &[u8]) -> Usage {
        Usage { nodes: 1, bytes: (key.len() + value.len()) as u64 }
    }

    pub(crate) fn memory_bytes(self) -> u64 {
        self.bytes + self.nodes * NODE_BYTES
    }

    pub(crate) fn plus(self, other: Usage) -> Usage {
        Usage { nodes: self.nodes + other.nodes, bytes: self.bytes + other.bytes }
    }

    pub(crate) fn minus(self, other: Usage) -> Usage {
        Usage { nodes: self.nodes.saturating_sub(other.nodes), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// The directories with a quota, and how much they contain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quotas {
    pub(crate) table: OrdMap<Path, (Quota, Usage)>,
    /// How much the cell contains, whether or not the root has a quota.
    pub(crate) cell: Usage,
    /// The size of the keyspace, which counts towards the quota of the root.
    pub(crate) keyspace_bytes: u64,
    pub(crate) keyspace_keys: u64,
    /// The same for Consul's table.
    pub(crate) consul_bytes: u64,
    /// How much the registry of services contains.
    registry: Usage,
    /// Whether replicas keep the registry parsed for Consul's API, and the rules count that.
    pub(crate) has_catalog: bool,
    /// The length of all paths.
    path_bytes: u64,
    /// The part of the capacity that sessions, handles and kept answers take.
    pub(crate) bookkeeping: u64,
    /// Maximum of [`Quotas::memory_bytes`].
    pub(crate) capacity: Option<u64>,
    /// Whether a disk sets that, and not memory.
    pub(crate) is_limited_by_disk: bool,
}

impl Quotas {
    /// Computes how much these directories contain, in one pass over all nodes.
    pub(crate) fn over<'a>(
        quotas: impl Iterator<Item = (Path, Quota)>,
        nodes: impl Iterator<Item = (&'a Path, &'a Node)>,
    ) -> Quotas {
        let table = quotas.map(|(directory, quota)| (directory, (quota, Usage::default()))).collect();
        let mut quotas = Quotas { table, ..Quotas::default() };
        nodes.for_each(|(path, node)| quotas.count(path, Usage::default(), Usage::of(&node.kind)));
        quotas
    }

    /// How much counts towards the quota of the root.
    pub(crate) fn of_root(&self) -> Usage {
        self.cell.plus(Usage { nodes: 0, bytes: self.keyspace_bytes + self.consul_bytes })
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let parsed =
            if self.has_catalog { self.registry.bytes + self.registry.nodes * PARSED_BYTES } else { 0 };
        self.of_root().memory_bytes() + self.path_bytes + self.keyspace_keys * KEY_BYTES + parsed
    }

    /// How much of the capacity the keyspace may use if it gets this many new keys. The last hundredth is for the tree, so
    /// that locks and registrations still work when the keyspace is full.
    pub(crate) fn capacity_for_keyspace(&self, new_keys: u64) -> Option<u64> {
        let others =
            (self.memory_bytes() - self.keyspace_bytes).saturating_add(new_keys.saturating_mul(KEY_BYTES));
        self.capacity
            .map(|bytes| (bytes - bytes / 100).saturating_sub(others).saturating_sub(self.bookkeeping))
    }

    /// How many more bytes the quota of the root and the capacity allow.
    pub(crate) fn free_bytes(&self) -> u64 {
        let of_root = self.table.get(&Path::root()).and_then(|(quota, _)| quota.bytes);
        let by_quota = of_root.map(|bytes| bytes.saturating_sub(self.of_root().bytes));
        let by_capacity = self.capacity.map(|bytes| bytes.saturating_sub(self.memory_bytes()));
        by_quota.into_iter().chain(by_capacity).min().unwrap_or(u64::MAX)
    }

    /// Refuses another quota if there are too many.
    fn check_room(&self, directory: &Path) -> Result<(), Refusal> {
        if self.table.len() < MAX_QUOTAS || self.table.contains_key(directory) {
            return Ok(());
        }
        Err(Refusal::Invalid(Invalid::TooManyQuotas))
    }

    /// Sets the quota of a directory, whatever it contains; a quota without limits is removed. Calls `used`
    /// to count the contents, unless their size is known.
    pub(crate) fn set(
        &mut self,
        directory: Path,
        quota: Quota,
        used: impl FnOnce(&Path) -> Result<Usage, Refusal>,
    ) -> Result<(), Refusal> {
        if quota == Quota::default() {
            self.table.remove(&directory);
            return Ok(());
        }
        self.check_room(&directory)?;
        if let Some((old, _)) = self.table.get_mut(&directory) {
            *old = quota;
            return Ok(());
        }
        let used = if directory.is_root() { self.cell } else { used(&directory)? };
        self.table.insert(directory, (quota, used));
        Ok(())
    }

    /// Refuses a change that would exceed the capacity, or the quota of a directory above `path`. Writing less than before
    /// is always allowed. Rules before version 6 have no `claim`.
    pub(crate) fn check(
        &self,
        path: &Path,
        claim: Option<Claim>,
        before: Usage,
        after: Usage,
    ) -> Result<(), Refusal> {
        let refuse = |directory: &Path, what, would_be, allowed| {
            Err(Refusal::QuotaExceeded {
                path: path.clone(),
                directory: directory.clone(),
                what,
                would_be,
                allowed,
            })
        };
        let growth = after.memory_bytes().saturating_sub(before.memory_bytes());
        let would_be = self.memory_bytes() + self.bookkeeping + growth;
        let is_exceeded = |capacity: &u64| would_be > claim.unwrap_or(Claim::Data).limit(*capacity);
        if let Some(allowed) = self.capacity.filter(|capacity| growth > 0 && is_exceeded(capacity)) {
            let resource = claim.map(|_| Path::internal(if self.is_limited_by_disk { DISK } else { MEMORY }));
            return refuse(&resource.unwrap_or_else(Path::root), QuotaKind::Bytes, would_be, allowed);
        }
        if self.table.is_empty()
            || matches!(claim, Some(Claim::FirstAttempt | Claim::ItemInProgress | Claim::Vital))
        {
            return Ok(());
        }
        for directory in ancestors(path).filter(|it| !it.is_root() || claim < Some(Claim::Access)) {
            let Some((quota, usage)) = self.table.get(&directory) else { continue };
            let usage = if directory.is_root() { self.of_root() } else { *usage };
            let would_be = usage.plus(after).minus(before);
            if let Some(allowed) =
                quota.nodes.filter(|most| would_be.nodes > *most && after.nodes > before.nodes)
            {
                return refuse(&directory, QuotaKind::Nodes, would_be.nodes, allowed);
            }
            if let Some(allowed) =
                quota.bytes.filter(|most| would_be.bytes > *most && after.bytes > before.bytes)
            {
                return refuse(&directory, QuotaKind::Bytes, would_be.bytes, allowed);
            }
        }
        Ok(())
    }

    /// Records a change of one node.
    pub(crate) fn count(&mut self, path: &Path, before: Usage, after: Usage) {
        if !path.is_root() {
            self.cell = self.cell.plus(after).minus(before);
            let length = path.as_str().len() as u64;
            self.path_bytes = (self.path_bytes + after.nodes * length).saturating_sub(before.nodes * length);
            if path.as_str().starts_with("/services/") {
                self.registry = self.registry.plus(after).minus(before);
            }
        }
        if self.table.is_empty() {
            return;
        }
        for directory in ancestors(path) {
            if let Some((_, usage)) = self.table.get_mut(&directory) {
                *usage = usage.plus(after).minus(before);
            }
        }
    }
}

fn ancestors(path: &Path) -> impl Iterator<Item = Path> {
    std::iter::successors(path.parent(), Path::parent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, SetQuota};
    use crate::limits::MAX_COUNTED;
    use crate::state::State;
    use crate::testing::*;

    fn set_quota(text: &str, nodes: Option<u64>) -> Command {
        Command::SetQuota(SetQuota { path: path(text), quota: Quota { nodes, bytes: None } })
    }

    /// Quotas are bounded, since each snapshot that is read counts for all of them; one that is there can be changed
    /// and lifted all the same.
    #[test]
    fn bounds_the_quotas() {
        let mut cell = Cell::with(&["/d", "/e"]);
        for number in 1..MAX_QUOTAS {
            let quota = Quota { nodes: Some(1), bytes: None };
            cell.state.tree.quotas.table.insert(path(&format!("/d/{number}")), (quota, Usage::default()));
        }
        let set = |cell: &mut Cell, text, nodes| {
            let request = crate::command::Request {
                identity: crate::sessions::session::Identity::Anonymous,
                command: set_quota(text, nodes),
            };
            cell.state.apply(request, cell.moment, &mut cell.events)
        };
        set(&mut cell, "/d", Some(5)).unwrap();
        let refusal = set(&mut cell, "/e", Some(5)).unwrap_err();
        assert!(refusal.to_string().contains("10000 quotas"), "{refusal}");
        set(&mut cell, "/d", Some(6)).unwrap();
        set(&mut cell, "/d", None).unwrap();
        set(&mut cell, "/e", Some(5)).unwrap();
    }

    /// A quota that is changed goes on counting where it was.
    #[test]
    fn a_changed_quota_keeps_its_count() {
        let mut cell = Cell::with(&["/d", "/d/e"]);
        cell.run(set("/d/e/f", "12345")).unwrap();
        cell.run(set_quota("/d", Some(3))).unwrap();
        let used = Usage { nodes: 2, bytes: 5 };
        cell.state
            .tree
            .quotas
            .set(path("/d"), Quota { nodes: Some(2), bytes: None }, |_| panic!("known"))
            .unwrap();
        assert_eq!(cell.state.usage(&path("/d")), Ok(used));
        assert!(matches!(cell.run(set("/d/g", "")), Err(Refusal::QuotaExceeded { would_be: 3, .. })));
    }

    /// Guarantee N-10: a directory's quota is not set when its nodes are too many to count in one step, and nothing is changed
    /// then; the cell's own always can be.
    #[test]
    fn only_so_much_is_counted_in_one_step() {
        let mut cell = Cell::with(&["/d", "/d/e"]);
        let create = |cell: &mut Cell, text: &str| {
            let name = path(text);
            let properties = crate::tree::node::NewNode::default();
            cell.state.tree.create(name, Kind::Counter(0), false, properties, &mut Vec::new()).unwrap();
        };
        (1..MAX_COUNTED).for_each(|number| create(&mut cell, &format!("/d/e/{number}")));
        cell.run(set_quota("/d", Some(1))).unwrap();
        let used = Usage { nodes: MAX_COUNTED as u64, bytes: 8 * (MAX_COUNTED as u64 - 1) };
        assert_eq!(cell.state.usage(&path("/d")), Ok(used));
        cell.run(set_quota("/d", None)).unwrap();
        create(&mut cell, "/d/e/more");
        let refusal = cell.refused(set_quota("/d", Some(3)));
        assert!(refusal.to_string().contains("more than 100000 nodes"), "{refusal}");
        cell.run(set_quota("/", Some(3))).unwrap();
        let refusal = cell.refused(increment("/n", 1));
        let would_be = MAX_COUNTED as u64 + 3;
        assert!(
            matches!(refusal, Refusal::QuotaExceeded { would_be: it, .. } if it == would_be),
            "{refusal}"
        );
    }

    /// What is counted when a snapshot is read, in one pass however many quotas there are.
    #[test]
    fn many_quotas_are_counted_in_one_pass() {
        let mut cell = Cell::with(&["/d"]);
        for number in 0..3000 {
            let directory = format!("/d/{number}");
            for command in [create_directory(&directory), set_quota(&directory, Some(1))] {
                let request = crate::command::Request {
                    identity: crate::sessions::session::Identity::Anonymous,
                    command,
                };
                cell.state.apply(request, cell.moment, &mut cell.events).unwrap();
            }
        }
        let passes = std::cell::Cell::new(0);
        let nodes = cell.state.nodes().inspect(|_| passes.set(passes.get() + 1));
        let quotas = cell.state.tree.quotas.table.iter().map(|(path, (quota, _))| (path.clone(), *quota));
        let counted = Quotas::over(quotas, nodes);
        assert_eq!(passes.get(), cell.state.node_count());
        assert_eq!(counted, cell.state.tree.quotas);
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        let read = State::read_snapshot(&mut bytes.as_slice()).unwrap();
        assert_eq!(read.tree.quotas, cell.state.tree.quotas);
    }

    /// Guarantee N-10: an election writes its value in a transaction, without a handle.
    #[test]
    fn a_full_cell_lets_an_ephemeral_file_be_written_by_its_path() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        let kind = crate::results::stat::NodeKind::File;
        let contents = bytes::Bytes::from(vec![7; 100_000]);
        let mut file = crate::command::Creation {
            kind,
            contents,
            ephemeral: true,
            must: false,
            parents: false,
            acl: None,
        };
        cell.by(session, crate::testing::open_node("/data", Some(file.clone()))).unwrap();
        file.contents.clear();
        cell.by(session, crate::testing::open_node("/leader", Some(file))).unwrap();
        cell.run(set("/plain", "")).unwrap();
        cell.state.set_capacity(Some(cell.state.memory_bytes()));
        cell.refused(set("/plain", "name"));
        cell.run(set("/leader", "name")).unwrap();
    }

    #[test]
    fn a_full_cell_lets_an_instance_be_drained_and_change_its_health() {
        let mut cell = Cell::newest();
        cell.run(crate::testing::create_directories("/services/web")).unwrap();
        cell.run(set("/services/web/a", "passing")).unwrap();
        cell.run(set("/data", "x".repeat(100_000).leak())).unwrap();
        cell.state.set_capacity(Some(cell.state.memory_bytes()));
        cell.refused(set("/plain", ""));
        cell.run(set("/services/web/a", "critical")).unwrap();
        cell.run(set("/services/web/.drained.a", "")).unwrap();
    }

    /// Guarantee N-10.
    #[test]
    fn a_full_cell_names_the_resource_and_has_reserves_for_locks_and_acls() {
        use crate::testing::open_node;
        let mut cell = Cell::newest();
        let session = cell.open_session();
        let create = |name: &str, bytes| {
            let (path, contents) = (path(name), vec![b'#'; bytes].into());
            crate::command::Command::SetContents(crate::command::SetContents {
                path,
                contents,
                if_generation: None,
                parents: true,
            })
        };
        cell.run(create("/data", 100_000)).unwrap();
        let full = cell.state.memory_bytes();
        for (is_of_disk, resource) in [(true, "disk"), (false, "memory")] {
            crate::testing::execute(
                &mut cell.state,
                None,
                crate::command::SetCapacity { bytes: Some(full), is_of_disk },
            )
            .unwrap();
            let refusal = cell.refused(set("/more", "")).to_string();
            assert!(refusal.contains(&format!("the {resource} of its smallest voter")), "{refusal}");
        }
        let kind = crate::results::stat::NodeKind::File;
        let contents = bytes::Bytes::new();
        let file = crate::command::Creation {
            kind,
            contents,
            ephemeral: false,
            must: false,
            parents: false,
            acl: None,
        };
        let lock = |number| open_node(&format!("/l{number}"), Some(file.clone()));
        assert_eq!((0..9).take_while(|number| cell.by(session, lock(*number)).is_ok()).count(), 3);
        cell.run(set_quota("/", Some(1))).unwrap();
        cell.run(create("/acl/admins", 10)).unwrap();
        cell.refused(create("/acl/admins", 10_000));
        cell.run(create("/acl/revoked-tokens", 10_000)).unwrap();
    }
}
