//! Reads and writes etcd's keys and Consul's in the same way.

use bramah_etcd::keyspace::KeyRange;
use bramah_etcd::methods::{DELETE_RANGE, LEASE_REVOKE, PUT, RANGE, TXN};
use bramah_etcd::pb::compare::{CompareTarget, TargetUnion};
use bramah_etcd::pb::request_op::Request;
use bramah_etcd::{escape, pb};
use bramah_server::internal::stores::Store;
use bytes::Bytes;
use futures_util::future::try_join_all;

use super::api::Api;
use super::consul::Consul;
use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::etcd_connection::Connection;
use crate::output::Failure;

/// How many values are read at once.
const PAGE: usize = 64;

pub(crate) enum Keys {
    Etcd(Connection),
    Consul(Consul),
}

#[derive(Default)]
pub(crate) struct Key {
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
    /// Only Consul's keys have flags.
    pub(crate) flags: u64,
    /// Whether it belongs to a session or a lease.
    pub(crate) is_bound: bool,
}

impl From<pb::KeyValue> for Key {
    fn from(found: pb::KeyValue) -> Key {
        Key { name: found.key, value: found.value, flags: 0, is_bound: found.lease != 0 }
    }
}

impl Keys {
    /// `None` for the tree, which has a client of its own.
    pub(crate) async fn connect(
        shared: &Shared,
        store: Store,
        user: &EtcdUser,
    ) -> Result<Option<Keys>, Failure> {
        Ok(match store {
            Store::Tree => None,
            Store::Etcd => Some(Keys::Etcd(Connection::to_cell(shared).await?.signed_in(user).await?)),
            Store::Consul => Some(Keys::Consul(Consul(Api::connect(shared, user).await?))),
        })
    }

    pub(crate) async fn get(&self, name: Bytes) -> Result<Option<Key>, Failure> {
        match self {
            Keys::Etcd(cell) => {
                let found = cell.call(RANGE, &pb::RangeRequest { key: name, ..Default::default() }).await;
                Ok(found.map_err(|status| cell.failure(&status))?.kvs.pop().map(Key::from))
            }
            Keys::Consul(consul) => {
                let found = consul.get(&name).await?;
                Ok(found.map(|it| Key {
                    name,
                    value: it.value,
                    flags: it.flags,
                    is_bound: it.session.is_some(),
                }))
            }
        }
    }

    /// Passes on the keys with a prefix, a page at a time, together with their total number. Keys that are created meanwhile are
    /// not among them, so a copy into the prefix ends.
    pub(crate) async fn read_all(
        &self,
        prefix: &Bytes,
        mut take: impl AsyncFnMut(Vec<Key>, u64) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let consul = match self {
            Keys::Etcd(cell) => return read_at_one_revision(cell, prefix, take).await,
            Keys::Consul(consul) => consul,
        };
        let listed = consul.list(&escape::key(prefix)).await?;
        for page in listed.chunks(PAGE) {
            let found =
                try_join_all(page.iter().map(|it| self.get(escape::parse(it.key.as_bytes()).into()))).await?;
            take(found.into_iter().flatten().collect(), listed.len() as u64).await?;
        }
        Ok(())
    }

    /// Returns whether it has written the key.
    pub(crate) async fn put(
        &self,
        Key { name, value, flags, .. }: Key,
        only_if_absent: bool,
    ) -> Result<bool, Failure> {
        let cell = match self {
            Keys::Etcd(cell) => cell,
            Keys::Consul(consul) => return consul.put(&name, value, flags, only_if_absent).await,
        };
        let put = pb::PutRequest { key: name.clone(), value, ..Default::default() };
        let written = if only_if_absent {
            let is_absent = pb::Compare {
                target: CompareTarget::Create.into(),
                key: name,
                target_union: Some(TargetUnion::CreateRevision(0)),
                ..Default::default()
            };
            let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
            cell.call(TXN, &pb::TxnRequest { compare: vec![is_absent], success, failure: vec![] })
                .await
                .map(|it| it.succeeded)
        } else {
            cell.call(PUT, &put).await.map(|_| true)
        };
        written.map_err(|status| cell.write_failure(&status))
    }

    /// Returns whether there was anything to delete.
    pub(crate) async fn delete(&self, name: Bytes, recursive: bool) -> Result<bool, Failure> {
        match self {
            Keys::Etcd(cell) => {
                let KeyRange { start, end } =
                    if recursive { KeyRange::prefix(name) } else { KeyRange::key(name) };
                let request = pb::DeleteRangeRequest { key: start, range_end: end, ..Default::default() };
                Ok(cell
                    .call(DELETE_RANGE, &request)
                    .await
                    .map_err(|status| cell.write_failure(&status))?
                    .deleted
                    > 0)
            }
            // Consul's answer does not tell.
            Keys::Consul(consul) => {
                let text = escape::key(&name);
                let first = consul.page(&text, "").await?.keys.into_iter().next();
                let exists = first.is_some_and(|first| recursive || first.key == text);
                let is_missing = !exists && consul.get(&name).await.is_ok_and(|found| found.is_none());
                consul.delete(&name, recursive).await.map(|()| !is_missing)
            }
        }
    }

    /// Revokes a lease, or destroys a session.
    pub(crate) async fn end_session(&self, id: &str) -> Result<(), Failure> {
        match self {
            Keys::Etcd(cell) => {
                let id = u64::from_str_radix(id, 16)
                    .map_err(|error| Failure::usage(error.to_string()))?
                    .cast_signed();
                cell.call(LEASE_REVOKE, &pb::LeaseId { id })
                    .await
                    .map(drop)
                    .map_err(|status| cell.write_failure(&status))
            }
            Keys::Consul(consul) => consul.destroy_session(id).await,
        }
    }
}

async fn read_at_one_revision(
    cell: &Connection,
    prefix: &Bytes,
    mut take: impl AsyncFnMut(Vec<Key>, u64) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let KeyRange { start, end } = KeyRange::prefix(prefix.clone());
    let key = if start.is_empty() { vec![0].into() } else { start };
    let mut request = pb::RangeRequest { key, range_end: end, limit: PAGE as i64, ..Default::default() };
    let mut total = 0;
    loop {
        let page = cell.call(RANGE, &request).await.map_err(|status| cell.failure(&status))?;
        let Some(last) = page.kvs.last() else { return Ok(()) };
        if request.revision == 0 {
            request.revision = page.header.as_ref().map_or(0, |header| header.revision);
            total = page.count.unsigned_abs();
        }
        request.key = [&last.key[..], &[0]].concat().into();
        take(page.kvs.into_iter().map(Key::from).collect(), total).await?;
        if !page.more {
            return Ok(());
        }
    }
}
