//! The registry at one revision, parsed. A newer catalog shares all that has not changed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use bramah_consul::names;
use bramah_consul::records::{Check, Checks, Health, Node, Service, Weights, worst};
use bramah_machine::internal::consul::{AGENTS, NODES, Stamps, Subject, table};
use bramah_machine::{AclNames, DirectoryEntry, Path, Permissions, Right, State};
use bramah_wire::registry::{self, DRAINED, ROOT};
use imbl::OrdMap;
use tokio::time::Instant;

use crate::files::{self, Derived, Encoded, InstanceFile, Registered};

#[derive(Clone, Default)]
pub(crate) struct Catalog {
    pub(crate) stamps: Stamps,
    /// By the names of their directories. An entry is also replaced when one of its nodes changes.
    pub(crate) services: OrdMap<Arc<str>, Arc<Directory>>,
    /// By the names of their files.
    pub(crate) hosts: OrdMap<Arc<str>, Arc<Host>>,
}

#[derive(Clone, Default)]
pub(crate) struct Directory {
    acl: Arc<AclNames>,
    /// By the names of their files.
    pub(crate) instances: OrdMap<String, Arc<Instance>>,
}

/// A node with all that is on it.
#[derive(Clone, Default)]
pub(crate) struct Host {
    pub(crate) node: Option<Arc<(Node, File)>>,
    pub(crate) agent_runs: bool,
    /// By their ids and directories.
    pub(crate) instances: OrdMap<(String, Arc<str>), Arc<Instance>>,
    /// The registered instances, by the ids of their checks and their own paths.
    pub(crate) claims: OrdMap<(String, Path), Arc<Instance>>,
}

pub(crate) struct File {
    pub(crate) path: Path,
    pub(crate) acl: Arc<AclNames>,
    pub(crate) created: u64,
    pub(crate) modified: u64,
    pub(crate) encoded: Encoded,
    /// Whether it was written through Consul's API of this cell. All others are only shown.
    pub(crate) is_registered: bool,
    pub(crate) loaded: Instant,
}

pub(crate) struct Instance {
    pub(crate) file: File,
    pub(crate) service: Service,
    pub(crate) directory: Arc<str>,
    pub(crate) host: Arc<str>,
    /// As the file has them.
    pub(crate) derived: Derived,
    /// It is shown if the node has no file, or the caller may not read that.
    stand_in: Node,
    has_drain_file: bool,
    /// The check that shows that Bramah drains it.
    drain: Checks,
}

impl Instance {
    pub(crate) fn checks(&self) -> impl Iterator<Item = (&String, &Check)> {
        self.drain.iter().chain(&self.service.checks)
    }

    fn load(mut file: File, directory: &Arc<str>, has_drain_file: bool) -> Option<Instance> {
        let (contents, attachment) = &file.encoded;
        let parsed = serde_json::from_slice::<InstanceFile>(contents).ok();
        // Whoever may write the file could make it name another service or node, which the leader would then write.
        file.is_registered &= parsed.as_ref().is_some_and(|InstanceFile { consul, .. }| {
            let name = file.path.name();
            names::of_service(&consul.service.name) == **directory
                && names::of_instance(&consul.node, &consul.service.id)
                    == name.strip_prefix('.').unwrap_or(name)
        });
        let (native, Registered { node, mut service }) = match parsed {
            Some(InstanceFile { native, consul }) if file.is_registered => (native, consul),
            copy => {
                let native = registry::Instance::decode(contents).ok()?;
                let service = native_service(
                    &native,
                    registry::of_path(file.path.as_str())?,
                    copy.map(|it| it.consul.service),
                );
                let node = native.address.clone();
                (native, Registered { node, service })
            }
        };
        files::attach(&mut service.checks, attachment);
        let registry::Instance { address, health, weight, .. } = native;
        let drain = (has_drain_file || (weight == 0 && !file.is_registered)).then(|| {
            let check = Check {
                name: "Drained".into(),
                status: Health::Critical,
                is_maintenance: true,
                ..Check::default()
            };
            (format!("_drained:{directory}/{}", service.id), check)
        });
        let of_node = (health > worst(service.checks.values())).then(|| {
            (
                "_node".to_owned(),
                Check { name: "Checks of the node".into(), status: health, ..Check::default() },
            )
        });
        Some(Instance {
            file,
            service,
            directory: Arc::clone(directory),
            host: names::of_node(&node).into(),
            stand_in: Node {
                name: node,
                address: address.clone(),
                checks: of_node.into_iter().collect(),
                ..Node::default()
            },
            derived: Derived { address, health, weight },
            has_drain_file,
            drain: drain.into_iter().collect(),
        })
    }
}

