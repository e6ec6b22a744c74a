//! Combines the replies into one entry for each replica, and finds replicas that contradict each other.

use std::collections::BTreeMap;

use crate::v1::{Leader, Member, StatusReply};

/// The result of asking a replica for its status.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Reply {
    /// Its status.
    Status(Box<StatusReply>),
    /// It runs, but its version does not report a status on this port.
    Unsupported,
    /// It did not answer. The text is the error, and may be empty.
    Failed(String),
}

/// A replica, as far as it is known.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Replica {
    /// Its number; `None` if it is not known which replica uses the address.
    pub number: Option<u64>,
    /// Its client address.
    pub address: String,
    /// What it answered.
    pub reply: Reply,
    /// What is wrong with a replica that answered, apart from its links; empty if nothing is.
    pub trouble: String,
    /// How many committed log entries it has not applied.
    pub lag: u64,
}

impl Replica {
    /// Its status, if it reported one.
    pub fn status(&self) -> Option<&StatusReply> {
        self.reply.status()
    }

    fn new(number: Option<u64>, address: String, reply: Reply) -> Self {
        Self { number, address, reply, trouble: String::new(), lag: 0 }
    }

    fn is(&self, status: &StatusReply) -> bool {
        self.status().is_some_and(|known| (known.cell_id, known.replica) == (status.cell_id, status.replica))
    }
}

impl Reply {
    fn status(&self) -> Option<&StatusReply> {
        match self {
            Self::Status(status) => Some(status),
            Self::Unsupported | Self::Failed(_) => None,
        }
    }
}

/// The leader that a replica knows.
pub(super) fn known_leader(status: &StatusReply) -> Option<&Leader> {
    status.leader.as_ref().filter(|leader| leader.replica != 0)
}

/// The status with the newest list of members. A replica that lags may report an old one.
pub(super) fn newest<'a>(statuses: impl Iterator<Item = &'a StatusReply>) -> Option<&'a StatusReply> {
    statuses.max_by_key(|status| (status.applied_index, status.members.len()))
}

pub(super) fn by_member(replies: Vec<(Member, Reply)>) -> Vec<Replica> {
    let replica =
        |(member, reply): (Member, Reply)| Replica::new(Some(member.replica), member.client_address, reply);
    compared(replies.into_iter().map(replica).collect(), &BTreeMap::new())
}

/// Merges the replies of one process, which may also answer on a loopback address.
pub(super) fn by_address(replies: Vec<(String, Reply)>) -> Vec<Replica> {
    let members: BTreeMap<String, u64> = newest(replies.iter().filter_map(|(_, reply)| reply.status()))
        .into_iter()
        .flat_map(|status| &status.members)
        .map(|member| (member.client_address.clone(), member.replica))
        .collect();
    let (answers, silent): (Vec<_>, Vec<_>) =
        replies.into_iter().partition(|(_, reply)| reply.status().is_some());
    let mut replicas: Vec<Replica> = Vec::new();
    for (address, reply) in answers {
        let Some(status) = reply.status() else { continue };
        let is_process = |known: &&mut Replica| {
            known.is(status) && known.status().is_some_and(|known| known.process == status.process)
        };
        match replicas.iter_mut().find(is_process) {
            Some(known) if members.get(&address) == Some(&status.replica) => known.address = address,
            Some(_) => {}
            None => replicas.push(Replica::new(Some(status.replica), address, reply)),
        }
    }
    let mut dead_addresses = BTreeMap::new();
    for (address, reply) in silent {
        match members.get(&address).copied() {
            Some(number) if replicas.iter().any(|known| known.number == Some(number)) => {
                dead_addresses.insert(number, address);
            }
            // A default address without a replica is not a member that is down.
            None if !members.is_empty() => {}
            number => replicas.push(Replica::new(number, address, reply)),
        }
    }
    compared(replicas, &dead_addresses)
}

/// Sorts the replicas, and fills in their trouble and lag. `dead_addresses` has the advertised client addresses of
/// replicas that answered only at another one.
fn compared(mut replicas: Vec<Replica>, dead_addresses: &BTreeMap<u64, String>) -> Vec<Replica> {
    replicas.sort_by_key(|replica| replica.number.unwrap_or(u64::MAX));
    for index in 0..replicas.len() {
        let Some(status) = replicas[index].status() else { continue };
        let trouble = trouble(status, &replicas[index].address, &replicas).or_else(|| {
            let address = dead_addresses.get(&status.replica)?;
            Some(format!("does not answer at {address}, where the cell sends clients"))
        });
        let lag = lag(status, &replicas);
        replicas[index].trouble = trouble.unwrap_or_default();
        replicas[index].lag = lag;
    }
    replicas
}

fn lag(status: &StatusReply, all: &[Replica]) -> u64 {
    let same_cell = all.iter().filter_map(Replica::status).filter(|other| other.cell_id == status.cell_id);
    let committed = same_cell.map(|other| other.committed_index.max(other.applied_index)).max();
    committed.unwrap_or(0).saturating_sub(status.applied_index)
}

/// The most specific thing that is wrong with a replica.
fn trouble(status: &StatusReply, address: &str, all: &[Replica]) -> Option<String> {
    if !status.trouble.is_empty() {
        return Some(status.trouble.clone());
    }
    // The cell takes two such processes for one replica, although they have acknowledged different things.
    if let Some(copy) = all.iter().find(|other| other.address != address && other.is(status)) {
        return Some(format!(
            "another process at {} has the same replica number: one of the two runs on a copy of the other's \
             data folder and must be stopped",
            copy.address
        ));
    }
    let statuses = || all.iter().filter_map(Replica::status);
    if known_leader(status).is_none() {
        return Some(match status.no_leader_reason.as_str() {
            "" => "knows no leader".to_owned(),
            reason => format!("knows no leader: {reason}"),
        });
    }
    // A restored cell often has the name and the addresses of the old one, and only its ID tells them apart.
    if statuses().any(|other| other.cell_id != status.cell_id) {
        return Some(format!(
            "it belongs to the cell {:016x}, and other replicas here do not: check the addresses, and after a \
             restore or a recovery stop the old cell",
            status.cell_id
        ));
    }
    let other = statuses().find(|other| states_differ(status, other))?;
    Some(format!(
        "its state differs from that of replica {}: the replica whose digest differs from all others is wrong; \
         move its data folder away and start it with --replace",
        other.replica
    ))
}

/// After the same log entry, all replicas must have the same state.
fn states_differ(one: &StatusReply, other: &StatusReply) -> bool {
    let comparable = one.digest_index == other.digest_index && one.digest.is_some() && other.digest.is_some();
    comparable && one.digest != other.digest
}
