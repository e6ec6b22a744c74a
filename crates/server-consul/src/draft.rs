//! Changes of one node and its services, and the files that they need.

use std::collections::BTreeMap;

use bramah_consul::changes::{Change, unknown};
use bramah_consul::keeper::{Finding, Findings};
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::records::{Check, Checks, Health, Node, SERF_HEALTH, Service};
use bramah_consul::registrations::LoneCheck;
use bramah_machine::Path;
use bramah_machine::internal::consul::{FileEdit, Rights};

use crate::catalog::{File, Host};
use crate::failures::denied_file;
use crate::files::{self, Encoded, RESERVE_BYTES};

pub(crate) struct Draft<'a> {
    name: &'a str,
    /// As it was before.
    pub(crate) host: &'a Host,
    pub(crate) node: Option<Node>,
    /// Those that may have changed, by their ids.
    services: BTreeMap<String, Option<Service>>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(name: &'a str, host: &'a Host) -> Self {
        Self { name, host, node: host.node().cloned(), services: BTreeMap::new() }
    }

    /// Makes it the node of an agent, or of the cell.
    pub(crate) fn settle(&mut self, address: &str) -> &mut Node {
        let node = self.node.get_or_insert_default();
        node.settle(self.name, address);
        node
    }

    fn existing_node(&mut self) -> Result<&mut Node> {
        self.node.as_mut().ok_or_else(|| Kind::Refused.because("Missing node registration"))
    }

    /// The service with an id. Setting it to `None` removes it with its checks.
    pub(crate) fn service(&mut self, id: &str) -> &mut Option<Service> {
        self.services
            .entry(id.to_owned())
            .or_insert_with(|| self.host.with_id(id).next().map(|it| it.service.clone()))
    }

    /// All services of the node.
    pub(crate) fn services(&mut self) -> impl Iterator<Item = &mut Option<Service>> {
        for instance in self.host.registered() {
            self.service(&instance.service.id);
        }
        self.services.values_mut()
    }

    /// The checks of a service, or those of the node.
    fn checks(&mut self, service: Option<&str>) -> Result<&mut Checks> {
        let Some(id) = service else { return Ok(&mut self.existing_node()?.checks) };
        let missing = || Kind::Refused.because(format_args!("ServiceID {id:?} does not exist"));
        Ok(&mut self.service(id).as_mut().ok_or_else(missing)?.checks)
    }

    fn checks_with(&mut self, id: &str) -> Option<&mut Checks> {
        if self.node.as_ref().is_some_and(|node| node.checks.contains_key(id)) {
            return self.checks(None).ok();
        }
        let stored =
            self.host.owner(id).map(|it| &it.service).filter(|it| !self.services.contains_key(&it.id));
        let changed = || self.services.values().flatten().find(|service| service.checks.contains_key(id));
        let owner = stored.or_else(changed).map(|it| it.id.clone());
        self.checks(owner.as_deref()).ok()
    }

    pub(crate) fn check(&mut self, id: &str) -> Option<&mut Check> {
        self.checks_with(id)?.get_mut(id)
    }

    pub(crate) fn remove_check(&mut self, id: &str) -> Option<Check> {
        self.checks_with(id)?.remove(id)
    }

    /// A check that a keeper runs keeps its status when it is registered again.
    pub(crate) fn put_check(&mut self, service: Option<&str>, id: &str, mut check: Check) -> Result<()> {
        if id == SERF_HEALTH && check.definition.is_some() {
            return Err(invalid(format_args!("Invalid check: the id {SERF_HEALTH} is reserved")));
        }
        if let Some(before) = self.remove_check(id).filter(|_| check.definition.is_some()) {
            (check.status, check.output) = (before.status, before.output);
        }
        self.checks(service)?.insert(id.to_owned(), check);
        Ok(())
    }

    /// Of the checks that the service had and does not name again, it `keeps` some. Maintenance always stays.
    pub(crate) fn put_service(&mut self, mut service: Service, keeps: impl Fn(&Check) -> bool) -> Result<()> {
        files::encode_instance(self.existing_node()?, service.clone(), RESERVE_BYTES)?;
        let id = service.id.clone();
        let new = std::mem::take(&mut service.checks);
        let place = self.service(&id);
        service.checks = place.take().map(|before| before.checks).unwrap_or_default();
        service.checks.retain(|id, check| new.contains_key(id) || check.is_maintenance || keeps(check));
        *place = Some(service);
        new.into_iter().try_for_each(|(check_id, check)| self.put_check(Some(&id), &check_id, check))
    }

    pub(crate) fn change(&mut self, change: &Change) -> Result<()> {
        match change {
            Change::PutService { service, replaces_checks } => {
                self.put_service(Service::clone(service), |_| !replaces_checks)
            }
            Change::RemoveService(id) => {
                self.service(id).take().map(drop).ok_or_else(|| unknown("service", id))
            }
            Change::PutCheck(LoneCheck { id, service, check }) => {
                self.put_check(service.as_deref(), id, check.clone())
            }
            Change::RemoveCheck(id) if id == SERF_HEALTH => Err(unknown("check", id)),
            Change::RemoveCheck(id) => self.remove_check(id).map(drop).ok_or_else(|| unknown("check", id)),
            Change::Maintain { check: LoneCheck { id, service, check }, is_enabled } => {
                if let Some(service) = service.as_deref().filter(|id| self.service(id).is_none()) {
                    return Err(unknown("service", service));
                }
                let check = self.remove_check(id).unwrap_or_else(|| check.clone());
                if *is_enabled { self.put_check(service.as_deref(), id, check) } else { Ok(()) }
            }
        }
    }

    pub(crate) fn remove_node(&mut self) {
        self.services().for_each(|service| *service = None);
        self.node = None;
    }

    pub(crate) fn apply(&mut self, findings: &Findings) {
        for (id, finding) in findings {
            let Some(check) = self.check(id).filter(|check| check.definition.is_some()) else { continue };
            match finding {
                Finding::Result(status, output) => (check.status, check.output) = (*status, output.clone()),
                Finding::Deregister if check.status == Health::Critical => {
                    if let Some(owner) = self.host.owner(id) {
                        *self.service(&owner.service.id) = None;
                    }
                }
                Finding::Deregister => {}
            }
        }
    }

    /// The files that have to change. `revision` is that of the catalog.
    pub(crate) fn finish(self, rights: Rights<'_>, revision: u64) -> Result<Vec<FileEdit>> {
        let mut edits = Vec::new();
        let mut replace = |old: Vec<&File>, new: Option<(Path, Encoded)>| {
            // A caller without the right must not learn whether it would change anything.
            let mut paths = new.iter().map(|(path, _)| path).chain(old.iter().map(|old| &old.path));
            if let Some(path) = paths.find(|path| !rights.may_write(path)) {
                return Err(denied_file(path));
            }
            let (same, others): (Vec<_>, _) =
                old.into_iter().partition(|old| new.as_ref().is_some_and(|new| new.0 == old.path));
            edits.extend(others.iter().map(|old| FileEdit {
                path: old.path.clone(),
                known: Some(old.modified),
                new: None,
            }));
            if let Some((path, encoded)) = new.filter(|new| same.iter().all(|old| old.encoded != new.1)) {
                // An older file that the catalog does not take for a registration is overwritten.
                let foreign = || {
                    rights.state.node(&path).map(|node| node.modified_revision).filter(|it| *it <= revision)
                };
                edits.push(FileEdit {
                    known: same.first().map(|old| old.modified).or_else(foreign),
                    path,
                    new: Some(encoded),
                });
            }
            Ok(())
        };
        for (id, service) in self.services {
            let new = self
                .node
                .as_ref()
                .zip(service)
                .map(|(node, service)| files::encode_instance(node, service, 0));
            replace(self.host.with_id(&id).map(|it| &it.file).collect(), new.transpose()?)?;
        }
        if self.node.as_ref() != self.host.node() {
            let new = self
                .node
                .map(files::encode_node)
                .transpose()?
                .map(|encoded| (files::node_path(self.name), encoded));
            replace(self.host.node.iter().map(|it| &it.1).collect(), new)?;
        }
        Ok(edits)
    }
}
