//! Puts load on etcd, or on a cell, through etcd's gRPC API, as an efficient client would.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_client::transport::Transport;
use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::methods::{self, Typed};
use bramah_etcd::pb::compare::{CompareTarget, TargetUnion};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::pb::response_op::Response;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Client, Code, pb};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;

use super::target::{Contender, Deliveries, KEY_FOLDER, LOCK_FOLDER, Names, Target, WATCHED};

/// Longer than any benchmark, so that leases need no renewal.
const LEASE_SECONDS: i64 = 86_400;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of the leader among `addresses`.
pub(crate) async fn leader(
    transport: &Arc<dyn Transport>,
    addresses: &[String],
    names: &Arc<Names>,
) -> Result<String, String> {
    for address in addresses {
        let status =
            Etcd::at(transport, address, Arc::clone(names)).call(methods::STATUS, &pb::Empty {}).await;
        if status.is_ok_and(|status| status.header.is_some_and(|header| header.member_id == status.leader)) {
            return Ok(address.clone());
        }
    }
    Err(format!("no etcd leader among {}", addresses.join(", ")))
}

/// A connection that is made for the first call, and again after it has failed. Clones share it.
#[derive(Clone)]
pub(crate) struct Etcd {
    transport: Arc<dyn Transport>,
    address: Arc<str>,
    client: Arc<Mutex<Option<Arc<Client>>>>,
    names: Arc<Names>,
}

impl Etcd {
    pub(crate) fn at(transport: &Arc<dyn Transport>, address: &str, names: Arc<Names>) -> Self {
        Self { transport: Arc::clone(transport), address: address.into(), client: Arc::default(), names }
    }

    /// Connects, unless that is done.
    pub(crate) async fn client(&self) -> Result<Arc<Client>, String> {
        if let Some(client) = &*self.client.lock() {
            return Ok(Arc::clone(client));
        }
        let failed = |why: String| format!("cannot reach etcd at {}: {why}", self.address);
        let connected =
            tokio::time::timeout(CONNECT_TIMEOUT, Client::connect(&*self.transport, &self.address)).await;
        let client = connected
            .map_err(|_| failed("no answer".into()))?
            .map_err(|status| failed(status.to_string()))?;
        Ok(Arc::clone(self.client.lock().insert(Arc::new(client))))
    }

    async fn call<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: &Q,
    ) -> Result<R, String> {
        self.client().await?.call(method, request).await.map_err(|status| {
            if status.code == Code::Unavailable && !status.message.starts_with("etcdserver: ") {
                *self.client.lock() = None;
            }
            status.to_string()
        })
    }

    fn key(&self, key: usize) -> Bytes {
        Bytes::copy_from_slice(self.names.keys[key].as_bytes())
    }

    async fn get(&self, key: Bytes) -> Result<Option<pb::KeyValue>, String> {
        Ok(self.call(methods::RANGE, &pb::RangeRequest { key, ..Default::default() }).await?.kvs.pop())
    }

    async fn put(&self, key: Bytes, value: Bytes) -> Result<(), String> {
        self.call(methods::PUT, &pb::PutRequest { key, value, ..Default::default() }).await.map(drop)
    }

    /// The transaction with which Kubernetes updates an object: writes a key unless it has changed since a revision, and
    /// otherwise reads it. Returns the new revision, or the key as it is.
    async fn swap(
        &self,
        key: &Bytes,
        revision: i64,
        value: Bytes,
    ) -> Result<Result<i64, pb::KeyValue>, String> {
        let operation = |request| vec![pb::RequestOp { request: Some(request) }];
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                target: CompareTarget::Mod.into(),
                key: key.clone(),
                target_union: Some(TargetUnion::ModRevision(revision)),
                ..Default::default()
            }],
            success: operation(Request::RequestPut(pb::PutRequest {
                key: key.clone(),
                value,
                ..Default::default()
            })),
            failure: operation(Request::RequestRange(pb::RangeRequest {
                key: key.clone(),
                ..Default::default()
            })),
        };
        let mut reply = self.call(methods::TXN, &request).await?;
        match reply.responses.pop().and_then(|operation| operation.response) {
            Some(Response::ResponsePut(_)) => Ok(Ok(reply.header.unwrap_or_default().revision)),
            Some(Response::ResponseRange(mut range)) => Ok(Err(range.kvs.pop().unwrap_or_default())),
            _ => Err("etcd answered a transaction without the requested branch".into()),
        }
    }
}

