//! Combines the answers into one row for each replica, and finds out what is wrong with it.

use std::collections::BTreeMap;

use bramah_client::{Error, ReplicaStatus};

/// An address, and the answer from it.
pub(in crate::command) type Reply = (String, Result<ReplicaStatus, Error>);

/// A replica.
pub(in crate::command) struct Replica {
    /// `None`: it is not known which replica uses the address.
    pub(in crate::command) number: Option<u64>,
    /// The address for clients.
    pub(in crate::command) address: String,
    pub(in crate::command) reply: Result<ReplicaStatus, Error>,
    /// What is wrong; empty: nothing.
    pub(in crate::command) trouble: String,
}

impl Replica {
    pub(in crate::command) fn status(&self) -> Option<&ReplicaStatus> {
        self.reply.as_ref().ok()
    }

    fn is(&self, status: &ReplicaStatus) -> bool {
        self.status().is_some_and(|known| (known.cell_id, known.replica) == (status.cell_id, status.replica))
    }
}

/// Combines several answers of the same process, which may also answer on a loopback address.
pub(in crate::command) fn each_once(replies: Vec<Reply>) -> Vec<Replica> {
    // A replica that lags behind may report an old address of a member.
    let newest = replies
        .iter()
        .filter_map(|(_, reply)| reply.as_ref().ok())
        .max_by_key(|status| (status.applied_index, status.members.len()));
    let members: BTreeMap<String, u64> = newest
        .into_iter()
        .flat_map(|status| &status.members)
        .map(|member| (member.client_address.clone(), member.replica))
        .collect();
    let mut replicas: Vec<Replica> = Vec::new();
    let (answers, silent): (Vec<_>, Vec<_>) = replies.into_iter().partition(|(_, reply)| reply.is_ok());
    for (address, reply) in answers {
        let Ok(status) = &reply else { continue };
        let is_process = |known: &&mut Replica| {
            known.is(status) && known.status().is_some_and(|known| known.process == status.process)
        };
        let number = Some(status.replica);
        match replicas.iter_mut().find(is_process) {
            Some(known) if members.get(&address) == Some(&status.replica) => known.address = address,
            Some(_) => {}
            None => {
                let trouble = trouble(status);
                replicas.push(Replica { number, address, reply, trouble });
            }
        }
    }
    name_copies(&mut replicas);
    name_other_cells(&mut replicas);
    name_differences(&mut replicas);
    for (address, reply) in silent {
        let number = members.get(&address).copied();
        match replicas.iter_mut().find(|known| known.number == number && known.reply.is_ok()) {
            Some(known) if known.trouble.is_empty() => {
                known.trouble = format!("does not answer at {address}, where the cell sends clients");
            }
            Some(_) => {}
            // A default address without a replica is not a member that is down.
            None if number.is_none() && !members.is_empty() => {}
            None => {
                let trouble = reply.as_ref().err().map(ToString::to_string).unwrap_or_default();
                replicas.push(Replica { number, address, reply, trouble });
            }
        }
    }
    replicas.sort_by_key(|replica| replica.number.unwrap_or(u64::MAX));
    replicas
}

fn trouble(status: &ReplicaStatus) -> String {
    match status.leader {
        None if status.trouble.is_empty() => "knows no leader".to_owned(),
        _ => status.trouble.clone(),
    }
}

/// Two processes with the same replica number have promised and acknowledged different things, but the others
/// take them for one replica.
fn name_copies(replicas: &mut [Replica]) {
    let places: Vec<_> = replicas
        .iter()
        .map(|replica| {
            replicas.iter().find(|other| {
                other.address != replica.address && replica.status().is_some_and(|status| other.is(status))
            })
        })
        .map(|other| other.map(|other| other.address.clone()))
        .collect();
    for (replica, other) in replicas.iter_mut().zip(places) {
        // A replica may have found this out by itself, and then knows which one is the copy.
        let says_nothing = replica.status().is_some_and(|status| status.trouble.is_empty());
        if let Some(other) = other.filter(|_| says_nothing) {
            replica.trouble = format!(
                "another process at {other} has the same replica number: one of the two runs on a copy of the other's data folder and must be stopped"
            );
        }
    }
}

/// A restored cell often has the name and the addresses of the old one, and only its id tells them apart.
fn name_other_cells(replicas: &mut [Replica]) {
    let mut cells = replicas.iter().filter_map(Replica::status).map(|status| status.cell_id);
    let first = cells.next();
    if cells.all(|cell| Some(cell) == first) {
        return;
    }
    for replica in replicas.iter_mut().filter(|replica| replica.trouble.is_empty()) {
        if let Some(cell) = replica.status().map(|status| status.cell_id) {
            replica.trouble = format!(
                "it belongs to the cell {cell:016x}, and other replicas here do not: check the addresses, and \
                 after a restore or a recovery stop the old cell"
            );
        }
    }
}

