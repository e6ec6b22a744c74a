//! What must change for a cell to have the rights of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bramah_client::QuotaLimits;
use bramah_server::internal::rights::{Principals, Privilege, PrivilegeKind};
use bramah_server::internal::stores::Store;

use super::lists::is_within;
use super::rights_file::Rights;
use crate::output::shell_word;

#[derive(Debug, PartialEq)]
pub(super) enum Change {
    Grant(String, Privilege),
    /// The flag says whether the principal is still to read the same part.
    Revoke(String, Privilege, bool),
    Publish(Privilege),
    Unpublish(Privilege),
    /// Without limits, the quota is removed.
    Quota(Store, String, QuotaLimits),
}

/// The quotas of a cell, as in [`Rights::quotas`].
type Quotas = [BTreeMap<String, QuotaLimits>; 3];

/// What the file has, and the cell lacks.
pub(super) fn additions(wanted: &Rights, cell: &Principals, quotas: &Quotas) -> Vec<Change> {
    let holders = BTreeMap::from_iter(cell.principals.iter().map(|it| (&it.name, it)));
    let mut changes = Vec::new();
    for (name, privileges) in &wanted.principals {
        let held = || holders.get(name).into_iter().flat_map(|it| it.privileges.iter().chain(&it.copies));
        let missing = privileges.iter().filter(|it| !held().any(|own| own.implies(it)));
        changes.extend(missing.map(|it| Change::Grant(name.clone(), it.clone())));
    }
    let are_all_public = cell.public.contains(&Privilege::of(PrivilegeKind::AllServices));
    let private = wanted.public.iter().filter(|it| !are_all_public && !cell.public.contains(it));
    changes.extend(private.cloned().map(Change::Publish));
    for ((store, wanted), present) in Store::ALL.into_iter().zip(&wanted.quotas).zip(quotas) {
        let different = wanted
            .iter()
            .filter(|(name, limits)| present.get(*name).copied().unwrap_or_default() != **limits);
        changes.extend(different.map(|(name, limits)| Change::Quota(store, name.clone(), *limits)));
    }
    changes
}

/// What the cell has, and the file lacks. The `caller` loses its own rights last, because it needs them for the rest.
pub(super) fn removals(wanted: &Rights, cell: &Principals, quotas: &Quotas, caller: &str) -> Vec<Change> {
    let mut changes = Vec::new();
    let are_all_public = wanted.public.contains(&Privilege::of(PrivilegeKind::AllServices));
    let public = cell.public.iter().filter(|it| !are_all_public && !wanted.public.contains(it));
    changes.extend(public.cloned().map(Change::Unpublish));
    for ((store, wanted), present) in Store::ALL.into_iter().zip(&wanted.quotas).zip(quotas) {
        let unwanted = present.keys().filter(|name| !wanted.contains_key(*name));
        changes.extend(unwanted.map(|name| Change::Quota(store, name.clone(), QuotaLimits::default())));
    }
    let mut holders = Vec::from_iter(&cell.principals);
    holders.sort_by_key(|holder| holder.name == caller);
    for holder in holders {
        let kept = || wanted.principals.get(&holder.name).into_iter().flatten();
        for held in BTreeSet::from_iter(holder.privileges.iter().chain(&holder.copies)) {
            if !kept().any(|it| covers(it, held, cell.uses_groups)) {
                let reading = Privilege { read_only: true, ..held.clone() };
                let keeps_reading = kept().any(|it| covers(it, &reading, cell.uses_groups));
                changes.push(Change::Revoke(holder.name.clone(), held.clone(), keeps_reading));
            }
        }
    }
    changes
}

/// Whether a privilege of the file accounts for one in the cell. When a directory in use is granted, those who had the one above it
/// are listed for it too, and must stay.
fn covers(wanted: &Privilege, held: &Privilege, uses_groups: bool) -> bool {
    let is_below = wanted.directory().zip(held.directory()).is_some_and(|(top, path)| is_within(&path, &top));
    wanted.implies(held)
        || (is_below && (held.read_only || !wanted.read_only))
        || (!uses_groups && wanted.is_copied_as(held))
}

/// In the words of the commands that make such a change.
impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Grant(name, privilege) => {
                write!(formatter, "grant {} {}", shell_word(name), privilege.flags())
            }
            Change::Revoke(name, privilege, keeps_reading) => {
                let rest = if *keeps_reading { ", except for reading" } else { "" };
                write!(formatter, "revoke {} {}{rest}", shell_word(name), privilege.flags())
            }
            Change::Publish(services) => write!(formatter, "make public {}", services.flags()),
            Change::Unpublish(services) => write!(formatter, "make private {}", services.flags()),
            Change::Quota(store, name, QuotaLimits { nodes, bytes }) => {
                let verb = if nodes.or(*bytes).is_some() { "set" } else { "remove" };
                let flag = match store {
                    Store::Tree => "",
                    Store::Etcd => " --keys",
                    Store::Consul => " --consul",
                };
                write!(formatter, "{verb} quota{flag} {}", shell_word(name))?;
                nodes.iter().try_for_each(|nodes| write!(formatter, " --entries {nodes}"))?;
                bytes.iter().try_for_each(|bytes| write!(formatter, " --bytes {bytes}"))
            }
        }
    }
}
