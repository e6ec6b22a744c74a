//! Running replicas, spoken to in etcd's protocol. `cargo xtask conformance` compares them with etcd itself.

mod access;
mod gateway;
mod keys;
mod leases;
mod locks;
mod members;
mod threads;
mod watches;

use std::time::Duration;

use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::methods::{self, Typed};
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Client, Requests, Responses, Status, pb};
use bramah_server::{EtcdOptions, TestCell};
use bytes::Bytes;
use prost::Message;

use crate::raw::{Alone, alone_with_options, with_threads};
use crate::recipes::in_time;

#[derive(Clone)]
struct Etcd(Client);

struct Watches(Requests<pb::WatchRequest>, Responses<pb::WatchResponse>);

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }
}

fn prefix(prefix: &str) -> pb::RangeRequest {
    let KeyRange { start: key, end: range_end } = KeyRange::prefix(bytes(prefix));
    pb::RangeRequest { key, range_end, ..Default::default() }
}

fn watch_of(keys: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let pb::RangeRequest { key, range_end, .. } = prefix(keys);
    pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

/// A replica with several front-end threads. Those of [`three`] have one each.
async fn alone_with(change: impl FnOnce(&mut EtcdOptions)) -> (Alone, Etcd) {
    let mut options = with_threads();
    change(&mut options.etcd);
    let replica = alone_with_options(options).await;
    let etcd = Etcd::at(&replica.server.client_address().to_string()).await;
    etcd.await_keyspace().await;
    (replica, etcd)
}

async fn alone() -> (Alone, Etcd) {
    alone_with(|_| ()).await
}

/// A cell of three with a connection to each, and the index of its leader.
async fn three() -> (TestCell, Vec<Etcd>, usize) {
    let cell = TestCell::start(3).await.expect("a cell");
    let mut replicas = Vec::new();
    for address in cell.addresses() {
        replicas.push(Etcd::at(&address).await);
    }
    replicas[0].await_keyspace().await;
    let leader = replicas[0].leader().await;
    (cell, replicas, leader)
}

fn deletion(keys: &str) -> pb::DeleteRangeRequest {
    let pb::RangeRequest { key, range_end, .. } = prefix(keys);
    pb::DeleteRangeRequest { key, range_end, prev_kv: false }
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    in_time(async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

impl Etcd {
    async fn at(address: &str) -> Etcd {
        Etcd(in_time(Client::connect_in_plain_text(address)).await.expect("a connection"))
    }

    /// The first write waits until the cell has the version for it, which may take longer than one call.
    async fn await_keyspace(&self) {
        until(async || self.call(methods::DELETE_RANGE, deletion("none")).await.is_ok()).await;
    }

    async fn call<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: Q,
    ) -> Result<R, Status> {
        in_time(self.0.call(method, &request)).await
    }

    async fn must<Q: Message, R: Message + Default>(&self, method: Typed<Q, R>, request: Q) -> R {
        let path = method.0.path();
        self.call(method, request).await.expect(path)
    }

    async fn refusal<Q: Message, R: Message + Default>(&self, method: Typed<Q, R>, request: Q) -> String {
        self.call(method, request).await.map(drop).expect_err("it is refused").to_string()
    }

    /// Returns the revision.
    async fn put(&self, key: &str, value: &str) -> i64 {
        self.must(methods::PUT, put(key, value)).await.header.expect("a header").revision
    }

    async fn count(&self, keys: &str) -> i64 {
        self.must(methods::RANGE, pb::RangeRequest { count_only: true, ..prefix(keys) }).await.count
    }

    async fn grant(&self, ttl: i64) -> i64 {
        self.must(methods::LEASE_GRANT, pb::LeaseGrantRequest { ttl, id: 0 }).await.id
    }

    async fn compact(&self, revision: i64) {
        self.must(methods::COMPACT, pb::CompactionRequest { revision, physical: true }).await;
    }

    /// The index of the leader.
    async fn leader(&self) -> usize {
        let mut leader = 0;
        until(async || {
            leader = self.must(methods::STATUS, pb::Empty {}).await.leader;
            leader != 0
        })
        .await;
        leader as usize - 1
    }

    async fn watches(&self) -> Watches {
        let (requests, responses) = self.0.open(methods::WATCH).await.expect("a stream");
        Watches(requests, responses)
    }

    async fn watch(&self, request: pb::WatchCreateRequest) -> Watches {
        let mut watches = self.watches().await;
        let created = watches.create(request).await;
        assert!(created.created && !created.canceled, "{created:?}");
        watches
    }
}

impl Watches {
    fn send(&mut self, request: RequestUnion) {
        self.0.send(&pb::WatchRequest { request_union: Some(request) }).expect("the stream is open");
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.send(RequestUnion::CreateRequest(request));
        self.next().await
    }

    async fn next(&mut self) -> pb::WatchResponse {
        in_time(self.1.next()).await.expect("no error").expect("the stream goes on")
    }

    /// The revisions of the events until one of this revision has come.
    async fn revisions_until(&mut self, last: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last() < Some(&last) {
            let response = self.next().await;
            assert!(!response.events.is_empty(), "{response:?}");
            revisions.extend(response.events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision));
        }
        revisions
    }
}
