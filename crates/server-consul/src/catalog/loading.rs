//! Brings a catalog up to date with a state, by the files that have changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bramah_consul::names;
use bramah_consul::records::{Check, Health, Node};
use bramah_machine::internal::FLEET_VERSION;
use bramah_machine::internal::consul::{AGENTS, NODES, Subject, table};
use bramah_machine::{Path, State};
use bramah_wire::registry::{DRAINED, ROOT};
use tokio::time::Instant;

use super::entries::{File, Host, Instance, OWN_SERVICE};
use super::{Catalog, children};
use crate::files;

/// The answers that an update may have changed.
#[derive(Default)]
pub(crate) struct Touched {
    pub(crate) subjects: BTreeSet<Subject>,
    /// Those that list the checks with a status.
    pub(crate) statuses: BTreeSet<Health>,
}

struct Update<'a> {
    catalog: &'a mut Catalog,
    state: &'a State,
    now: Instant,
    touched: Touched,
}

impl Catalog {
    /// Follows a newer state.
    pub(crate) fn update(&mut self, state: &State, now: Instant) -> Touched {
        let stamps = table(state).map(|table| table.stamps.clone()).unwrap_or_default();
        let known = self.stamps.newest();
        let wide = [Subject::Definitions, Subject::Nodes].map(|subject| (self.index(&subject), subject));
        let mut update = Update { catalog: self, state, now, touched: Touched::default() };
        match (stamps.files_since(known), stamps.since(known)) {
            (Some(paths), _) => {
                BTreeSet::from_iter(paths).into_iter().for_each(|path| update.load_path(path))
            }
            (None, Some(subjects)) => subjects.for_each(|subject| update.load_subject(subject)),
            (None, None) => update.everything().iter().for_each(|subject| update.load_subject(subject)),
        }
        let mut touched = update.touched;
        self.stamps = stamps;
        self.has_wider_stamps = state.version() >= FLEET_VERSION;
        touched
            .subjects
            .extend(wide.into_iter().filter(|(before, it)| self.index(it) != *before).map(|(_, it)| it));
        touched
    }
}

