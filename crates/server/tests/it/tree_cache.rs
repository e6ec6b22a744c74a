//! Copies of subtrees that stay current.

use std::sync::Arc;
use std::time::Duration;

use bramah_client::{
    AclNames, Change, Client, Error, Kind, Tree, TreeCache, TreeChange, TreeState, WatchEvent,
};
use bramah_server::TokenKey;
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use crate::discovery::cuttable::Cuttable;
use crate::principals::key_file;
use crate::raw::{alone_with, eventually};
use crate::recipes::{cell, in_long_time, in_time};

/// What files and counters have, by path; `-` for what is hidden.
fn said(tree: &Tree) -> Vec<String> {
    let nodes = tree.iter().filter(|node| node.stat.kind != Kind::Directory);
    let said = nodes.map(|node| {
        let contents = String::from_utf8_lossy(&node.contents).into_owned();
        let what = if node.stat.is_hidden() {
            "-".into()
        } else {
            node.value.map_or(contents, |value| value.to_string())
        };
        format!("{} {what}", node.path)
    });
    said.collect()
}

async fn until(cache: &TreeCache, state: impl Fn(&TreeState) -> bool) -> TreeState {
    loop {
        let now = cache.state();
        if state(&now) {
            return now;
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// Waits by events alone until the copy says this.
async fn becomes(cache: &TreeCache, wanted: &[&str]) -> Arc<Tree> {
    let mut changes = cache.changes();
    while said(&cache.tree()) != wanted {
        changes.next().await.expect("it goes on");
    }
    cache.tree()
}

/// Contents, counters and what is known of directories follow the cell, by events; a node that was deleted and made again is
/// another one, and a directory that is removed takes all with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_follows_its_subtree() {
    let cell = cell().await;
    let (client, reader) = (&cell.clients[0], &cell.clients[1]);
    in_time(async {
        let none = reader.tree_cache("/nothing").await.unwrap();
        assert!(none.tree().is_empty());
        client.mkdir_all("/c/d").await.unwrap();
        client.set("/c/a", "one").await.unwrap();
        client.set("/cd", "beside it").await.unwrap();
        let cache = reader.tree_cache("/ls/local/c").await.unwrap();
        assert_eq!(said(&cache.tree()), ["/c/a one"]);
        client.counter("/c/d/n").increment(7).await.unwrap();
        client.set("/c/a", "two").await.unwrap();
        client.set("/c/d/b", "new").await.unwrap();
        let tree = becomes(&cache, &["/c/a two", "/c/d/b new", "/c/d/n 7"]).await;
        let names: Vec<_> = tree.children("/c").map(|node| &*node.path).collect();
        assert_eq!(names, ["/c/a", "/c/d"]);
        let children = |tree: &Tree| tree.get("/c/d").unwrap().stat.children;
        assert_eq!(children(&cache.current().await.unwrap()), 2);

        let mut changes = cache.changes();
        let Some(TreeChange::Anew(first)) = changes.next().await else { panic!("all comes first") };
        let before = first.get("/c/a").unwrap().clone();
        client.delete("/c/a").await.unwrap();
        client.set("/c/a", "three").await.unwrap();
        let mut told = Vec::new();
        while told.last() != Some(&"+three".to_owned()) {
            let of = |sign, node: &bramah_client::CachedNode| {
                (&*node.path == "/c/a").then(|| format!("{sign}{}", String::from_utf8_lossy(&node.contents)))
            };
            told.extend(match changes.next().await.unwrap() {
                TreeChange::Added(node) => of("+", &node),
                TreeChange::Removed(node) => of("-", &node),
                TreeChange::Changed { now, .. } => of("=", &now),
                other => panic!("{other:?}"),
            });
        }
        assert_eq!(told, ["-two", "+three"]);
        assert!(cache.tree().get("/c/a").unwrap().stat.instance > before.stat.instance);
        assert_eq!(said(&first), ["/c/a two", "/c/d/b new", "/c/d/n 7"], "what was given stays as it was");

        client.delete_tree("/c/d").await.unwrap();
        becomes(&cache, &["/c/a three"]).await;
        // The directory may leave the copy after its files.
        while cache.tree().get("/c/d").is_some() {
            changes.next().await.expect("it goes on");
        }
        // By events it is the same as read at once.
        let fresh = reader.tree_cache("/c").await.unwrap();
        assert_eq!(cache.current().await.unwrap(), fresh.tree());
        client.delete_tree("/c").await.unwrap();
        becomes(&cache, &[]).await;
        client.mkdir("/c").await.unwrap();
        client.set("/c/again", "").await.unwrap();
        becomes(&cache, &["/c/again "]).await;
        until(&cache, |state| *state == TreeState::Current).await;
        drop(cache);
        while changes.next().await.is_some() {}
    })
    .await;
}

/// It says how current it is: without a connection, without a session, and again with both. What happened meanwhile is in it
/// then, though the cell has forgotten the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_says_how_old_it_may_be() {
    let alone = alone_with(|config| config.tuning.events_kept = 10).await;
    let address = alone.server.client_address().to_string();
    in_long_time(async {
        let (network, writer) = (Cuttable::new(), Client::connect(&address).await.unwrap());
        let reader = |lease| {
            let reader = Client::builder().addresses(&address).transport(Arc::new(network.clone()));
            reader.lease(Duration::from_secs(lease)).grace(Duration::from_millis(100)).connect()
        };
        let (patient, reader) = (reader(60).await.unwrap(), reader(1).await.unwrap());
        writer.mkdir_all("/c/gone").await.unwrap();
        writer.set("/c/gone/a", "").await.unwrap();
        writer.set("/c/b", "0").await.unwrap();
        let connected = patient.tree_cache("/c").await.unwrap();
        // A stall may end a session with such a short lease.
        let cache = eventually("there is a copy", async || reader.tree_cache("/c").await.ok()).await;
        until(&connected, |state| *state == TreeState::Current).await;
        until(&cache, |state| *state == TreeState::Current).await;
        network.cut();
        until(&connected, |state| *state == TreeState::Disconnected).await;
        until(&cache, |state| *state == TreeState::SessionLost).await;
        assert_eq!(said(&cache.tree()), ["/c/b 0", "/c/gone/a "], "what was known last stays");
        let asked = reader.with_deadline(Duration::from_millis(50)).unwrap().tree_cache("/c").await;
        assert!(asked.is_err(), "there is no first copy without the cell");
        writer.delete_tree("/c/gone").await.unwrap();
        for number in 1..=20 {
            writer.set("/c/b", number.to_string()).await.unwrap();
        }
        network.mend();
        for cache in [&connected, &cache] {
            becomes(cache, &["/c/b 20"]).await;
            until(cache, |state| *state == TreeState::Current).await;
        }
        reader.close().await;
        until(&cache, |state| *state == TreeState::Ended).await;
        assert!(matches!(cache.current().await, Err(Error::Closed { .. })));
        assert_eq!(said(&cache.tree()), ["/c/b 20"]);
    })
    .await;
}

/// While leaders die no reader sees an older generation after a newer one, and at the end all is there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_never_goes_back_while_the_leader_dies() {
    const WRITES: u64 = 200;
    let mut cell = cell().await;
    in_long_time(async {
        let writer = cell.clients[0].clone();
        writer.mkdir("/c").await.unwrap();
        writer.set("/c/a", "").await.unwrap();
        let cache = cell.clients[1].tree_cache("/c").await.unwrap();
        let mut changes = cache.changes();
        let writing = tokio::spawn(async move {
            for _ in 1..WRITES {
                // Each is done once, whatever breaks.
                writer.set("/c/a", "").await.unwrap();
            }
        });
        let (mut seen, mut dead) = (0, false);
        while seen < WRITES {
            let node = match changes.next().await.unwrap() {
                TreeChange::Anew(tree) => tree.get("/c/a").unwrap().clone(),
                TreeChange::Changed { before, now } => {
                    assert!(&*now.path != "/c/a" || before.stat.content_generation == seen);
                    now
                }
                other => panic!("{other:?}"),
            };
            if &*node.path == "/c/a" {
                assert!(
                    node.stat.content_generation >= seen,
                    "{} after {seen}",
                    node.stat.content_generation
                );
                seen = node.stat.content_generation;
            }
            if seen > WRITES / 4 && !dead {
                dead = true;
                let (leader, _) = cell.current_leader().await;
                cell.replicas.remove(leader).server.kill().await;
            }
        }
        writing.await.unwrap();
        assert_eq!(cache.current().await.unwrap().get("/c/a").unwrap().stat.content_generation, WRITES);
    })
    .await;
}

