//! The replicas to which a proxy passes streams and calls, and from which it gets leases.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_server_front::keep_alive_batcher::KeepAliveBatcher;
use bramah_wire::leases::leases_client::LeasesClient;
use bramah_wire::leases::{KeepAlive, RenewRequest};
use bramah_wire::pool::{Connection, Pool};
use bramah_wire::transport::{Timeouts, Transport};
use bramah_wire::v1;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::own_cell::OwnCell;
use crate::standing::{self, Reports, Standing};

/// How long a batch waits for its leases. A replica answers after 2 s at the latest, and may be far away.
const RENEW_LIMIT: Duration = Duration::from_millis(2_500);

/// A client takes 0.9 s of silence for a dead proxy, and its KeepAlive may have waited 0.1 s for the batch.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_millis(700);

/// How many streams are opened at a replica at the same time. They share its requests to the leader, so this many take
/// hardly longer than one. More would crowd out the KeepAlives when another replica has failed.
const OPENING: usize = 256;

/// A replica that has failed gets nothing new for this long, unless all have.
const PAUSE: Duration = Duration::from_secs(3);

/// The proxy remembers at most this many addresses, however many members a cell names.
const MOST: usize = 64;

/// What became of a KeepAlive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewed {
    For(u32),
    /// The replica got no lease from a leader, or its connection broke.
    Refused,
    /// The replica did not answer.
    Silent,
    /// The session may have ended, or the replica is too old for KeepAlives in bulk. Its stream will tell.
    AskOnStream,
}

/// A stream whose KeepAlives wait in batches. A batch calls it directly, so that an answer wakes no further task.
pub(crate) trait Renewing: Send + Sync {
    fn upstream(&self) -> &Upstream;

    /// The replica has not answered yet.
    fn still_waiting(&self);

    fn answer(self: Arc<Self>, renewed: Renewed);
}

type Waiting = (KeepAlive, Arc<dyn Renewing>);

pub(crate) struct Replicas {
    pub(crate) cell: Arc<OwnCell>,
    pool: Arc<Pool>,
    reports: Reports,
    known: Mutex<Known>,
}

struct Known {
    /// Those from the settings come first, and stay.
    replicas: Vec<Arc<Replica>>,
    given: usize,
    turn: usize,
}

struct Replica {
    address: String,
    failed: Mutex<Option<Instant>>,
    keep_alives: KeepAliveBatcher<Waiting>,
    opening: Semaphore,
    /// Keeps a connection open between single calls.
    latest: Mutex<Option<Arc<Connection>>>,
    standing: watch::Receiver<Standing>,
    _following: AbortOnDropHandle<()>,
}

/// The way of one stream or call to a replica.
pub(crate) struct Upstream {
    replica: Arc<Replica>,
    connection: Arc<Connection>,
    pub(crate) channel: Channel,
}

impl Replicas {
    pub(crate) fn new(addresses: Vec<String>, cell: OwnCell, transport: Arc<dyn Transport>) -> Replicas {
        let pool = Arc::new(Pool::new(transport, Timeouts::default()));
        let cell = Arc::new(cell);
        let reports = Reports::default();
        let known = Known {
            given: addresses.len(),
            replicas: addresses
                .into_iter()
                .map(|address| Replica::at(address, &pool, &cell, &reports))
                .collect(),
            turn: 0,
        };
        Replicas { cell, pool, reports, known: Mutex::new(known) }
    }

    /// Connects to the replica whose turn it is, or to the next one that can be reached, except at these addresses.
    pub(crate) async fn connect(&self, except: &[String]) -> Result<Upstream, Status> {
        let mut errors = Vec::new();
        for replica in self.in_turn().into_iter().filter(|replica| !except.contains(&replica.address)) {
            if *replica.standing.borrow() == Standing::Foreign {
                errors.push(format!("{}: it belongs to another cell", replica.address));
                continue;
            }
            let connection = self.pool.connection(&replica.address);
            match connection.connected().await {
                Ok(connected) => {
                    *replica.latest.lock() = Some(Arc::clone(&connection));
                    return Ok(Upstream { replica, connection, channel: connected.channel });
                }
                Err(error) => {
                    replica.note_failure();
                    let causes =
                        std::iter::successors(Some(&*error as &dyn std::error::Error), |e| e.source());
                    errors.extend(causes.last().map(|cause| format!("{}: {cause}", replica.address)));
                }
            }
        }
        Err(Status::unavailable(format!("the proxy cannot reach any replica ({})", errors.join("; "))))
    }

    fn in_turn(&self) -> Vec<Arc<Replica>> {
        let mut known = self.known.lock();
        known.turn = known.turn.wrapping_add(1);
        let (mut good, failed): (Vec<_>, Vec<_>) =
            known.replicas.iter().cloned().partition(|replica| replica.is_good());
        let first = known.turn % good.len().max(1);
        good.rotate_left(first);
        good.extend(failed);
        good
    }

