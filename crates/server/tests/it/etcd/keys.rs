//! Reads, writes, transactions, and the limits of requests and of the history.

use bramah_etcd::Code;
use bramah_etcd::pb::request_op::Request;
use bramah_server::{AuditOptions, Server};
use futures_util::future::join_all;

use super::*;
use crate::raw::{config_in, member};

fn txn(success: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = success.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

/// Guarantee V-1.
#[tokio::test]
async fn a_write_shows_at_once_where_it_was_made_and_linearizably_everywhere() {
    let (_cell, replicas, _) = three().await;
    for round in 0..30 {
        let revision = replicas[round % 3].put("a", "value").await;
        assert_eq!(revision, round as i64 + 2);
        for (replica, serializable) in [(round % 3, true), ((round + 1) % 3, false)] {
            let read = replicas[replica]
                .must(methods::RANGE, pb::RangeRequest { serializable, ..prefix("a") })
                .await;
            assert_eq!(read.kvs[0].mod_revision, revision);
        }
    }
}

/// Guarantee V-1: the log of a replica that has crashed does not say which of its last entries are committed.
#[tokio::test]
async fn a_restarted_replica_answers_serializable_reads_once_it_has_caught_up() {
    let (mut cell, replicas, _) = three().await;
    let revision = replicas[0].put("a", "value").await;
    for replica in 1..=3 {
        cell.kill(replica).await;
    }
    cell.restart(1).await.expect("its folder is whole");
    let etcd = Etcd::at(&cell.addresses()[0]).await;
    let read = || etcd.call(methods::RANGE, pb::RangeRequest { serializable: true, ..prefix("a") });
    let alone = tokio::time::timeout(Duration::from_millis(300), read()).await;
    assert!(!matches!(alone, Ok(Ok(_))), "{alone:?}");

    cell.restart(2).await.expect("its folder is whole");
    until(async || read().await.is_ok()).await;
    cell.kill(2).await;
    assert_eq!(read().await.expect("it needs no leader").kvs[0].mod_revision, revision);
}

/// Guarantee V-2: with etcd, the writes under way fail.
#[tokio::test]
async fn writes_outlive_the_leader_and_each_is_done_once() {
    let (mut cell, replicas, leader) = three().await;
    let follower = &replicas[(leader + 1) % 3];
    let writer = async |_| {
        let mut done = 0;
        for _ in 0..30 {
            // A busy machine may take longer for an election than a call may.
            done += i64::from(follower.call(methods::PUT, put("a", "")).await.is_ok());
        }
        done
    };
    let killer = async {
        follower.watch(watch_of("a", 50)).await.next().await;
        cell.kill(leader as u64 + 1).await;
    };
    let began = tokio::time::Instant::now();
    let done: i64 = tokio::join!(join_all((0..16).map(writer)), killer).0.into_iter().sum();
    let puts = follower.must(methods::RANGE, prefix("a")).await.kvs[0].version;
    assert!(
        (done..=480).contains(&puts) && (done == 480 || began.elapsed().as_secs() >= 6),
        "{done} of {puts}"
    );
}

#[tokio::test]
async fn bad_requests_get_the_errors_of_etcd() {
    let (_replica, etcd) = alone().await;
    let put_a = || Request::RequestPut(put("a", ""));
    let large = |kib: usize| put("a", &"x".repeat(kib << 10));
    let nested =
        txn((0..100).map(|_| Request::RequestTxn(txn((0..29).map(|_| Request::RequestRange(prefix("a")))))));
    let multiplied =
        txn((0..64).map(|_| Request::RequestTxn(txn((0..64).map(|_| Request::RequestRange(prefix("a")))))));
    for (refusal, expected) in [
        (etcd.refusal(methods::TXN, multiplied).await, "too many operations in txn request"),
        (etcd.refusal(methods::PUT, put("", "")).await, "key is not provided"),
        (etcd.refusal(methods::PUT, large(1537)).await, "request is too large"),
        (
            etcd.refusal(methods::PUT, pb::PutRequest { lease: 3, ..put("a", "") }).await,
            "requested lease not found",
        ),
        (
            etcd.refusal(methods::PUT, pb::PutRequest { ignore_value: true, ..put("a", "b") }).await,
            "value is provided",
        ),
        (etcd.refusal(methods::TXN, txn([put_a(), put_a()])).await, "duplicate key given in txn request"),
        (etcd.refusal(methods::TXN, nested).await, "too many operations in txn request"),
        (
            etcd.refusal(methods::RANGE, pb::RangeRequest { sort_order: 9, ..prefix("a") }).await,
            "invalid sort option",
        ),
    ] {
        assert_eq!(refusal, format!("etcdserver: {expected}"));
    }
    assert_eq!(etcd.call(methods::PUT, large(2049)).await.unwrap_err().code, Code::ResourceExhausted);
    assert_eq!(etcd.put("a", "").await, 2);
}

#[tokio::test]
async fn the_largest_values_reach_all_replicas_and_large_ranges_arrive_whole() {
    let (_cell, replicas, leader) = three().await;
    let (follower, large) = (&replicas[(leader + 1) % 3], "x".repeat(1535 << 10));
    join_all(["k/a", "k/b", "k/c"].map(|key| follower.put(key, &large))).await;
    for part in 0..12 {
        follower
            .must(
                methods::TXN,
                txn((0..100).map(|key| Request::RequestPut(put(&format!("k/{part}/{key}"), "v")))),
            )
            .await;
    }
    let reader = &replicas[(leader + 2) % 3];
    let whole = reader.must(methods::RANGE, prefix("k/")).await;
    assert_eq!((whole.kvs.len(), whole.count, whole.kvs[1_202].value.len()), (1_203, 1_203, large.len()));
    let (mut pieces, mut merged) =
        (reader.0.download(methods::RANGE_STREAM, &prefix("k/")).await.unwrap(), Vec::new());
    while let Some(piece) = in_time(pieces.next()).await.unwrap() {
        merged.push(piece.range_response.unwrap());
    }
    assert!(merged.len() > 2 && merged.iter().filter(|piece| piece.header.is_some()).count() == 1);
    assert!(merged.into_iter().flat_map(|piece| piece.kvs).eq(whole.kvs));
    let deleted = follower
        .must(methods::DELETE_RANGE, pb::DeleteRangeRequest { prev_kv: true, ..deletion("k/") })
        .await;
    assert_eq!(deleted.prev_kvs.len(), 1_203);
}

/// The numbers are those of etcd 3.7.4 after the same calls.
#[tokio::test]
async fn the_hash_of_the_history_is_that_of_etcd() {
    let (_replica, etcd) = alone().await;
    for (key, value) in [("a", "1"), ("b", "2"), ("a", "3")] {
        etcd.put(key, value).await;
    }
    etcd.must(methods::DELETE_RANGE, deletion("b")).await;
    let hash = async || etcd.must(methods::HASH_KV, pb::HashKvRequest::default()).await.hash;
    assert_eq!(hash().await, 1125682900);
    etcd.compact(4).await;
    assert_eq!(hash().await, 1468967122);
}

async fn is_compacted(etcd: &Etcd, revision: i64) -> bool {
    etcd.call(methods::RANGE, pb::RangeRequest { revision, count_only: true, ..prefix("a") }).await.is_err()
}

#[tokio::test]
async fn the_history_is_compacted_by_its_age() {
    let (_replica, etcd) = alone_with(|options| options.history_age = Duration::from_secs(1)).await;
    let (old, written) = (etcd.put("a", "old").await, tokio::time::Instant::now());
    etcd.put("a", "new").await;
    until(async || is_compacted(&etcd, old).await).await;
    assert!(written.elapsed() >= Duration::from_secs(1));
    assert_eq!(etcd.count("a").await, 1);
}

#[tokio::test]
async fn the_oldest_history_is_compacted_when_there_is_too_much() {
    let (replica, etcd) = alone_with(|options| options.history_bytes = 1 << 20).await;
    let mut newest = 0;
    for _ in 0..30 {
        newest = etcd.put("a", &"x".repeat(100 << 10)).await;
    }
    until(async || etcd.must(methods::STATUS, pb::Empty {}).await.db_size < 1_200 << 10).await;
    assert!(is_compacted(&etcd, 2).await && !is_compacted(&etcd, newest - 3).await);
    until(async || etcd.put("a", &"x".repeat(10 << 10)).await > 0 && warns(&replica, "history").await).await;
}

async fn warns(replica: &Alone, about: &str) -> bool {
    let status =
        replica.client().await.status(bramah_wire::v1::StatusRequest::default()).await.expect("a status");
    status.into_inner().warnings.iter().any(|warning| warning.about == about)
}

#[tokio::test]
async fn a_replica_that_is_short_of_memory_warns_and_refuses_puts() {
    let mut options = with_threads();
    options.memory_limit = Some(1 << 20);
    let replica = alone_with_options(options).await;
    let etcd = Etcd::at(&replica.server.client_address().to_string()).await;
    let no_space = Status::from(bramah_machine::keyspace::Error::NoSpace);
    until(async || {
        let key = format!("a{}", etcd.count("a").await);
        etcd.call(methods::PUT, put(&key, &"x".repeat(100 << 10))).await == Err(no_space.clone())
    })
    .await;
    assert!(warns(&replica, "memory").await && !warns(&replica, "quota").await);
}

#[tokio::test]
async fn a_replica_warns_before_the_quota_is_reached_and_one_deletion_makes_room() {
    let (replica, etcd) = alone_with(|_| {}).await;
    let quota =
        bramah_wire::v1::SetQuota { path: "/".to_owned(), bytes: Some(100_000), ..Default::default() };
    replica.single("", bramah_wire::v1::operation::Operation::SetQuota(quota)).await;
    etcd.put("a", &"x".repeat(75_000)).await;
    until(async || warns(&replica, "quota").await).await;

    let fits = async || etcd.call(methods::PUT, put("b", &"x".repeat(50_000))).await.is_ok();
    assert!(!fits().await);
    etcd.must(methods::DELETE_RANGE, pb::DeleteRangeRequest { key: "a".into(), ..Default::default() }).await;
    until(fits).await;
    until(async || !warns(&replica, "quota").await).await;
}

#[tokio::test]
async fn a_burst_of_overwrites_waits_for_compactions_and_each_counts_once() {
    let (replica, etcd) = alone_with(|_| {}).await;
    let quota =
        bramah_wire::v1::SetQuota { path: "/".to_owned(), bytes: Some(100_000), ..Default::default() };
    replica.single("", bramah_wire::v1::operation::Operation::SetQuota(quota)).await;
    let mut accepted = 0;
    while accepted < 30 {
        match etcd.call(methods::PUT, put("a", &"x".repeat(10_000))).await {
            Ok(_) => accepted += 1,
            // On a stalled machine, the compaction may come too late.
            Err(status) => assert_eq!(status, bramah_machine::keyspace::Error::TooManyRequests.into()),
        }
    }
    let found = etcd.must(methods::RANGE, pb::RangeRequest { key: "a".into(), ..Default::default() }).await;
    assert_eq!(found.kvs[0].version, accepted);
}

#[tokio::test]
async fn keys_are_served_on_a_port_of_their_own_and_audited_without_their_values() {
    let (folder, address, mut options) =
        (tempfile::tempdir().unwrap(), member().client_address, with_threads());
    let path = folder.path().join("audit.log");
    options.etcd.listen = Some(address.clone());
    options.audit = Some(AuditOptions::File { path: path.clone(), max_bytes: 1 << 20, keep: 1 });
    let server = Server::start_with(config_in(folder.path()), options).await.expect("a cell");
    let etcd = Etcd::at(&address).await;
    let put = pb::PutRequest { key: Bytes::from_static(b"a\xff"), ..put("", "the value") };
    // Not `await_keyspace`, because this must be the only write.
    until(async || etcd.call(methods::TXN, txn([Request::RequestPut(put.clone())])).await.is_ok()).await;
    let mut watch = etcd.watch(watch_of("a", 0)).await;
    assert_eq!(tokio::join!(server.stop(), watch.1.next()).1, Err(Status::STOPPED));
    let record: serde_json::Value =
        serde_json::from_slice(&std::fs::read(path).unwrap()).expect("one record");
    assert_eq!(record["operation"], "etcd_txn");
    assert_eq!(
        record["etcd"],
        serde_json::json!({ "revision": 2, "keys": [{ "operation": "put", "key": "a\\xff" }] })
    );
}

#[tokio::test]
async fn a_cell_that_is_held_at_an_older_version_says_why_it_takes_no_keys() {
    let replica = crate::raw::alone_with(|config| config.tuning.newest_version = 2).await;
    let etcd = Etcd::at(&replica.server.client_address().to_string()).await;
    assert!(etcd.refusal(methods::PUT, put("a", "")).await.contains("upgrade all replicas"));
}

#[tokio::test]
async fn puts_below_the_batch_prefix_wait_for_each_other_and_others_do_not() {
    let (_replica, etcd) = alone_with(|options| {
        (options.batch_prefix, options.batch_delay) = (Some("slow/".to_owned()), Duration::from_secs(3_600));
    })
    .await;
    let entries = async || etcd.must(methods::STATUS, pb::Empty {}).await.raft_index;
    let (before, keys) = (entries().await, Vec::from_iter((0..254).map(|number| format!("slow/{number}"))));
    let puts = join_all(keys.iter().map(|key| etcd.put(key, "")));
    let in_txn = etcd.must(methods::TXN, txn([Request::RequestPut(put("slow/txn", ""))]));
    let others = async {
        etcd.put("fast", "").await;
        etcd.must(methods::LOCK, pb::LockRequest { name: bytes("slow/lock"), lease: etcd.grant(600).await })
            .await;
        assert_eq!(etcd.count("slow/").await, 1, "only the key of the lock is there");
        etcd.put("slow/fills the group", "").await;
    };
    tokio::join!(puts, in_txn, others);
    assert_eq!(etcd.count("slow/").await, 257);
    let entries = entries().await - before;
    assert!(entries < 64, "{entries}");
}

#[tokio::test]
async fn the_limits_of_requests_and_transactions_can_be_raised() {
    let (_replica, etcd) =
        alone_with(|options| (options.max_request_bytes, options.max_txn_ops) = (10 << 20, 2_000)).await;
    let mut watches = etcd.watch(pb::WatchCreateRequest { prev_kv: true, ..watch_of("large", 0) }).await;
    let large = "v".repeat(9 << 20);
    // A new cell takes large requests a moment after small ones.
    until(async || etcd.call(methods::PUT, put("large", &large)).await.is_ok()).await;
    assert_eq!(etcd.must(methods::RANGE, prefix("large")).await.kvs[0].value, large);
    assert_eq!(watches.next().await.events[0].kv.as_ref().unwrap().value, large);
    let txn = |count| {
        let put = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(&format!("k{number}"), ""))),
        };
        pb::TxnRequest { success: (0..count).map(put).collect(), ..Default::default() }
    };
    etcd.must(methods::TXN, txn(2_000)).await;
    assert!(etcd.refusal(methods::TXN, txn(2_001)).await.contains("too many operations"));
}
