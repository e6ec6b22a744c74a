//! Where the other replicas listen: the addresses that the cell has agreed on, and those in this replica's
//! settings.
//!
//! If a member does not answer at the agreed address, its link also tries the one in the settings. This helps after
//! all replicas were moved at once, when none could tell the others. A link checks who answers, so a wrong address
//! does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::consensus::{Member, ReplicaId};

/// Addresses of replicas without numbers that are kept.
const MOST_SEEDS: usize = 32;

/// The members' addresses. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PeerAddresses(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    agreed: BTreeMap<ReplicaId, Member>,
    configured: BTreeMap<ReplicaId, Member>,
    /// Peers' addresses of replicas whose numbers are not known.
    seeds: Vec<String>,
}

impl PeerAddresses {
    /// What the settings say: members, and addresses of some of the cell's replicas.
    pub(crate) fn new(configured: &[(ReplicaId, Member)], seeds: &[String]) -> Self {
        let configured = configured.iter().cloned().collect();
        let table = Table { configured, seeds: seeds.to_vec(), ..Table::default() };
        Self(Arc::new(Mutex::new(table)))
    }

    /// The members as the newest entry in this replica's log has them.
    pub(crate) fn set_agreed<'a>(&self, nodes: impl Iterator<Item = (&'a ReplicaId, &'a Member)>) {
        self.0.lock().agreed = nodes.map(|(id, member)| (*id, member.clone())).collect();
    }

    /// The peer addresses of each other member: the agreed one, and the one in the settings if it differs.
    pub(super) fn to_dial(&self, own: ReplicaId) -> BTreeMap<ReplicaId, Vec<String>> {
        let table = self.0.lock();
        let members = if table.agreed.is_empty() { &table.configured } else { &table.agreed };
        let others = members.iter().filter(|(id, member)| **id != own && !member.is_leaving());
        let addresses = |(id, member): (&ReplicaId, &Member)| {
            let configured =
                table.configured.get(id).filter(|other| other.peer_address != member.peer_address);
            (*id, [member].into_iter().chain(configured).map(|member| member.peer_address.clone()).collect())
        };
        others.map(addresses).collect()
    }

    /// What the settings say of a member.
    pub(crate) fn configured(&self, id: ReplicaId) -> Option<Member> {
        self.0.lock().configured.get(&id).cloned()
    }

    /// The peers' addresses at which any other replica may be found, each once.
    pub(crate) fn others(&self, own: ReplicaId) -> BTreeSet<String> {
        let table = self.0.lock();
        let members = table.agreed.iter().chain(&table.configured);
        let addresses = members.filter(|(id, _)| **id != own).map(|(_, member)| &member.peer_address);
        let own = table.agreed.get(&own).or(table.configured.get(&own)).map(|member| &member.peer_address);
        let known = addresses.chain(&table.seeds).filter(|address| !address.is_empty());
        known.filter(|address| Some(*address) != own).cloned().collect()
    }

    /// The peers' addresses of the members that the cell has agreed on.
    pub(crate) fn agreed(&self) -> Vec<String> {
        self.0.lock().agreed.values().map(|member| member.peer_address.clone()).collect()
    }

    /// Adds addresses at which another replica reaches members. The newest ones are kept. A replica that was
    /// away needs them if its settings name nobody who is still a member.
    pub(crate) fn add_seeds(&self, addresses: Vec<String>) {
        let mut table = self.0.lock();
        for address in addresses {
            if !table.seeds.contains(&address) {
                table.seeds.push(address);
            }
        }
        let surplus = table.seeds.len().saturating_sub(MOST_SEEDS);
        table.seeds.drain(..surplus);
    }

    /// The members and their addresses, for people.
    pub(crate) fn describe(&self) -> String {
        let table = self.0.lock();
        let members = if table.agreed.is_empty() { &table.configured } else { &table.agreed };
        let list = members.iter().map(|(id, member)| format!("{id} ({})", member.peer_address));
        list.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(port: u16) -> Member {
        Member { peer_address: format!("a:{port}"), client_address: format!("b:{port}") }
    }

    /// Guarantee G-7: a member that does not answer where the cell says it is, is looked for where the
    /// settings say.
    #[test]
    fn the_agreed_address_is_dialed_first_and_then_the_configured_one() {
        let peers = PeerAddresses::new(&[(1, member(1)), (2, member(20))], &["c:3".to_owned()]);
        assert_eq!(peers.to_dial(1), [(2, vec!["a:20".to_owned()])].into(), "nothing is agreed on");
        peers.set_agreed([(1, member(1)), (2, member(2))].iter().map(|(id, member)| (id, member)));
        assert_eq!(peers.to_dial(1), [(2, vec!["a:2".to_owned(), "a:20".to_owned()])].into());
        assert_eq!(peers.to_dial(2), [(1, vec!["a:1".to_owned()])].into());
        assert_eq!(peers.others(1), ["a:2", "a:20", "c:3"].map(str::to_owned).into());
        assert_eq!(peers.describe(), "1 (a:1), 2 (a:2)");
    }

    /// A replica whose settings are old finds the members through whoever knows one of them.
    #[test]
    fn addresses_that_others_name_are_tried_too_and_are_bounded() {
        let peers = PeerAddresses::new(&[(1, member(1))], &[]);
        peers.add_seeds(vec!["d:7".to_owned(), "d:7".to_owned()]);
        assert_eq!(peers.others(1), ["d:7".to_owned()].into());
        peers.add_seeds((0..100).map(|port| format!("e:{port}")).collect());
        assert_eq!(peers.others(1).len(), MOST_SEEDS);
        assert!(peers.others(1).contains("e:99"), "the newest stay");
    }
}
