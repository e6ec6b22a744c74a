//! Several cells: names, mounts, and the client's routing. With two cells, the children `a` and `c` are in the first,
//! and `b` and `d` in the second.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::task::Poll;
use std::time::Duration;

use bramah_client::{AclNames, Client, Code, Error, Guard, MountState, Sequencer, TxnOp, Watch, WatchEvent};
use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;

use crate::api::client::Api;
use crate::raw::{Alone, alone_with, eventually, failure, get, increment, status_of};
use crate::recipes::in_time;

struct Site {
    replica: Alone,
    address: String,
    client: Client,
}

impl Site {
    async fn start(name: &str) -> Site {
        let replica = alone_with(|config| {
            config.cell = name.to_owned();
            config.clients_listen = config.members[0].1.client_address.clone();
        })
        .await;
        let address = replica.server.client_address().to_string();
        eventually("version 5", async || (status_of(&address).await.history != 0).then_some(())).await;
        Site { client: Client::connect(&address).await.unwrap(), replica, address }
    }

    /// A client that has no map yet.
    async fn newcomer(&self) -> Client {
        Client::connect(&self.address).await.unwrap()
    }

    async fn state_of(&self, path: &str) -> Option<MountState> {
        self.client.cell_map().await.unwrap().mounts.iter().find(|it| it.path == path).map(|it| it.state)
    }
}

async fn pair() -> (Site, Site) {
    let (east, west) = tokio::join!(Site::start("east"), Site::start("west"));
    east.client.add_cell("west", &west.address).await.unwrap();
    (east, west)
}

async fn spread() -> (Site, Site) {
    let (east, west) = pair().await;
    east.client.mount("/d", ["east", "west"]).await.unwrap();
    (east, west)
}

#[track_caller]
fn assert_refused<T: Debug>(result: Result<T, Error>, why: &str) {
    let error = result.unwrap_err();
    assert!(error.to_string().contains(why) && !error.may_have_been_done(), "{error:?}");
}

async fn names(client: &Client, path: &str) -> Vec<String> {
    client.list(path).await.unwrap().into_iter().map(|entry| entry.name).collect()
}

async fn next_path(watch: &mut Watch) -> String {
    match in_time(watch.next()).await.unwrap() {
        WatchEvent::Happened(event) => event.path.clone(),
        _ => "gap".into(),
    }
}

#[tokio::test]
async fn a_name_reaches_another_cell() {
    let (east, west) = pair().await;
    let client = east.newcomer().await;
    let mut watch = client.watch("/ls/west").subtree().await.unwrap();
    client.set("/ls/west/f", "1").await.unwrap();
    assert_eq!(next_path(&mut watch).await, "/ls/west/f");
    assert_eq!(west.client.get("/f").await.unwrap().contents, "1");
    assert_refused(client.get("/ls/east/f").await, "does not exist");
    assert_refused(client.get("/ls/south/f").await, "not in the list of cells");
    assert_refused(client.add_cell("south", &west.address).await, "is named west");

    let _leadership = client.election("/ls/west/e").campaign("me").await.unwrap();
    assert_eq!(client.election("/ls/west/e").leader().await.unwrap().unwrap().value, "me");
    let cache = client.cache("/ls/west/f").await.unwrap();
    eventually("a hit", async || {
        let misses = cache.usage().misses;
        cache.get("/ls/west/f").await.unwrap();
        (cache.usage().misses == misses).then_some(())
    })
    .await;
    west.client.set("/f", "2").await.unwrap();
    assert_eq!(cache.get("/ls/west/f").await.unwrap().contents, "2");
    let sessionless = Client::builder().addresses(&east.address).without_session().await.unwrap();
    assert_eq!(sessionless.get("/ls/west/f").await.unwrap().contents, "2");

    client.close().await;
    drop(
        west.client.lock("/e").within(Duration::from_secs(5)).await.expect("its session has ended here, too"),
    );
}

