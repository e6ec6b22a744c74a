//! Keeps one HTTP client from slowing down the others.
//!
//! A client that has the replica to itself runs at full speed. While others use it too, the requests of each client are
//! delayed so that they keep to a rate (the generic cell rate algorithm). Refusing them would cost the replica as much
//! as answering, because a client that sends as fast as it can would only send more.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::Principal;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::problem::{Problem, Result};
use crate::recent_clients::{ACTIVE_FOR, RecentClients};

/// Requests a second for each client, unless the settings say otherwise.
const DEFAULT_RATE: u32 = 1_000;

/// A client that has paused may send the requests of this time at once.
const BURST: Duration = Duration::from_millis(100);

/// A request that would wait longer is refused.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// This many bytes of a request or an answer count as a further request.
const BYTES_PER_REQUEST: u64 = 8 << 10;

/// Maximum number of requests of one client under way, including watches. HTTP/2 has many on one connection.
const MAX_OPEN: usize = 4_096;

/// A client is a principal at an address.
pub(super) type ClientId = (Option<IpAddr>, Principal);

/// Decides when requests start.
pub(super) struct Pacing {
    /// The time that one request uses up; zero if there is no limit.
    interval: Duration,
    table: Mutex<Table>,
}

struct Table {
    /// When the requests that each client has made are paid for. Each request under way has a clone.
    clients: BTreeMap<ClientId, Arc<Mutex<Instant>>>,
    swept: Instant,
    recent: RecentClients<ClientId>,
}

/// A request under way.
pub(super) struct Admission {
    paid_until: Arc<Mutex<Instant>>,
    interval: Duration,
    pub(super) delay: Duration,
}

impl Pacing {
    pub(super) fn new(rate: Option<u32>) -> Self {
        let interval = Duration::from_secs(1).checked_div(rate.unwrap_or(DEFAULT_RATE)).unwrap_or_default();
        let table =
            Table { clients: BTreeMap::new(), swept: Instant::now(), recent: RecentClients::default() };
        Self { interval, table: Mutex::new(table) }
    }

    pub(super) fn admit(&self, client: ClientId, last_grpc_call: Option<Instant>) -> Result<Admission> {
        let (now, mut table) = (Instant::now(), self.table.lock());
        table.sweep(now);
        let is_shared = table.recent.note(client.clone(), now)
            || last_grpc_call.is_some_and(|last| now - last < ACTIVE_FOR);
        let interval = if is_shared { self.interval } else { Duration::ZERO };
        let paid_until = table.clients.entry(client).or_insert_with(|| Arc::new(Mutex::new(now)));
        if Arc::strong_count(paid_until) > MAX_OPEN {
            return Err(Problem::new(
                Code::TooMany,
                "this client has too many requests under way; wait for their answers",
            ));
        }
        let mut paid = paid_until.lock();
        let delay = paid.saturating_duration_since(now + BURST);
        if delay > MAX_DELAY {
            let why = "this client sends more than its share; slow down, or raise `http.client_rate` of the replica";
            return Err(Problem::new(Code::Overloaded, why));
        }
        *paid = now.max(*paid) + interval;
        Ok(Admission { paid_until: Arc::clone(paid_until), interval, delay })
    }
}

impl Table {
    fn sweep(&mut self, now: Instant) {
        if now - self.swept > ACTIVE_FOR {
            self.swept = now;
            self.clients
                .retain(|_, paid_until| Arc::strong_count(paid_until) > 1 || *paid_until.lock() > now);
        }
    }
}

struct Unsent {
    data: Bytes,
    _admission: Arc<Admission>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Admission {
    /// The same bytes, which keep the request open as long as they exist.
    pub(super) fn open_until_sent(self: &Arc<Self>, data: Bytes) -> Bytes {
        Bytes::from_owner(Unsent { data, _admission: Arc::clone(self) })
    }

    /// Has later requests of the client wait for the bytes of this one.
    pub(super) fn charge(&self, bytes: u64) {
        *self.paid_until.lock() += self.interval * (bytes / BYTES_PER_REQUEST) as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: u8) -> ClientId {
        (Some([127, 0, 0, number].into()), Principal::anonymous())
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
        assert_eq!(pacing.table.lock().clients.len(), 1);
        assert_eq!(delay(&pacing, 1, 301, Some(Instant::now())), Some(200));
        assert_eq!(delay(&Pacing::new(Some(0)), 1, 10_000, Some(Instant::now())), Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn large_bodies_and_open_requests_count() {
        let pacing = Pacing::new(Some(1_000));
        let open: Vec<_> = (0..MAX_OPEN)
            .map(|_| {
                Arc::new(pacing.admit(client(1), None).expect("there is room")).open_until_sent("x".into())
            })
            .collect();
        assert_eq!(delay(&pacing, 1, 1, None), None);
        drop(open);
        assert_eq!(delay(&pacing, 1, 1, None), Some(0));
        pacing.admit(client(2), None).expect("its first").charge(299 * BYTES_PER_REQUEST);
        assert_eq!(delay(&pacing, 2, 1, None), Some(200));
    }
}