/// An instance of Bramah's own, or one that a mirror has copied from another cell, which has the `original`.
fn native_service(
    native: &registry::Instance,
    (name, id): (&str, &str),
    original: Option<Service>,
) -> Service {
    let (tags, meta) =
        original.map_or_else(|| (native.tags.clone(), native.metadata.clone()), |it| (it.tags, it.meta));
    let check = Check { name: format!("Service '{name}' check"), status: native.health, ..Check::default() };
    let weight = native.weight.clamp(1, u16::MAX.into()) as u16;
    Service {
        id: id.to_owned(),
        name: name.to_owned(),
        address: native.address.clone(),
        port: native.port,
        weights: Weights { passing: weight, warning: weight },
        tags,
        meta,
        checks: [(format!("service:{name}/{id}"), check)].into(),
        ..Service::default()
    }
}

impl File {
    fn load(state: &State, path: Path, loaded: Instant) -> Option<File> {
        let (node, attachment) = (state.node(&path)?, table(state)?.attachment(&path));
        Some(File {
            acl: Arc::clone(&node.acl),
            created: node.created_revision,
            modified: node.modified_revision,
            encoded: (state.get_contents(&path).ok()?.contents, attachment.cloned().unwrap_or_default()),
            is_registered: attachment.is_some(),
            loaded,
            path,
        })
    }
}

impl Host {
    pub(crate) fn node(&self) -> Option<&Node> {
        self.node.as_deref().map(|(node, _)| node)
    }

    pub(crate) fn registered(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().map(|it| &**it).filter(|it| it.file.is_registered)
    }

    /// The registered instances with an id. There are two only if it was registered for two services at the same moment.
    pub(crate) fn with_id<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Instance> {
        let following = self.instances.range((id.to_owned(), Arc::<str>::default())..);
        following
            .take_while(move |((own, _), _)| own == id)
            .map(|(_, it)| &**it)
            .filter(|it| it.file.is_registered)
    }

    /// The instance that has a check. The API keeps ids unique, but an application can put any id into its own file through
    /// the tree. Such a check has no definition, and must not take the place of another.
    pub(crate) fn owner(&self, id: &str) -> Option<&Instance> {
        if self.node().is_some_and(|node| node.checks.contains_key(id)) {
            return None;
        }
        let following = self.claims.range((id.to_owned(), Path::root())..);
        let claimants = following.take_while(|((claimed, _), _)| claimed == id).map(|(_, it)| &**it);
        claimants.max_by_key(|it| (it.service.checks[id].definition.is_some(), Reverse(it.file.created)))
    }

    /// A check of the node or of a registered instance, and the file that has it.
    pub(crate) fn check(&self, id: &str) -> Option<(&Check, &File)> {
        match self.owner(id) {
            Some(instance) => Some((instance.service.checks.get(id)?, &instance.file)),
            None => self.node.as_deref().and_then(|(node, file)| Some((node.checks.get(id)?, file))),
        }
    }
}

impl Catalog {
    pub(crate) fn host(&self, node: &str) -> Option<&Arc<Host>> {
        self.hosts.get(&*names::of_node(node))
    }