#[tokio::test]
async fn a_sequencer_is_not_taken_for_that_of_another_cell() {
    let (east, west) = pair().await;
    let client = east.newcomer().await;
    let (here, there) = (client.lock("/l").await.unwrap(), client.lock("/ls/west/l").await.unwrap());
    assert_eq!(
        [&here, &there].map(|lock| lock.sequencer().to_string()),
        ["/ls/east/l#x2.1", "/ls/west/l#x2.1"]
    );
    assert_refused(west.client.check_sequencer(here.sequencer()).await, "not in the list of cells");
    let (short, released): (Sequencer, _) = ("/l#x2.1".parse().unwrap(), there.sequencer().clone());
    assert_refused(there.handle().set_sequencer(Some(&short)).await, "wrong cell");
    client.check_sequencer(&released).await.unwrap();
    there.release().await.unwrap();
    assert_refused(client.check_sequencer(&released).await, "no longer valid");
    client.check_sequencer(&short).await.unwrap();
}

#[tokio::test]
async fn listings_and_watches_are_merged() {
    let (east, west) = spread().await;
    let client = east.newcomer().await;
    let (mut watch, copy) =
        (client.watch("/").subtree().await.unwrap(), client.tree_cache("/d").await.unwrap());
    let cache = client.cache("/").await.unwrap();
    for (index, path) in ["/d/a", "/d/b", "/d/c", "/d/d"].into_iter().enumerate() {
        assert!(!cache.exists(path).await.unwrap());
        west.client.set(path, "").await.unwrap();
        assert_eq!(next_path(&mut watch).await, path);
        assert!(cache.exists(path).await.unwrap());
        assert_eq!(cache.list("/d").await.unwrap().len(), index + 1);
    }
    assert_eq!(names(&west.client, "/ls/_part/d").await, ["b", "d"]);
    assert_eq!(names(&west.newcomer().await, "/d").await, ["a", "b", "c", "d"]);
    let page = client.directory_page("/d").after("a").limit(2).await.unwrap();
    assert!(page.more && page.entries.iter().map(|it| &it.name).eq(["b", "c"]));
    eventually("the copy is complete", async || (copy.tree().len() == 5).then_some(())).await;

    let directory = east.newcomer().await.open("/d").await.unwrap();
    assert_eq!(directory.open("b").await.unwrap().client().session().unwrap().cell, "west");
    assert_eq!((directory.read_dir().await.unwrap().len(), directory.stat().await.unwrap().children), (4, 4));
    let _locks = (client.lock("/d/c").await.unwrap(), client.lock("/d/b").await.unwrap());
    assert!(
        client.lock_page().below("/d").await.unwrap().locks.iter().map(|it| &it.path).eq(["/d/b", "/d/c"])
    );
    assert_eq!(next_path(&mut client.watch("/d").subtree().after_revision(1).await.unwrap()).await, "gap");
}

#[tokio::test]
async fn a_transaction_stays_within_one_cell() {
    let (east, _west) = spread().await;
    let client = east.newcomer().await;
    let across = client.txn().then([TxnOp::set("/d/a", ""), TxnOp::set("/d/b", "")]).commit().await;
    assert_eq!(across.as_ref().unwrap_err().code(), Code::InvalidArgument);
    assert_refused(across, "/d/a is in east and /d/b is in west");
    let lock = client.lock("/d/b").await.unwrap();
    let fenced =
        east.newcomer().await.txn().when([Guard::held(lock.sequencer())]).then([TxnOp::set("/d/d", "")]);
    assert!(fenced.commit().await.unwrap().held);
    assert_eq!(names(&client, "/d").await, ["b", "d"]);
}

#[tokio::test]
async fn an_old_map_creates_no_second_holder() {
    let (east, _west) = pair().await;
    east.client.mount("/d", ["west"]).await.unwrap();
    let stale = [east.newcomer().await, east.newcomer().await];
    for client in &stale {
        assert!(names(client, "/d").await.is_empty());
    }
    east.client.unmount("/d").await.unwrap();
    let lock = east.newcomer().await.lock("/d/b").await.unwrap();
    assert_eq!(stale[0].lock("/d/b").at_once().await.unwrap_err().code(), Code::LockHeld);
    lock.handle().delete().await.unwrap();

    east.client.mount("/d", ["west", "east"]).await.unwrap();
    let _locks = (east.client.lock("/d/a").await.unwrap(), east.client.lock("/d/b").await.unwrap());
    assert_eq!(stale[0].lock("/d/a").at_once().await.unwrap_err().code(), Code::LockHeld);
    assert_eq!(names(&stale[1], "/d").await, ["a", "b"]);
}

