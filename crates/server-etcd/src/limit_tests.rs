//! The limits on calls under way. The front in most of these tests takes no replies from its cell.

use std::sync::Arc;
use std::time::Duration;

use bramah_etcd::framing::{Deframer, decode};
use bramah_etcd::{Status, pb};
use bramah_machine::keyspace::{Branches, Delete, Error, KeyRange, Operation, Put, Step, Txn};
use bramah_server_front::admission::Budget;
use bramah_server_front::dialer::Dialer;
use bramah_server_front::reports::overview::Overview;
use bramah_server_front::testing::{alone, connection, front};
use futures_util::{FutureExt, TryStreamExt};
use tempfile::TempDir;
use tokio::time::{Instant, advance, sleep, timeout};

use crate::caller::Caller;
use crate::keep_alives::Turn;
use crate::messages::exchange::Answer;
use crate::messages::pieces::Pieces;
use crate::options::EtcdOptions;
use crate::service::{Etcd, Handler};
use crate::watch::{Content, WatchOptions};

async fn without_replies() -> (TempDir, Arc<Etcd>) {
    let folder = tempfile::tempdir().expect("a folder");
    let front = front(alone(folder.path()).await);
    let etcd = Etcd::new(
        Arc::clone(&front),
        Arc::new(Overview::new(front)),
        EtcdOptions::default(),
        false,
        Dialer::new(None, None, false),
        1,
    );
    let has_keyspace = async { while etcd.await_keyspace().await.is_err() {} };
    timeout(Duration::from_secs(60), has_keyspace).await.expect("the version is raised");
    (folder, Arc::new(etcd))
}

fn caller(port: u16) -> Caller {
    Caller { address: Some(([127, 0, 0, 1], port).into()), ..Caller::internal(connection(port).memory) }
}

fn handler(etcd: &Arc<Etcd>, caller: Caller) -> Handler {
    Handler { etcd: Arc::clone(etcd), caller }
}

/// Polls a call once, so that it gets as far as it can without waiting.
fn begin(call: impl Future) {
    assert!(tokio::task::unconstrained(call).now_or_never().is_none());
}

fn begin_renewals(etcd: &Arc<Etcd>, port: u16, count: usize) {
    begin(handler(etcd, caller(port)).renew_all(Turn { ids: vec![1; count], arrived: Instant::now() }));
}

#[tokio::test]
async fn writes_and_keep_alives_have_separate_limits_and_leases_end_beyond_both() {
    let (_folder, etcd) = without_replies().await;
    let send = |operation| crate::writes::writer::send(&etcd.writer, &caller(1), operation).err();
    for (operation, limit) in [(Operation::Revoke(1), 32_768), (Operation::Renew(1), 16_384)] {
        (0..limit).for_each(|_| assert_eq!(send(operation.clone()), None));
        assert_eq!(send(operation), Some(Status::from(Error::TooManyRequests)));
    }
    assert_eq!(send(Operation::Upkeep { ends_leases: true, compacts_to: None }), None);
    etcd.writer.deliver(vec![(1, Err(Error::LeaseNotFound)), (2, Err(Error::LeaseNotFound))]);
    assert_eq!(send(Operation::Revoke(1)), None);
}

#[tokio::test]
async fn only_some_grants_are_under_way_and_the_others_wait() {
    let (_folder, etcd) = without_replies().await;
    tokio::time::pause();
    let handlers: Vec<_> = (0..200).map(|port| handler(&etcd, caller(port))).collect();
    let mut grants: Vec<_> =
        handlers.iter().map(|handler| Box::pin(handler.grant(Default::default()))).collect();
    grants.iter_mut().for_each(begin);
    assert_eq!(etcd.writer.under_way(), 128);
    drop(grants.remove(0));
    grants.iter_mut().for_each(begin);
    assert_eq!(etcd.writer.under_way(), 129, "the next one takes the place of a cancelled one");
}

#[tokio::test]
async fn a_flood_waits_only_while_there_are_other_clients() {
    let (_folder, etcd) = without_replies().await;
    tokio::time::pause();
    (0..2).for_each(|_| begin_renewals(&etcd, 1, 3_000));
    assert_eq!(etcd.writer.under_way(), 6_000, "it is alone");
    etcd.front.observer.note_grpc_call(None);
    (0..2).for_each(|_| begin_renewals(&etcd, 1, 3_000));
    assert_eq!(etcd.writer.under_way(), 9_000, "only the first ones go on");
    begin_renewals(&etcd, 2, 1);
    assert_eq!(etcd.writer.under_way(), 9_001, "so do those of others");
    (0..1_000).for_each(|_| begin(handler(&etcd, caller(1)).grant(pb::LeaseGrantRequest::default())));
    assert_eq!(etcd.writer.under_way(), 9_001 + 401, "grants have a rate of their own");
    let flooder = handler(&etcd, caller(1));
    let mut delayed = Box::pin(flooder.grant(pb::LeaseGrantRequest::default()));
    begin(&mut delayed);
    advance(Duration::from_secs(1)).await;
    begin(&mut delayed);
    assert_eq!(etcd.writer.under_way(), 9_001 + 402, "a delayed call goes on");
}

