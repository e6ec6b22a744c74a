//! The mode `udp`: datagrams of one source go to one instance, and its answers go back to that source, from the address
//! that the source had sent to.
//!
//! UDP has no connections, so a *flow* takes the place of one. It begins with a source's first datagram. It ends when
//! all expected answers have come, when nothing has moved for too long, or when the instance refuses datagrams.

mod socket;

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket as StdSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bramah_balance::{Outcome, Time};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{Interest, ReadBuf};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::socket::listen;
use self::socket::{Socket, Source};
use crate::metrics::Counts;
use crate::settings::HashBy;
use crate::shared::Permit;
use crate::stage::{Stage, reached};
use crate::time::idle_timeout::IdleTimeout;
use crate::upstream::active_call::ActiveCall;
use crate::upstream::directory::{Directory, source_key};
use crate::worker::Worker;

/// The longest datagram.
const LONGEST: usize = 65_535;
/// How many datagrams are forwarded before other tasks may run.
const BATCH: usize = 64;
/// How often ended flows are removed.
const SWEEP: Duration = Duration::from_millis(250);
/// For how long another instance is preferred for a source whose datagrams were refused.
const REFUSAL_LASTS: Duration = Duration::from_secs(10);
/// When the proxy drains, a flow that expects no answers ends after this long without a datagram.
const DRAIN_IDLE: Duration = Duration::from_secs(1);

thread_local! {
    /// Each datagram is forwarded at once, so one buffer is enough for all flows.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; LONGEST].into());
}

/// The datagrams between a source and an instance.
#[derive(Debug)]
struct Flow {
    source: Source,
    /// Connected to the instance.
    instance: UdpSocket,
    /// The call at the instance, until it has ended.
    active_call: Mutex<Option<ActiveCall>>,
    sent: AtomicU64,
    answered: AtomicU64,
    /// When the first datagram without an answer was sent; 0 if there is none.
    unanswered: AtomicU64,
    /// The instance that refused a datagram, and when.
    refused: Mutex<Option<(Arc<str>, Time)>>,
    /// Whether a datagram has moved since the last check.
    moved: AtomicBool,
    _permit: Permit,
}

/// A flow and the task that forwards its answers.
#[derive(Debug)]
struct Entry {
    flow: Arc<Flow>,
    _answers: AbortOnDropHandle<()>,
}

/// All flows of one worker.
struct Flows {
    worker: Arc<Worker>,
    directory: Arc<Directory>,
    socket: Arc<Socket>,
    /// How many answers each datagram has, if that is known.
    responses: Option<u32>,
    table: HashMap<Source, Entry>,
    /// Flows that have ended and are still in the table.
    ended: Arc<Mutex<Vec<Source>>>,
    /// Which instance refused a source, and when.
    refused: HashMap<Source, (Arc<str>, Time)>,
}

/// Serves until the proxy drains and all flows have ended. The owner of the runtime sets the time limit.
pub(crate) async fn serve(
    worker: Arc<Worker>,
    directory: Arc<Directory>,
    socket: StdSocket,
    responses: Option<u32>,
    mut stage: watch::Receiver<Stage>,
) {
    let socket = match Socket::new(socket) {
        Ok(socket) => Arc::new(socket),
        Err(error) => {
            tracing::error!(%error, worker = worker.number, "a worker cannot listen and serves nothing");
            return;
        }
    };
    let mut sweep = interval(SWEEP);
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut flows = Flows {
        worker,
        directory,
        socket,
        responses,
        table: HashMap::new(),
        ended: Arc::default(),
        refused: HashMap::new(),
    };
    loop {
        let drains = flows.worker.shared.stage() >= Stage::Draining;
        tokio::select! {
            () = flows.socket.readable() => {
                if flows.forward_batch(drains) {
                    tokio::task::yield_now().await;
                }
            }
            _ = sweep.tick() => {
                flows.remove_ended();
                let now = flows.worker.clock().now();
                flows.refused.retain(|_, (_, at)| now.since(*at) < REFUSAL_LASTS);
                if drains && flows.table.is_empty() {
                    return;
                }
            }
            () = reached(&mut stage, Stage::Stopped) => return,
        }
    }
}

impl Flows {
    /// Removes ended flows, which frees their sockets and permits.
    fn remove_ended(&mut self) {
        for source in self.ended.lock().drain(..) {
            // The source may have a new flow by now.
            if self.table.get(&source).is_some_and(|entry| entry.flow.has_ended())
                && let Some(entry) = self.table.remove(&source)
            {
                self.refused.extend(entry.flow.refused_by().map(|refusal| (source, refusal)));
            }
        }
    }

    /// Forwards up to a batch of datagrams. Returns whether there may be more.
    fn forward_batch(&mut self, drains: bool) -> bool {
        self.remove_ended();
        let now = self.worker.clock().now();
        BUFFER.with_borrow_mut(|buffer| {
            for _ in 0..BATCH {
                match self.socket.receive(buffer) {
                    Ok((length, source)) => self.forward(&buffer[..length], source, drains, now),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                    // The kernel reports a client that is gone. Other datagrams can still be read.
                    Err(_) => {}
                }
            }
            true
        })
    }