/// Competes for a lock with its own lease: etcd treats two requests with the same lease as those of one holder.
pub(crate) struct EtcdContender {
    etcd: Etcd,
    request: pb::LockRequest,
}

impl Contender for EtcdContender {
    async fn acquire_and_release(&mut self) -> Result<(), String> {
        let key = self.etcd.call(methods::LOCK, &self.request).await?.key;
        self.etcd.call(methods::UNLOCK, &pb::UnlockRequest { key }).await.map(drop)
    }
}

impl Target for Etcd {
    type Contender = EtcdContender;

    async fn contender(&self, lock: usize) -> Result<EtcdContender, String> {
        let lease =
            self.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 }).await?.id;
        let request = pb::LockRequest { name: format!("{LOCK_FOLDER}/{lock:05}").into(), lease };
        Ok(EtcdContender { etcd: self.clone(), request })
    }

    /// All watches of a connection share a stream, as in etcd's own client. One task decodes their responses: a task for
    /// each watch would make the generator slower than the server.
    async fn watch(&self, watchers: usize, deliveries: Deliveries) -> Result<(), String> {
        let create = pb::WatchCreateRequest { key: WATCHED.into(), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let opened = self.client().await?.open(methods::WATCH).await;
        let (mut requests, mut responses) = opened.map_err(|status| status.to_string())?;
        let mut watches = HashSet::new();
        for _ in 0..watchers {
            requests.send(&request).map_err(|status| status.to_string())?;
            let response = responses.next().await.map_err(|status| status.to_string())?;
            let begun = response.filter(|response| response.created).ok_or("etcd did not start a watch")?;
            watches.insert(begun.watch_id);
        }
        tokio::spawn(async move {
            while let Ok(Some(response)) = responses.next().await {
                if watches.contains(&response.watch_id) {
                    deliveries.add(response.events.len());
                }
            }
            drop(requests);
        });
        Ok(())
    }

    async fn write_watched(&self, value: Bytes) -> Result<(), String> {
        self.put(WATCHED.into(), value).await
    }

    async fn write(&self, key: usize, value: Bytes) -> Result<(), String> {
        self.put(self.key(key), value).await
    }

    async fn read(&self, key: usize) -> Result<(), String> {
        self.get(self.key(key)).await?.map(drop).ok_or_else(|| "the key is missing".into())
    }

    async fn read_serializable(&self, key: usize) -> Result<(), String> {
        let request = pb::RangeRequest { key: self.key(key), serializable: true, ..Default::default() };
        self.call(methods::RANGE, &request).await.map(drop)
    }

    /// As the cache of Kubernetes' API server does.
    async fn learn_revisions(&self) -> Result<(), String> {
        let KeyRange { start: key, end: range_end } = KeyRange::prefix(format!("{KEY_FOLDER}/").into());
        let request = pb::RangeRequest { key, range_end, keys_only: true, ..Default::default() };
        for (known, found) in self.names.revisions.iter().zip(self.call(methods::RANGE, &request).await?.kvs)
        {
            known.store(found.mod_revision, Relaxed);
        }
        Ok(())
    }

    /// Tries again if another caller was first. Only the success is counted.
    async fn update(&self, key: usize, value: Bytes) -> Result<(), String> {
        let known = &self.names.revisions[key];
        let key = self.key(key);
        let mut revision = known.load(Relaxed);
        loop {
            match self.swap(&key, revision, value.clone()).await? {
                Ok(written) => {
                    known.fetch_max(written, Relaxed);
                    return Ok(());
                }
                Err(current) => revision = current.mod_revision,
            }
        }
    }

    /// A compare-and-swap loop, because etcd has no counters. Only the success is counted.
    async fn increment(&self, counter: usize) -> Result<(), String> {
        let key = Bytes::copy_from_slice(self.names.counters[counter].as_bytes());
        let mut current = self.get(key.clone()).await?.unwrap_or_default();
        loop {
            let text =
                if current.value.is_empty() { "0".into() } else { String::from_utf8_lossy(&current.value) };
            let value: i64 = text.parse().map_err(|_| format!("{text:?} is not a counter"))?;
            match self.swap(&key, current.mod_revision, (value + 1).to_string().into()).await? {
                Ok(_) => return Ok(()),
                Err(newer) => current = newer,
            }
        }
    }

    async fn exists(&self, key: usize) -> Result<bool, String> {
        Ok(self.get(self.key(key)).await?.is_some())
    }

    async fn close(self) {}
}
