//! What cell version 7 and later ones add to a snapshot: a record with their number, and one for each.

use std::io::{self, Read, Write};
use std::num::NonZeroU32;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::SnapshotError;
use super::records::{RecordReader, RecordWriter};
use crate::command::SetCapacity;
use crate::command::prefix_quota::SetPrefixQuota;
use crate::keyspace::link::{Link, Phase};
use crate::keyspace::move_cause::MoveCause;
use crate::names::path::Path;
use crate::results::notice::Embargo;
use crate::rules::EMBARGO_VERSION;
use crate::sessions::lock::HandleKey;
use crate::state::{Roster, State};

/// A new kind of state gets a variant at the end, because the order is part of the durable format.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Addition {
    Embargo(Embargo),
    Moved(Path),
    /// A disk sets the capacity.
    DiskLimit,
    /// The standby etcd had ended before the restart from which the move returns.
    StandbyEnded,
    Permits(HandleKey, NonZeroU32),
    Owner(HandleKey, Arc<str>),
    Roster(Roster),
    /// The causes in the record of a move, which itself has only those that are texts.
    MoveCauses([Option<MoveCause>; 3]),
    /// The records of Consul's table follow the additions.
    Consul,
    /// Its usage is counted again.
    PrefixQuota(SetPrefixQuota),
    /// The cell has groups.
    Groups,
}

fn of(state: &State) -> Vec<Addition> {
    let embargoes = state.embargoes.iter().cloned().map(Addition::Embargo);
    let causes =
        state.etcd_link().map(|link| [&link.why, &link.trouble, &link.difference].map(Option::clone));
    embargoes
        .chain(state.moved.iter().cloned().map(Addition::Moved))
        .chain(state.tree.quotas.is_limited_by_disk.then_some(Addition::DiskLimit))
        .chain(state.was_alone.then_some(Addition::StandbyEnded))
        .chain(state.handles.permits.iter().map(|((_, who), permits)| Addition::Permits(*who, *permits)))
        .chain(state.handles.owners.iter().map(|(who, owner)| Addition::Owner(*who, Arc::clone(owner))))
        .chain((*state.roster != Roster::default()).then(|| Addition::Roster(Roster::clone(&state.roster))))
        .chain(causes.filter(|causes| causes.iter().any(Option::is_some)).map(Addition::MoveCauses))
        .chain(state.consul.as_ref().map(|_| Addition::Consul))
        .chain(SetPrefixQuota::all_of(state).map(|(set, _)| Addition::PrefixQuota(set)))
        .chain(state.tree.acls.uses_groups().then_some(Addition::Groups))
        .collect()
}

fn add(state: &mut State, addition: Addition) {
    match addition {
        Addition::Embargo(embargo) => state.embargoes.add([embargo]),
        Addition::Moved(top) => Arc::make_mut(&mut state.moved).push(top),
        Addition::Permits(who, permits) => {
            let handle = state.handles.table.get(&who);
            state.handles.permits.extend(handle.map(|handle| ((handle.instance, who), permits)));
        }
        Addition::Owner(who, owner) => drop(state.handles.owners.insert(who, owner)),
        Addition::Roster(roster) => state.roster = Arc::new(roster),
        Addition::MoveCauses([why, trouble, difference]) => {
            state.etcd_link = state
                .etcd_link()
                .map(|link| Arc::new(Link { why, trouble, difference, ..Link::clone(link) }));
        }
        Addition::Consul => {}
        // `restore` notices one that is refused.
        Addition::PrefixQuota(set) => drop(set.insert(state)),
        Addition::Groups => state.tree.acls.enable_groups(),
        Addition::DiskLimit => state.tree.quotas.is_limited_by_disk = true,
        Addition::StandbyEnded => state.was_alone = state.move_phase() == Some(Phase::Returning),
    }
}

pub(super) fn write(state: &State, records: &mut RecordWriter<'_, impl Write>) -> io::Result<()> {
    let additions = of(state);
    records.record(&(additions.len() as u64))?;
    additions.iter().try_for_each(|addition| records.record(addition))
}

pub(super) fn read(
    records: &mut RecordReader<'_, impl Read>,
    version: u32,
) -> Result<Vec<Addition>, SnapshotError> {
    let count = if version >= EMBARGO_VERSION { records.record("the number of additions", 0)? } else { 0 };
    (0..count).map(|index| records.record("addition", index)).collect()
}

/// Completes a state that has everything else.
pub(super) fn restore(state: &mut State, additions: Vec<Addition>) -> Result<(), String> {
    if state.version() < EMBARGO_VERSION {
        state.tree.quotas.is_limited_by_disk = SetCapacity::decode(state.capacity()).is_of_disk;
        if state.etcd_link().is_some_and(|link| link.was_alone()) {
            add(state, Addition::StandbyEnded);
        }
        return Ok(());
    }
    additions.iter().for_each(|addition| add(state, addition.clone()));
    state.hold_history();
    // Each state has exactly one encoding.
    if of(state) == additions {
        Ok(())
    } else {
        Err("its additions are out of order or out of place".to_owned())
    }
}