#[tokio::test]
async fn the_history_is_compacted_while_clients_occupy_the_pool_of_long_reads() {
    let folder = tempfile::tempdir().expect("a folder");
    let front = front(alone(folder.path()).await);
    let options = EtcdOptions { history_bytes: 1_000, ..EtcdOptions::default() };
    let etcd = Etcd::start(
        Arc::clone(&front),
        Arc::new(Overview::new(Arc::clone(&front))),
        options,
        false,
        Dialer::new(None, None, false),
    );
    tokio::spawn(crate::upkeep::keep_up(Arc::clone(&etcd)));
    // The first of these reads take all threads of the pool, and hold them until the senders are dropped.
    let mut senders = Vec::new();
    for _ in 0..8 {
        let (sender, released) = std::sync::mpsc::channel::<()>();
        begin(etcd.long(move || released.recv()));
        senders.push(sender);
    }
    let compacts = async {
        while etcd.await_keyspace().await.is_err() {}
        while front.cell.read(|state| state.keyspace().store().compacted()) < 0 {
            let put =
                Put { key: "k".into(), value: Some("v".into()), lease: Some(0), returns_previous: false };
            handler(&etcd, caller(1)).write(Operation::Step(Step::Put(put))).await.expect("there is room");
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), compacts).await.expect("the compaction needs no thread of the pool");
}

async fn with_many_keys() -> (TempDir, Arc<Etcd>) {
    let folder = tempfile::tempdir().expect("a folder");
    let front = front(alone(folder.path()).await);
    let overview = Arc::new(Overview::new(Arc::clone(&front)));
    let etcd = Etcd::start(front, overview, EtcdOptions::default(), false, Dialer::new(None, None, false));
    tokio::spawn(crate::upkeep::keep_up(Arc::clone(&etcd)));
    let puts = (0..12_000).map(|number| {
        let put = Put {
            key: format!("k{number}").into(),
            value: Some("v".into()),
            lease: Some(0),
            returns_previous: false,
        };
        Step::Put(put)
    });
    let txn = Txn(vec![Branches { then: puts.collect(), ..Branches::default() }]);
    while etcd.await_keyspace().await.is_err() {}
    handler(&etcd, caller(1)).write(Operation::Txn(txn)).await.expect("there is room");
    etcd.prepare_read(true).await.expect("it leads");
    (folder, etcd)
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), serializable: true, ..Default::default() }
}

#[tokio::test]
async fn a_long_list_is_charged_before_it_leaves_the_pool() {
    let (_folder, etcd) = with_many_keys().await;
    let budget = Budget::new(1 << 20);
    let lister = handler(&etcd, Caller::internal(budget.share()));
    let mut list = Box::pin(lister.range(all()));
    // Unless the pool was faster, the call is not polled again.
    let _answer = tokio::task::unconstrained(&mut list).now_or_never();
    let charged = async {
        while budget.figures().1 == 0 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(30), charged).await.expect("the pool charges the keys");

    let filtered = pb::RangeRequest { min_mod_revision: 1, ..all() };
    let refused = handler(&etcd, Caller::internal(Budget::new(64 << 10).share())).range(filtered).await;
    assert_eq!(refused.err(), Some(Status::from(Error::TooManyRequests)));
}

#[tokio::test]
async fn a_list_without_memory_for_its_keys_reads_them_from_the_history() {
    let (_folder, etcd) = with_many_keys().await;
    let begin_lists = async |budget| {
        let lister = || handler(&etcd, Caller::internal(Budget::new(budget).share()));
        let limited = pb::RangeRequest { limit: 10_500, ..all() };
        let lists =
            [lister().range(all()).await, lister().range(limited).await, lister().range_stream(all()).await];
        lists.map(|list| {
            let Ok(Answer::Pieces(pieces)) = list else { panic!("the list does not begin") };
            pieces.map_ok(Vec::from).try_concat()
        })
    };
    let (held, paged, late) =
        (begin_lists(1 << 20).await, begin_lists(64 << 10).await, begin_lists(64 << 10).await);
    let delete = Delete { range: KeyRange::prefix("k5".into()), returns_previous: false };
    let deleted = handler(&etcd, caller(1)).write(Operation::Step(Step::Delete(delete))).await.unwrap();
    let paged = futures_util::future::try_join_all(paged).await.unwrap();
    handler(&etcd, caller(1)).write(Operation::Compact(deleted.revision)).await.unwrap();
    assert!(futures_util::future::try_join_all(held).await.unwrap() == paged);
    for list in late {
        assert_eq!(list.await.err(), Some(Error::TooManyRequests.into()));
    }
}

