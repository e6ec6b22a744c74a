//! Limits the requests of each client, by the generic cell rate algorithm.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use bramah_balance::Time;
use bramah_routes::RateLimit;
use parking_lot::Mutex;

/// Further clients are not limited, until others have their whole allowance again.
const MAX_CLIENTS: usize = 200_000;
const FORGET_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Limiter {
    pub(crate) limit: RateLimit,
    /// When each client has its whole allowance again.
    clients: Mutex<HashMap<IpAddr, Time>>,
    forget_at: Mutex<Time>,
}

impl Limiter {
    pub(crate) fn new(limit: RateLimit) -> Self {
        Limiter { limit, clients: Mutex::default(), forget_at: Mutex::new(Time::ZERO) }
    }

    /// Counts a request, or returns how long the client must wait.
    pub(crate) fn take(&self, client: IpAddr, now: Time) -> Result<(), Duration> {
        // One subscriber has a whole /64.
        let client = match client.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        };
        let RateLimit { requests, period, .. } = self.limit;
        let mut clients = self.clients.lock();
        let rested = clients.get(&client).map_or(now, |rested| now.max(*rested)) + period / requests;
        if rested > now + period {
            return Err(rested.since(now + period));
        }
        if clients.len() < MAX_CLIENTS || clients.contains_key(&client) {
            clients.insert(client, rested);
        }
        Ok(())
    }

    /// Forgets the clients that have their whole allowance.
    pub(crate) fn maintain(&self, now: Time) {
        let mut forget_at = self.forget_at.lock();
        if now >= *forget_at {
            *forget_at = now + FORGET_EVERY;
            self.clients.lock().retain(|_, rested| *rested > now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_a_burst_and_then_the_rate() {
        let limiter = Limiter::new("3/m".parse().unwrap());
        let take = |client: &str, seconds| {
            limiter.take(client.parse().unwrap(), Time::ZERO + Duration::from_secs(seconds))
        };
        assert!(["::1:1", "::1:2", "::1:3"].iter().all(|client| take(client, 0).is_ok()));
        assert_eq!(take("::1:4", 5), Err(Duration::from_secs(15)));
        assert_eq!(
            (take("10.0.0.1", 5), take("::1:4", 20), take("::1:4", 20).is_ok()),
            (Ok(()), Ok(()), false)
        );
        limiter.maintain(Time::ZERO + Duration::from_secs(30));
        assert_eq!(limiter.clients.lock().len(), 1);
    }
}