/// What a watch has told is in each copy of that client which says that it is current, also while all is being listed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_current_copy_has_all_that_was_told() {
    const WRITES: u64 = 100;
    let cell = cell().await;
    in_long_time(async {
        let (writer, reader) = (cell.clients[0].clone(), &cell.clients[1]);
        writer.mkdir("/c").await.unwrap();
        writer.set("/c/a", "").await.unwrap();
        let cache = reader.tree_cache("/c").await.unwrap();
        // It began later, so it is told of each event after the copy's own.
        let mut watch = reader.watch("/c").subtree().await.unwrap();
        let mut busy = JoinSet::new();
        for _ in 0..3 {
            let cache = cache.clone();
            busy.spawn(async move { while cache.current().await.is_ok() {} });
        }
        busy.spawn(async move {
            for _ in 1..WRITES {
                writer.set("/c/a", "").await.unwrap();
            }
        });
        let mut told = 1;
        while told < WRITES {
            match watch.next().await.unwrap() {
                WatchEvent::Happened(event) => match event.change {
                    Change::ContentsModified { generation } => told = generation,
                    ref other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            }
            loop {
                let state = cache.state();
                let known = cache.tree().get("/c/a").unwrap().stat.content_generation;
                assert!(state != TreeState::Current || known >= told, "{known}, and {told} was told");
                if known >= told {
                    break;
                }
                yield_now().await;
            }
        }
    })
    .await;
}

