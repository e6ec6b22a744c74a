//! Caches of real clients at real replicas. The storm checks what depends on time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_client::{AclNames, Cache, Client, ClientBuilder, Error, Guard, LockMode, Route, TxnOp};
use bramah_server::TestCell;
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::future::join_all;

use crate::cell_proxy::Proxy;
use crate::discovery::cuttable::Cuttable;
use crate::http::get;
use crate::principals::{guarded, token};
use crate::raw::{Alone, LIMIT, LONG_LIMIT, alone, alone_with, status_of};

fn builder(addresses: &[String]) -> ClientBuilder {
    Client::builder().addresses(addresses).deadline(LIMIT)
}

fn builder_at(replica: &Alone) -> ClientBuilder {
    builder(&[replica.server.client_address().to_string()])
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LONG_LIMIT, waiting).await.expect("it holds in the end");
}

/// If a member answers the first leader too late, the cell cannot cache until the next attempt to raise its version.
async fn three_that_cache() -> TestCell {
    let cell = TestCell::start(3).await.unwrap();
    let address = cell.addresses().remove(0);
    until(async || {
        let status = status_of(&address).await;
        status.cell_version == status.newest_version
    })
    .await;
    cell
}

/// Reads until the cache answers all of it, and returns that.
async fn cached<T>(cache: &Cache, read: impl AsyncFn() -> T) -> T {
    let mut answer = None;
    until(async || {
        let misses = cache.usage().misses;
        answer = Some(read().await);
        cache.usage().misses == misses
    })
    .await;
    answer.unwrap()
}

/// Everything that can be read of `/a`, in a form that is easy to compare.
async fn everything(cache: &Cache) -> (Option<Vec<u8>>, bool, Option<i64>, Vec<(String, u64)>) {
    let listing = cache.list("/a").await.unwrap();
    (
        cache.get("/a/file").await.ok().map(|file| file.contents.to_vec()),
        cache.exists("/ls/local/a/file").await.unwrap(),
        cache.value("/a/counter").await.ok(),
        listing.iter().map(|entry| (entry.name.clone(), entry.stat.content_generation)).collect(),
    )
}

/// Guarantees C-1, C-2.
#[tokio::test]
async fn every_kind_of_cached_read_shows_the_last_write_at_every_replica() {
    let cell = three_that_cache().await;
    let writer = builder(&cell.addresses()).connect().await.unwrap();
    writer.mkdir("/a").await.unwrap();
    let mut caches = Vec::new();
    for replica in 0..3 {
        let client = builder(&cell.addresses()).route(Route::Fixed(replica)).connect().await.unwrap();
        caches.push(client.cache("/a").await.unwrap());
    }
    let all_show = async |expected| {
        for cache in &caches {
            assert_eq!(everything(cache).await, expected);
            assert_eq!(cached(cache, async || everything(cache).await).await, expected);
        }
    };
    let entry = |name: &str, generation| (name.to_owned(), generation);
    all_show((None, false, None, vec![])).await;
    writer.set("/a/file", "one").await.unwrap();
    all_show((Some(b"one".into()), true, None, vec![entry("file", 1)])).await;
    writer.open("/a/file").write().await.unwrap().set_contents("two").await.unwrap();
    writer.counter("/a/counter").increment(7).await.unwrap();
    all_show((Some(b"two".into()), true, Some(7), vec![entry("counter", 1), entry("file", 2)])).await;
    writer.delete("/a/file").await.unwrap();
    all_show((None, false, Some(7), vec![entry("counter", 1)])).await;

    let outside = caches[0].get("/ab").await.unwrap_err();
    assert!(
        matches!(&outside, Error::InvalidArgument { message } if message.contains("not in /a")),
        "{outside}"
    );
}

/// Guarantee C-3.
#[tokio::test]
async fn caches_outlive_the_loss_of_each_replica() {
    let mut cell = three_that_cache().await;
    let writer = builder(&cell.addresses()).connect().await.unwrap();
    let cache =
        builder(&cell.addresses()).route(Route::Any).connect().await.unwrap().cache("/file").await.unwrap();
    for replica in 1..=3 {
        cached(&cache, async || cache.get("/file").await).await.ok();
        cell.kill(replica).await;
        writer.set("/file", replica.to_string()).await.unwrap();
        assert_eq!(cache.get("/file").await.unwrap().contents, replica.to_string());
        cell.restart(replica).await.unwrap();
    }
}