/// After the same log entry, all replicas have the same state. Which of two states is wrong only shows in
/// comparison with the others.
fn name_differences(replicas: &mut [Replica]) {
    let others: Vec<Option<u64>> = replicas
        .iter()
        .map(|replica| {
            let status = replica.status()?;
            let mut answers = replicas.iter().filter_map(Replica::status);
            answers.find(|other| differ(status, other)).map(|other| other.replica)
        })
        .collect();
    for (replica, other) in replicas.iter_mut().zip(others) {
        if let Some(other) = other
            && replica.trouble.is_empty()
        {
            replica.trouble = format!(
                "its state differs from that of replica {other}: the replica whose digest differs from all \
                 others is wrong; move its data folder away and start it with --replace"
            );
        }
    }
}

fn differ(one: &ReplicaStatus, other: &ReplicaStatus) -> bool {
    let comparable = (one.cell_id, one.digest_index) == (other.cell_id, other.digest_index);
    comparable && one.digest.is_some() && other.digest.is_some() && one.digest != other.digest
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [(&str, u64); 2] = [("a:1", 1), ("b:1", 2)];

    fn answer(address: &str, replica: u64, process: u64) -> Reply {
        let mut status = ReplicaStatus::default();
        (status.replica, status.process) = (replica, process);
        status.leader = Some(Default::default());
        status.members = MEMBERS
            .map(|(address, replica)| {
                let mut member = bramah_client::Member::default();
                (member.client_address, member.replica) = (address.to_owned(), replica);
                member
            })
            .into();
        (address.to_owned(), Ok(status))
    }

    fn silence(address: &str) -> Reply {
        (address.to_owned(), Err(Error::InvalidArgument { message: "no answer".to_owned() }))
    }

    /// What is shown of each: its number, its address, and whether it is well.
    fn shown(replies: Vec<Reply>) -> Vec<(Option<u64>, String, bool)> {
        let shown = |replica: Replica| (replica.number, replica.address, replica.trouble.is_empty());
        each_once(replies).into_iter().map(shown).collect()
    }

    #[test]
    fn each_replica_is_shown_once_at_its_address() {
        let well = |replica, address: &str| (Some(replica), address.to_owned(), true);
        let down = |replica, address: &str| (Some(replica), address.to_owned(), false);
        let local = || answer("127.0.0.1:1", 1, 7);
        let other = || answer("b:1", 2, 8);
        assert_eq!(
            shown(vec![local(), silence("127.0.0.1:2"), answer("a:1", 1, 7), other()]),
            [well(1, "a:1"), well(2, "b:1")]
        );
        assert_eq!(shown(vec![other(), silence("a:1")]), [down(1, "a:1"), well(2, "b:1")]);
        let replicas = each_once(vec![local(), silence("a:1"), other()]);
        assert!(replicas[0].trouble.contains("does not answer at a:1"), "{}", replicas[0].trouble);
        assert_eq!(replicas.len(), 2);
    }

    #[test]
    fn a_replica_that_has_moved_is_where_it_is_now() {
        let lags_behind = answer("b:1", 2, 8);
        let (address, mut moved) = answer("c:1", 1, 7);
        let status = moved.as_mut().expect("it answers");
        status.applied_index = 9;
        status.members[0].client_address.clone_from(&address);
        let well = |replica, address: &str| (Some(replica), address.to_owned(), true);
        assert_eq!(
            shown(vec![(address, moved), lags_behind, silence("a:1")]),
            [well(1, "c:1"), well(2, "b:1")]
        );
    }

    #[test]
    fn a_restored_cell_is_told_from_the_old_one() {
        let (address, mut restored) = answer("b:1", 2, 8);
        restored.as_mut().expect("it answers").cell_id = 0xab;
        let replicas = each_once(vec![answer("a:1", 1, 7), (address, restored)]);
        assert!(replicas[1].trouble.contains("cell 00000000000000ab"), "{}", replicas[1].trouble);
    }

    #[test]
    fn a_copy_of_a_replica_is_told_from_it() {
        let replicas = each_once(vec![answer("c:1", 1, 9), answer("a:1", 1, 7), answer("b:1", 2, 8)]);
        let troubles: Vec<&str> = replicas.iter().map(|replica| replica.trouble.as_str()).collect();
        assert!(
            troubles[0].contains("another process at a:1") && troubles[1].contains("another process at c:1"),
            "{troubles:?}"
        );
        assert_eq!(troubles[2], "");
    }

    #[test]
    fn states_that_differ_after_one_entry_are_named() {
        let with_digest = |(address, mut reply): Reply, digest, index| {
            let status = reply.as_mut().expect("it answers");
            (status.digest, status.digest_index) = (digest, index);
            (address, reply)
        };
        for (digest, index, is_well) in
            [(Some(5), 9, true), (Some(6), 9, false), (Some(6), 10, true), (None, 9, true)]
        {
            let one = with_digest(answer("a:1", 1, 7), Some(5), 9);
            let other = with_digest(answer("b:1", 2, 8), digest, index);
            let replicas = each_once(vec![one, other]);
            let is_right = |replica: &Replica| replica.trouble.is_empty() == is_well;
            assert!(replicas.iter().all(is_right), "{digest:?} at {index}");
        }
    }

    #[test]
    fn who_knows_no_leader_is_not_well() {
        let (address, mut reply) = answer("a:1", 1, 7);
        reply.as_mut().expect("it answers").leader = None;
        assert_eq!(each_once(vec![(address, reply)])[0].trouble, "knows no leader");
    }
}