    /// Whether another replica knows a leader and has not failed lately.
    pub(crate) fn has_better_than(&self, upstream: &Upstream) -> bool {
        let is_better = |other: &Arc<Replica>| {
            !Arc::ptr_eq(other, &upstream.replica)
                && other.is_good()
                && standing::knows_leader(&other.address, &self.reports)
        };
        self.known.lock().replicas.iter().any(is_better)
    }

    /// Whether the stream of its reports still runs, so that no other cell has got its address since the proxy checked it.
    pub(crate) fn is_followed(&self, upstream: &Upstream) -> bool {
        self.reports.borrow().contains_key(upstream.address())
    }

    /// Takes over the addresses of the present members.
    pub(crate) fn learn(&self, members: &[v1::Member]) {
        if members.is_empty() {
            return;
        }
        let Known { replicas, given, .. } = &mut *self.known.lock();
        let addresses =
            || members.iter().map(|member| &member.client_address).filter(|text| !text.is_empty());
        let has_left = |replica: &mut Arc<Replica>| addresses().all(|address| *address != replica.address);
        replicas.extract_if(*given.., has_left).for_each(drop);
        for address in addresses() {
            if replicas.len() < MOST && replicas.iter().all(|replica| replica.address != *address) {
                replicas.push(Replica::at(address.clone(), &self.pool, &self.cell, &self.reports));
            }
        }
    }
}

impl Replica {
    fn at(address: String, pool: &Arc<Pool>, cell: &Arc<OwnCell>, reports: &Reports) -> Arc<Replica> {
        let keep_alives = KeepAliveBatcher::spawn(renew_all);
        let (sender, standing) = watch::channel(Standing::Good);
        let following =
            standing::follow(Arc::clone(pool), Arc::clone(cell), address.clone(), reports.clone(), sender);
        Arc::new(Replica {
            address,
            failed: Mutex::default(),
            keep_alives,
            opening: Semaphore::new(OPENING),
            latest: Mutex::default(),
            standing,
            _following: AbortOnDropHandle::new(tokio::spawn(following)),
        })
    }

    fn is_good(&self) -> bool {
        *self.standing.borrow() == Standing::Good && self.failed.lock().is_none_or(|at| at.elapsed() > PAUSE)
    }

    fn note_failure(&self) {
        if self.failed.lock().replace(Instant::now()).is_none_or(|before| before.elapsed() > PAUSE * 10) {
            tracing::warn!(
                replica = self.address,
                "a replica does not respond to the proxy, or knows no leader"
            );
        }
    }
}

impl Upstream {
    pub(crate) fn address(&self) -> &str {
        &self.replica.address
    }

    /// Makes new streams and calls use another replica for a while, and then another connection.
    pub(crate) fn note_failure(&self) {
        self.replica.note_failure();
        self.connection.retire();
    }

    /// Makes new streams and calls use another replica for a while, if this failure says that it knows no leader.
    pub(crate) fn note_refusal(&self, failure: &v1::Failure) {
        if failure.code() == v1::failure::Code::Unavailable {
            self.replica.note_failure();
        }
    }

    /// Waits until a further stream may be opened at this replica. The caller must apply a timeout.
    pub(crate) async fn turn_to_open(&self) -> Option<SemaphorePermit<'_>> {
        self.replica.opening.acquire().await.ok()
    }

    pub(crate) fn standing(&self) -> &watch::Receiver<Standing> {
        &self.replica.standing
    }

    pub(crate) fn renew(&self, keep_alive: KeepAlive, stream: Arc<dyn Renewing>) {
        self.replica.keep_alives.push((keep_alive, stream));
    }
}

async fn renew_all(batch: Vec<Waiting>) {
    let (keep_alives, streams): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let Some(upstream) = streams.last().map(|stream| stream.upstream()) else { return };
    let mut client = LeasesClient::new(upstream.channel.clone());
    // A replica of another cell needs no check here: it renews only sessions whose streams it serves.
    let mut renewing = pin!(timeout(RENEW_LIMIT, client.renew(RenewRequest { keep_alives })));
    let renewed = loop {
        match timeout(SIGN_OF_LIFE_EVERY, &mut renewing).await {
            Ok(renewed) => break renewed,
            Err(_) => streams.iter().for_each(|stream| stream.still_waiting()),
        }
    };
    let (lease_ms, otherwise) = match renewed {
        Ok(Ok(reply)) => (reply.into_inner().lease_ms, Renewed::AskOnStream),
        Ok(Err(status)) if status.code() == Code::Unimplemented => (Vec::new(), Renewed::AskOnStream),
        Ok(Err(_)) => (Vec::new(), Renewed::Refused),
        Err(_) => (Vec::new(), Renewed::Silent),
    };
    if otherwise != Renewed::AskOnStream {
        upstream.replica.note_failure();
    }
    let mut lease_ms = lease_ms.into_iter();
    for stream in streams {
        stream.answer(lease_ms.next().filter(|lease_ms| *lease_ms > 0).map_or(otherwise, Renewed::For));
    }
}
