//! Whether this replica runs on a copy of another one's data folder. This happens when a cell is copied to
//! other machines to try something out.
//!
//! Such a replica has the number and the votes of the original, and knows the addresses of the other members.
//! If it stood for election among them, two replicas with one number could lead in one term. So it does not
//! stand for election as long as the original answers at the address that the cell has for this number, nor
//! before it has looked for the original.

use super::participation::Participation;
use crate::peers::who_is_at;
use crate::replica::Replica;

/// The address that the cell has for this replica, if the settings have another one. The log knows it even
/// if the entry has not been applied again since the start.
async fn other_address(replica: &Replica) -> Option<String> {
    let id = replica.id();
    let agreed = replica
        .raft
        .with_raft_state(move |state| state.membership_state.effective().membership().get_node(&id).cloned());
    let agreed = agreed.await.ok()??;
    let configured = replica.network.addresses.configured(id)?;
    let differs = !agreed.is_leaving() && agreed.peer_address != configured.peer_address;
    differs.then_some(agreed.peer_address)
}

/// The address of the original, if it answers.
async fn find_original(replica: &Replica, participation: &Participation) -> Option<String> {
    let address = other_address(replica).await?;
    // The address may lead to this very replica. It then answers with this random number, which nobody else
    // knows.
    let number = rand::random::<u64>().max(1);
    participation.set_attempt(number);
    let answer = who_is_at(&replica.network, &replica.config.cell, &address).await;
    let is_original = answer.is_ok_and(|reply| reply.replica == replica.id() && reply.attempt != number);
    participation.set_attempt(0);
    is_original.then_some(address)
}

/// Looks for the original, and lets this replica stand for election only if there is none. Called before its
/// first election, and again while it knows no leader or stands aside.
pub(super) async fn stand_aside_for_original(replica: &Replica, participation: &Participation) {
    let found = find_original(replica, participation).await;
    if let Some(address) = &found
        && !participation.stands_aside()
    {
        tracing::error!(
            address,
            "this replica runs on a copy of the data folder of the replica at that address, and does not \
             take part while the original responds: stop this replica, or isolate it from the original's \
             network"
        );
    }
    replica.elections.vitals.allow_standing(found.is_none());
    participation.set_original(found);
}
