//! What a host keeps in its data folder (guarantee U-7). Its JSON is a stored format (docs/formats.md).

use std::collections::{BTreeMap, VecDeque};

use bramah_consul::agent_calls::{CellFacts, Holdings, Join};
use bramah_consul::changes::Change;
use bramah_consul::problem::{Kind, Result};
use bramah_consul::records::Health;
use serde::{Deserialize, Serialize};

use crate::entries::{Entries, Owned};

const FORMAT: u32 = 1;
/// How many changes may wait for the cell, and how large the file may grow by them.
const MAX_PENDING: usize = 4_096;
const MAX_BYTES: usize = 16 << 20;

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    format: u32,
    pub(crate) host_id: String,
    /// The address with which the host last joined the cell.
    #[serde(default)]
    pub(crate) address: String,
    /// The boot in which the host last joined the cell.
    joined_in: Option<String>,
    #[serde(skip)]
    boot: Option<String>,
    /// It is known once a replica has answered that can take what waits.
    pub(crate) cell: Option<CellFacts>,
    pub(crate) accepted: Entries,
    /// The changes that the cell has not seen, in their order.
    pub(crate) pending: VecDeque<Owned<Change>>,
    /// The checks whose last heartbeat has not passed, if the cell has not seen that. After a restart, it would still take them for passing.
    #[serde(default)]
    pub(crate) failures: BTreeMap<String, Health>,
}