/// Of what may not be read there is the kind alone. That a node was hidden is told by no event, and found all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_has_nothing_that_is_hidden() {
    const KEY: [u8; 32] = [42; 32];
    let alone = alone_with(|config| key_file(config, &KEY, 0o600)).await;
    let client = async |name: &str| {
        let token = TokenKey::new(&KEY).and_then(|key| key.create(name, None)).unwrap();
        let address = alone.server.client_address().to_string();
        Client::builder().addresses(address).token(token).connect().await.unwrap()
    };
    in_time(async {
        let (ann, ben) = (client("ann").await, client("ben").await);
        let only_ann = || AclNames { read: "ann".into(), write: "ann".into(), change_acl: "ann".into() };
        let all = || AclNames { read: String::new(), write: String::new(), change_acl: "ann".into() };
        ann.mkdir_all("/acl").await.unwrap();
        ann.set("/acl/ann", "ann").await.unwrap();
        ann.mkdir_all("/c/closed").await.unwrap();
        ann.set("/c/closed/open", "x").await.unwrap();
        ann.set("/c/pin", "4711").await.unwrap();
        let cache = ben.tree_cache("/c").list_every(Duration::from_millis(20)).await.unwrap();
        becomes(&cache, &["/c/closed/open x", "/c/pin 4711"]).await;
        ann.set_acl_names("/c/pin", only_ann()).await.unwrap();
        ann.set_acl_names("/c/closed", only_ann()).await.unwrap();
        becomes(&cache, &["/c/closed/open x", "/c/pin -"]).await;
        let closed = |tree: &Tree| tree.get("/c/closed").is_some_and(|node| node.stat.is_hidden());
        while !closed(&cache.current().await.unwrap()) {}
        assert_eq!(
            said(&cache.tree()),
            ["/c/closed/open x", "/c/pin -"],
            "who may read it needn't read its directory"
        );
        ann.set("/c/pin", "0815").await.unwrap();
        ann.set_acl_names("/c/pin", all()).await.unwrap();
        becomes(&cache, &["/c/closed/open x", "/c/pin 0815"]).await;
        let refused = ben.tree_cache("/c/closed").await;
        assert!(matches!(refused, Err(Error::PermissionDenied { .. })), "{refused:?}");
    })
    .await;
}

/// It takes no more than it may. What is too large shows in its state, and the copy stays as it was until there is less.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_has_a_bound() {
    let cell = cell().await;
    let client = &cell.clients[0];
    in_time(async {
        client.mkdir("/c").await.unwrap();
        client.set("/c/a", "a".repeat(1_000)).await.unwrap();
        let small = client.tree_cache("/c").max_bytes(1_000).await;
        assert!(matches!(small, Err(Error::TooLarge { .. })), "{small:?}");
        let few = client.tree_cache("/c").max_nodes(1).await;
        assert!(matches!(few, Err(Error::TooLarge { .. })), "{few:?}");
        let cache = client.tree_cache("/c").max_bytes(1_500).await.unwrap();
        client.set("/c/b", "b".repeat(1_000)).await.unwrap();
        until(&cache, |state| matches!(state, TreeState::TooLarge { .. })).await;
        assert!(cache.tree().bytes() <= 1_500 && cache.tree().get("/c/b").is_none());
        assert!(matches!(cache.current().await, Err(Error::TooLarge { .. })));
        client.delete("/c/a").await.unwrap();
        let tree = cache.current().await.unwrap();
        assert_eq!(tree.children("/c").map(|node| &*node.path).collect::<Vec<_>>(), ["/c/b"]);
        until(&cache, |state| *state == TreeState::Current).await;
    })
    .await;
}

/// The new file has the contents and the generation of the old one, so only its instance tells them apart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_reports_a_file_that_was_recreated_while_it_had_no_connection() {
    let (replica, network) = (crate::raw::alone().await, Cuttable::new());
    let address = replica.server.client_address().to_string();
    in_time(async {
        let settings = Client::builder().addresses(&address).deadline(crate::raw::LIMIT);
        let writer = settings.clone().connect().await.unwrap();
        let reader = settings.transport(Arc::new(network.clone())).connect().await.unwrap();
        writer.set("/file", "same").await.unwrap();
        let cache = reader.tree_cache("/file").await.unwrap();
        let mut changes = cache.changes();
        let Some(TreeChange::Anew(first)) = changes.next().await else { panic!("all comes first") };
        until(&cache, |state| *state == TreeState::Current).await;
        network.cut();
        until(&cache, |state| *state != TreeState::Current).await;
        writer.delete("/file").await.unwrap();
        writer.set("/file", "same").await.unwrap();
        network.mend();
        let (removed, added) = (changes.next().await, changes.next().await);
        assert!(matches!(removed, Some(TreeChange::Removed(_))), "{removed:?}");
        let Some(TreeChange::Added(now)) = &added else { panic!("{added:?}") };
        let before = first.get("/file").unwrap();
        assert_eq!(now.stat.content_generation, before.stat.content_generation);
        assert!(now.stat.instance > before.stat.instance);
    })
    .await;
}