impl Update<'_> {
    fn everything(&self) -> BTreeSet<Subject> {
        let Catalog { services, hosts, .. } = &*self.catalog;
        let names =
            |directory: &str| children(self.state, directory).into_iter().map(|it| Arc::<str>::from(it.name));
        let services = names(ROOT).filter(|name| !name.starts_with('.')).chain(services.keys().cloned());
        let nodes = [NODES, AGENTS].into_iter().flat_map(|it| names(&format!("{ROOT}/{it}")));
        services.map(Subject::Service).chain(nodes.chain(hosts.keys().cloned()).map(Subject::Node)).collect()
    }

    fn load_path(&mut self, path: &Path) {
        match Subject::of(path) {
            Some(Subject::Service(name)) if path.depth() == 3 => {
                self.load_instance(&name, path);
                if let Some(drained) = path.name().strip_prefix(DRAINED).and_then(|file| sibling(&name, file))
                {
                    self.load_instance(&name, &drained);
                }
            }
            Some(Subject::Service(name)) => self.load_directory(name),
            Some(Subject::Node(name)) => self.load_node(&name),
            _ => {}
        }
    }

    fn load_subject(&mut self, subject: &Subject) {
        match subject {
            Subject::Service(name) => {
                let known = self.catalog.services.get(name).into_iter().flat_map(|it| it.instances.values());
                let mut paths =
                    BTreeSet::from_iter(known.filter(|it| !it.is_of_cell()).map(|it| it.file.path.clone()));
                let entries = children(self.state, &format!("{ROOT}/{name}"));
                paths.extend(entries.iter().map(|entry| files::path(name, &entry.name)));
                paths.iter().for_each(|path| self.load_instance(name, path));
                self.load_directory(Arc::clone(name));
            }
            Subject::Node(name) => self.load_node(name),
            Subject::Host(_) | Subject::Definitions | Subject::Nodes | Subject::Foreign => {}
        }
    }

    /// Takes the ACLs of a service, which decide who sees its instances on any node.
    fn load_directory(&mut self, name: Arc<str>) {
        let acl = self.state.node(&files::directory(&name)).map(|node| &node.acl);
        if let Some((directory, acl)) = self.catalog.services.get_mut(&name).zip(acl)
            && directory.acl != *acl
        {
            Arc::make_mut(directory).acl = Arc::clone(acl);
            Vec::from_iter(directory.instances.values().cloned()).iter().for_each(|it| self.touch(it));
        }
        self.touched.subjects.insert(Subject::Service(name));
    }

    fn load_node(&mut self, name: &Arc<str>) {
        let agent_runs = self.state.node(&files::path(AGENTS, name)).is_some();
        let before = self.catalog.hosts.get(name).cloned().unwrap_or_default();
        // A change of ACLs loads everything again, which must not make a dead node younger.
        let known = before.node.as_ref().filter(|_| before.agent_runs == agent_runs);
        let loaded = known.map_or(self.now, |node| node.1.loaded);
        let file = File::load(self.state, files::path(NODES, name), loaded).filter(|file| file.is_registered);
        let node = file.and_then(|file| {
            let mut node: Node = serde_json::from_slice(&file.encoded.0).ok()?;
            files::attach(&mut node.checks, &file.encoded.1);
            (names::of_node(&node.name) == **name).then(|| Arc::new((node, file)))
        });
        let both = before.node().into_iter().chain(node.as_deref().map(|(node, _)| node));
        self.touch_statuses(both.flat_map(|node| node.checks.values()));
        before.instances.values().for_each(|instance| self.touch(instance));
        if let Some((_, port)) = self.catalog.cell.clone().filter(|(host, _)| host == name) {
            let own = self
                .catalog
                .services
                .get(OWN_SERVICE)
                .and_then(|it| it.instances.get(&files::path(NODES, name)));
            own.cloned().iter().for_each(|own| self.remove(own));
            node.iter().for_each(|node| self.insert(Instance::of_cell(node, port)));
        }
        self.change_host(name, |host| {
            host.node = node;
            host.agent_runs = agent_runs;
        });
    }

    fn load_instance(&mut self, directory: &Arc<str>, path: &Path) {
        let state = self.state;
        let drain = sibling(directory, &format!("{DRAINED}{}", path.name()));
        let is_drained = drain.is_some_and(|drain| state.node(&drain).is_some());
        let known = self.catalog.services.get(directory).and_then(|it| it.instances.get(path)).cloned();
        if let Some(known) = known {
            let is_same = |revision, acl| (known.file.modified, &known.file.acl) == (revision, acl);
            if state.node(path).is_some_and(|it| is_same(it.modified_revision, &it.acl))
                && known.has_drain_file == is_drained
            {
                return;
            }
            self.remove(&known);
        }
        let file = File::load(state, path.clone(), self.now);
        if let Some(instance) = file.and_then(|file| Instance::load(file, directory, is_drained)) {
            self.insert(instance);
        }
    }

    fn insert(&mut self, mut instance: Instance) {
        // All instances of a node or a service share its name.
        let Catalog { services, hosts, .. } = &mut *self.catalog;
        hosts.get_key_value(&instance.host).into_iter().for_each(|(name, _)| instance.host.clone_from(name));
        services
            .get_key_value(&instance.directory)
            .into_iter()
            .for_each(|(name, _)| instance.directory.clone_from(name));
        let instance = Arc::new(instance);
        let Instance { file: File { path, is_registered, acl, .. }, service, directory: name, .. } =
            &*instance;
        let directory = Arc::make_mut(services.entry(Arc::clone(name)).or_default());
        if directory.instances.is_empty() {
            directory.acl =
                Arc::clone(self.state.node(&files::directory(name)).map_or(acl, |node| &node.acl));
        }
        directory.instances.insert(path.clone(), Arc::clone(&instance));
        self.change_host(&instance.host, |host| {
            host.instances.insert((service.id.clone(), path.clone()), Arc::clone(&instance));
            for id in service.checks.keys().filter(|_| *is_registered) {
                host.claims.insert((id.clone(), path.clone()), Arc::clone(&instance));
            }
            if instance.checks().any(|(_, check)| check.status != Health::Passing) {
                host.failing.insert(path.clone(), Arc::clone(&instance));
            }
        });
        self.touch(&instance);
    }

    fn remove(&mut self, instance: &Instance) {
        let Instance { file: File { path, .. }, service, directory: name, .. } = instance;
        if let Some(directory) = self.catalog.services.get_mut(name).map(Arc::make_mut) {
            directory.instances.remove(path);
            if directory.instances.is_empty() {
                self.catalog.services.remove(name);
            }
        }
        self.change_host(&instance.host, |host| {
            host.instances.remove(&(service.id.clone(), path.clone()));
            for id in service.checks.keys() {
                host.claims.remove(&(id.clone(), path.clone()));
            }
            host.failing.remove(path);
        });
        self.touch(instance);
    }

    fn change_host(&mut self, name: &Arc<str>, change: impl FnOnce(&mut Host)) {
        let Catalog { hosts, failing, .. } = &mut *self.catalog;
        let host = Arc::make_mut(hosts.entry(Arc::clone(name)).or_default());
        change(host);
        let mut of_node = host.node().into_iter().flat_map(|node| node.checks.values());
        if !host.failing.is_empty() || of_node.any(|check| check.status != Health::Passing) {
            failing.insert(Arc::clone(name));
        } else {
            failing.remove(name);
        }
        drop(of_node);
        if host.node.is_none() && !host.agent_runs && host.instances.is_empty() {
            hosts.remove(name);
        }
        self.touch_host(name);
    }

    fn touch(&mut self, instance: &Instance) {
        self.touched.subjects.insert(Subject::Service(Arc::clone(&instance.directory)));
        self.touch_host(&instance.host);
        self.touch_statuses(instance.checks().map(|(_, check)| check));
    }

    fn touch_host(&mut self, name: &Arc<str>) {
        self.touched.subjects.extend([Subject::Node(Arc::clone(name)), Subject::Host(Arc::clone(name))]);
    }

    fn touch_statuses<'c>(&mut self, checks: impl Iterator<Item = &'c Check>) {
        self.touched.statuses.extend(checks.map(|check| check.status));
    }
}

/// `None` if no file can have this name.
fn sibling(directory: &str, file: &str) -> Option<Path> {
    Path::parse(&format!("{ROOT}/{directory}/{file}")).ok().filter(|path| path.depth() == 3)
}