#[tokio::test]
async fn a_watch_and_a_cache_follow_a_new_mount() {
    let (east, west) = pair().await;
    let client = east.newcomer().await;
    let mut watches = [client.watch("/").subtree().await.unwrap(), client.watch("/d/b").await.unwrap()];
    let cache = client.cache("/d").await.unwrap();
    eventually("it is cached", async || {
        (!cache.exists("/d/b").await.unwrap() && cache.usage().paths > 0).then_some(())
    })
    .await;
    east.client.mount("/d", ["west"]).await.unwrap();
    for watch in &mut watches {
        while next_path(watch).await != "gap" {}
    }
    west.client.set("/d/b", "").await.unwrap();
    for watch in &mut watches {
        assert_eq!(next_path(watch).await, "/d/b");
    }
    assert!(cache.exists("/d/b").await.unwrap());
}

/// Drops the command once it has waited so many times. Returns whether it has finished before.
async fn interrupt(command: impl Future<Output = Result<(), Error>>, mut waits: usize) -> bool {
    let mut command = Box::pin(command);
    std::future::poll_fn(|context| match command.as_mut().poll(context) {
        Poll::Pending if waits > 0 => {
            waits -= 1;
            Poll::Pending
        }
        polled => Poll::Ready(polled.map(Result::unwrap).is_ready()),
    })
    .await
}

#[tokio::test]
async fn an_interrupted_change_leaves_one_owner_and_can_be_finished() {
    let (east, west) = pair().await;
    let (client, mut seen) = (&east.client, BTreeSet::new());
    let mut look = async || {
        let states = (east.state_of("/d").await, west.state_of("/d").await);
        assert_ne!(states, (None, Some(MountState::Active)), "both cells serve the directory");
        seen.insert(format!("{states:?}"));
        states
    };
    for waits in 0.. {
        let is_done = interrupt(client.mount("/d", ["west"]), waits).await;
        look().await;
        // The last write of the interrupted command may still get in between.
        eventually("mounted", async || client.mount("/d", ["west"]).await.ok()).await;
        assert_eq!(look().await, (Some(MountState::Active), Some(MountState::Active)));
        interrupt(client.unmount("/d"), waits).await;
        look().await;
        eventually("unmounted", async || client.unmount("/d").await.ok()).await;
        assert_eq!(look().await, (None, Some(MountState::Removed)));
        if is_done {
            break;
        }
    }
    assert!(seen.contains("(Some(Closed), Some(Closed))"), "{seen:?}");
}

#[tokio::test]
async fn a_refused_repetition_says_how_to_open_the_directory_again() {
    let (east, west) = pair().await;
    let client = &east.client;
    client.mount("/d", ["west"]).await.unwrap();
    // The first write of `unmount`.
    let map = client.get("/ls/_map").await.unwrap();
    let closed = String::from_utf8_lossy(&map.contents).replace("active", "closed");
    client.set("/ls/_map", closed).if_generation(map.stat.content_generation).await.unwrap();
    west.client.set("/d/b", "").await.unwrap();
    assert_refused(
        client.unmount("/d").await,
        "closed in east: cancel an interrupted command with `bramah mount add`",
    );
    client.mount("/d", ["west"]).await.unwrap();
    assert_eq!(names(client, "/d").await, ["b"]);

    // The first write of `mount`.
    let map = client.get("/ls/_map").await.unwrap();
    let closed = [&map.contents[..], b"mount closed east west /e\n"].concat();
    client.set("/ls/_map", closed).if_generation(map.stat.content_generation).await.unwrap();
    west.client.mkdir_all("/e/x").await.unwrap();
    assert_refused(client.mount("/e", ["west"]).await, "with `bramah mount remove` in east");
    client.unmount("/e").await.unwrap();
    client.mkdir_all("/e/y").await.unwrap();
}

#[tokio::test]
async fn an_overtaken_command_cannot_activate_a_removed_mount() {
    let (east, west) = pair().await;
    let other = east.newcomer().await;
    for waits in 0.. {
        let mut slow = Box::pin(east.client.mount("/d", ["west"]));
        if interrupt(&mut slow, waits).await {
            break;
        }
        eventually("unmounted", async || other.unmount("/d").await.ok()).await;
        let _ = slow.await;
        assert_ne!((east.state_of("/d").await, west.state_of("/d").await), (None, Some(MountState::Active)));
        other.unmount("/d").await.unwrap();
    }
}

