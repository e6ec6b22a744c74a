//! The services and checks of a host, each with who has registered it. Their JSON is a stored format (docs/formats.md).

use std::collections::BTreeMap;

use bramah_consul::agent_calls::{Holdings, Join};
use bramah_consul::changes::{Change, unknown};
use bramah_consul::problem::{Kind, Result};
use bramah_consul::records::{Check, Health, SERF_HEALTH, Service};
use bramah_consul::registrations::LoneCheck;
use serde::{Deserialize, Serialize};

/// With whose rights an entry is registered. It has no `Debug`, so that no token reaches a log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Owner {
    /// For what is in its files without a token, and what it has adopted.
    Agent,
    /// Without a token, the default token applies.
    Program { token: Option<String> },
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owned<T> {
    pub(crate) owner: Owner,
    pub(crate) value: T,
}

/// By their ids.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entries {
    /// Their checks are among the others.
    pub(crate) services: BTreeMap<String, Owned<Service>>,
    pub(crate) checks: BTreeMap<String, Owned<LoneCheck>>,
}

/// What the cell must be told to agree with a host.
#[derive(Default)]
pub(crate) struct Differences {
    pub(crate) missing: Vec<Owned<Change>>,
    pub(crate) removals: Vec<Change>,
}

impl Differences {
    pub(crate) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.removals.is_empty()
    }
}

impl Entries {
    /// What the cell has on a node, as if the agent had registered it.
    pub(crate) fn of(Holdings { node, services, .. }: &Holdings) -> Entries {
        let mut entries = Entries::default();
        for (id, check) in node.checks.iter().filter(|(id, _)| *id != SERF_HEALTH) {
            entries
                .put_check(LoneCheck { id: id.clone(), service: None, check: check.clone() }, &Owner::Agent);
        }
        services.iter().for_each(|service| entries.put_service(service.clone(), &Owner::Agent));
        entries
    }

    /// Makes a change as the cell does.
    pub(crate) fn apply(&mut self, Owned { owner, value: change }: &Owned<Change>) -> Result<()> {
        match change {
            Change::PutService { service, replaces_checks } => {
                let is_replaced = |it: &LoneCheck| {
                    it.service.as_ref() == Some(&service.id)
                        && !it.check.is_maintenance
                        && !service.checks.contains_key(&it.id)
                };
                self.checks.retain(|_, check| !(*replaces_checks && is_replaced(&check.value)));
                self.put_service(Service::clone(service), owner);
            }
            Change::RemoveService(id) => {
                self.services.remove(id).ok_or_else(|| unknown("service", id))?;
                self.checks.retain(|_, check| check.value.service.as_ref() != Some(id));
            }
            Change::RemoveCheck(id) => drop(self.checks.remove(id).ok_or_else(|| unknown("check", id))?),
            Change::PutCheck(lone) => match self.missing_service(lone) {
                Some(id) => {
                    return Err(Kind::Refused.because(format_args!("ServiceID {id:?} does not exist")));
                }
                None => self.put_check(lone.clone(), owner),
            },
            Change::Maintain { check: lone, is_enabled } => match self.missing_service(lone) {
                Some(id) => return Err(unknown("service", id)),
                None if !is_enabled => drop(self.checks.remove(&lone.id)),
                None if self.checks.contains_key(&lone.id) => {}
                None => self.put_check(lone.clone(), owner),
            },
        }
        Ok(())
    }

    /// Removes the entry that a change registers.
    pub(crate) fn forget(&mut self, change: &Change) {
        let value = match change {
            Change::PutService { service, .. } => Change::RemoveService(service.id.clone()),
            Change::PutCheck(lone) | Change::Maintain { check: lone, .. } => {
                Change::RemoveCheck(lone.id.clone())
            }
            Change::RemoveService(_) | Change::RemoveCheck(_) => return,
        };
        let _ = self.apply(&Owned { owner: Owner::Agent, value });
    }

