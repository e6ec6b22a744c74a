//! Has the leader replace a voter that stays dead by a spare (guarantee G-18).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use bramah_machine::internal::{LAPSE_VERSION, SetSpare, Standby, standbys};
use tokio::time::{Instant, sleep};

use super::change::{Change, ChangeError};
use super::reconfigure::{CHANGE_LIMIT, Reconfiguration, Standing};
use crate::clock::retries::Reminder;
use crate::consensus::ReplicaId;
use crate::leader::while_leading;
use crate::policy::{Peer, View, answers};
use crate::replica::Replica;
use crate::requests::Requests;
use crate::requests::leases::CHECK_INTERVAL;

/// How long a voter must be dead by default. It outlasts a reboot.
pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(600);

/// Runs for as long as it is polled.
pub(crate) async fn use_spares(replica: Arc<Replica>, reconfiguration: Arc<Reconfiguration>) {
    while_leading(replica.leadership.clone(), |_| async {
        let mut reminder = Reminder::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Some(old) = replaced(&replica, &reconfiguration) {
                let removal = Change::Remove { ids: BTreeSet::from([old]) };
                match reconfiguration.make(&removal, Instant::now() + CHANGE_LIMIT).await {
                    Ok(()) => tracing::warn!(old, "removed a dead member whose vote a spare has taken"),
                    Err(error) if reminder.is_due() => {
                        tracing::error!(old, %error, "cannot remove a replaced member")
                    }
                    Err(_) => {}
                }
            }
            let (standbys, after) =
                (learners_on_standby(&replica, &reconfiguration), *replica.replace_after.lock());
            if standbys.is_empty() || after.is_zero() {
                continue;
            }
            let view = replica.elections.vitals.view();
            let Some((old, new)) =
                dead(&view, &standbys, voters(&replica), after).zip(best_spare(&view, &standbys))
            else {
                continue;
            };
            if !standbys.contains(&(new, Standby::Replacing { old })) {
                set_role(&replica, new, Some(Standby::Replacing { old }));
                continue;
            }
            match replace(&reconfiguration, old, new).await {
                Ok(()) => {
                    tracing::warn!(old, new, "a spare has replaced a voter that was dead for {after:?}")
                }
                Err(error) if reminder.is_due() => {
                    tracing::error!(old, new, %error, "a spare cannot replace a dead voter")
                }
                Err(_) => {}
            }
        }
    })
    .await;
}

/// Remembers that a voter gives up its vote only until it has its data again, so that a spare replaces it if it dies before.
pub(crate) fn begin_readmission(replica: &Replica, reconfiguration: &Reconfiguration, id: ReplicaId) {
    if reconfiguration.standing(id) == Standing::Voter {
        let others = learners_on_standby(replica, reconfiguration);
        let away = others.iter().filter(|(_, role)| !role.is_spare()).count();
        set_role(replica, id, Some(Standby::Readmitted { voters: voters(replica) + away }));
    }
}

/// The replica has its vote again.
pub(crate) fn end_readmission(replica: &Replica, id: ReplicaId) {
    set_role(replica, id, None);
}

fn set_role(replica: &Replica, id: ReplicaId, role: Option<Standby>) {
    if replica.machine.read(State::version) >= LAPSE_VERSION
        && let Ok(requests) = Requests::of_tagged(&SetSpare { replica: id, role })
    {
        replica.submit_detached(requests, Instant::now() + CHANGE_LIMIT);
    }
}

fn voters(replica: &Replica) -> usize {
    replica.machine.view().membership.membership().voter_ids().count()
}

/// A dead member whose vote a spare has taken, and which the leader of that time did not remove.
fn replaced(replica: &Replica, reconfiguration: &Reconfiguration) -> Option<ReplicaId> {
    let is_dead = |id| replica.elections.vitals.view().peer(id).is_some_and(|peer| !peer.is_up());
    replica.machine.read(standbys).into_iter().find_map(|(new, role)| {
        let Standby::Replacing { old } = role else { return None };
        let standings = [old, new].map(|id| reconfiguration.standing(id));
        (standings == [Standing::Learner, Standing::Voter] && is_dead(old)).then_some(old)
    })
}

/// Also ends the role of a member that was removed, and of a spare that has got a vote and has nobody left to replace.
fn learners_on_standby(replica: &Replica, reconfiguration: &Reconfiguration) -> Vec<(ReplicaId, Standby)> {
    let mut all = replica.machine.read(standbys);
    all.retain(|(id, role)| {
        let standing = reconfiguration.standing(*id);
        let is_over = match (standing, *role) {
            (Standing::Removed, _) | (Standing::Voter, Standby::Spare) => true,
            (Standing::Voter, Standby::Replacing { old }) => !is_outvoted(replica, old),
            _ => false,
        };
        if is_over {
            set_role(replica, *id, None);
        }
        standing == Standing::Learner
    });
    all
}

/// Whether a member has no vote, or is losing it in a joint change.
fn is_outvoted(replica: &Replica, id: ReplicaId) -> bool {
    let view = replica.machine.view();
    let membership = view.membership.membership();
    membership.get_node(&id).is_some()
        && membership.get_joint_config().last().is_some_and(|next| !next.contains(&id))
}

/// A dead member that votes, or whose vote the cell lacks.
fn dead(view: &View, standbys: &[(ReplicaId, Standby)], voting: usize, after: Duration) -> Option<ReplicaId> {
    // A voter that another one reaches is not dead.
    let is_reached = |id| view.voters().any(|peer| peer.is_up() && peer.condition.fit_voters.contains(&id));
    let lacked = standbys
        .iter()
        .filter(|(_, role)| matches!(role, Standby::Readmitted { voters } if *voters > voting));
    let mut members = view.voters().chain(lacked.filter_map(|(id, _)| view.peer(*id)));
    members.find(|peer| peer.down_for >= Some(after) && !is_reached(peer.id)).map(|peer| peer.id)
}

/// The most advanced of the spares that answer.
fn best_spare(view: &View, standbys: &[(ReplicaId, Standby)]) -> Option<ReplicaId> {
    let spares = standbys.iter().filter(|(_, role)| role.is_spare()).filter_map(|(id, _)| view.peer(*id));
    let is_ready = |peer: &&Peer| peer.is_up() && answers(view, peer);
    spares.filter(is_ready).max_by_key(|peer| peer.matched).map(|peer| peer.id)
}

async fn replace(
    reconfiguration: &Reconfiguration,
    old: ReplicaId,
    new: ReplicaId,
) -> Result<(), ChangeError> {
    let deadline = Instant::now() + CHANGE_LIMIT;
    if reconfiguration.standing(old) == Standing::Learner {
        // It has no vote to pass on.
        reconfiguration.make(&Change::Promote { ids: BTreeSet::from([new]) }, deadline).await?;
    }
    reconfiguration.make(&Change::Replace { old, new, member: None }, deadline).await
}
