//! Calls while instances hang, take leave or move, and while the cell is away.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use bramah_client::Client;
use bramah_client::discovery::balance::{HedgeSettings, OutlierSettings, RoundRobin, Settings, SlowStart};
use bramah_client::discovery::{CallError, CallSettings, GrpcChannel, RegistrationState};
use bramah_wire::grpc_health::health_client::HealthClient;
use bramah_wire::grpc_health::health_server::{Health, HealthServer};
use bramah_wire::grpc_health::{HealthCheckRequest, HealthCheckResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use super::calls::{knows, question};
use super::cuttable::Cuttable;
use super::registry::short_lived;
use super::{addresses, here, patient, put};
use crate::recipes::{cell, in_long_time, in_time};

/// What a server does, and what became of its calls.
#[derive(Clone, Default)]
struct Server {
    hangs: Arc<AtomicBool>,
    takes: Duration,
    calls: Arc<AtomicU64>,
    /// The calls that ask for the service `marked`.
    marked: Arc<AtomicU64>,
    cancelled: Arc<AtomicU64>,
    /// It stops in an orderly way: each connection hears a goodbye, and calls under way are answered.
    stops: Arc<Notify>,
}

impl Server {
    async fn start(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (service, stops) = (HealthServer::new(self.clone()), self.stops.clone());
        let server = tonic::transport::Server::builder().add_service(service);
        let incoming = TcpListenerStream::new(listener);
        tokio::spawn(server.serve_with_incoming_shutdown(incoming, async move { stops.notified().await }));
        address
    }
}

struct Unended(Arc<AtomicU64>);

impl Drop for Unended {
    fn drop(&mut self) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[tonic::async_trait]
impl Health for Server {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.calls.fetch_add(1, SeqCst);
        self.marked.fetch_add(u64::from(request.get_ref().service == "marked"), SeqCst);
        let unended = Unended(self.cancelled.clone());
        if self.hangs.load(SeqCst) {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(self.takes).await;
        std::mem::forget(unended);
        Ok(Response::new(HealthCheckResponse::default()))
    }

    type WatchStream = tokio_stream::Pending<Result<HealthCheckResponse, Status>>;

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("nobody asks"))
    }
}

/// In turns, and one failure is enough to be left out.
fn strict() -> CallSettings {
    let outliers = Some(OutlierSettings { failures_in_a_row: 1, ..OutlierSettings::default() });
    let balancer = Settings { outliers, slow_start: SlowStart::OFF, ..Settings::with(RoundRobin::seeded(1)) };
    CallSettings { balancer, ..patient() }
}

async fn channel(client: &Client, settings: CallSettings) -> GrpcChannel {
    client.registry().grpc("web", settings).await.unwrap()
}

