//! The registry at one revision, parsed. A newer catalog shares all that has not changed.

mod entries;
mod loading;

use std::sync::Arc;

use bramah_consul::names;
use bramah_consul::records::{Health, Node, worst};
use bramah_machine::internal::consul::{Stamps, Subject};
use bramah_machine::{DirectoryEntry, Path, Permissions, Right, State};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};

pub(crate) use self::entries::{Directory, File, Host, Instance, OWN_SERVICE};

#[derive(Clone, Default)]
pub(crate) struct Catalog {
    pub(crate) stamps: Stamps,
    /// Whether the cell version has stamps for hosts and wide lists.
    pub(crate) has_wider_stamps: bool,
    /// By the names of their directories.
    pub(crate) services: OrdMap<Arc<str>, Arc<Directory>>,
    /// By the names of their files.
    pub(crate) hosts: OrdMap<Arc<str>, Arc<Host>>,
    /// The hosts with a check that does not pass.
    pub(crate) failing: OrdSet<Arc<str>>,
    /// The host of the cell, and the port of its service.
    cell: Option<(Arc<str>, u16)>,
}

/// A host in an older and in a newer catalog. It is empty in one that lacks it.
pub(crate) struct HostChange {
    pub(crate) name: Arc<str>,
    pub(crate) before: Arc<Host>,
    pub(crate) after: Arc<Host>,
}

impl Catalog {
    /// An empty catalog for the cell with this name.
    pub(crate) fn of_cell(name: &str, port: u16) -> Catalog {
        Catalog { cell: Some((names::of_node(name).into(), port)), ..Catalog::default() }
    }

    pub(crate) fn host(&self, node: &str) -> Option<&Arc<Host>> {
        self.hosts.get(&*names::of_node(node))
    }

    pub(crate) fn node_of<'a>(&'a self, instance: &'a Instance) -> (&'a Node, &'a File) {
        let registered = self.hosts.get(&instance.host).and_then(|host| host.node.as_deref());
        registered.map_or_else(|| (instance.stand_in(), &instance.file), |(node, file)| (node, file))
    }

    /// The node of an instance, or only what the instance tells of it if the caller may not read more.
    pub(crate) fn shown_node_of<'a>(
        &'a self,
        instance: &'a Instance,
        to: Permissions<'_>,
    ) -> (&'a Node, &'a File) {
        Some(self.node_of(instance))
            .filter(|(_, file)| to.may(&file.acl, Right::Read))
            .unwrap_or_else(|| (instance.stand_in(), &instance.file))
    }

    /// The worst check of an instance and its node.
    pub(crate) fn health_of(&self, instance: &Instance) -> Health {
        worst(self.node_of(instance).0.checks.iter().chain(instance.checks()).map(|(_, check)| check))
    }

    pub(crate) fn shows(&self, instance: &Instance, to: Permissions<'_>) -> bool {
        to.may(&instance.file.acl, Right::Read)
            && self.services.get(&instance.directory).is_some_and(|it| to.may(&it.acl, Right::Read))
    }

    /// The node of a host, if a caller may see it.
    pub(crate) fn shown_node<'a>(
        &'a self,
        host: &'a Host,
        to: Permissions<'_>,
    ) -> Option<(&'a Node, &'a File)> {
        match host.node.as_deref() {
            Some((node, file)) => to.may(&file.acl, Right::Read).then_some((node, file)),
            None => host.instances.values().find(|it| self.shows(it, to)).map(|it| self.node_of(it)),
        }
    }

    /// The index of the answers about a subject (guarantee U-3).
    pub(crate) fn index(&self, subject: &Subject) -> u64 {
        let newest_of = |others: &[Subject]| {
            others.iter().chain([subject]).map(|it| self.stamps.of(it)).fold(0, u64::max)
        };
        match subject {
            Subject::Service(name) => {
                let instances = self.services.get(name).into_iter().flat_map(|it| it.instances.values());
                let nodes = instances.map(|it| self.stamps.of(&Subject::Node(Arc::clone(&it.host))));
                nodes.fold(self.stamps.of(subject), u64::max)
            }
            _ if !self.has_wider_stamps => self.stamps.newest(),
            Subject::Host(name) => newest_of(&[Subject::Node(Arc::clone(name))]),
            // Any foreign instance may be on it.
            Subject::Node(name) if self.hosts.get(name).is_some_and(|host| host.node.is_some()) => {
                newest_of(&[Subject::Host(Arc::clone(name)), Subject::Foreign])
            }
            Subject::Node(_) => self.stamps.newest(),
            // An instance stands in for a node without a file.
            Subject::Nodes => newest_of(&[Subject::Definitions, Subject::Foreign]),
            Subject::Definitions | Subject::Foreign => self.stamps.of(subject),
        }
    }

    /// The hosts that differ in an older catalog. Finding them costs in proportion to their number.
    pub(crate) fn changes_since<'a>(&'a self, older: &'a Catalog) -> impl Iterator<Item = HostChange> {
        older.hosts.diff(&self.hosts).map(|change| {
            let (name, before, after) = match change {
                DiffItem::Add(name, after) => (name, Arc::default(), Arc::clone(after)),
                DiffItem::Update { old, new } => (new.0, Arc::clone(old.1), Arc::clone(new.1)),
                DiffItem::Remove(name, before) => (name, Arc::clone(before), Arc::default()),
            };
            HostChange { name: Arc::clone(name), before, after }
        })
    }
}

impl HostChange {
    pub(crate) fn is_of_node(&self) -> bool {
        self.before.node.as_ref().map(Arc::as_ptr) != self.after.node.as_ref().map(Arc::as_ptr)
    }

    /// The instances that differ, each as it was and as it is.
    fn differing(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.before
            .instances
            .diff(&self.after.instances)
            .flat_map(|change| match change {
                DiffItem::Add(_, only) | DiffItem::Remove(_, only) => [Some(only), None],
                DiffItem::Update { old, new } => [Some(old.1), Some(new.1)],
            })
            .flatten()
    }

    /// The instances that differ, and all others if the node itself has changed.
    pub(crate) fn instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.differing().chain(self.is_of_node().then(|| self.after.instances.values()).into_iter().flatten())
    }

    /// The ids of the checks that may have changed. Some come twice.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &String> {
        let nodes = [&self.before, &self.after]
            .into_iter()
            .filter_map(|host| host.node())
            .filter(|_| self.is_of_node());
        nodes
            .map(|node| &node.checks)
            .chain(self.differing().map(|it| &it.service.checks))
            .flat_map(|it| it.keys())
    }
}

pub(crate) fn children(state: &State, directory: &str) -> Vec<DirectoryEntry> {
    let listed =
        Path::parse(directory).ok().and_then(|path| state.read_directory(&path, None, usize::MAX).ok());
    listed.unwrap_or_default().0
}
