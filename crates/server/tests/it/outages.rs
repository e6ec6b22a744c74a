//! The clients of a replica that cannot keep its state current find out on every protocol, so that they can move.

#[path = "../../../cell/tests/it/storage/gated_disk.rs"]
#[allow(dead_code, reason = "the tests of the cell use the rest")]
mod gated_disk;

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, OutageCause, WallClock, World};
use bramah_client::transport::Tcp;
use bramah_client::{Client, Route};
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Code, Requests, Responses, Status, methods, pb};
use bramah_server::internal::start_with_consul;
use bramah_server::{InPlace, ServerConfig, Tuning};
use bramah_wire::grpc_health::health_check_response::ServingStatus;
use bramah_wire::grpc_health::health_client::HealthClient;
use bramah_wire::grpc_health::{HealthCheckRequest, HealthCheckResponse};
use bramah_wire::leader::FollowRequest;
use bramah_wire::leader::leadership_client::LeadershipClient;
use bramah_wire::transport::{Timeouts, channel_lazy};
use bramah_wire::v1;
use bramah_wire::v1::bramah_client::BramahClient;
use futures_util::{StreamExt, stream};
use tokio::task::JoinHandle;
use tonic::Streaming;
use tonic::transport::Channel;

use self::gated_disk::GatedDisk;
use crate::api::client::{Answer, Api, Events};
use crate::cell_proxy::Proxy;
use crate::raw::{LIMIT, configs_of_three, eventually, nonce};
use crate::recipes::in_time;

pub(crate) struct Replica {
    running: Option<InPlace>,
    pub(crate) cell: Cell,
    address: String,
    disk: GatedDisk,
}

impl Replica {
    pub(crate) fn hang_disk(&self, hangs: bool) {
        self.disk.gate.change(|gate| gate.shut = hangs);
    }

    async fn etcd(&self) -> bramah_etcd::Client {
        eventually("it is reached", async || {
            bramah_etcd::Client::connect_in_plain_text(&self.address).await.ok()
        })
        .await
    }

    pub(crate) async fn api(&self) -> Api {
        Api::at(self.address.parse().unwrap()).await
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.hang_disk(false);
    }
}

/// A cell of three. The first replica is a follower.
pub(crate) async fn three(folder: &std::path::Path, tuning: Tuning) -> [Replica; 3] {
    let mut replicas = Vec::new();
    for config in configs_of_three(folder) {
        let disk = GatedDisk::default();
        let world =
            World { disk: Arc::new(disk.clone()), transport: Arc::new(Tcp), clock: WallClock::system() };
        let address = config.clients_listen.clone();
        let running = start_with_consul(
            ServerConfig { tuning: tuning.clone(), ..config },
            world,
            None,
            "127.0.0.1:0".into(),
        )
        .await
        .unwrap();
        replicas.push(Replica { cell: running.cell().clone(), running: Some(running), address, disk });
    }
    let etcd = replicas[0].etcd().await;
    eventually("the keyspace takes writes", async || put(&etcd).await.ok()).await;
    replicas.sort_by_key(|replica| replica.cell.leadership().borrow().here);
    replicas.try_into().ok().unwrap()
}

/// A replica whose disk hangs cannot follow a new leader, so a busy machine must not cause an election.
pub(crate) fn without_elections() -> Tuning {
    Tuning {
        election_min: Duration::from_millis(2_500),
        election_max: Duration::from_secs(3),
        slow_disk: Duration::ZERO,
        ..Tuning::default()
    }
}

fn channel(address: &str) -> Channel {
    channel_lazy(Arc::new(Tcp), address, Timeouts { connect: LIMIT, ..Timeouts::default() }).unwrap()
}

async fn put(etcd: &bramah_etcd::Client) -> Result<pb::PutResponse, Status> {
    etcd.call(methods::PUT, &pb::PutRequest { key: "other".into(), ..Default::default() }).await
}

async fn grant(etcd: &bramah_etcd::Client) -> i64 {
    etcd.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id
}

async fn renew(etcd: &bramah_etcd::Client, id: i64) -> Result<i64, Status> {
    let (mut requests, mut responses) = etcd.open(methods::LEASE_KEEP_ALIVE).await?;
    requests.send(&pb::LeaseId { id })?;
    Ok(in_time(responses.next()).await?.expect("a response").ttl)
}

/// Everything that waits or streams at one replica.
struct Waiters {
    api: Api,
    etcd_watch: (Requests<pb::WatchRequest>, Responses<pb::WatchResponse>),
    etcd_observer: Responses<pb::LeaderResponse>,
    etcd_lock: JoinHandle<Result<pb::LockResponse, Status>>,
    http_watch: Events,
    http_waits: [JoinHandle<Answer>; 2],
    address: String,
    health: Streaming<HealthCheckResponse>,
}

