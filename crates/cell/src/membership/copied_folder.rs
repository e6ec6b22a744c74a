//! Whether this replica runs on a copy of another one's data folder, as on a machine that was cloned (guarantee G-21).
//!
//! Such a replica has the number and the votes of the original, and knows the addresses of the other members. If it took part, two
//! replicas with one number could lead in one term. So each replica asks who is at the address that the cell has for it, until it
//! finds itself there, and stands aside if it finds another process with its number.

use std::time::Duration;

use bramah_wire::v1::IntroduceRequest;
use tokio::time::sleep;

use super::participation::Participation;
use crate::clock::retries::Backoff;
use crate::peers::PROBE_INTERVAL;
use crate::policy;
use crate::replica::Replica;

/// The longest pause between two looks. In some networks, a machine never reaches its own address.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The address that the cell has for this replica. The log knows it even if the entry has not been applied again since the start.
async fn agreed_address(replica: &Replica) -> Option<String> {
    let id = replica.id();
    let agreed = replica
        .raft
        .with_raft_state(move |state| state.membership_state.effective().membership().get_node(&id).cloned());
    agreed.await.ok()?.filter(|agreed| !agreed.is_leaving()).map(|agreed| agreed.peer_address)
}

/// Whether this very process is at the address. `None` if no replica with its number answers there.
async fn is_itself_at(replica: &Replica, participation: &Participation, address: &str) -> Option<bool> {
    let request = IntroduceRequest {
        cell: replica.config.cell.clone(),
        cell_id: replica.network.cell_id,
        replica: replica.id(),
        seeks_itself: Some(participation.attempt()),
        ..IntroduceRequest::default()
    };
    let reply = replica.network.introduce(address, request).await.ok()?;
    (reply.replica == replica.id()).then(|| reply.attempt == participation.attempt())
}

/// Lets a replica that starts with its data stand for election, unless it is a copy. Returns once it is known to be none.
pub(super) async fn stand_aside_for_original(replica: &Replica, participation: &Participation) {
    let vitals = &replica.elections.vitals;
    let mut backoff = Backoff::between(PROBE_INTERVAL, LONGEST_PAUSE);
    // No other process answers with this number.
    participation.set_attempt(rand::random::<u64>().max(1));
    while let Some(address) = agreed_address(replica).await {
        let has_moved =
            replica.network.addresses.configured(replica.id()).is_some_and(|own| own.peer_address != address);
        // An ordinary start must not wait for a name that does not resolve yet.
        if !has_moved && !participation.stands_aside() {
            vitals.allow_standing(true);
        }
        match is_itself_at(replica, participation, &address).await {
            Some(true) => break,
            Some(false) => stand_aside(replica, participation, address).await,
            // The operator has given it another address, so it is meant to succeed the original.
            None if has_moved => {
                participation.set_original(None);
                vitals.allow_standing(true);
            }
            // A clone stays aside while its original restarts.
            None => {}
        }
        let may_be_copy = has_moved || participation.stands_aside();
        sleep(if may_be_copy { PROBE_INTERVAL } else { backoff.fail() }).await;
    }
    participation.set_original(None);
    vitals.allow_standing(true);
}

async fn stand_aside(replica: &Replica, participation: &Participation, address: String) {
    if !participation.stands_aside() {
        tracing::error!(
            address,
            "this replica runs on a copy of the data folder of the replica at that address, and does not take part: stop this \
             replica, or isolate it from the original's network"
        );
    }
    participation.set_original(Some(address));
    let elections = &replica.elections;
    elections.vitals.allow_standing(false);
    if replica.leads()
        && let Some(successor) = policy::successor(&elections.vitals.view(), |_| true)
    {
        elections.hand_over_to(successor).await;
    }
}
