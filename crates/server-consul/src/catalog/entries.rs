//! The parsed files of the registry, by node and by service.

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

use bramah_consul::names;
use bramah_consul::records::{Check, Checks, Health, Node, Service, Weights, worst};
use bramah_consul::shapes::Indexes;
use bramah_machine::internal::consul::table;
use bramah_machine::{AclNames, Path, State};
use bramah_wire::registry;
use imbl::OrdMap;
use tokio::time::Instant;

use crate::files::{self, Derived, Encoded, InstanceFile, Registered};

/// The service that the node of the cell has, as Consul's servers do.
pub(crate) const OWN_SERVICE: &str = "consul";

#[derive(Clone, Default)]
pub(crate) struct Directory {
    pub(crate) acl: Arc<AclNames>,
    pub(crate) instances: OrdMap<Path, Arc<Instance>>,
}

/// A node with all that is on it.
#[derive(Clone, Default)]
pub(crate) struct Host {
    pub(crate) node: Option<Arc<(Node, File)>>,
    pub(crate) agent_runs: bool,
    /// By their ids and paths.
    pub(crate) instances: OrdMap<(String, Path), Arc<Instance>>,
    /// The registered instances, by the ids of their checks and their own paths.
    pub(crate) claims: OrdMap<(String, Path), Arc<Instance>>,
    /// The instances with a check that does not pass.
    pub(crate) failing: OrdMap<Path, Arc<Instance>>,
}

#[derive(Clone)]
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
    /// The name of its node, unless that is `host`.
    node_name: Option<Box<str>>,
    stand_in: OnceLock<Box<Node>>,
    pub(super) has_drain_file: bool,
    /// The check that shows that Bramah drains it.
    drain: Checks,
}

/// An entry is replaced when it changes, so two catalogs have an equal one only if they share it.
macro_rules! equal_if_shared {
    ($($entry:ty),*) => {$(
        impl PartialEq for $entry {
            fn eq(&self, other: &Self) -> bool {
                std::ptr::eq(self, other)
            }
        }
    )*};
}
equal_if_shared!(Host, Instance);

impl Instance {
    pub(crate) fn checks(&self) -> impl Iterator<Item = (&String, &Check)> {
        self.drain.iter().chain(self.service.checks.iter())
    }

    /// It is shown if the node has no file, or the caller may not read that.
    pub(super) fn stand_in(&self) -> &Node {
        self.stand_in.get_or_init(|| {
            let status = self.derived.health;
            let check = Check { name: "Checks of the node".into(), status, ..Check::default() };
            let of_node = (status > worst(self.service.checks.values())).then(|| ("_node".to_owned(), check));
            Box::new(Node {
                name: self.node_name.as_deref().unwrap_or(&self.host).to_owned(),
                address: self.derived.address.clone(),
                checks: of_node.into_iter().collect(),
                ..Node::default()
            })
        })
    }

    /// The instance of [`OWN_SERVICE`]. It has no file, and shares the ACLs and the indexes of its node.
    pub(super) fn of_cell((node, file): &(Node, File), port: u16) -> Instance {
        let service =
            Service { id: OWN_SERVICE.into(), name: OWN_SERVICE.into(), port, ..Service::default() };
        Instance {
            file: File { is_registered: false, ..file.clone() },
            derived: Derived::of(node, &service),
            service,
            directory: OWN_SERVICE.into(),
            host: file.path.name().into(),
            node_name: Some(node.name.as_str().into()),
            stand_in: OnceLock::new(),
            has_drain_file: false,
            drain: Checks::default(),
        }
    }

    pub(crate) fn is_of_cell(&self) -> bool {
        &*self.directory == OWN_SERVICE && self.file.path == files::node_path(&self.host)
    }

    pub(super) fn load(mut file: File, directory: &Arc<str>, has_drain_file: bool) -> Option<Instance> {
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
        let host: Arc<str> = names::of_node(&node).into();
        service.tags.shrink_to_fit();
        Some(Instance {
            file,
            service,
            directory: Arc::clone(directory),
            node_name: (node != *host).then(|| node.into()),
            host,
            stand_in: OnceLock::new(),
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
    let (tags, meta) = original
        .map_or_else(|| (native.tags.clone(), native.metadata.clone().into()), |it| (it.tags, it.meta));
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
    pub(crate) fn indexes(&self) -> Indexes {
        Indexes { created: self.created, modified: self.modified }
    }

    pub(super) fn load(state: &State, path: Path, loaded: Instant) -> Option<File> {
        let node = state.node(&path)?;
        let attachment = table(state)?.attachment(&path);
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
        let following = self.instances.range((id.to_owned(), Path::root())..);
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
