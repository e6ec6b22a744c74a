//! Carries out what the policy decides about spares, and keeps the roles of members current (guarantee G-18).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use bramah_machine::internal::{
    EMBARGO_VERSION, LAPSE_VERSION, NoteMembers, Replacement, SetSpare, Standby, roster, standbys,
};
use tokio::time::Instant;

use super::change::{Change, ChangeError};
use super::folders::record_missing_folders;
use super::reconfigure::{CHANGE_LIMIT, Reconfiguration, Standing};
use crate::clock::retries::Reminder;
use crate::consensus::ReplicaId;
use crate::leader::while_leading;
use crate::policy::{Absences, Countdown, Reserve, View, is_dead};
use crate::replica::Replica;
use crate::requests::leases::CHECK_INTERVAL;

/// How long a voter must be dead by default. It outlasts a reboot.
pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(600);

/// Runs for as long as it is polled.
pub(crate) async fn use_spares(replica: Arc<Replica>, reconfiguration: Arc<Reconfiguration>) {
    let replica = &*replica;
    let reconfiguration = &*reconfiguration;
    let deciding = async {
        let mut absences = Absences::default();
        loop {
            replica.ticks.next(CHECK_INTERVAL).await;
            *replica.outlook.lock() =
                absences.decide(&replica.elections.vitals.view(), &reserve(replica, reconfiguration));
        }
    };
    let acting = while_leading(replica.leadership.clone(), |_| async {
        let mut reminder = Reminder::default();
        loop {
            replica.ticks.next(CHECK_INTERVAL).await;
            let view = replica.elections.vitals.view();
            record_missing_folders(replica, &view);
            end_roles(replica, reconfiguration, &view);
            if suspension(replica) == Some(Duration::ZERO) {
                replica.note(&NoteMembers::EndSuspension);
            }
            if let Err(error) = replace_if_due(replica, reconfiguration, &view).await
                && reminder.is_due()
            {
                tracing::error!(%error, "a spare cannot replace a dead voter");
            }
        }
    });
    tokio::join!(biased; deciding, acting);
}

/// For how much longer replacements are suspended.
pub(crate) fn suspension(replica: &Replica) -> Option<Duration> {
    let until_ms = replica.machine.read(roster).suspended_until_ms?;
    Some(Duration::from_millis(until_ms.saturating_sub(replica.machine.estimated_time_ms())))
}

fn reserve(replica: &Replica, reconfiguration: &Reconfiguration) -> Reserve {
    let after = *replica.replace_after.lock();
    let has_leader = replica.leadership.borrow().leader.is_some();
    Reserve {
        standbys: learners_on_standby(replica, reconfiguration),
        has_leader,
        replace_after: (!after.is_zero() && suspension(replica).is_none()).then_some(after),
        capacity: replica.machine.read(State::capacity),
    }
}

async fn replace_if_due(
    replica: &Replica,
    reconfiguration: &Reconfiguration,
    view: &View,
) -> Result<(), ChangeError> {
    let deadline = Instant::now() + CHANGE_LIMIT;
    if let Some(old) = replaced(replica, reconfiguration, view) {
        return reconfiguration.make(&Change::Remove { ids: BTreeSet::from([old]) }, deadline).await;
    }
    let due = replica.outlook.lock().countdown.filter(|it| it.left.is_zero());
    let Some(Countdown { old, new, .. }) =
        due.filter(|it| reconfiguration.standing(it.new) == Standing::Learner)
    else {
        return Ok(());
    };
    if !replica.machine.read(standbys).contains(&(new, Standby::Replacing { old })) {
        set_role(replica, new, Some(Standby::Replacing { old }));
        return Ok(());
    }
    if reconfiguration.standing(old) == Standing::Learner {
        // It has no vote to pass on.
        reconfiguration.make(&Change::Promote { ids: BTreeSet::from([new]) }, deadline).await?;
    }
    reconfiguration.make(&Change::Replace { old, new, member: None }, deadline).await
}

/// Remembers that a voter gives up its vote only until it has its data again, so that a spare replaces it if it dies before.
pub(crate) fn begin_readmission(replica: &Replica, reconfiguration: &Reconfiguration, id: ReplicaId) {
    if reconfiguration.standing(id) == Standing::Voter {
        let others = learners_on_standby(replica, reconfiguration);
        let away = others.iter().filter(|(_, role)| !role.is_spare()).count();
        let voters = replica.machine.view().membership.membership().voter_ids().count();
        set_role(replica, id, Some(Standby::Readmitted { voters: voters + away }));
    }
}

fn set_role(replica: &Replica, id: ReplicaId, role: Option<Standby>) {
    if replica.machine.read(State::version) >= LAPSE_VERSION {
        replica.note(&SetSpare { replica: id, role });
    }
}

/// A dead member whose vote a spare has taken, and which the leader of that time did not remove.
fn replaced(replica: &Replica, reconfiguration: &Reconfiguration, view: &View) -> Option<ReplicaId> {
    replica.machine.read(standbys).into_iter().find_map(|(new, role)| {
        let Standby::Replacing { old } = role else { return None };
        let standings = [old, new].map(|id| reconfiguration.standing(id));
        (standings == [Standing::Learner, Standing::Voter] && is_dead(view, view.peer(old)?)).then_some(old)
    })
}

fn learners_on_standby(replica: &Replica, reconfiguration: &Reconfiguration) -> Vec<(ReplicaId, Standby)> {
    let mut all = replica.machine.read(standbys);
    all.retain(|(id, _)| reconfiguration.standing(*id) == Standing::Learner);
    all
}

/// Ends the role of a member that was removed, or that votes and has nobody left to replace.
fn end_roles(replica: &Replica, reconfiguration: &Reconfiguration, view: &View) {
    for (id, role) in replica.machine.read(standbys) {
        let is_over = match (reconfiguration.standing(id), role) {
            (Standing::Removed, _) | (Standing::Voter, Standby::Spare) => true,
            (Standing::Voter, Standby::Readmitted { .. }) => {
                id == view.id
                    || view.peer(id).is_some_and(|peer| peer.is_up() && peer.condition.fit_to_commit)
            }
            (Standing::Voter, Standby::Replacing { old })
                if reconfiguration.standing(old) == Standing::Removed =>
            {
                tracing::warn!(old, new = id, "a spare has replaced a dead voter");
                if replica.machine.read(State::version) >= EMBARGO_VERSION {
                    let unix_ms = replica.world.clock.now_ms();
                    replica.note(&NoteMembers::Replaced(Replacement { old, new: id, unix_ms }));
                    continue;
                }
                true
            }
            (Standing::Voter, Standby::Replacing { old }) => !is_outvoted(replica, old),
            _ => false,
        };
        if is_over {
            set_role(replica, id, None);
        }
    }
}

/// Whether a member has no vote, or is losing it in a joint change.
fn is_outvoted(replica: &Replica, id: ReplicaId) -> bool {
    let view = replica.machine.view();
    let membership = view.membership.membership();
    membership.get_node(&id).is_some()
        && membership.get_joint_config().last().is_some_and(|next| !next.contains(&id))
}
