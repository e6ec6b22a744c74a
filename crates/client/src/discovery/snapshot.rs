//! The instances of services at one moment, and how they change.

use std::collections::BTreeMap;
use std::sync::Arc;

use bramah_wire::registry::Invalid;

use super::registered::Registered;
use super::scan::{Entry, Table};

/// The instances of a service, by ID.
pub type Instances = Arc<BTreeMap<Arc<str>, Arc<Registered>>>;

/// Files that do not contain a valid instance, by service and ID.
pub type InvalidFiles = BTreeMap<(Arc<str>, Arc<str>), Invalid>;

/// An immutable, point-in-time view of service instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The snapshot contains all changes up to this revision of the cell.
    pub revision: u64,
    /// The services that have at least one instance, by name.
    pub services: BTreeMap<Arc<str>, Instances>,
    /// Files that do not contain a valid instance, by service and ID, with the reason.
    pub invalid: Arc<InvalidFiles>,
}

/// What a [`ServiceWatch`](super::ServiceWatch) reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Update {
    /// All instances. This is reported first, and again whenever changes may have been missed.
    Full(Arc<Snapshot>),
    /// The changes since the last update.
    Delta {
        /// All changes up to this revision of the cell were reported.
        revision: u64,
        /// At most one change for each instance, in no particular order.
        changes: Vec<Change>,
    },
}

/// A change to an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Change {
    /// The instance was registered, or its description has changed.
    Put(Arc<Registered>),
    /// The instance was removed, or its file no longer contains a valid instance.
    Removed {
        /// The service name.
        service: Arc<str>,
        /// The instance ID.
        id: Arc<str>,
    },
}

impl Update {
    /// The revision from which [`Registry::resume`](super::Registry::resume) can continue.
    #[must_use]
    pub fn revision(&self) -> u64 {
        match self {
            Self::Full(snapshot) => snapshot.revision,
            Self::Delta { revision, .. } => *revision,
        }
    }
}

impl Snapshot {
    /// The instances of a service, ordered by ID.
    pub fn instances(&self, service: &str) -> impl Iterator<Item = &Arc<Registered>> {
        self.services.get(service).into_iter().flat_map(|instances| instances.values())
    }

    /// An instance.
    #[must_use]
    pub fn get(&self, service: &str, id: &str) -> Option<&Arc<Registered>> {
        self.services.get(service)?.get(id)
    }

    pub(super) fn of(revision: u64, table: &Table) -> Self {
        let mut services: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<Registered>>> = BTreeMap::new();
        let mut invalid = BTreeMap::new();
        for ((service, id), entry) in table {
            match &entry.contents {
                Ok(registered) => {
                    services.entry(service.clone()).or_default().insert(id.clone(), registered.clone());
                }
                Err(reason) => {
                    invalid.insert((service.clone(), id.clone()), reason.clone());
                }
            }
        }
        let services = services.into_iter().map(|(name, instances)| (name, Arc::new(instances))).collect();
        Self { revision, services, invalid: Arc::new(invalid) }
    }

    /// Takes over what was read of an instance; `None` if it is gone. Snapshots that others have stay as they are.
    pub(super) fn apply(&mut self, service: &Arc<str>, id: &Arc<str>, entry: Option<&Entry>) {
        match entry.map(|entry| &entry.contents) {
            Some(Ok(registered)) => {
                let instances = self.services.entry(service.clone()).or_default();
                Arc::make_mut(instances).insert(id.clone(), registered.clone());
            }
            _ => self.remove(service, id),
        }
        let key = (service.clone(), id.clone());
        match entry.map(|entry| &entry.contents) {
            Some(Err(reason)) => {
                Arc::make_mut(&mut self.invalid).insert(key, reason.clone());
            }
            _ if self.invalid.contains_key(&key) => {
                Arc::make_mut(&mut self.invalid).remove(&key);
            }
            _ => {}
        }
    }

    fn remove(&mut self, service: &Arc<str>, id: &Arc<str>) {
        let Some(instances) = self.services.get_mut(service) else { return };
        if instances.contains_key(id) {
            Arc::make_mut(instances).remove(id);
        }
        if instances.is_empty() {
            self.services.remove(service);
        }
    }
}