/// Guarantee C-2. The clock of the cache stands still until the test moves it, as if the machine had been suspended.
#[tokio::test]
async fn a_hit_needs_no_cell_but_a_lease() {
    let (mut cell, seconds) = (TestCell::start(1).await.unwrap(), Arc::new(AtomicU64::new(0)));
    let clock = Arc::clone(&seconds);
    let settings = builder(&cell.addresses()).lease(Duration::from_secs(60));
    let settings = settings.cache_clock(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
    let client = settings.connect().await.unwrap();
    client.set("/file", "kept").await.unwrap();
    let cache = client.cache("/").await.unwrap();
    // A busy machine may cost the client its cache before the replica is gone.
    until(async || {
        cell.restart(1).await.unwrap();
        cached(&cache, async || cache.get("/file").await).await.unwrap();
        cell.kill(1).await;
        until(async || client.session().is_some_and(|session| !session.connected)).await;
        cache.usage().paths > 0
    })
    .await;
    let at_once = || futures_util::FutureExt::now_or_never(cache.get("/file"));
    assert_eq!(at_once().unwrap().unwrap().contents, "kept");
    seconds.store(5, Ordering::Relaxed);
    assert!(at_once().is_none());
}

/// Guarantee S-4.
#[tokio::test]
async fn jeopardy_empties_the_cache_and_the_next_session_fills_it_again() {
    let mut cell = TestCell::start(1).await.unwrap();
    let settings = builder(&cell.addresses()).lease(Duration::from_secs(5)).cache_clock(|| Duration::ZERO);
    let patient = settings.clone().grace(Duration::from_secs(600)).connect().await.unwrap();
    let impatient = settings.grace(Duration::from_millis(300)).connect().await.unwrap();
    let caches = [patient.cache("/").await.unwrap(), impatient.cache("/").await.unwrap()];
    let fill = async || {
        for cache in &caches {
            cached(cache, async || cache.exists("/file").await).await.unwrap();
        }
    };
    fill().await;
    cell.kill(1).await;
    until(async || caches.iter().all(|cache| cache.usage().paths == 0) && impatient.session().is_none())
        .await;
    cell.restart(1).await.unwrap();
    fill().await;
}

/// Guarantee C-1.
#[tokio::test]
async fn locks_ended_sessions_and_acls_invalidate() {
    let replica = alone().await;
    let (reader, other) =
        (builder_at(&replica).connect().await.unwrap(), builder_at(&replica).connect().await.unwrap());
    let cache = reader.cache("/a").await.unwrap();
    let handle = other.open("/a/here").write().create().ephemeral().parents().await.unwrap();
    let lock_generation = async || cache.stat("/a/here").await.map(|stat| stat.lock_generation).ok();
    assert_eq!(cached(&cache, lock_generation).await, Some(0));
    handle.acquire(LockMode::Exclusive).await.unwrap();
    assert_eq!(cached(&cache, lock_generation).await, Some(1));
    other.close().await;
    until(async || reader.stat("/a/here").await.is_err()).await;
    assert_eq!(lock_generation().await, None);

    // The opening of a directory creates nothing, but may acquire its lock.
    let of_directory = async || cache.stat("/a").await.unwrap().lock_generation;
    let mode = Some(v1::Mode { write: true, ..Default::default() });
    let open = v1::OpenNode { path: "/a".into(), mode, try_acquire: true, ..Default::default() };
    let ((mut stream, _), before) = (replica.new_session().await, cached(&cache, of_directory).await);
    stream.done(1, Operation::OpenNode(open)).await;
    assert_eq!(of_directory().await, before + 1);

    reader.set("/acl/readers", "*").parents().await.unwrap();
    reader.set_acl_names("/a", AclNames { read: "readers".into(), ..AclNames::default() }).await.unwrap();
    cached(&cache, async || cache.list("/a").await).await.unwrap();
    reader.set("/acl/readers", "somebody else").await.unwrap();
    assert!(matches!(cache.list("/a").await, Err(Error::PermissionDenied { .. })));
    assert!(matches!(reader.cache("/a").await, Err(Error::PermissionDenied { .. })));
}

/// Guarantee C-4.
#[tokio::test]
async fn handles_are_shared_unless_their_node_is_ephemeral() {
    let replica = alone().await;
    let client = builder_at(&replica).connect().await.unwrap();
    let cache = client.cache("/").await.unwrap();
    client.set("/file", "old").await.unwrap();
    let both = async || (cache.open("/file").await.unwrap(), cache.open("/file").await.unwrap());
    let (first, second) = cached(&cache, both).await;
    assert_eq!(first.number(), second.number());
    assert_eq!(cached(&cache, async || first.contents().await).await.unwrap().contents, "old");
    client.delete("/file").await.unwrap();
    client.set("/file", "new").await.unwrap();
    assert!(matches!(first.contents().await, Err(Error::NodeDeleted { .. })));
    assert!(matches!(first.stat().await, Err(Error::NodeDeleted { .. })));
    assert_eq!(cache.open("/file").await.unwrap().contents().await.unwrap().contents, "new");

    let owner = client.open("/here").create().ephemeral().await.unwrap();
    cached(&cache, async || cache.exists("/here").await).await.unwrap();
    let (one, another) = (cache.open("/here").await.unwrap(), cache.open("/here").await.unwrap());
    assert_ne!(one.number(), another.number());
    drop((owner, one, another));
    until(async || !cache.exists("/here").await.unwrap()).await;
}

/// Guarantee C-5.
#[tokio::test]
async fn the_leader_forgets_what_is_evicted_and_what_nobody_reads_any_more() {
    const LIMIT_BYTES: usize = 20_000;
    let replica = alone().await;
    let client = builder_at(&replica).cache_bytes(LIMIT_BYTES).connect().await.unwrap();
    let cache = client.cache("/").await.unwrap();
    for number in 0..40 {
        let path = format!("/{number}");
        client.set(path.as_str(), vec![0; 2_000]).await.unwrap();
        cached(&cache, async || cache.get(&path).await).await.unwrap();
        assert!(cache.usage().bytes <= LIMIT_BYTES);
    }
    let shows = async |metric: &str, value: usize| {
        let metrics = get(replica.server.client_address(), "/metrics").await.body;
        metrics.contains(&format!("\nbramah_cache_{metric} {value}\n"))
    };
    until(async || shows("paths", cache.usage().paths).await && shows("sessions", 1).await).await;
    assert!(cache.usage().paths < 10);
    drop(cache);
    until(async || shows("paths", 0).await).await;
    client.close().await;
    until(async || shows("sessions", 0).await).await;
}

/// Guarantee G-10: a replica with the previous program could not read the command.
#[tokio::test]
async fn an_older_cell_says_that_it_cannot_cache_and_logs_nothing() {
    let replica = alone_with(|config| config.tuning.newest_version = 3).await;
    let client = builder_at(&replica).connect().await.unwrap();
    // The leader may write an entry of its own meanwhile, but not every time.
    until(async || {
        let before = replica.server.status().applied_index;
        let error = client.cache("/a").await.unwrap_err().to_string();
        assert!(error.contains("caching needs version 4 of the cell, which works at version 3"), "{error}");
        let single =
            replica.single("", Operation::DeclareCache(v1::DeclareCache { path: "/a".into() })).await;
        assert!(matches!(single, Outcome::Failure(failure) if failure.message.contains("needs version 4")));
        replica.server.status().applied_index == before
    })
    .await;

    let sessionless = builder_at(&replica).without_session().await.unwrap();
    assert!(
        sessionless.cache("/a").await.unwrap_err().to_string().contains("without a session cannot cache")
    );
}

#[tokio::test]
async fn a_message_with_too_many_paths_ends_its_stream() {
    let replica = alone().await;
    let (mut stream, _) = replica.new_session().await;
    let cache = Some(v1::CacheRequest { register: vec!["/a".to_owned(); 1_025], ..Default::default() });
    stream.requests.send(v1::SessionRequest { cache, ..Default::default() }).unwrap();
    until(async || stream.reply().await.ended.is_some_and(|why| why.message.contains("1,024 paths"))).await;
}

/// Guarantee C-1.
#[tokio::test]
async fn a_client_sees_its_own_transactions_and_deleted_trees_in_its_cache() {
    let replica = alone().await;
    let client = builder_at(&replica).connect().await.unwrap();
    client.set("/a/deep/file", "old").parents().await.unwrap();
    // The second cache begins below the directory that is deleted.
    let (all, deep) = (client.cache("/").await.unwrap(), client.cache("/a/deep").await.unwrap());
    let read = async || {
        let children = all.stat("/a/deep").await.ok().map(|stat| stat.children);
        let listed = deep.list("/a/deep").await.ok().map(|entries| entries.len());
        let file = deep.get("/a/deep/file").await.ok().map(|file| file.contents.to_vec());
        (children, listed, file)
    };
    let shows = async |expected| {
        assert_eq!(read().await, expected);
        assert_eq!(cached(&all, async || cached(&deep, &read).await).await, expected);
    };
    let toggle = client
        .txn()
        .when([Guard::exists("/a/deep/file")])
        .then([TxnOp::delete("/a/deep/file")])
        .otherwise([TxnOp::set_with_parents("/a/deep/file", "new")]);
    shows((Some(1), Some(1), Some(b"old".to_vec()))).await;
    assert!(toggle.clone().commit().await.unwrap().held);
    shows((Some(0), Some(0), None)).await;
    assert!(!toggle.clone().commit().await.unwrap().held);
    shows((Some(1), Some(1), Some(b"new".to_vec()))).await;
    client.delete_tree("/a").await.unwrap();
    shows((None, None, None)).await;
    assert!(!toggle.commit().await.unwrap().held);
    shows((Some(1), Some(1), Some(b"new".to_vec()))).await;
}

/// Guarantee C-2. Each task fills the cache while the writes of the others are under way.
#[tokio::test]
async fn overlapping_writes_of_one_client_leave_no_old_value_in_its_cache() {
    let replica = alone().await;
    let client = builder_at(&replica).connect().await.unwrap();
    let cache = client.cache("/counter").await.unwrap();
    let count = async || {
        for _ in 0..10 {
            let written = client.counter("/counter").increment(1).await.unwrap();
            let read = cache.value("/counter").await.unwrap();
            assert!(read >= written, "{read} was read after {written} was written");
        }
    };
    join_all((0..4).map(|_| count())).await;
    assert_eq!(cached(&cache, async || cache.value("/counter").await).await.unwrap(), 40);
}

/// Guarantees C-1, C-2. The write waits for the lease of the cache, by real clocks.
#[tokio::test]
async fn a_cache_that_is_cut_off_does_not_show_a_file_that_was_replaced() {
    let (replica, network) = (alone().await, Cuttable::new());
    let writer = builder_at(&replica).connect().await.unwrap();
    writer.set("/file", "old").await.unwrap();
    let reader = builder_at(&replica).transport(Arc::new(network.clone())).lease(Duration::from_secs(60));
    let cache = reader.connect().await.unwrap().cache("/file").await.unwrap();
    let old = cached(&cache, async || cache.get("/file").await).await.unwrap();
    network.cut();
    writer.delete("/file").await.unwrap();
    assert!(!matches!(futures_util::FutureExt::now_or_never(cache.get("/file")), Some(Ok(_))));
    writer.set("/file", "new").await.unwrap();
    network.mend();
    until(async || cache.get("/file").await.inspect(|file| assert_eq!(file.contents, "new")).is_ok()).await;
    let new = cached(&cache, async || cache.get("/file").await).await.unwrap();
    assert_eq!(new.contents, "new");
    assert_ne!(new.stat.instance, old.stat.instance);
}

/// Guarantees C-1, S-7.
#[tokio::test]
async fn a_cache_behind_a_proxy_shows_writes_that_took_another_way_and_only_to_its_owner() {
    let replica = guarded().await;
    let addresses = vec![replica.server.client_address().to_string()];
    let (proxy, other_proxy) = (Proxy::of(addresses.clone()).await, Proxy::of(addresses).await);
    let of_ann = proxy.client().token(token("ann")).connect().await.unwrap().cache("/").await.unwrap();
    let of_ben = proxy.client().token(token("ben")).connect().await.unwrap().cache("/").await.unwrap();
    let ways = [proxy.client(), other_proxy.client(), builder_at(&replica)];
    for (number, way) in ways.into_iter().enumerate() {
        let writer = way.token(token("ann")).without_session().await.unwrap();
        cached(&of_ann, async || of_ann.get("/secret/a").await).await.unwrap();
        assert!(matches!(of_ben.get("/secret/a").await, Err(Error::PermissionDenied { .. })));
        writer.set("/secret/a", number.to_string()).await.unwrap();
        assert_eq!(of_ann.get("/secret/a").await.unwrap().contents, number.to_string());
    }
}
