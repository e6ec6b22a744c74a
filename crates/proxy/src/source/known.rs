//! What a proxy knows of a cell, and the catalog that follows from it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bramah_client::discovery::{Instance, Instances, Snapshot};
use bramah_routes::{Backend, Table, host_and_port};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::leadership::term::Term;
use crate::registry::{Lister, ResolvedNames, name_of, upstreams_of};
use crate::routing::catalog::Catalog;
use crate::upstream::directory::{Listed, Upstreams};

/// A client gets no events for what it may not read, and none when an ACL's file changes. So tables and elections are also read this often.
pub(super) const CONFIRM_EVERY: Duration = Duration::from_secs(2);

/// The last that the cell has told, or what was saved of it.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    /// `None` until it is known, which comes last.
    pub(super) table: Option<Arc<Table>>,
    /// The text of the table, if it is from a file.
    pub(super) text: Option<Arc<str>>,
    pub(super) snapshot: Option<Arc<Snapshot>>,
    /// The elections that have a leader, by path.
    pub(super) terms: BTreeMap<String, Arc<Term>>,
}

/// Makes catalogs, and keeps the lists that have not changed.
#[derive(Default)]
pub(super) struct Compiler {
    last: Catalog,
    /// What each list was made from, and the host names in it.
    inputs: HashMap<Backend, (Option<Instances>, Vec<String>)>,
    names: ResolvedNames,
}

impl Known {
    fn instances(&self, backend: &Backend) -> Option<&Instances> {
        let Backend::Service { service, .. } = backend else { return None };
        self.snapshot.as_ref()?.services.get(service.as_str())
    }

    fn term(&self, backend: &Backend) -> Option<&Arc<Term>> {
        let Backend::Leader(path) = backend else { return None };
        self.terms.get(path)
    }

    /// Drained instances are among them, because they keep their connections and sticky clients.
    fn described(&self, backend: &Backend) -> Vec<(Arc<str>, Instance)> {
        let at = |address: &str| {
            host_and_port(address).map(|(host, port)| (address.into(), Instance::new(host, port)))
        };
        match backend {
            Backend::Service { tag, .. } => {
                let all = self.instances(backend).into_iter().flat_map(|instances| instances.values());
                let chosen = all.filter(|one| tag.as_ref().is_none_or(|tag| one.instance.tags.contains(tag)));
                chosen.map(|one| (Arc::clone(&one.id), one.instance.clone())).collect()
            }
            Backend::Leader(_) => self.term(backend).and_then(|term| at(&term.address)).into_iter().collect(),
            Backend::Address(address) => at(address).into_iter().collect(),
        }
    }
}

impl Compiler {
    /// The host names of a backend whose instances are as in the last catalog.
    fn unchanged(&self, known: &Known, backend: &Backend) -> Option<&Vec<String>> {
        let (instances, names) = self.inputs.get(backend)?;
        let listed = self.last.lists.get(backend)?;
        let is_same = instances.as_ref().map(Arc::as_ptr) == known.instances(backend).map(Arc::as_ptr)
            && listed.term.as_ref().map(Arc::as_ptr) == known.term(backend).map(Arc::as_ptr);
        is_same.then_some(names)
    }

    fn names_in(&self, known: &Known, table: &Table) -> Vec<String> {
        let fresh = |backend| known.described(backend).iter().filter_map(|(_, it)| name_of(it)).collect();
        table
            .backends()
            .flat_map(|it| self.unchanged(known, it).cloned().unwrap_or_else(|| fresh(it)))
            .collect()
    }
}

impl Lister for Compiler {
    type Input = Known;
    type Output = Catalog;

    fn names(&self, known: &Known) -> Vec<String> {
        let next = known.table.iter().filter(|table| !Arc::ptr_eq(table, &self.last.table));
        next.chain([&self.last.table]).flat_map(|table| self.names_in(known, table)).collect()
    }

    fn list(&mut self, known: &Known, names: &ResolvedNames) -> Catalog {
        // A new table waits until its host names were looked up, so that none of its routes is empty at first.
        let is_ready = |table: &&Arc<Table>| {
            !Arc::ptr_eq(table, &self.last.table)
                && self.names_in(known, table).iter().all(|name| names.contains_key(name))
        };
        let table = Arc::clone(known.table.as_ref().filter(is_ready).unwrap_or(&self.last.table));
        let mut lists = HashMap::new();
        let mut inputs = HashMap::new();
        for backend in table.backends() {
            if lists.contains_key(backend) {
                continue;
            }
            let is_resolved_alike =
                |own: &&Vec<String>| own.iter().all(|name| names.get(name) == self.names.get(name));
            let (listed, own) = match self.unchanged(known, backend).filter(is_resolved_alike) {
                Some(own) => (Arc::clone(&self.last.lists[backend]), own.clone()),
                None => {
                    let described = known.described(backend);
                    let instances =
                        described.iter().flat_map(|(id, it)| upstreams_of(id, it, names)).collect();
                    let listed = Listed {
                        upstreams: Arc::new(Upstreams { instances }),
                        term: known.term(backend).cloned(),
                    };
                    (Arc::new(listed), described.iter().filter_map(|(_, it)| name_of(it)).collect())
                }
            };
            lists.insert(backend.clone(), listed);
            inputs.insert(backend.clone(), (known.instances(backend).cloned(), own));
        }
        *self = Compiler { last: Catalog { table, lists }, inputs, names: names.clone() };
        self.last.clone()
    }
}

/// When the cell last answered for each part of the knowledge that may come from a cell of its own: the table, and each election.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations(Arc<Mutex<BTreeMap<String, Instant>>>);

impl Confirmations {
    pub(super) fn note(&self, path: &str) {
        self.0.lock().insert(path.to_owned(), Instant::now());
    }

    pub(super) fn forget(&self, path: &str) {
        self.0.lock().remove(path);
    }

    /// The age of the oldest one, if its next is overdue.
    pub(super) fn overdue(&self) -> Option<Duration> {
        self.0.lock().values().min().map(Instant::elapsed).filter(|age| *age > 2 * CONFIRM_EVERY)
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }
}

/// The knowledge that the tasks of a source change.
pub(super) type Knowledge = Arc<tokio::sync::watch::Sender<Arc<Known>>>;

pub(super) fn learn(knowledge: &Knowledge, change: impl FnOnce(&mut Known)) {
    knowledge.send_modify(|known| change(Arc::make_mut(known)));
}