impl Ledger {
    /// Reads what was saved, or begins that of a new host. `boot` is another text after each boot, where the system has one.
    pub fn open(saved: Option<&[u8]>, boot: Option<String>) -> std::result::Result<Ledger, String> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let Some(saved) = saved else {
            let host_id = format!("{:032x}", rand::random::<u128>());
            return Ok(Ledger { format: FORMAT, host_id, boot, ..Ledger::default() });
        };
        let damaged = |error| format!("it is damaged: {error}");
        if serde_json::from_slice::<Version>(saved).map_err(damaged)?.format != FORMAT {
            return Err("a later release has written it".to_owned());
        }
        let mut ledger = Ledger { boot, ..serde_json::from_slice(saved).map_err(damaged)? };
        // Results are not saved when they change, so these may be of any age.
        let waiting = ledger.pending.iter_mut().flat_map(|change| change.value.checks());
        for (_, check) in
            ledger.accepted.kept_checks().chain(waiting).filter(|(_, it)| it.definition.is_some())
        {
            check.status = Health::Critical;
            check.output.clear();
        }
        Ok(ledger)
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts")
    }

    pub(crate) fn has_rebooted(&self) -> bool {
        self.joined_in.as_ref().zip(self.boot.as_ref()).is_some_and(|(then, now)| then != now)
    }

    pub(crate) fn note_join(&mut self, join: &Join) {
        self.accepted.configure(join);
        self.address.clone_from(&join.address);
        self.joined_in.clone_from(&self.boot);
    }

    /// Takes over a node that has no host id. The cell has decided what is on it since this ledger was last used.
    pub(crate) fn adopt(&mut self, holdings: &Holdings) {
        let known = std::mem::replace(&mut self.accepted, Entries::of(holdings));
        for (id, service) in &mut self.accepted.services {
            known.services.get(id).into_iter().for_each(|known| service.owner = known.owner.clone());
        }
        for (id, check) in &mut self.accepted.checks {
            known.checks.get(id).into_iter().for_each(|known| check.owner = known.owner.clone());
        }
    }

    /// What the host has if the cell accepts all that waits.
    pub(crate) fn expected(&self) -> Entries {
        let mut entries = self.accepted.clone();
        // One fails if an earlier one has been refused.
        self.pending.iter().for_each(|change| drop(entries.apply(change)));
        entries
    }

    /// Lets a change wait for the cell. One that changes nothing takes no place, so a program may repeat it without end.
    pub(crate) fn defer(&mut self, change: Owned<Change>) -> Result<()> {
        let before = self.expected();
        let mut after = before.clone();
        after.apply(&change)?;
        if after == before {
            return Ok(());
        }
        if self.pending.len() >= MAX_PENDING || self.encode().len() >= MAX_BYTES {
            return Err(Kind::Overloaded
                .because(format_args!("{} changes wait for the cell already", self.pending.len())));
        }
        self.pending.push_back(change);
        Ok(())
    }

    /// Ends the wait of the oldest change.
    pub(crate) fn settle_first(&mut self, is_accepted: bool) {
        if let Some(change) = self.pending.pop_front().filter(|_| is_accepted) {
            let _ = self.accepted.apply(&change);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entries::Owner;

    /// The first format, with each kind of change.
    const SAVED: &str = r#"{"format":1,"host_id":"01","joined_in":"first","cell":{"name":"c","datacenter":"dc1","is_open":false},
        "accepted":{"services":{"old":{"owner":"agent","value":{"id":"old","name":"web"}}},
            "checks":{"up":{"owner":{"program":{"token":"t"}},"value":{"id":"up","service":"old","check":{"status":"passing","definition":{}}}}}},
        "pending":[{"owner":"agent","value":{"put_service":{"service":{"id":"new","name":"web"},"replaces_checks":false}}},
            {"owner":"agent","value":{"put_check":{"id":"own","service":"new","check":{}}}},
            {"owner":"agent","value":{"maintain":{"check":{"id":"off","service":null,"check":{}},"is_enabled":true}}},
            {"owner":"agent","value":{"remove_check":"own"}},{"owner":"agent","value":{"remove_service":"old"}}]}"#;

    fn saved(boot: &str) -> Ledger {
        Ledger::open(Some(SAVED.as_bytes()), Some(boot.into())).unwrap()
    }

    #[test]
    fn a_saved_ledger_has_its_entries_but_trusts_no_result() {
        let ledger = saved("first");
        assert_eq!(ledger.accepted.checks["up"].value.check.status, Health::Critical);
        let expected = ledger.expected();
        assert_eq!(Vec::from_iter(expected.services.keys().chain(expected.checks.keys())), ["new", "off"]);
        assert!(!ledger.has_rebooted() && saved("second").has_rebooted());
        assert!(Ledger::open(Some(br#"{"format":2}"#), None).is_err_and(|why| why.contains("later release")));
    }

    /// The decoder ignores a field that it does not know, so only encoding the ledger again shows that nothing was lost.
    #[test]
    fn the_file_of_a_release_is_read_completely() {
        let released = include_bytes!("../tests/released/68e6f148/bramah-agent.json");
        let decoded: Ledger = serde_json::from_slice(released).unwrap();
        assert_eq!(String::from_utf8(decoded.encode()).unwrap(), str::from_utf8(released).unwrap());
        let expected = Ledger::open(Some(released), None).unwrap().expected();
        assert_eq!(Vec::from_iter(expected.services.keys()), ["filed", "web-1", "web-2"]);
    }

    #[test]
    fn what_waits_is_bounded_and_a_repetition_takes_no_place() {
        let mut ledger = saved("first");
        let first = ledger.pending[0].clone();
        ledger.pending.resize(MAX_PENDING, first.clone());
        assert_eq!(ledger.defer(first), Ok(()));
        let removal = Owned { owner: Owner::Agent, value: Change::RemoveService("new".into()) };
        assert_eq!(ledger.defer(removal).unwrap_err().kind, Kind::Overloaded);
    }

    #[test]
    fn fuzz_ledger() {
        bramah_fuzz::fuzz!("ledger", |bytes| {
            if let Ok(ledger) = Ledger::open(Some(bytes), None) {
                let again = Ledger::open(Some(&ledger.encode()), None).unwrap();
                assert!(again.expected() == ledger.expected());
            }
        });
    }
}
