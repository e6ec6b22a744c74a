//! Has the leader replace a voter that stays dead by a spare (guarantee G-18).

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{SetSpare, spares};
use tokio::time::{Instant, sleep};

use super::change::Change;
use super::reconfigure::{CHANGE_LIMIT, Reconfiguration, Standing};
use crate::clock::retries::Reminder;
use crate::consensus::ReplicaId;
use crate::leader::while_leading;
use crate::policy::{Peer, View, answers};
use crate::replica::Replica;
use crate::requests::Requests;

/// How long a voter must be dead by default. It outlasts a reboot.
pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(600);

const TICK: Duration = Duration::from_secs(1);

/// Runs for as long as it is polled.
pub(crate) async fn use_spares(replica: Arc<Replica>, reconfiguration: Arc<Reconfiguration>) {
    while_leading(replica.leadership.clone(), |_| async {
        let mut reminder = Reminder::default();
        loop {
            sleep(TICK).await;
            let spares = ready_spares(&replica, &reconfiguration);
            let after = *replica.replace_after.lock();
            if spares.is_empty() || after.is_zero() {
                continue;
            }
            let Some((old, new)) = replacement(&replica.elections.vitals.view(), &spares, after) else {
                continue;
            };
            let change = Change::Replace { old, new, member: None };
            match reconfiguration.make(&change, Instant::now() + CHANGE_LIMIT).await {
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

/// The spares that are learners. A spare that has got a vote or was removed is no spare any more.
fn ready_spares(replica: &Replica, reconfiguration: &Reconfiguration) -> Vec<ReplicaId> {
    let mut ids = replica.machine.read(spares);
    ids.retain(|id| {
        let standing = reconfiguration.standing(*id);
        if matches!(standing, Standing::Voter | Standing::Removed)
            && let Ok(ended) = Requests::of_tagged(&SetSpare { replica: *id, is_spare: false })
        {
            replica.submit_detached(ended, Instant::now() + TICK);
        }
        standing == Standing::Learner
    });
    ids
}

/// A dead voter, and the most advanced of the spares that answer.
fn replacement(view: &View, spares: &[ReplicaId], after: Duration) -> Option<(ReplicaId, ReplicaId)> {
    // A voter that another one reaches is not dead.
    let is_reached = |id| view.voters().any(|peer| peer.is_up() && peer.condition.fit_voters.contains(&id));
    let dead = view.voters().find(|peer| peer.down_for >= Some(after) && !is_reached(peer.id))?;
    let is_ready = |peer: &&Peer| peer.is_up() && answers(view, peer);
    let spare =
        spares.iter().filter_map(|id| view.peer(*id)).filter(is_ready).max_by_key(|peer| peer.matched)?;
    Some((dead.id, spare.id))
}