impl Waiters {
    async fn at(replica: &Replica) -> Waiters {
        let etcd = replica.etcd().await;
        let mut etcd_watch = etcd.open(methods::WATCH).await.unwrap();
        let create =
            RequestUnion::CreateRequest(pb::WatchCreateRequest { key: "a".into(), ..Default::default() });
        etcd_watch.0.send(&pb::WatchRequest { request_union: Some(create) }).unwrap();
        assert!(in_time(etcd_watch.1.next()).await.unwrap().unwrap().created);
        let observe = pb::LeaderRequest { name: "election".into() };
        let etcd_observer = etcd.download(methods::OBSERVE, &observe).await.unwrap();
        let lock = async |etcd: bramah_etcd::Client| {
            etcd.call(methods::LOCK, &pb::LockRequest { name: "l".into(), lease: grant(&etcd).await }).await
        };
        lock(etcd.clone()).await.unwrap();
        let etcd_lock = tokio::spawn(lock(etcd.clone()));
        let candidates = pb::RangeRequest { key: "l/".into(), range_end: "l0".into(), ..Default::default() };
        let count = async || etcd.call(methods::RANGE, &candidates).await.map_or(0, |found| found.count);
        eventually("the second one waits", async || (count().await == 2).then_some(())).await;

        let api = replica.api().await;
        let http_watch = api.watch("/a", "ready").await;
        let poll = tokio::spawn(api.ask("GET /v1/elections/nobody?term=0&wait_ms=60000"));
        api.session().await.ask("POST /v1/locks/l").await.ok();
        let http_lock = tokio::spawn(api.session().await.ask("POST /v1/locks/l?wait_ms=60000"));
        api.until("GET /v1/locks/", |page| page["locks"][0]["waiter_count"] == 1).await;

        let mut health = HealthClient::new(channel(&replica.address));
        let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
        until_health(&mut health, ServingStatus::Serving).await;
        Waiters {
            api,
            etcd_watch,
            etcd_observer,
            etcd_lock,
            http_watch,
            http_waits: [poll, http_lock],
            address: replica.address.clone(),
            health,
        }
    }

    /// Waits until all have been told, with this cause. The health checks name one of the `hindrances`.
    async fn are_told(&mut self, cause: &str, hindrances: &[&str]) {
        let errors = [
            in_time(self.etcd_watch.1.next()).await.unwrap_err(),
            in_time(self.etcd_observer.next()).await.unwrap_err(),
            in_time(&mut self.etcd_lock).await.unwrap().unwrap_err(),
        ];
        for error in errors {
            assert!(error.code == Code::Unavailable && error.message.contains(cause), "{error}");
        }
        let last = self.http_watch.next().await;
        assert!(last.event == "failure" && last.data.to_string().contains(cause), "{last:?}");
        for wait in &mut self.http_waits {
            wait.await.unwrap().fails(503, "");
        }
        let (ready, health) = (self.api.ask("GET /readyz").await, self.api.ask("GET /health").await);
        assert_eq!((ready.status, health.status), (503, 503));
        let checked =
            HealthClient::new(channel(&self.address)).check(HealthCheckRequest::default()).await.unwrap();
        let by_grpc = checked.metadata().get("bramah-cause").unwrap().to_str().unwrap();
        for said in [str::from_utf8(&ready.body).unwrap(), health.header("bramah-cause"), by_grpc] {
            assert!(hindrances.iter().any(|hindrance| said.contains(hindrance)), "{said}");
        }
        until_health(&mut self.health, ServingStatus::NotServing).await;
    }
}

async fn until_health(health: &mut Streaming<HealthCheckResponse>, wanted: ServingStatus) {
    while in_time(health.message()).await.unwrap().unwrap().status() != wanted {}
}