    /// Forwards a datagram. If that is impossible, it is lost, as UDP allows.
    fn forward(&mut self, datagram: &[u8], source: Source, drains: bool, now: Time) {
        let counts = self.worker.counts();
        counts.datagrams.fetch_add(1, Relaxed);
        if let Some(Entry { flow, .. }) = self.table.get(&source)
            && flow.stays(now, self.worker.shared.settings.times.connect)
            && flow.send(datagram, self.responses, counts, now)
        {
            return;
        }
        if let Some(Entry { flow, .. }) = self.table.remove(&source) {
            flow.end(self.responses, Some(now));
            self.refused.extend(flow.refused_by().map(|refusal| (source, refusal)));
        }
        let sent = !drains
            && self.begin(source, now).is_some_and(|entry| {
                let sent = entry.flow.send(datagram, self.responses, self.worker.counts(), now);
                self.table.insert(source, entry);
                sent
            });
        if self.responses == Some(0) {
            self.ended.lock().push(source);
        }
        if !sent {
            self.worker.counts().datagrams_lost.fetch_add(1, Relaxed);
        }
    }

    fn begin(&mut self, source: Source, now: Time) -> Option<Entry> {
        let worker = &self.worker;
        let shared = &self.worker.shared;
        let counts = worker.counts();
        let most = shared.settings.limits.connections;
        let Some(permit) = Permit::take(shared, |shared| &shared.connections, most) else {
            counts.connections_refused.fetch_add(1, Relaxed);
            return None;
        };
        counts.connections.fetch_add(1, Relaxed);
        counts.requests.fetch_add(1, Relaxed);
        let key =
            matches!(shared.settings.hash_by, Some(HashBy::Source)).then(|| source_key(source.client.ip()));
        let refused_by = self.refused.remove(&source).map(|(id, _)| id);
        let (active_call, instance) = self.connect(key, refused_by, now)?;
        let flow = Arc::new(Flow {
            source,
            instance,
            active_call: Mutex::new(Some(active_call)),
            sent: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
            refused: Mutex::new(None),
            moved: AtomicBool::new(false),
            _permit: permit,
        });
        let worker = Arc::clone(worker);
        let socket = Arc::clone(&self.socket);
        let responses = self.responses;
        let ended = Arc::clone(&self.ended);
        let lasting = Arc::clone(&flow);
        let forwarding = async move {
            forward_answers(&worker, &socket, &lasting, responses).await;
            ended.lock().push(source);
        };
        Some(Entry { flow, _answers: AbortOnDropHandle::new(tokio::spawn(forwarding)) })
    }

    /// A socket to an instance. The kernel refuses it only if there is no route.
    fn connect(
        &self,
        key: Option<u64>,
        refused_by: Option<Arc<str>>,
        now: Time,
    ) -> Option<(ActiveCall, UdpSocket)> {
        let worker = &self.worker;
        let shared = &self.worker.shared;
        let mut tried: Vec<Arc<str>> = refused_by.into_iter().collect();
        for _ in 0..shared.settings.retries.tries {
            let (call, endpoint) = match self.directory.pick(now, key, &tried) {
                Ok(picked) => picked,
                Err(why) => {
                    worker.counts().no_instance.fetch_add(1, Relaxed);
                    worker.failure_log.report(now, None, why);
                    return None;
                }
            };
            let active_call = ActiveCall::new(call, endpoint, Arc::clone(worker));
            worker.counts().upstream_connections.fetch_add(1, Relaxed);
            match socket_to(active_call.endpoint.address) {
                Ok(socket) => return Some((active_call, socket)),
                Err(why) => {
                    worker.counts().upstream_refused.fetch_add(1, Relaxed);
                    worker.failure_log.report(now, Some(&active_call.endpoint.id), why);
                }
            }
            tried.push(Arc::clone(&active_call.endpoint.id));
            // The instance is not to blame: this machine has no route, or no free socket.
            active_call.forget();
        }
        None
    }
}