#[tokio::test]
async fn a_refused_change_changes_nothing() {
    let (east, west) = spread().await;
    let client = &east.client;
    west.client.mkdir_all("/used/x").await.unwrap();
    client.set("/d/b", "").await.unwrap();
    let maps = async || (client.cell_map().await.unwrap(), west.client.cell_map().await.unwrap());
    let before = maps().await;
    assert_refused(client.mount("/used", ["west"]).await, "cell west: /used cannot be mounted");
    assert_refused(client.mount("/d/a", ["west"]).await, "overlaps");
    assert_refused(west.client.mount("/d", ["east"]).await, "cycle");
    assert_refused(client.mount("/d", ["west"]).await, "already mounted");
    assert_refused(client.mount("/e", ["south"]).await, "not in the list");
    assert_refused(client.unmount("/d").await, "not empty");
    assert_refused(west.client.unmount("/d").await, "remove it there");
    assert_refused(client.remove_cell("west").await, "needs west");
    assert_refused(client.delete_tree("/d").await, "is a mount");
    assert_eq!((maps().await, names(client, "/").await), (before, vec!["d".to_owned()]));

    client.delete("/d/b").await.unwrap();
    client.unmount("/d").await.unwrap();
    west.client.remove_cell("east").await.unwrap();
    client.remove_cell("west").await.unwrap();
}

