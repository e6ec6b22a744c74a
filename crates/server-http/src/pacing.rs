//! Keeps one HTTP client from slowing down the others.
//!
//! A client that has the replica to itself runs at full speed. While others use it too, the requests of each client are
//! delayed so that they keep to a rate. Refusing them would cost the replica as much
//! as answering, because a client that sends as fast as it can would only send more.

use std::net::IpAddr;
use std::time::Duration;

use bramah_machine::Principal;
use bramah_server_front::admission::RateLimiter;
use bramah_server_front::admission::recent_clients::{ACTIVE_FOR, BURST, RecentClients};
use bramah_wire::v1::failure::Code;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::problem::{Problem, Result};

/// Requests a second for each client, unless the settings say otherwise.
const DEFAULT_RATE: u32 = 1_000;

/// A request that would wait longer is refused.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// This many bytes of a request or an answer count as a further request.
const BYTES_PER_REQUEST: u64 = 8 << 10;

/// A client is a principal at an address.
pub(crate) type ClientId = (IpAddr, Principal);

/// Decides when requests start.
pub(crate) struct Pacing {
    limiter: RateLimiter<ClientId>,
    recent: Mutex<RecentClients<ClientId>>,
}

/// The turn of a request.
pub(crate) struct Turn<'a> {
    /// `None` if the client has the replica to itself.
    paced: Option<(&'a RateLimiter<ClientId>, ClientId)>,
    pub(crate) delay: Duration,
}

impl Pacing {
    pub(crate) fn new(rate: Option<u32>) -> Self {
        Self { limiter: RateLimiter::new(rate.unwrap_or(DEFAULT_RATE), BURST), recent: Mutex::default() }
    }

    pub(crate) fn admit(&self, client: ClientId, last_grpc_call: Option<Instant>) -> Result<Turn<'_>> {
        let now = Instant::now();
        let is_shared = self.recent.lock().note(client.clone(), now)
            || last_grpc_call.is_some_and(|last| now - last < ACTIVE_FOR);
        if !is_shared {
            return Ok(Turn { paced: None, delay: Duration::ZERO });
        }
        let delay = self.limiter.admit(client.clone(), 1, MAX_DELAY).map_err(|_| {
            let why = "this client exceeds its request rate limit; slow down, or raise `http.client_rate` on \
                 the replica";
            Problem::new(Code::Overloaded, why)
        })?;
        Ok(Turn { paced: Some((&self.limiter, client)), delay })
    }
}

impl Turn<'_> {
    /// Has later requests of the client wait for the bytes of this one.
    pub(crate) fn charge(&self, bytes: u64) {
        if let Some((limiter, client)) = self.paced.as_ref().filter(|_| bytes >= BYTES_PER_REQUEST) {
            let _ = limiter.admit(client.clone(), (bytes / BYTES_PER_REQUEST) as u32, Duration::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: u8) -> ClientId {
        ([127, 0, 0, number].into(), Principal::anonymous())
    }

    /// The delay of the last of these requests in milliseconds; `None` if it is refused.
    fn delay(pacing: &Pacing, number: u8, requests: usize, grpc: Option<Instant>) -> Option<u128> {
        (0..requests)
            .fold(None, |_, _| pacing.admit(client(number), grpc).ok().map(|one| one.delay.as_millis()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_slowed_only_while_there_are_others() {
        let pacing = Pacing::new(Some(1_000));
        assert_eq!(delay(&pacing, 1, 10_000, None), Some(0));
        assert_eq!(delay(&pacing, 2, 1, None), Some(0));
        assert_eq!(delay(&pacing, 1, 301, None), Some(200));
        assert_eq!(delay(&pacing, 1, 5_000, None), None);
        assert_eq!(delay(&pacing, 2, 50, None), Some(0));
        tokio::time::advance(2 * ACTIVE_FOR).await;
        assert_eq!(delay(&pacing, 1, 10_000, None), Some(0));
        assert_eq!(delay(&pacing, 1, 301, Some(Instant::now())), Some(200));
        assert_eq!(delay(&Pacing::new(Some(0)), 1, 10_000, Some(Instant::now())), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn large_bodies_count() {
        let pacing = Pacing::new(Some(1_000));
        assert_eq!(delay(&pacing, 1, 1, None), Some(0));
        pacing.admit(client(2), None).expect("its first").charge(299 * BYTES_PER_REQUEST);
        assert_eq!(delay(&pacing, 2, 1, None), Some(200));
    }
}
