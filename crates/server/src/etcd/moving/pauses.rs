//! Keeps a switch from costing a lease while etcd 3.4 hashes passwords (guarantee V-6).
//!
//! That version hashes while it applies its log, and renews no lease meanwhile. It does not tell its cost, and the first hash is as
//! dangerous as any, so the operator states the cost. Shorter leases than that allows end the switch before the first hash.

use bramah_etcd::Status;
use bramah_etcd::moving::Versions;
use bramah_machine::internal::moving::{Link, MoveStep};
use bramah_machine::keyspace::Auth;

use super::record::refusal;
use crate::etcd::service::Etcd;

/// etcd's default cost, and how long a slow server hashes with it. Each further step doubles the time.
const DEFAULT_COST: u32 = 10;
const DEFAULT_HASH_MS: u64 = 100;

/// A keep-alive waits for at most four new passwords, including that of a switch that is given up, and for one sign-in.
const HASHES: u64 = 5;

const MIXED: &str = "some members of etcd run 3.4 and some a newer version, and they would not agree on new passwords; complete etcd's upgrade first";
const UNSTATED: &str = "etcd 3.4 renews no lease while it hashes a password, and does not tell how long that takes; give its --bcrypt-cost, which is 10 by default";

/// The shortest time to live, in seconds, that survives a switch. Clients renew after a third of it, so this leaves them another.
pub(super) fn shortest_safe_ttl(bcrypt_cost: Option<u32>) -> i64 {
    let pause_ms = |cost: u32| (HASHES * DEFAULT_HASH_MS) << cost.min(31) >> DEFAULT_COST;
    bcrypt_cost.map_or(0, |cost| (3 * pause_ms(cost)).div_ceil(1_000) as i64)
}

/// Why the switch must be given up, given the times to live of etcd's leases. No shorter lease may be granted afterwards.
pub(super) fn danger(link: &Link, leases: &[(i64, i64)]) -> Option<String> {
    let (cost, safe) = (link.bcrypt_cost?, shortest_safe_ttl(link.bcrypt_cost));
    let shortest = leases.iter().map(|(_, ttl)| *ttl).filter(|ttl| (1..safe).contains(ttl)).min()?;
    Some(format!(
        "a lease of {shortest} s could expire while etcd hashes passwords with cost {cost}; stop the clients whose leases are shorter than {safe} s, or restart etcd's members with a lower --bcrypt-cost"
    ))
}

fn highest_cost(auth: &Auth) -> Option<u32> {
    let cost = |hash: &[u8]| Some(str::from_utf8(hash).ok()?.parse::<bcrypt::HashParts>().ok()?.get_cost());
    auth.users().filter_map(|(_, user)| cost(user.password.as_ref()?)).max()
}

/// The cost to reckon with. `stated` is that of this order, and `known` that of an earlier one.
fn chosen_cost(versions: Versions, stated: Option<u32>, known: Option<u32>) -> Result<Option<u32>, Status> {
    match versions {
        Versions::Mixed => Err(refusal(MIXED)),
        Versions::Oldest => stated.or(known).map(Some).ok_or_else(|| refusal(UNSTATED)),
        Versions::Newer => Ok(stated),
    }
}

impl Etcd {
    /// Records the cost for the next switch. Stored passwords can refute the operator's word, unless `force` is set.
    pub(super) async fn note_bcrypt_cost(
        &self,
        link: &Link,
        stated: Option<u32>,
        force: bool,
    ) -> Result<(), Status> {
        let stored = self.front.cell.read(|state| highest_cost(state.keyspace().auth()));
        if let Some((stated, stored)) =
            stated.zip(stored).filter(|(stated, stored)| stated < stored && !force)
        {
            return Err(refusal(format_args!(
                "etcd has a password with bcrypt cost {stored}; if its members run with {stated} now, give --force"
            )));
        }
        match chosen_cost(self.connections().await?.inside.versions().await?, stated, link.bcrypt_cost)? {
            cost if cost == link.bcrypt_cost => Ok(()),
            cost => self.take_step(link.turn, MoveStep::SetBcryptCost(cost)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_cost_allows_the_shortest_lease_of_etcd() {
        assert_eq!([None, Some(10), Some(12), Some(15)].map(shortest_safe_ttl), [0, 2, 6, 48]);
        assert!(shortest_safe_ttl(Some(u32::MAX)) > 1 << 20);
    }

    #[test]
    fn only_etcd_3_4_needs_a_cost_and_only_once() {
        assert_eq!(chosen_cost(Versions::Oldest, None, None), Err(refusal(UNSTATED)));
        assert_eq!(chosen_cost(Versions::Oldest, None, Some(15)), Ok(Some(15)));
        assert_eq!(chosen_cost(Versions::Oldest, Some(10), Some(15)), Ok(Some(10)));
        assert_eq!(chosen_cost(Versions::Newer, None, Some(15)), Ok(None));
        assert_eq!(chosen_cost(Versions::Mixed, Some(10), None), Err(refusal(MIXED)));
    }
}
