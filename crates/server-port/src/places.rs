//! Limits the connections of clients.
//!
//! A connection takes a place only once its client has said something. Until then it is *silent*. Silent connections
//! may use what is free, and beyond that a new one evicts the oldest, so they never keep a client out.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;

use http::Version;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The part of the connections that may speak HTTP/1.1: one in this many. The others stay free for gRPC.
const HTTP1_PART: usize = 4;

/// The part of those places that is only for short requests, such as probes and keep-alives: one in this many.
const SPARE_PART: usize = 8;

/// Places for HTTP/1.1 beyond the maximum. If probes failed because there are many clients, the replica would be
/// started again, and the clients would go to the next one.
const RESERVE: usize = 16;

/// How many connections may be silent even if no place is free.
const MIN_SILENT: usize = 64;

/// How many connections the runtime may accept before those that they evict get a turn to close.
const CLOSING: usize = 256;

/// The file descriptors for the log, the snapshots, the peers and the runtimes. A larger limit reserves more.
const OWN_DESCRIPTORS: usize = 192;

/// The number of connections that leaves the replica its own file descriptors, and at most `wanted`.
pub fn within_descriptors(wanted: usize) -> usize {
    let (limit, possible) = descriptors();
    if possible < wanted {
        tracing::warn!(
            "the limit of {limit} open files allows only {possible} client connections instead of {wanted}: raise it with \
             `LimitNOFILE` or `ulimit -n`"
        );
    }
    wanted.min(possible)
}

/// The same for Consul's port, beside `others` on the client port.
pub(crate) fn beside_others(wanted: usize, others: usize) -> usize {
    let (limit, possible) = descriptors();
    let possible = possible.saturating_sub(Places::to_accept(others)).max(RESERVE);
    if possible < wanted.min(others) {
        tracing::warn!(
            "the limit of {limit} open files leaves only {possible} connections for `consul.listen`: raise it with \
             `LimitNOFILE` or `ulimit -n`, or lower `max_connections`"
        );
    }
    wanted.min(possible)
}

/// The limit of open files, and how many connections it allows.
fn descriptors() -> (usize, usize) {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let own = (limit / 8).clamp(OWN_DESCRIPTORS, 4 * OWN_DESCRIPTORS);
    (limit, limit.saturating_sub(Places::to_accept(own)).max(RESERVE))
}

/// The places for connections. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    all: Arc<Semaphore>,
    http1: Arc<Semaphore>,
    /// With fewer free places for HTTP/1.1 than this, they are crowded.
    http1_spare: usize,
    reserve: Arc<Semaphore>,
    silent: Arc<Mutex<SilentConnections>>,
}

#[derive(Debug, Default)]
struct SilentConnections {
    arrived: u64,
    /// The oldest first. Dropping a sender evicts its connection.
    open: BTreeMap<u64, oneshot::Sender<()>>,
}

/// A place, which is free again when this is dropped.
pub(crate) struct Place {
    _any: OwnedSemaphorePermit,
    _http1: Option<OwnedSemaphorePermit>,
}

/// Counts a connection as silent until this is dropped.
pub(crate) struct Silent {
    places: Places,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl Places {
    pub(crate) fn of(max_connections: usize) -> Places {
        let places = |count| Arc::new(Semaphore::new(count));
        let http1 = places(max_connections.div_ceil(HTTP1_PART));
        let http1_spare = http1.available_permits() / SPARE_PART;
        Places {
            http1_spare,
            all: places(max_connections),
            http1,
            reserve: places(RESERVE),
            silent: Arc::default(),
        }
    }

    /// Places that may all speak HTTP/1.1.
    pub(crate) fn for_http1(max_connections: usize) -> Places {
        Places { http1: Arc::new(Semaphore::new(max_connections)), ..Places::of(max_connections) }
    }

    /// How many connections to accept.
    pub(crate) fn to_accept(max_connections: usize) -> usize {
        max_connections.saturating_add(RESERVE + MIN_SILENT + CLOSING)
    }

    /// Whether HTTP/1.1 connections should not stay open any longer than for one short request.
    pub(crate) fn are_crowded(&self) -> bool {
        self.http1.available_permits() < self.http1_spare || self.reserve.available_permits() < RESERVE
    }

    /// Notes a new connection.
    pub(crate) fn arrive(self) -> Silent {
        let (sender, evicted) = oneshot::channel();
        let mut silent = self.silent.lock();
        while silent.open.len() >= self.all.available_permits().max(MIN_SILENT) {
            silent.open.pop_first();
        }
        silent.arrived += 1;
        let number = silent.arrived;
        silent.open.insert(number, sender);
        drop(silent);
        Silent { places: self, number, evicted }
    }
}

impl Silent {
    /// A place for a client that speaks this protocol, if one is free.
    pub(crate) fn take_place(&self, protocol: Version) -> Option<Place> {
        let Places { all, http1, reserve, .. } = &self.places;
        let take = |places| Arc::<Semaphore>::clone(places).try_acquire_owned().ok();
        Some(match protocol {
            Version::HTTP_2 => Place { _any: take(all)?, _http1: None },
            _ => Place { _http1: Some(take(http1)?), _any: take(all).or_else(|| take(reserve))? },
        })
    }

    /// Whether the connection has to close. If not, the task is woken when it has to.
    pub(crate) fn is_evicted(&mut self, context: &mut Context<'_>) -> bool {
        self.evicted.is_terminated() || Pin::new(&mut self.evicted).poll(context).is_ready()
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        self.places.silent.lock().open.remove(&self.number);
    }
}