/// Guarantees P-8, F-1: a call that may be done twice goes to another instance too when the first takes long. The slower one is cancelled
/// there, and it is nobody's failure; a call that may not be done twice is waited for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_instance_is_overtaken() {
    let cell = cell().await;
    in_time(async {
        let client = &cell.clients[0];
        let (slow, fast) = (Server::default(), Server::default());
        put(client, "slow", &here(slow.start().await.port())).await;
        put(client, "fast", &here(fast.start().await.port())).await;
        // A fixed delay, because a stall during the first call would lengthen a measured one.
        let earliest = Duration::from_millis(20);
        let hedging = Some(HedgeSettings { answers: 1, per_call: 1.0, quantile: 0.0, earliest });
        let channel = channel(client, CallSettings { hedging, ..strict() }).await;
        let mut health = HealthClient::new(channel.clone());
        for _ in 0..4 {
            health.check(question(true)).await.unwrap();
        }
        slow.hangs.store(true, SeqCst);
        let before = slow.calls.load(SeqCst);
        for _ in 0..10 {
            health.check(question(true)).await.unwrap();
        }
        let overtaken = slow.calls.load(SeqCst) - before;
        assert!(overtaken > 0);
        while slow.cancelled.load(SeqCst) < overtaken {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let balancer = channel.balanced().balancer();
        assert_eq!((balancer.ejected(), balancer.set().in_flight()), (vec![], 0));

        // Until it was the slow one's turn: that call is where it is, and nowhere else.
        // These calls are marked, because a cancelled try from above may still arrive.
        let mut answered = 0;
        loop {
            let mut once = pin!(health.check(HealthCheckRequest { service: "marked".into() }));
            let hangs = async {
                while slow.marked.load(SeqCst) == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::select! {
                answer = &mut once => {
                    answer.unwrap();
                    answered += 1;
                }
                () = hangs => {
                    assert!(tokio::time::timeout(Duration::from_secs(1), once).await.is_err());
                    break;
                }
            }
        }
        assert_eq!((fast.marked.load(SeqCst), slow.marked.load(SeqCst)), (answered, 1));
    })
    .await;
}

/// Guarantee F-1: no call fails because an instance stops in an orderly way, also if it tells the registry too late.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_may_stop_under_calls() {
    let cell = cell().await;
    in_time(async {
        let client = &cell.clients[0];
        let takes = Duration::from_millis(5);
        let [leaving, staying] = [(); 2].map(|()| Server { takes, ..Server::default() });
        put(client, "leaving", &here(leaving.start().await.port())).await;
        put(client, "staying", &here(staying.start().await.port())).await;
        let channel = channel(client, patient()).await;
        let done = Arc::new(AtomicU64::new(0));
        let ended = Arc::new(AtomicBool::new(false));
        let callers: Vec<_> = (0..8)
            .map(|_| {
                let (mut health, done, ended) =
                    (HealthClient::new(channel.clone()), done.clone(), ended.clone());
                tokio::spawn(async move {
                    while !ended.load(SeqCst) {
                        health.check(question(false)).await.unwrap();
                        done.fetch_add(1, SeqCst);
                    }
                })
            })
            .collect();
        let more = async |count: u64| {
            let before = done.load(SeqCst);
            while done.load(SeqCst) < before + count {
                assert!(callers.iter().all(|caller| !caller.is_finished()), "a call failed");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        more(100).await;
        while leaving.calls.load(SeqCst) <= 10 {
            more(1).await;
        }
        leaving.stops.notify_one();
        more(200).await;
        client.registry().deregister("web", "leaving").await.unwrap();
        more(100).await;
        ended.store(true, SeqCst);
        for caller in callers {
            caller.await.unwrap();
        }
        assert_eq!(leaving.cancelled.load(SeqCst), 0, "what it had begun it answered");
    })
    .await;
}

/// An instance that reads a whole request of HTTP/2, and says this.
async fn saying(last: &'static [u8]) -> (SocketAddr, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let asked = Arc::new(AtomicU64::new(0));
    let count = asked.clone();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            let count = count.clone();
            tokio::spawn(async move {
                // Settings and their acknowledgement.
                tcp.write_all(b"\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0").await.unwrap();
                let (mut got, mut buffer) = (Vec::new(), [0; 4096]);
                // Until the message has come: its name is in it.
                while !got.windows(8).any(|eight| eight == b"a-secret") {
                    match tcp.read(&mut buffer).await {
                        Ok(0) | Err(_) => return,
                        Ok(read) => got.extend_from_slice(&buffer[..read]),
                    }
                }
                count.fetch_add(1, SeqCst);
                tcp.write_all(last).await.unwrap();
                // Closing with unread data would reset the connection, perhaps before the client has read this.
                let _ = tcp.shutdown().await;
                while matches!(tcp.read(&mut buffer).await, Ok(1..)) {}
            });
        }
    });
    (address, asked)
}