#[tokio::test]
async fn a_replica_at_its_memory_limit_frees_what_stalled_readers_keep() {
    let (_folder, etcd) = with_many_keys().await;
    let (cell, reader) = (&etcd.front.cell, handler(&etcd, caller(1)));
    let put = async |bytes| {
        let put = Put {
            key: "kz".into(),
            value: Some(vec![1; bytes].into()),
            lease: Some(0),
            returns_previous: false,
        };
        reader.write(Operation::Step(Step::Put(put))).await.unwrap().revision
    };
    for _ in 0..3 {
        put(1 << 20).await;
    }
    let old = cell.read(|state| Arc::downgrade(state.keyspace().store().versions().last().unwrap()));
    let answers = [reader.range(all()).await, reader.range_stream(all()).await];
    let _snapshot = reader.snapshot().await.unwrap();
    let mut backup = bramah_server_front::backups::Pieces::of(cell.backup(), ());
    let listed = cell.read(|state| (etcd.front.pinned.keep(state, None), state.revision()).1);
    put(1).await;
    reader.write(Operation::Compact(put(1).await)).await.unwrap();
    assert!(old.strong_count() > 0 && etcd.front.pinned.at(listed).is_some());

    cell.report_memory(1 << 30, 1 << 30);
    let freed = async {
        while old.strong_count() > 0 || etcd.front.pinned.at(listed).is_some() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(25), freed).await.expect("nobody has to read for that");
    for answer in answers {
        let Ok(Answer::Pieces(pieces)) = answer else { panic!("the response does not begin") };
        assert!(pieces.try_collect::<Vec<_>>().await.unwrap_err().to_string().contains("memory limit"));
    }
    let error = loop {
        if let Err(error) = backup.next().await.expect("it does not seem complete") {
            break error;
        }
    };
    assert!(error.to_string().contains("memory limit"));
    let Ok(Answer::Pieces(later)) = reader.range(all()).await else { panic!("it does not begin") };
    later.try_collect::<Vec<_>>().await.expect("it keeps nothing that was overwritten");
}

#[tokio::test]
async fn a_watch_gets_a_deletion_that_is_far_larger_than_its_memory() {
    let (_folder, etcd) = with_many_keys().await;
    for round in 0..2 {
        let puts = (0..100).map(|number| {
            let (key, value) = (format!("k{round}-{number}").into(), Some(vec![1; 13_000].into()));
            Step::Put(Put { key, value, lease: Some(0), returns_previous: false })
        });
        let txn = Txn(vec![Branches { then: puts.collect(), ..Branches::default() }]);
        handler(&etcd, caller(1)).write(Operation::Txn(txn)).await.unwrap();
    }
    let range = KeyRange::prefix("k".into());
    let [reading, stalled] = [1, 2].map(|port| etcd.hub.watcher(&caller(port)));
    for watcher in [&reading, &stalled] {
        watcher.create(1, WatchOptions { range: range.clone(), with_previous: true, ..Default::default() });
        watcher.next().await;
    }
    let old =
        etcd.front.cell.read(|state| Arc::downgrade(state.keyspace().store().versions().next().unwrap()));
    let delete = Delete { range, returns_previous: false };
    let revision =
        handler(&etcd, caller(1)).write(Operation::Step(Step::Delete(delete))).await.unwrap().revision;

    let (mut output, mut deframer) = (Pieces::default(), Deframer::new(usize::MAX));
    let mut unsent = reading.next().await.encode(etcd.header(0), &mut output).expect("it is long");
    while unsent.put_next(&mut output) {
        assert!(unsent.bytes() + output.own_bytes() < 1 << 20);
        deframer.push(output.pop().unwrap());
    }
    let response: pb::WatchResponse = decode(deframer.pop().unwrap().unwrap()).unwrap();
    assert_eq!(response.events.iter().filter(|event| event.prev_kv.is_some()).count(), 12_200);

    etcd.front.cell.report_memory(1 << 30, 1 << 30);
    let upkeep = Operation::Upkeep { ends_leases: false, compacts_to: Some(revision + 1) };
    let freed = async {
        while old.strong_count() > 0 {
            handler(&etcd, caller(1)).write(upkeep.clone()).await.unwrap();
        }
    };
    timeout(Duration::from_secs(30), freed).await.expect("the stalled watch keeps no deleted value");
    assert!(matches!(stalled.next().await.content, Content::Compacted(_)));
}
