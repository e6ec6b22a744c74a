//! Decides whether the cell has a leader, and says why not.

use super::links::{Links, Presence};
use super::problem::{Problem, Severity};
use super::replicas::{Replica, known_leader, newest};

/// The leader of the newest term, unless the replies contradict it. Replicas may name a leader for a while after it
/// died or lost its majority.
pub(super) fn current(replicas: &[Replica], links: &Links<'_>) -> Option<u64> {
    let statuses = || replicas.iter().filter_map(Replica::status);
    let leader = statuses().filter_map(known_leader).max_by_key(|leader| leader.term)?.replica;
    let mut own_statuses = statuses().filter(|status| status.replica == leader).peekable();
    if own_statuses.peek().is_none() {
        // A client may be cut off from a leader that works.
        return (links.presence(leader) != Presence::Down).then_some(leader);
    }
    let claims_to_lead = own_statuses.filter_map(known_leader).any(|known| known.replica == leader);
    let voters = voters(replicas, links);
    let down = voters.iter().filter(|presence| **presence == Presence::Down).count();
    (claims_to_lead && (voters.is_empty() || 2 * down < voters.len())).then_some(leader)
}

/// The problem of a cell without a leader. The problems of its replicas and links give the causes.
pub(super) fn missing(replicas: &[Replica], links: &Links<'_>) -> Problem {
    const START_MAJORITY: &str = "start enough replicas for a majority, and check the network between them";
    const WAIT: &str =
        "an election takes a moment; if this persists, check their disks and the network between them";
    if replicas.iter().all(|replica| replica.status().is_none()) {
        let advice = "start the replicas, or give the addresses of the cell with --addresses";
        return Problem::new(Severity::Unavailable, "no replica answers".to_owned(), advice);
    }
    let voters = voters(replicas, links);
    let all = voters.len();
    let up =
        voters.iter().filter(|presence| matches!(presence, Presence::Answers | Presence::Linked)).count();
    // A member speaks only for itself: the replicas that it cannot reach may have a leader.
    let (what, advice) = match (links.observer, 2 * up > all) {
        _ if all == 0 => ("the cell has no leader".to_owned(), START_MAJORITY),
        (Some(observer), true) => {
            (format!("replica {observer} reaches no leader, although {up} of {all} voters are up"), WAIT)
        }
        (Some(observer), false) => {
            (format!("replica {observer} reaches no majority: only {up} of {all} voters"), START_MAJORITY)
        }
        (None, true) => (format!("the cell has no leader, although {up} of {all} voters are up"), WAIT),
        (None, false) => {
            (format!("the cell has no leader: only {up} of {all} voters can be reached"), START_MAJORITY)
        }
    };
    Problem::new(Severity::Unavailable, what, advice)
}

/// The presence of each voter.
fn voters(replicas: &[Replica], links: &Links<'_>) -> Vec<Presence> {
    let newest = newest(replicas.iter().filter_map(Replica::status));
    let members = newest.into_iter().flat_map(|status| &status.members);
    members.filter(|member| member.voter).map(|member| links.presence(member.replica)).collect()
}