/// Guarantees F-1, P-8: a call that an instance turns away as it leaves is done elsewhere, whatever it is, and the instance is not to
/// blame. One that it may have done is not, and its caller is told so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_were_turned_away_are_made_elsewhere() {
    const LEFT_OUT: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
    const REFUSED: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x07";
    const MAY_BE_DONE: &[u8] = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\x01\0\0\0\0";
    let cell = cell().await;
    in_time(async {
        let client = &cell.clients[0];
        let server = Server::default();
        put(client, "staying", &here(server.start().await.port())).await;
        for (last, is_undone) in [(LEFT_OUT, true), (REFUSED, true), (MAY_BE_DONE, false)] {
            let (address, asked) = saying(last).await;
            put(client, "leaving", &here(address.port())).await;
            let channel = channel(client, strict()).await;
            let mut health = HealthClient::new(channel.clone());
            let mut last = Ok(());
            while asked.load(SeqCst) == 0 {
                assert!(last.is_ok(), "{last:?}");
                let question = HealthCheckRequest { service: "a-secret".into() };
                last = health.check(question).await.map(drop);
            }
            let ejected = channel.balanced().balancer().ejected();
            match last {
                Ok(()) => assert!(is_undone && ejected.is_empty(), "{ejected:?}"),
                Err(status) => {
                    let source = std::error::Error::source(&status).expect("it has a source");
                    let error = source.downcast_ref::<CallError>().expect("it is the call's");
                    assert!(!is_undone && error.may_have_been_done(), "{error:?}");
                }
            }
        }
    })
    .await;
}

/// Guarantee F-1: by the same id at another address is another instance: calls go there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_follow_an_instance_to_its_new_address() {
    let cell = cell().await;
    in_time(async {
        let (client, other) = (&cell.clients[0], &cell.clients[1]);
        let (before, after) = (Server::default(), Server::default());
        let at = [before.start().await, after.start().await];
        put(client, "a", &here(at[0].port())).await;
        let mut health = HealthClient::new(channel(other, strict()).await);
        health.check(question(false)).await.unwrap();
        put(client, "a", &here(at[1].port())).await;
        while after.calls.load(SeqCst) == 0 {
            health.check(question(false)).await.unwrap();
        }
        let old = before.calls.load(SeqCst);
        for _ in 0..10 {
            health.check(question(false)).await.unwrap();
        }
        assert_eq!((before.calls.load(SeqCst), before.cancelled.load(SeqCst)), (old, 0));
    })
    .await;
}

/// Guarantee F-1: while the cell is away, for longer than its session too, calls go on to those that were known last; when it is back
/// the newest are known.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_on_without_the_cell() {
    let cell = cell().await;
    let (network, addresses) = (Cuttable::new(), addresses(&cell));
    in_long_time(async {
        let client = short_lived(&network, addresses).await;
        let servers = [Server::default(), Server::default(), Server::default()];
        for (id, server) in ["a", "b"].iter().zip(&servers) {
            put(&cell.clients[1], id, &here(server.start().await.port())).await;
        }
        let registration = client.registry().register("other", "a", here(1)).await.unwrap();
        let channel = channel(&client, strict()).await;
        let mut health = HealthClient::new(channel.clone());
        let counts = || servers.iter().map(|server| server.calls.swap(0, SeqCst)).collect::<Vec<_>>();
        network.cut();
        for _ in 0..10 {
            health.check(question(false)).await.unwrap();
        }
        let mut states = registration.states();
        states.wait_for(|state| matches!(state, RegistrationState::Away { .. })).await.unwrap();
        put(&cell.clients[1], "c", &here(servers[2].start().await.port())).await;
        cell.clients[1].registry().deregister("web", "a").await.unwrap();
        for _ in 0..10 {
            health.check(question(false)).await.unwrap();
        }
        // Round robin may repeat a turn if the balancer takes over a snapshot during a pick.
        let told = counts();
        assert!(matches!(told[..], [9..=11, 9..=11, 0]), "as they were known last: {told:?}");
        network.mend();
        while channel.balanced().balancer().set().place("c").is_none() {
            health.check(question(false)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        knows(channel.balanced(), 2).await;
        counts();
        for _ in 0..10 {
            health.check(question(false)).await.unwrap();
        }
        let told = counts();
        assert!(matches!(told[..], [0, 4..=6, 4..=6]), "{told:?}");
    })
    .await;
}
