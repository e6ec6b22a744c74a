//! Keeps the capacity in the state at what the smallest voter can hold.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{EMBARGO_VERSION, SetCapacity};
use bramah_machine::{HISTORY_VERSION, Request, State};
use tokio::time::{Instant, sleep};

use super::duty::while_leading;
use crate::memory::Memory;
use crate::replica::Replica;
use crate::requests::Requests;
use crate::requests::leases::CHECK_INTERVAL;

/// The time between two checks while the leader itself is near its limit.
const FAST_TICK: Duration = Duration::from_millis(50);

/// The growth that remains possible while a voter is short of memory. Even overwriting a key needs some room.
const MARGIN_PERCENT: u64 = 3;

/// Runs for as long as it is polled.
pub(crate) async fn set_capacity(replica: Arc<Replica>) {
    while_leading(replica.leadership.clone(), |_| follow_voters(&replica)).await;
}

async fn follow_voters(replica: &Replica) {
    let elected = Instant::now();
    loop {
        // An earlier answer without a limit may precede the one that the last leader got.
        let links = replica.network.links.to_voters();
        let knows_all =
            links.iter().all(|(_, link)| link.has_answered_since(elected) || link.memory().is_some());
        let voters = memory_of_voters(replica);
        let change = replica.machine.read(|state| {
            // A voter whose limit this replica does not know may be the one that set the capacity.
            let present = SetCapacity::of(state);
            let ceiling = Some(present).filter(|it| it.bytes.is_some() && !knows_all);
            let smallest = wanted(&voters, state).into_iter().chain(ceiling).min_by_key(|it| it.bytes);
            let wanted = smallest.unwrap_or(SetCapacity { bytes: None, is_of_disk: false });
            (wanted.encode() != present.encode()).then_some((wanted, state.version()))
        });
        let deadline = Instant::now() + CHECK_INTERVAL;
        let proposed = match change {
            Some((set, EMBARGO_VERSION..)) => {
                Requests::of_tagged(&set).map(|it| replica.submit_detached(it, deadline))
            }
            Some((set, HISTORY_VERSION..)) => {
                replica.propose_detached(&Request::set_capacity(set.encode()), deadline)
            }
            _ => Ok(()),
        };
        if let Err(error) = proposed {
            tracing::error!(%error, "cannot encode the capacity");
        }
        sleep(if replica.machine.pressure.is_tight() { FAST_TICK } else { CHECK_INTERVAL }).await;
    }
}

/// A voter that is down still limits the capacity, because it has to catch up later.
fn memory_of_voters(replica: &Replica) -> Vec<Memory> {
    let links = &replica.network.links;
    let own = *links.local.gossip.memory.lock();
    let others = links.to_voters().into_iter().filter_map(|(_, link)| {
        link.memory().map(|memory| Memory { is_short: memory.is_short && link.is_up(), ..memory })
    });
    others.chain(own).collect()
}

/// While a voter is short of memory, the capacity stays just above the size that the state had then. It also falls with
/// deletions, because the gaps that these leave in the heap may be too small for new values.
fn wanted(voters: &[Memory], state: &State) -> Option<SetCapacity> {
    let voter = voters.iter().min_by_key(|memory| memory.capacity)?;
    let smallest = voter.capacity;
    let of_memory = |bytes| SetCapacity { bytes: Some(bytes), is_of_disk: false };
    if !voters.iter().any(|memory| memory.is_short) {
        return Some(voter.limit());
    }
    let margin = smallest / 100 * MARGIN_PERCENT;
    let present = state.memory_bytes() + margin;
    // A compaction leaves the history more than a third of the free room, so it does not lower the capacity.
    let ceiling = present + 2 * state.keyspace().store().history_bytes();
    Some(match state.capacity().filter(|capacity| *capacity < smallest) {
        Some(frozen) if frozen > ceiling + margin => of_memory(ceiling),
        Some(_) => SetCapacity::of(state),
        None if present < smallest => of_memory(present),
        None => voter.limit(),
    })
}
