//! Keeps a switch from delaying keep-alives for so long that it costs a lease (guarantee V-6).
//!
//! Two things delay them. A keep-alive begins again when the phase changes, which takes round trips between the replicas and to
//! etcd. And etcd 3.4 hashes passwords while it applies its log. It does not tell its cost, and the first hash is as dangerous as any,
//! so the operator states the cost.

use std::time::Duration;

use bramah_etcd::Status;
use bramah_machine::internal::moving::{Link, MoveCause, MoveStep};
use bramah_machine::keyspace::Auth;

use super::record::refusal;
use crate::passwords;
use crate::service::Etcd;

/// etcd's default cost, and how long a slow server hashes with it. Each further step doubles the time.
const DEFAULT_COST: u32 = 10;
const DEFAULT_HASH_MS: u64 = 100;

/// A keep-alive waits for at most four new passwords, including that of a switch that is given up, and for one sign-in.
const HASHES: u64 = 5;

/// It is also tried in up to three phases, with two round trips each.
const ROUND_TRIPS: u64 = 6;

/// Clients renew after a third of the time to live, so each of the two pauses may take another.
fn ttl_for(pause_ms: u64) -> i64 {
    (3 * pause_ms).div_ceil(1_000) as i64
}

fn ttl_for_hashes(bcrypt_cost: Option<u32>) -> i64 {
    bcrypt_cost.map_or(0, |cost| ttl_for((HASHES * DEFAULT_HASH_MS) << cost.min(31) >> DEFAULT_COST))
}

/// The shortest time to live, in seconds, that survives a switch.
fn shortest_ttl(bcrypt_cost: Option<u32>, round_trip: Duration) -> i64 {
    ttl_for_hashes(bcrypt_cost).max(ttl_for(ROUND_TRIPS * round_trip.as_millis() as u64))
}

/// Why there can be no switch, given the times to live of etcd's leases. No shorter lease may be granted afterwards.
pub(super) fn danger(link: &Link, leases: &[(i64, i64)]) -> Option<MoveCause> {
    let safe = link.shortest_ttl;
    let ttl = leases.iter().map(|(_, ttl)| *ttl).filter(|ttl| (1..safe).contains(ttl)).min()?;
    Some(match link.bcrypt_cost.filter(|_| ttl_for_hashes(link.bcrypt_cost) == safe) {
        Some(cost) => MoveCause::SlowHashes { ttl, safe, cost },
        None => MoveCause::Distance { ttl, safe },
    })
}

fn unstated_cost(auth: &Auth) -> Status {
    let stored = auth.users().filter_map(|(_, user)| passwords::cost(user.password.as_ref()?)).max();
    let hint = match stored.filter(|cost| *cost > DEFAULT_COST) {
        Some(cost) => format!("was {cost} when a password was set"),
        None => format!("is {DEFAULT_COST} by default"),
    };
    refusal(format_args!(
        "etcd 3.4 renews no lease while it hashes a password, and does not tell how long that takes; give its --bcrypt-cost, which {hint}"
    ))
}

impl Etcd {
    /// Records the pauses of the next switch. etcd 3.4 needs a cost, from this order or an earlier one.
    pub(super) async fn note_pauses(&self, link: &Link, stated_cost: Option<u32>) -> Result<(), Status> {
        let cell = &self.front.cell;
        let unstated = || cell.read(|state| unstated_cost(state.keyspace().auth()));
        let etcd = self.connections().await?;
        let bcrypt_cost = match etcd.inside.is_oldest_version().await? {
            true => Some(stated_cost.or(link.bcrypt_cost).ok_or_else(unstated)?),
            false => stated_cost,
        };
        let to_replicas = cell.links().iter().filter_map(|it| it.fastest_round_trip).max();
        let round_trip = to_replicas.unwrap_or_default() + etcd.inside.round_trip().await?;
        let shortest_ttl = shortest_ttl(bcrypt_cost, round_trip);
        self.take_step(link.turn, MoveStep::SetPauses { bcrypt_cost, shortest_ttl }).await
    }

    /// Refuses a switch for the leases that are known already, because even one that is given up changes the phase.
    pub(super) async fn check_leases(&self) -> Result<(), Status> {
        self.barrier().await?;
        let (link, keyspace) = self.linked_keyspace()?;
        let leases = Vec::from_iter(keyspace.leases().iter().map(|(id, it)| (id, it.ttl)));
        danger(&link, &leases).map(refusal).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_cost_and_near_replicas_allow_the_shortest_lease_of_etcd() {
        let ttl = |cost, ms| shortest_ttl(cost, Duration::from_millis(ms));
        assert_eq!([None, Some(10), Some(12), Some(15)].map(|cost| ttl(cost, 0)), [0, 2, 6, 48]);
        assert_eq!([ttl(None, 110), ttl(Some(10), 300), ttl(Some(13), 300)], [2, 6, 12]);
        assert!(ttl(Some(u32::MAX), 0) > 1 << 20);
    }
}