#[tokio::test]
async fn a_mount_keeps_the_acl_names_of_its_directory() {
    let (east, west) = pair().await;
    east.client.mkdir("/d").await.unwrap();
    east.client.set_acl_names("/d", AclNames { write: "team".into(), ..AclNames::default() }).await.unwrap();
    assert_refused(east.client.mount("/d", ["west"]).await, "acl init");
    assert_eq!((east.state_of("/d").await, west.state_of("/d").await), (None, None));
    west.client.mkdir("/acl").await.unwrap();
    west.client.set_acl_names("/acl", AclNames { write: "ops".into(), ..AclNames::default() }).await.unwrap();
    east.client.mount("/d", ["west"]).await.unwrap();
    assert_eq!(east.client.set("/d/b", "").await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_dead_cell_stops_no_other_and_its_successor_must_be_named() {
    let (east, west) = spread().await;
    let client = east.newcomer().await;
    client.set("/d/b", "").await.unwrap();
    let mut watch = east.newcomer().await.watch("/d/f").await.unwrap();
    west.replica.server.stop().await;
    let hasty = client.with_deadline(Duration::from_millis(300)).unwrap();
    assert_refused(hasty.get("/d/b").await, "cell west");
    hasty.list("/d").await.unwrap_err();
    client.set("/d/a", "").await.unwrap();

    let (successor, map) = (Site::start("west").await, client.get("/ls/_map").await.unwrap());
    let moved = str::from_utf8(&map.contents).unwrap().replace(&west.address, &successor.address);
    client.set("/ls/_map", moved).if_generation(map.stat.content_generation).await.unwrap();
    assert_refused(east.newcomer().await.set("/d/b", "").await, "restored or founded again");
    east.client.add_cell("west", &successor.address).await.unwrap();
    let early = east.client.with_deadline(Duration::from_millis(100)).unwrap();
    eventually("the successor refuses what it would take for its own", async || {
        let errors = [early.lock("/d/b").parents().await.unwrap_err(), early.get("/d/b").await.unwrap_err()];
        errors.iter().all(|error| error.to_string().contains("no such mount")).then_some(())
    })
    .await;
    Api::of(&successor.replica)
        .await
        .ask("PUT /v1/files/ls/_mount.west/d/b?parents=true")
        .await
        .fails(503, "no such mount");
    east.client.mount("/d", ["east", "west"]).await.unwrap();
    eventually("the running client follows", async || hasty.set("/d/d", "").await.ok()).await;
    assert_eq!(names(&client, "/d").await, ["a", "d"]);
    assert_eq!(next_path(&mut watch).await, "gap");
    client.set("/d/f", "").await.unwrap();
    while next_path(&mut watch).await != "/d/f" {}
}

#[tokio::test]
async fn a_client_that_does_not_route_gets_a_clear_error() {
    let (east, _west) = spread().await;
    let list = Operation::ReadDirectory(v1::ReadDirectory { path: "/d".into(), ..Default::default() });
    for operation in [increment("/d/b", 1), get("/d/b"), get("/ls/west/x"), list] {
        let outcome = east.replica.single("", operation).await;
        let (code, v1::Failure { message, may_have_been_done, .. }) = failure(&outcome);
        assert_eq!((code, *may_have_been_done), (v1::failure::Code::InvalidArgument, false));
        assert!(message.starts_with("wrong cell: ") && message.contains("west"), "{message}");
    }
}

#[tokio::test]
async fn http_redirects_to_the_owner() {
    let (east, west) = spread().await;
    let (here, there) = (Api::of(&east.replica).await, Api::of(&west.replica).await);
    let target = "/v1/files/ls/_mount.west/d/b/x%20y?parents=true";
    for (api, path) in [(&here, "/d"), (&here.with("Idempotency-Key: k"), "/d"), (&here, "/ls/west/d")] {
        let target = if path == "/d" { target.into() } else { target.replace("_mount.", "") };
        let answer = api.send(&format!("PUT /v1/files{path}/b/x%20y?parents=true"), b"1").await;
        assert_eq!(
            (answer.status, answer.header("location")),
            (307, &*format!("http://{}{target}", west.address))
        );
    }
    there.send(&format!("PUT {target}"), b"1").await.ok();
    assert_eq!(east.client.get("/d/b/x y").await.unwrap().contents, "1");
    for partial in ["directories/d", "directories/d?contents=true", "tree/", "watch/?recursive=true"] {
        here.ask(&format!("GET /v1/{partial}")).await.fails(400, "stored in east, west");
    }
    assert_eq!(there.ask("GET /v1/directories/ls/_part/d").await.ok()["entries"][0]["name"], "b");
    assert_eq!(there.ask("GET /v1/cells").await.ok()["mounts"][0]["state"], "active");
    assert!(
        String::from_utf8_lossy(&there.ask("GET /metrics").await.body)
            .contains("bramah_mounts{state=\"active\"} 1")
    );

    let session = here.session().await;
    session.ask("POST /v1/locks/d/d").await.fails(400, "open a session there");
    here.with("Bramah-Sequencer: /l#x1.1").ask("PUT /v1/files/d/d").await.fails(400, "cannot guard");
    let sequencer =
        session.ask("POST /v1/locks/d/a").await.ok()["sequencer"].as_str().unwrap().replace('#', "%23");
    assert!(sequencer.starts_with("/ls/east/d/a%23"), "{sequencer}");
    assert_eq!(
        session.ask(&format!("DELETE /v1/locks/d/a?sequencer={sequencer}")).await.ok()["released"],
        true
    );
}

#[tokio::test]
async fn a_namesake_of_the_owner_gets_no_calls_and_an_orphaned_part_can_be_removed() {
    let ((_east, west), namesake) = tokio::join!(spread(), Site::start("east"));
    namesake.client.add_cell("west", &west.address).await.unwrap();
    assert_refused(
        namesake.client.lock("/ls/west/d/a").parents().await,
        "west knows another cell named east",
    );

    west.client.add_cell("east", &namesake.address).await.unwrap();
    west.client.unmount("/d").await.unwrap();
    assert_eq!(west.state_of("/d").await, Some(MountState::Removed));
}

#[tokio::test]
async fn a_copy_counts_the_children_in_a_cell_with_lower_revisions() {
    let (east, west) = pair().await;
    for _ in 0..10 {
        east.client.set("/f", "").await.unwrap();
    }
    east.client.mount("/d", ["east", "west"]).await.unwrap();
    east.client.set("/d/a", "").await.unwrap();
    let copy = east.client.tree_cache("/d").await.unwrap();
    west.client.set("/d/b", "").await.unwrap();
    eventually("both count", async || (copy.tree().get("/d")?.stat.children == 2).then_some(())).await;
}

#[tokio::test]
async fn a_cache_stays_current_when_its_subtree_moves_and_its_cell_stops() {
    let (east, west) = pair().await;
    east.client.mount("/d", ["west"]).await.unwrap();
    let cache = east.newcomer().await.cache("/d").await.unwrap();
    eventually("it is cached", async || {
        (!cache.exists("/d/b").await.unwrap() && cache.usage().paths > 0).then_some(())
    })
    .await;
    east.client.unmount("/d").await.unwrap();
    east.client.set("/d/b", "1").await.unwrap();
    assert_eq!(cache.get("/d/b").await.unwrap().contents, "1");
    west.replica.server.stop().await;
    east.client.set("/d/b", "2").await.unwrap();
    assert_eq!(cache.get("/d/b").await.unwrap().contents, "2");
}