fn socket_to(address: SocketAddr) -> io::Result<UdpSocket> {
    let any = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = StdSocket::bind(SocketAddr::new(any, 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    UdpSocket::from_std(socket)
}

impl Flow {
    fn has_ended(&self) -> bool {
        self.active_call.lock().is_none()
    }

    /// Whether the flow stays with its instance. An instance that is drained keeps its flows as long as it answers. An
    /// instance that is unhealthy or gone loses them when it has been silent for longer than `limit`.
    fn stays(&self, now: Time, limit: Duration) -> bool {
        let is_answering = || match self.unanswered.load(Relaxed) {
            0 => true,
            since => now.since(Time::from_nanos(since)) <= limit,
        };
        self.active_call
            .lock()
            .as_ref()
            .is_some_and(|active_call| active_call.endpoint.serves() || is_answering())
    }

    fn refused_by(&self) -> Option<(Arc<str>, Time)> {
        self.refused.lock().take()
    }

    /// `false` if the kernel knows that nobody listens there. The datagram was not sent then.
    fn send(&self, datagram: &[u8], responses: Option<u32>, counts: &Counts, now: Time) -> bool {
        // Without tokio, which treats a new socket as not ready until it has polled it.
        match SockRef::from(&self.instance).send(datagram) {
            Ok(_) => self.sent.fetch_add(1, Relaxed),
            Err(error) if is_refusal(&error) => return false,
            // The buffer is full, or the datagram is too long. With UDP, it is lost.
            Err(_) => counts.datagrams_lost.fetch_add(1, Relaxed),
        };
        self.moved.store(true, Relaxed);
        let _ = self.unanswered.compare_exchange(0, now.nanos().max(1), Relaxed, Relaxed);
        if responses == Some(0) {
            self.end(responses, None);
        }
        true
    }

    /// Whether expected answers are still missing.
    fn expects_answers(&self, responses: Option<u32>) -> bool {
        let expected = responses.map(|each| self.sent.load(Relaxed).saturating_mul(u64::from(each)));
        expected.is_some_and(|expected| self.answered.load(Relaxed) < expected)
    }

    /// Ends the flow. If expected answers are missing, or a datagram was refused, the call has failed.
    fn end(&self, responses: Option<u32>, refused: Option<Time>) {
        let Some(active_call) = self.active_call.lock().take() else { return };
        *self.refused.lock() = refused.map(|at| (Arc::clone(&active_call.endpoint.id), at));
        if refused.is_some() || self.expects_answers(responses) {
            active_call.end(Outcome::Failure);
        } else if self.answered.load(Relaxed) > 0 {
            active_call.end(Outcome::Success);
        } else {
            active_call.forget();
        }
    }

    /// Waits until the kernel reports that the instance refuses. A client may send once and only wait for the answer, and
    /// tokio does not wake a reader for an error alone.
    async fn wait_for_refusal(&self) {
        while self.instance.ready(Interest::ERROR).await.is_ok() {
            let error = self.instance.try_io(Interest::ERROR, || {
                self.instance.take_error()?.ok_or_else(|| ErrorKind::WouldBlock.into())
            });
            if error.is_ok_and(|error| is_refusal(&error)) {
                return;
            }
        }
    }

    /// Forwards answers to the client. Ready with `true` when the instance refuses, and with `false` when all answers
    /// have come.
    fn poll_answers(
        &self,
        worker: &Worker,
        socket: &Socket,
        responses: Option<u32>,
        cx: &mut Context<'_>,
    ) -> Poll<bool> {
        BUFFER.with_borrow_mut(|buffer| {
            loop {
                let mut datagram = ReadBuf::new(buffer);
                match ready!(self.instance.poll_recv(cx, &mut datagram)) {
                    Ok(()) => {}
                    Err(error) if is_refusal(&error) => return Poll::Ready(true),
                    // A datagram was too long for a network on the way. The kernel splits the next ones.
                    Err(_) => continue,
                }
                let counts = worker.counts();
                counts.datagrams_back.fetch_add(1, Relaxed);
                if socket.answer(datagram.filled(), &self.source).is_err() {
                    counts.datagrams_lost.fetch_add(1, Relaxed);
                }
                self.moved.store(true, Relaxed);
                self.unanswered.store(0, Relaxed);
                if self.answered.fetch_add(1, Relaxed) == 0
                    && let Some(active_call) = &mut *self.active_call.lock()
                {
                    active_call.answered();
                }
                if responses.is_some() && !self.expects_answers(responses) {
                    return Poll::Ready(false);
                }
            }
        })
    }
}

/// Whether this error of a socket means that nobody can be reached there.
fn is_refusal(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}

/// Forwards a flow's answers until it ends.
async fn forward_answers(worker: &Worker, socket: &Socket, flow: &Flow, responses: Option<u32>) {
    let mut stage = worker.shared.stage.subscribe();
    let mut limit = worker.shared.settings.times.stream_idle;
    let mut idle = IdleTimeout::new(limit);
    loop {
        let ended = poll_fn(|cx| {
            if let Poll::Ready(refused) = flow.poll_answers(worker, socket, responses, cx) {
                return Poll::Ready(Some(refused));
            }
            if flow.moved.swap(false, Relaxed) {
                idle.moved();
            }
            idle.poll(cx).map(|()| None)
        });
        tokio::select! {
            refused = ended => match refused {
                None => return flow.end(responses, None),
                Some(refused) => return flow.end(responses, refused.then(|| worker.clock().now())),
            },
            () = flow.wait_for_refusal() => return flow.end(responses, Some(worker.clock().now())),
            () = reached(&mut stage, Stage::Draining), if limit > DRAIN_IDLE && !flow.expects_answers(responses) => {
                limit = DRAIN_IDLE;
                idle = IdleTimeout::new(limit);
            }
        }
    }
}
