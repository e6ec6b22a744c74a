//! A connection pool that multiplexes the streams of many sessions. A stream costs a replica far less memory
//! and time than a connection.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::transport::{Channel, Error};

use crate::transport::{Timeouts, Transport, shared_channel};

/// How many streams share a connection.
const STREAMS: usize = 2_048;

/// How much a replica may send ahead on one stream. The window of the connection has room for all streams, so that one
/// whose reader is slow blocks no other.
const STREAM_WINDOW: u32 = 1_000_000;

/// How many streams of a connection are opened at the same time. When a replica fails, its sessions then do not crowd out
/// the KeepAlives at the others.
const OPENING: usize = 32;

/// How many sessions may move by choice in one step of time. When all replicas are slow, all sessions want to.
const MOVES: (u32, Duration) = (50, Duration::from_millis(100));

/// The connections that a group of sessions shares. Each connection closes when its last user is gone.
pub struct Pool {
    transport: Arc<dyn Transport>,
    timeouts: Timeouts,
    began: Instant,
    connections: Mutex<BTreeMap<String, Vec<Weak<Connection>>>>,
    /// The present step of [`MOVES`], and how many sessions have moved in it.
    moves: Mutex<(Instant, u32)>,
}

/// A connection to one replica. Each of its streams keeps one reference to it.
pub struct Connection {
    made: Shared<BoxFuture<'static, Result<Connected, Arc<Error>>>>,
    /// Closed when the connection is retired.
    opening: Semaphore,
    began: Instant,
    heard_ms: AtomicU64,
}

/// An established connection.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Connected {
    /// The channel for calls on this connection.
    pub channel: Channel,
    /// How long it took to connect: about one round trip.
    pub took: Duration,
}

impl Pool {
    /// A pool without connections.
    pub fn new(transport: Arc<dyn Transport>, timeouts: Timeouts) -> Pool {
        let began = Instant::now();
        Pool { transport, timeouts, began, connections: Mutex::default(), moves: Mutex::new((began, 0)) }
    }

    /// Returns a connection to `host:port` with capacity for another stream. It may not be established yet.
    pub fn connection(&self, address: &str) -> Arc<Connection> {
        let mut all = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let has_room = |connection: &&Weak<Connection>| connection.strong_count() < STREAMS;
        let mut usable = all.get(address).into_iter().flatten().filter(has_room).filter_map(Weak::upgrade);
        if let Some(connection) = usable.find(|connection| !connection.opening.is_closed()) {
            return connection;
        }
        all.retain(|_, connections| {
            connections.retain(|connection| connection.strong_count() > 0);
            !connections.is_empty()
        });
        let connection = Arc::new(self.connect(address.to_owned()));
        all.entry(address.to_owned()).or_default().push(Arc::downgrade(&connection));
        connection
    }

    fn connect(&self, address: String) -> Connection {
        let transport = Arc::clone(&self.transport);
        let timeouts = self.timeouts;
        let made = async move {
            let began = Instant::now();
            let windows = (STREAM_WINDOW, STREAM_WINDOW * STREAMS as u32);
            let channel = shared_channel(transport, &address, timeouts, windows).await.map_err(Arc::new)?;
            Ok(Connected { channel, took: began.elapsed() })
        };
        let opening = Semaphore::new(OPENING);
        Connection { made: made.boxed().shared(), opening, began: self.began, heard_ms: AtomicU64::new(0) }
    }

    /// Whether a session with a working stream may open another one now. If so, the move is recorded.
    pub fn admit_move(&self, now: Instant) -> bool {
        let mut moves = self.moves.lock().unwrap_or_else(PoisonError::into_inner);
        let step = self.align(now, MOVES.1);
        *moves = if step > moves.0 { (step, 1) } else { (moves.0, moves.1.saturating_add(1)) };
        moves.1 <= MOVES.0
    }

    /// Rounds `time` down to a multiple of `step`, so that the sessions of a pool send their messages
    /// together.
    pub fn align(&self, time: Instant, step: Duration) -> Instant {
        let over = time.saturating_duration_since(self.began).as_nanos() % step.as_nanos().max(1);
        time - Duration::from_nanos(over as u64)
    }
}

impl Connection {
    /// Waits until the connection is established.
    ///
    /// # Errors
    /// If the connection cannot be established in time. It is then retired.
    pub async fn connected(&self) -> Result<Connected, Arc<Error>> {
        self.made.clone().await.inspect_err(|_| self.retire())
    }

    /// Waits for a permit to open a stream. Returns `None` if the connection is retired. The permit holder
    /// must apply a timeout, and retire the connection if the replica does not respond.
    pub async fn turn_to_open(&self) -> Option<SemaphorePermit<'_>> {
        self.opening.acquire().await.ok()
    }

    /// Keeps further streams from using this connection, because it may be broken.
    pub fn retire(&self) {
        self.opening.close();
    }

    /// Notes that a message has arrived on one of the streams.
    pub fn note_heard(&self, now: Instant) {
        self.heard_ms.fetch_max(now.saturating_duration_since(self.began).as_millis() as u64, Relaxed);
    }

    /// When the last message arrived on any stream, rounded down.
    pub fn last_heard(&self) -> Instant {
        self.began + Duration::from_millis(self.heard_ms.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::Tcp;

    #[tokio::test]
    async fn streams_share_a_connection_until_it_is_full_or_retired() {
        let pool = Pool::new(Arc::new(Tcp), Timeouts::default());
        let mut users: Vec<_> = (0..STREAMS).map(|_| pool.connection("a:1")).collect();
        let is_first = |connection: &Arc<Connection>, users: &[_]| Arc::ptr_eq(connection, &users[0]);
        assert!(users.iter().all(|user| is_first(user, &users)));
        assert!(!is_first(&pool.connection("a:1"), &users), "it is full");
        users.truncate(1);
        assert!(is_first(&pool.connection("a:1"), &users) && !is_first(&pool.connection("b:1"), &users));
        users[0].retire();
        assert!(!is_first(&pool.connection("a:1"), &users) && users[0].turn_to_open().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn only_some_sessions_move_in_each_step() {
        let (pool, now) = (Pool::new(Arc::new(Tcp), Timeouts::default()), Instant::now());
        let moved = |at| (0..1_000).filter(|_| pool.admit_move(at)).count() as u32;
        assert_eq!([now, now + MOVES.1 / 2, now + MOVES.1].map(moved), [MOVES.0, 0, MOVES.0]);
    }

    #[tokio::test(start_paused = true)]
    async fn times_are_aligned_downwards() {
        let (pool, now, ms) =
            (Pool::new(Arc::new(Tcp), Timeouts::default()), Instant::now(), Duration::from_millis);
        assert_eq!([199, 200].map(|after| pool.align(now + ms(after), ms(100)) - now), [ms(100), ms(200)]);
    }
}