    fn missing_service<'a>(&self, lone: &'a LoneCheck) -> Option<&'a str> {
        lone.service.as_deref().filter(|id| !self.services.contains_key(*id))
    }

    fn put_service(&mut self, mut service: Service, owner: &Owner) {
        for (id, check) in std::mem::take(&mut service.checks) {
            self.put_check(LoneCheck { id, service: Some(service.id.clone()), check }, owner);
        }
        self.services.insert(service.id.clone(), Owned { owner: owner.clone(), value: service });
    }

    fn put_check(&mut self, mut lone: LoneCheck, owner: &Owner) {
        if let Some(before) = self.checks.remove(&lone.id).filter(|_| lone.check.definition.is_some()) {
            lone.check.status = before.value.check.status;
            lone.check.output = before.value.check.output;
        }
        self.checks.insert(lone.id.clone(), Owned { owner: owner.clone(), value: lone });
    }

    /// The owners of the entries that a change would replace, remove or add to.
    pub(crate) fn owners_of<'a>(&'a self, change: &Change) -> Vec<&'a Owner> {
        let (service, checks) = match change {
            Change::PutService { service, .. } => (Some(&service.id), service.checks.keys().collect()),
            Change::RemoveService(id) => (Some(id), Vec::new()),
            Change::PutCheck(lone) | Change::Maintain { check: lone, .. } => {
                (lone.service.as_ref(), vec![&lone.id])
            }
            Change::RemoveCheck(id) => (None, vec![id]),
        };
        let of_checks = checks.into_iter().filter_map(|id| Some(&self.checks.get(id)?.owner));
        of_checks.chain(service.and_then(|id| Some(&self.services.get(id)?.owner))).collect()
    }

    /// Takes what the configuration files have now, as a join does in the cell.
    pub(crate) fn configure(&mut self, Join { services, checks, tokens, .. }: &Join) {
        let is_named = |id: &String| {
            checks.iter().any(|it| it.id == *id) || services.iter().any(|it| it.checks.contains_key(id))
        };
        self.checks.retain(|id, it| !it.value.check.is_from_file || is_named(id));
        self.services.retain(|id, it| !it.value.is_from_file || services.iter().any(|it| it.id == *id));
        let owner_of = |service: Option<&String>| match service.and_then(|id| tokens.get(id)) {
            Some(token) => Owner::Program { token: Some(token.clone()) },
            None => Owner::Agent,
        };
        services.iter().for_each(|service| self.put_service(service.clone(), &owner_of(Some(&service.id))));
        checks.iter().for_each(|lone| self.put_check(lone.clone(), &owner_of(lone.service.as_ref())));
        self.checks.retain(|_, it| it.value.service.as_ref().is_none_or(|id| self.services.contains_key(id)));
    }

    /// The checks that a keeper runs.
    pub(crate) fn kept_checks(&mut self) -> impl Iterator<Item = (&String, &mut Check)> {
        self.checks
            .iter_mut()
            .map(|(id, it)| (id, &mut it.value.check))
            .filter(|(_, check)| check.definition.is_some())
    }

    pub(crate) fn differences(&self, stored: &Entries) -> Differences {
        let mut differences = Differences::default();
        let is_stored =
            |lone: &LoneCheck| stored.checks.get(&lone.id).is_some_and(|it| is_same_check(&it.value, lone));
        let mut missing = Vec::from_iter(self.checks.values().filter(|it| !is_stored(&it.value)));
        for (id, Owned { owner, value }) in &self.services {
            if stored.services.get(id).is_some_and(|it| is_same_service(&it.value, value)) {
                continue;
            }
            // Without its checks it would count as healthy, so all go with it. The cell asks for the same right for each.
            let own = missing.extract_if(.., |it| it.value.service.as_ref() == Some(id));
            let checks = own.map(|it| (it.value.id.clone(), it.value.check.clone())).collect();
            let service = Box::new(Service { checks, ..value.clone() });
            differences.missing.push(Owned {
                owner: owner.clone(),
                value: Change::PutService { service, replaces_checks: false },
            });
        }
        let checks = missing
            .into_iter()
            .map(|it| Owned { owner: it.owner.clone(), value: Change::PutCheck(it.value.clone()) });
        // The checks come first, so that no service gets traffic while its host is in maintenance.
        differences.missing.splice(..0, checks);

        // What came through `catalog/register` is not the host's, and stays.
        let services =
            stored.services.iter().filter(|(id, it)| it.value.is_of_host && !self.services.contains_key(*id));
        differences.removals.extend(services.map(|(id, _)| Change::RemoveService(id.clone())));
        let is_of_host = |it: &LoneCheck| {
            (it.check.definition.is_some() || it.check.is_maintenance) && self.missing_service(it).is_none()
        };
        let checks =
            stored.checks.iter().filter(|(id, it)| is_of_host(&it.value) && !self.checks.contains_key(*id));
        differences.removals.extend(checks.map(|(id, _)| Change::RemoveCheck(id.clone())));
        differences
    }
}

fn is_same_service(stored: &Service, own: &Service) -> bool {
    let tags = if own.enable_tag_override { &own.tags } else { &stored.tags };
    *own == Service { tags: tags.clone(), is_of_host: own.is_of_host, ..stored.clone() }
}

fn is_same_check(stored: &LoneCheck, own: &LoneCheck) -> bool {
    let without_result =
        |check: &Check| Check { status: Health::Passing, output: String::new(), ..check.clone() };
    stored.service == own.service && without_result(&stored.check) == without_result(&own.check)
}