/// Opens a session that sends a KeepAlive whenever one is `due`.
async fn session<F: futures_util::Stream<Item = ()> + Send + 'static>(
    address: &str,
    due: impl Fn() -> F,
) -> Streaming<v1::SessionReply> {
    eventually("a session is opened", async || {
        let open = v1::OpenSession { nonce: nonce(), lease_ms: 60_000, ..Default::default() };
        let first = v1::SessionRequest { open: Some(open), ..Default::default() };
        let keep_alive = due().map(|()| v1::SessionRequest { keep_alive: true, ..Default::default() });
        let requests = stream::iter([first]).chain(keep_alive).chain(stream::pending());
        let mut replies = BramahClient::new(channel(address)).session(requests).await.ok()?.into_inner();
        replies.message().await.ok()??.opened.map(|_| replies)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_a_follower_whose_disk_hangs_and_keep_their_leases() {
    let folder = tempfile::tempdir().unwrap();
    let [hung, well, _third] = three(folder.path(), without_elections()).await;
    let mut waiters = Waiters::at(&hung).await;
    let client = Client::builder().addresses(&hung.address).route(Route::Any).deadline(LIMIT);
    let client = client.connect().await.unwrap();
    let proxy = Proxy::of(vec![hung.address.clone()]).await;
    let often = || stream::repeat(Duration::from_millis(500)).then(tokio::time::sleep);
    let mut proxied = session(&proxy.address, often).await;
    let mut reports = LeadershipClient::new(channel(&hung.address));
    let mut reports = reports.follow(FollowRequest {}).await.unwrap().into_inner();
    let at_hung = hung.etcd().await;
    let at_well = well.etcd().await;
    let kept = grant(&at_well).await;
    let revoked = grant(&at_hung).await;

    hung.hang_disk(true);
    eventually("the replica notices", async || {
        let _ = put(&at_well).await;
        hung.cell.outage().borrow().filter(|outage| outage.cause == OutageCause::Disk)
    })
    .await;
    at_well.call(methods::LEASE_REVOKE, &pb::LeaseId { id: revoked }).await.unwrap();
    let renewed = async |id| eventually("it is answered", async || renew(&at_hung, id).await.ok()).await;
    assert_eq!(renewed(kept).await, 600);
    assert_eq!(renewed(revoked).await, 0, "although this replica still has it");

    waiters.are_told("its disk is stalled", &["its disk is stalled"]).await;
    assert!(put(&at_hung).await.unwrap_err().message.contains("use another replica"));
    assert!(hung.cell.status().trouble.contains("disk"));
    while in_time(reports.message()).await.unwrap().unwrap().leader != 0 {}
    let has_moved = || client.session().is_some_and(|session| session.address != hung.address);
    eventually("the session moves", async || has_moved().then_some(())).await;
    in_time(async { while proxied.message().await.is_ok_and(|reply| reply.is_some()) {} }).await;

    hung.hang_disk(false);
    until_health(&mut waiters.health, ServingStatus::Serving).await;
    eventually("it serves again", async || put(&at_hung).await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_a_replica_without_a_leader_are_told() {
    let folder = tempfile::tempdir().unwrap();
    let [alone, others @ ..] = three(folder.path(), Tuning::default()).await;
    let mut waiters = Waiters::at(&alone).await;
    let etcd = alone.etcd().await;
    let lease = grant(&etcd).await;
    for mut other in others {
        other.running.take().unwrap().stop().await;
    }
    let error = renew(&etcd, lease).await.unwrap_err();
    assert!(error.message.contains("knows no leader"), "{error}");
    waiters
        .are_told("knows no leader", &["the last leader, replica", "no majority", "has not heard from"])
        .await;
}

/// Snapshots may throttle a follower too briefly for an outage, but during each KeepAlive of a session.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_follower_sends_a_session_away_when_it_cannot_renew_its_lease() {
    let folder = tempfile::tempdir().unwrap();
    // The timeouts delay the outage, which would also end the stream.
    let (election_min, election_max) = (Duration::from_millis(2_500), Duration::from_secs(3));
    let tuning = Tuning {
        election_min,
        election_max,
        slow_disk: Duration::ZERO,
        snapshot_log_bytes: 1,
        ..Tuning::default()
    };
    let [tight, well, _third] = three(folder.path(), tuning).await;
    let (keep_alive, due) = tokio::sync::watch::channel(false);
    let mut replies = session(&tight.address, || {
        let mut due = due.clone();
        stream::once(async move { drop(due.wait_for(|due| *due).await) })
    })
    .await;
    let (gate, etcd) = (&tight.disk.gate, well.etcd().await);
    let mut begun = 0;
    gate.change(|state| (state.new_snapshots_shut, begun) = (true, state.snapshots_begun));
    tight.cell.report_memory(1 << 30, 1 << 30);
    eventually("it is throttled", async || {
        let _ = put(&etcd).await;
        (gate.snapshots_begun() > begun && tight.cell.was_throttled_within(Duration::ZERO)).then_some(())
    })
    .await;
    keep_alive.send_replace(true);
    let ended = eventually("the stream ends", async || replies.message().await.ok()??.ended).await;
    gate.change(|state| state.new_snapshots_shut = false);
    assert!(ended.message.contains("cannot renew leases"), "{ended:?}");
}