    pub(crate) fn node_of<'a>(&'a self, instance: &'a Instance) -> (&'a Node, &'a File) {
        let registered = self.hosts.get(&instance.host).and_then(|host| host.node.as_deref());
        registered.map_or((&instance.stand_in, &instance.file), |(node, file)| (node, file))
    }

    /// The node of an instance, or only what the instance tells of it if the caller may not read more.
    pub(crate) fn shown_node_of<'a>(
        &'a self,
        instance: &'a Instance,
        to: Permissions<'_>,
    ) -> (&'a Node, &'a File) {
        Some(self.node_of(instance))
            .filter(|(_, file)| to.may(&file.acl, Right::Read))
            .unwrap_or((&instance.stand_in, &instance.file))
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

    /// The index of a service covers its nodes (guarantee U-3).
    pub(crate) fn index_of(&self, directory: &Arc<str>) -> u64 {
        let instances = self.services.get(directory).into_iter().flat_map(|it| it.instances.values());
        let nodes = instances.map(|it| self.stamps.of(&Subject::Node(Arc::clone(&it.host))));
        nodes.fold(self.stamps.of(&Subject::Service(Arc::clone(directory))), u64::max)
    }

    /// Follows a newer state, and returns the services and nodes whose answers may have changed.
    pub(crate) fn update(&mut self, state: &State, now: Instant) -> BTreeSet<Subject> {
        let stamps = table(state).map(|table| table.stamps.clone()).unwrap_or_default();
        let mut touched: BTreeSet<Subject> = match stamps.since(self.stamps.newest()) {
            Some(changed) => changed.cloned().collect(),
            None => self.everything(state),
        };
        for subject in touched.clone() {
            match subject {
                Subject::Service(name) => self.load_service(state, name, now, &mut touched),
                Subject::Node(name) => self.load_node(state, name, now, &mut touched),
            }
        }
        self.stamps = stamps;
        touched
    }

    fn everything(&self, state: &State) -> BTreeSet<Subject> {
        let names = |directory: String| {
            children(state, &directory).into_iter().map(|entry| Arc::<str>::from(entry.name))
        };
        let services =
            names(ROOT.to_owned()).filter(|name| !name.starts_with('.')).chain(self.services.keys().cloned());
        let nodes = [NODES, AGENTS]
            .into_iter()
            .flat_map(|it| names(format!("{ROOT}/{it}")))
            .chain(self.hosts.keys().cloned());
        services.map(Subject::Service).chain(nodes.map(Subject::Node)).collect()
    }

    fn load_node(&mut self, state: &State, name: Arc<str>, now: Instant, touched: &mut BTreeSet<Subject>) {
        let agent_runs = state.node(&files::path(AGENTS, &name)).is_some();
        // A change of ACLs loads everything again, which must not make a dead node younger.
        let known = self
            .hosts
            .get(&name)
            .filter(|host| host.agent_runs == agent_runs)
            .and_then(|host| host.node.as_ref());
        let loaded = known.map_or(now, |node| node.1.loaded);
        let file = File::load(state, files::path(NODES, &name), loaded).filter(|file| file.is_registered);
        let node = file.and_then(|file| {
            let mut node = serde_json::from_slice(&file.encoded.0)
                .ok()
                .filter(|it: &Node| names::of_node(&it.name) == *name)?;
            files::attach(&mut node.checks, &file.encoded.1);
            Some(Arc::new((node, file)))
        });
        self.change_host(&name, |host| (host.node, host.agent_runs) = (node, agent_runs));
        for (_, directory) in self.hosts.get(&name).iter().flat_map(|host| host.instances.keys()) {
            self.services.get_mut(directory).map(Arc::make_mut);
            touched.insert(Subject::Service(Arc::clone(directory)));
        }
    }

    fn load_service(&mut self, state: &State, name: Arc<str>, now: Instant, touched: &mut BTreeSet<Subject>) {
        let path = format!("{ROOT}/{name}");
        let entries = children(state, &path);
        let drained =
            BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.name.strip_prefix(DRAINED)));
        let before = self.services.remove(&name).unwrap_or_default();
        // Both are in the order of the names.
        let (mut known, mut gone, mut new) = (before.instances.iter().peekable(), Vec::new(), Vec::new());
        for DirectoryEntry { name: file, stat } in &entries {
            gone.extend(std::iter::from_fn(|| known.next_if(|(known, _)| *known < file)));
            let (old, is_drained) =
                (known.next_if(|(known, _)| *known == file), drained.contains(file.as_str()));
            if old.is_none_or(|(_, old)| {
                (old.file.modified, old.has_drain_file) != (stat.modified_revision, is_drained)
            }) {
                gone.extend(old);
                new.extend(
                    File::load(state, files::path(&name, file), now)
                        .and_then(|it| Instance::load(it, &name, is_drained)),
                );
            }
        }
        let mut instances = before.instances.clone();
        for (file, instance) in gone.into_iter().chain(known) {
            instances.remove(file);
            touched.insert(Subject::Node(Arc::clone(&instance.host)));
            self.change_host(&instance.host, |host| {
                host.instances.remove(&(instance.service.id.clone(), Arc::clone(&name)));
                for id in instance.service.checks.keys() {
                    host.claims.remove(&(id.clone(), instance.file.path.clone()));
                }
            });
        }
        for instance in new.into_iter().map(Arc::new) {
            touched.insert(Subject::Node(Arc::clone(&instance.host)));
            self.change_host(&instance.host, |host| {
                host.instances
                    .insert((instance.service.id.clone(), Arc::clone(&name)), Arc::clone(&instance));
                let ids = instance.service.checks.keys().filter(|_| instance.file.is_registered);
                host.claims
                    .extend(ids.map(|id| ((id.clone(), instance.file.path.clone()), Arc::clone(&instance))));
            });
            instances.insert(instance.file.path.name().to_owned(), instance);
        }
        if let Some(node) =
            Path::parse(&path).ok().and_then(|path| state.node(&path)).filter(|_| !instances.is_empty())
        {
            self.services.insert(name, Arc::new(Directory { acl: Arc::clone(&node.acl), instances }));
        }
    }

    fn change_host(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Host)) {
        let host = Arc::make_mut(self.hosts.entry(Arc::clone(name)).or_default());
        change(host);
        if host.node.is_none() && !host.agent_runs && host.instances.is_empty() {
            self.hosts.remove(name);
        }
    }
}

pub(crate) fn children(state: &State, directory: &str) -> Vec<DirectoryEntry> {
    let listed =
        Path::parse(directory).ok().and_then(|path| state.read_directory(&path, None, usize::MAX).ok());
    listed.unwrap_or_default().0
}

/// The entries of a map that another one does not share.
pub(crate) fn unshared<'a, T>(
    map: &'a OrdMap<Arc<str>, Arc<T>>,
    other: &'a OrdMap<Arc<str>, Arc<T>>,
) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<T>)> {
    map.iter().filter(|(name, entry)| other.get(*name).is_none_or(|other| !Arc::ptr_eq(entry, other)))
}
