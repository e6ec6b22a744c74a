//! Registering, looking up and following.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::discovery::{Change, Health, Instance, RegistrationState, Update};
use bramah_client::{Client, Error, Route};
use bramah_server::{Server, ServerConfig};
use tokio::task::JoinSet;

use super::cuttable::Cuttable;
use super::{addresses, here, ids, one, put, until};
use crate::raw::{LIMIT, config_in};
use crate::recipes::{cell, in_long_time, in_time};

/// Guarantee R-1: what is registered is found, at any replica, with all that it says of itself; people may write it by hand.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_registered_is_found() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let registry = clients[1].registry();
        assert!(registry.lookup("web").await.unwrap().services.is_empty());
        let whole = Instance {
            weight: 3,
            zone: Some("eu-1".into()),
            tags: vec!["v2".into()],
            metadata: BTreeMap::from([("build".into(), "7f3a".into())]),
            health: Health::Warning,
            ..here(8080)
        };
        let registered = clients[0].registry().register("web", "web-1", whole.clone()).await.unwrap();
        clients[2]
            .set("/services/web/by-hand", r#"{"address":"a.example","port":1,"new":[]}"#)
            .await
            .unwrap();
        clients[2].set("/services/web/wrong", "port 80").await.unwrap();
        clients[2].set("/services/web/no name", "").await.unwrap();
        clients[2].mkdir("/services/web/directory").await.unwrap();
        put(&clients[2], "fixed", &here(1)).await;
        let found = registry.lookup("web").await.unwrap();
        assert_eq!(ids(&found, "web"), ["by-hand", "fixed", "web-1"]);
        assert_eq!((&one(&found, "web-1").instance, one(&found, "web-1").permanent), (&whole, false));
        assert!(one(&found, "fixed").permanent);
        let wrong: Vec<_> = found.invalid.keys().map(|(_, id)| id.to_string()).collect();
        assert_eq!(wrong, ["wrong"]);
        assert_eq!(registry.services().await.unwrap(), ["web"]);
        assert_eq!(registry.lookup_all().await.unwrap().services, found.services);
        // The contents are for people too.
        let file = clients[2].get(registered.path()).await.unwrap();
        assert_eq!(Instance::decode(&file.contents), Ok(whole));
        let refused = registry.register("web", "a b", here(1)).await;
        assert!(matches!(refused, Err(Error::InvalidArgument { .. })), "{refused:?}");
        let refused = registry.put("web", "x", &here(0)).await;
        assert!(matches!(refused, Err(Error::InvalidArgument { .. })), "{refused:?}");
    })
    .await;
}

/// Guarantee R-1: the full list first, then what changed, each with its revision; and on from any of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_tells_the_list_and_then_changes_and_can_be_resumed() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let registry = clients[1].registry();
        put(&clients[0], "a", &here(1)).await;
        let mut watch = registry.watch("web").await.unwrap();
        let Update::Full(first) = watch.next().await.unwrap() else { panic!("a full list comes first") };
        assert_eq!(ids(&first, "web"), ["a"]);
        let changed = put(&clients[0], "a", &here(2)).await;
        let update = watch.next().await.unwrap();
        assert!(changed > first.revision && update.revision() == changed);
        let Update::Delta { changes, .. } = update else { panic!("only what changed") };
        assert!(matches!(&changes[..], [Change::Put(one)] if one.instance.port == 2), "{changes:?}");
        let second = clients[2].registry().register("web", "b", here(3)).await.unwrap();
        assert!(matches!(&*changes_of(&mut watch).await, [Change::Put(one)] if &*one.id == "b"));
        // Another service is none of its business, nor is a file that says what it said before.
        clients[0].registry().put("other", "a", &here(1)).await.unwrap();
        put(&clients[0], "a", &here(2)).await;
        second.deregister().await;
        let removed = |change: &Change| matches!(change, Change::Removed { id, .. } if &**id == "b");
        // The removal may reach this replica later than the write before it.
        let mut told = Vec::new();
        while !told.iter().any(removed) {
            told.extend(changes_of(&mut watch).await);
        }
        assert!(
            !told.iter().any(|change| matches!(change, Change::Put(one) if &*one.service != "web")),
            "{told:?}"
        );
        assert!(clients[2].registry().deregister("web", "a").await.unwrap());
        assert!(!clients[2].registry().deregister("web", "a").await.unwrap());
        assert!(matches!(&*changes_of(&mut watch).await, [Change::Removed { id, .. }] if &**id == "a"));

        // From the first list on, at another replica: where it ends is the same.
        let mut resumed = clients[0].registry().resume("web", first.revision).await.unwrap();
        let mut known: BTreeMap<String, u16> = BTreeMap::from([("a".into(), 1)]);
        while !known.is_empty() {
            match resumed.next().await.unwrap() {
                Update::Delta { changes, .. } => changes.iter().for_each(|change| apply(&mut known, change)),
                Update::Full(_) => panic!("the events are still there"),
            }
        }
    })
    .await;
}

async fn changes_of(watch: &mut bramah_client::discovery::ServiceWatch) -> Vec<Change> {
    match watch.next().await.unwrap() {
        Update::Delta { changes, .. } => changes,
        Update::Full(_) => panic!("only what changed"),
    }
}

fn apply(known: &mut BTreeMap<String, u16>, change: &Change) {
    match change {
        Change::Put(one) => drop(known.insert(one.id.to_string(), one.instance.port)),
        Change::Removed { id, .. } => drop(known.remove(&**id)),
    }
}

/// Guarantee R-1: when the cell does not keep the events any more that a watch has not heard of, the whole list comes again, and a
/// follower knows what there is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_gap_the_list_is_read_again() {
    let alone = crate::raw::alone_with(|config| config.tuning.events_kept = 10).await;
    let address = alone.server.client_address().to_string();
    in_time(async {
        let network = Cuttable::new();
        let cut_off = Client::builder().addresses([address.clone()]).transport(Arc::new(network.clone()));
        let cut_off = cut_off.connect().await.unwrap();
        let client = Client::connect(address).await.unwrap();
        put(&client, "a", &here(1)).await;
        put(&client, "b", &here(1)).await;
        let mut watch = cut_off.registry().watch("web").await.unwrap();
        let Update::Full(first) = watch.next().await.unwrap() else { panic!("a full list comes first") };
        let mut follower = cut_off.registry().follow("web").await.unwrap();
        assert_eq!((ids(&first, "web").len(), follower.reads().listings), (2, 1));
        network.cut();
        assert!(client.registry().deregister("web", "a").await.unwrap());
        for port in 1..=20 {
            put(&client, "b", &here(port)).await;
        }
        let last = put(&client, "c", &here(3)).await;
        network.mend();
        let Update::Full(again) = watch.next().await.unwrap() else { panic!("what changed is not known") };
        assert_eq!((ids(&again, "web"), one(&again, "b").instance.port), (vec!["b".into(), "c".into()], 20));
        assert!(again.revision >= last);
        until(&mut follower, |known| ids(known, "web") == ["b", "c"] && one(known, "b").instance.port == 20)
            .await;
        assert_eq!(follower.reads().listings, 2);
        // From a revision whose events are gone too; then changes are told as ever.
        let mut resumed = client.registry().resume("web", first.revision).await.unwrap();
        assert!(matches!(resumed.next().await.unwrap(), Update::Full(_)));
        put(&client, "d", &here(4)).await;
        for watch in [&mut watch, &mut resumed] {
            assert!(matches!(&*changes_of(watch).await, [Change::Put(one)] if &*one.id == "d"));
        }
    })
    .await;
}

/// Guarantee R-1: what is no file does not claim to be an instance, whether it was there before or came later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_is_no_instance() {
    let cell = cell().await;
    let client = &cell.clients[0];
    in_time(async {
        put(client, "a", &here(1)).await;
        let mut follower = client.registry().follow("web").await.unwrap();
        client.mkdir("/services/web/directory").await.unwrap();
        client.set("/services/web/wrong", "port 80").await.unwrap();
        put(client, "b", &here(1)).await;
        let known = until(&mut follower, |known| ids(known, "web") == ["a", "b"]).await;
        let found = client.registry().lookup("web").await.unwrap();
        assert_eq!((found.invalid.len(), &found.invalid), (1, &known.invalid));
    })
    .await;
}

/// Guarantee R-2: it leaves at once when it is deregistered, also by dropping; what somebody registered since by the same id stays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deregistered_instance_is_gone() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let mut follower = clients[2].registry().follow("web").await.unwrap();
        let registry = clients[0].registry();
        let first = registry.register("web", "a", here(1)).await.unwrap();
        let second = clients[1].registry().register("web", "a", here(2)).await.unwrap();
        first.deregister().await;
        let left = registry.lookup("web").await.unwrap();
        assert_eq!(one(&left, "a").instance.port, 2, "the successor stays");
        second.deregister().await;
        assert!(
            registry.lookup("web").await.unwrap().services.is_empty(),
            "once it is deregistered, not later"
        );
        let dropped = registry.register("web", "b", here(3)).await.unwrap();
        until(&mut follower, |known| ids(known, "web") == ["b"]).await;
        drop(dropped);
        until(&mut follower, |known| known.services.is_empty()).await;
        let removed = registry.register("web", "c", here(3)).await.unwrap();
        assert!(clients[1].registry().deregister("web", "c").await.unwrap());
        let mut states = removed.states();
        states.wait_for(|state| *state == RegistrationState::Removed).await.unwrap();
        assert!(registry.lookup("web").await.unwrap().services.is_empty(), "it does not come back by itself");
    })
    .await;
}

/// Guarantee R-2: of two processes with one id the later one counts. The earlier one learns of it, writes nothing over it, and
/// leaves it in place.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_is_neither_overwritten_nor_removed() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let registry = clients[0].registry();
        let first = registry.register("web", "a", here(1)).await.unwrap();
        let mut states = first.states();
        let second = clients[1].registry().register("web", "a", here(2)).await.unwrap();
        let _ = first.update(|instance| instance.weight = 9);
        states.wait_for(|state| *state == RegistrationState::Replaced).await.unwrap();
        let _ = first.update(|instance| instance.weight = 8);
        first.deregister().await;
        let left = registry.lookup("web").await.unwrap();
        assert_eq!((one(&left, "a").instance.port, one(&left, "a").instance.weight), (2, 1));
        second.update(|instance| instance.weight = 3).unwrap();
        let mut follower = clients[2].registry().follow("web").await.unwrap();
        until(&mut follower, |known| one(known, "a").instance.weight == 3).await;
        assert!(matches!(second.state(), RegistrationState::Registered { .. }));
    })
    .await;
}

/// Guarantee R-2: the file would otherwise vanish with the only handle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_that_somebody_only_overwrites_comes_back() {
    let cell = cell().await;
    in_time(async {
        let _own = cell.clients[0].registry().register("web", "a", here(1)).await.unwrap();
        cell.clients[1].set("/services/web/a", r#"{"address":"127.0.0.1","port":2}"#).await.unwrap();
        let mut follower = cell.clients[1].registry().follow("web").await.unwrap();
        until(&mut follower, |known| known.get("web", "a").is_some_and(|it| it.instance.port == 1)).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_that_has_no_room_to_say_that_it_is_critical_leaves() {
    let cell = crate::recipes::cell_at_version_7().await;
    let (client, registry) = (&cell.clients[0], cell.clients[0].registry());
    in_time(async {
        let own = registry.register("web", "a", here(1)).await.unwrap();
        let bytes = Some(client.stat(own.path()).await.unwrap().length);
        client.set_quota("/services/web", bramah_client::QuotaLimits { nodes: None, bytes }).await.unwrap();
        let mut follower = registry.follow("web").await.unwrap();
        for health in [Health::Critical, Health::Passing] {
            own.set_health(health);
            until(&mut follower, |known| known.get("web", "a").is_some() == (health == Health::Passing))
                .await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relist_finds_what_a_changed_acl_reveals_and_reads_nothing_else() {
    let cell = cell().await;
    let (client, registry) = (&cell.clients[0], cell.clients[0].registry());
    in_time(async {
        registry.put("open", "a", &here(1)).await.unwrap();
        registry.put("web", "a", &here(2)).await.unwrap();
        client.set("/acl/readers", "alice").parents().await.unwrap();
        let names = bramah_client::AclNames { read: "readers".into(), ..Default::default() };
        client.set_acl_names("/services/web", names).await.unwrap();
        let mut follower = registry.follow_all().await.unwrap();
        assert!(follower.snapshot().get("web", "a").is_none());
        client.set("/acl/readers", "*").await.unwrap();
        follower.relist();
        until(&mut follower, |known| known.get("web", "a").is_some()).await;
        assert_eq!(follower.reads().instances, 2);
    })
    .await;
}

/// Guarantee R-2: a process that is started while its predecessor takes leave is registered, whichever comes first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_may_come_while_its_predecessor_goes() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let mut last = clients[0].registry().register("web", "a", here(1)).await.unwrap();
        for port in 2..40 {
            let registry = clients[usize::from(port) % 2].registry();
            let (registered, ()) = tokio::join!(registry.register("web", "a", here(port)), last.deregister());
            last = registered.unwrap();
            let found = clients[2].registry().lookup("web").await.unwrap();
            assert_eq!(one(&found, "a").instance.port, port);
            assert!(matches!(last.state(), RegistrationState::Registered { .. }), "{:?}", last.state());
        }
    })
    .await;
}

/// Guarantee R-2: what an operator registered for good does not become one process's, nor the other way round.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_good_and_for_a_session_exclude_each_other() {
    let cell = cell().await;
    let clients = &cell.clients;
    in_time(async {
        let registry = clients[0].registry();
        put(&clients[1], "fixed", &here(1)).await;
        let refused = registry.register("web", "fixed", here(2)).await;
        assert!(matches!(refused, Err(Error::AlreadyExists { .. })), "{refused:?}");
        let _living = registry.register("web", "living", here(3)).await.unwrap();
        let refused = clients[1].registry().put("web", "living", &here(4)).await;
        assert!(matches!(refused, Err(Error::AlreadyExists { .. })), "{refused:?}");
        let found = registry.lookup("web").await.unwrap();
        let ports = ["fixed", "living"].map(|id| one(&found, id).instance.port);
        assert_eq!(
            (ports, one(&found, "fixed").permanent, one(&found, "living").permanent),
            ([1, 3], true, false)
        );
    })
    .await;
}

/// Guarantee R-2: a removal of which the registration hears late, because it was cut off, is one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_while_it_is_cut_off_is_heard_of() {
    let cell = cell().await;
    let (network, addresses) = (Cuttable::new(), addresses(&cell));
    in_time(async {
        let client = Client::builder()
            .addresses(addresses)
            .transport(Arc::new(network.clone()))
            .deadline(LIMIT)
            .connect()
            .await
            .unwrap();
        let registration = client.registry().register("web", "a", here(1)).await.unwrap();
        network.cut();
        assert!(cell.clients[1].registry().deregister("web", "a").await.unwrap());
        network.mend();
        let mut states = registration.states();
        states.wait_for(|state| *state == RegistrationState::Removed).await.unwrap();
    })
    .await;
}

/// Guarantee R-2: when its process dies without a word it leaves with its session; one that was registered for good stays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_leaves_with_its_session() {
    let cell = cell().await;
    let addresses = addresses(&cell);
    in_long_time(async {
        let mut follower = cell.clients[1].registry().follow("web").await.unwrap();
        // A process of its own, as far as anyone can see: nothing of it says goodbye.
        let process =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let living = process.spawn(async move {
            let client =
                Client::builder().addresses(addresses).route(Route::Fixed(0)).lease(Duration::from_secs(3));
            let client = client.connect().await.unwrap();
            let registration = client.registry().register("web", "mortal", here(1)).await.unwrap();
            put(&client, "fixed", &here(2)).await;
            (client, registration)
        });
        let _alive = living.await.unwrap();
        until(&mut follower, |known| ids(known, "web") == ["fixed", "mortal"]).await;
        process.shutdown_background();
        until(&mut follower, |known| ids(known, "web") == ["fixed"]).await;
    })
    .await;
}

/// A client whose session ends soon after its network is cut.
pub(crate) async fn short_lived(network: &Cuttable, addresses: Vec<String>) -> Client {
    let client = Client::builder()
        .addresses(addresses)
        .lease(Duration::from_secs(3))
        .grace(Duration::from_millis(100))
        .transport(Arc::new(network.clone()))
        .deadline(LIMIT)
        .route(Route::Fixed(0));
    client.connect().await.unwrap()
}

/// Guarantee R-2: who was cut off for longer than its lease, and finds that another process has taken its place, leaves it that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_does_not_come_back_over_its_successor() {
    let cell = cell().await;
    let (network, addresses) = (Cuttable::new(), addresses(&cell));
    in_long_time(async {
        let client = short_lived(&network, addresses).await;
        let mut elsewhere = cell.clients[1].registry().follow("web").await.unwrap();
        let registration = client.registry().register("web", "a", here(1)).await.unwrap();
        until(&mut elsewhere, |known| ids(known, "web") == ["a"]).await;
        network.cut();
        until(&mut elsewhere, |known| ids(known, "web").is_empty()).await;
        let successor = cell.clients[1].registry().register("web", "a", here(2)).await.unwrap();
        network.mend();
        let mut states = registration.states();
        states.wait_for(|state| *state == RegistrationState::Replaced).await.unwrap();
        until(&mut elsewhere, |known| {
            known.get("web", "a").is_some_and(|one| one.instance.port == here(2).port)
        })
        .await;
        assert!(matches!(successor.state(), RegistrationState::Registered { .. }));
    })
    .await;
}

/// Guarantee R-2: a process that was cut off for longer than its lease is registered again by itself, with what it says by then. A
/// follower that is cut off keeps what it knew, and catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_comes_back_after_its_session_expired() {
    let cell = cell().await;
    let (network, addresses) = (Cuttable::new(), addresses(&cell));
    in_long_time(async {
        let client = short_lived(&network, addresses).await;
        let mut elsewhere = cell.clients[1].registry().follow("web").await.unwrap();
        let registration = client.registry().register("web", "a", here(1)).await.unwrap();
        put(&cell.clients[1], "fixed", &here(9)).await;
        let mut follower = client.registry().follow("web").await.unwrap();
        let RegistrationState::Registered { session: before } = registration.state() else { panic!() };
        until(&mut elsewhere, |known| ids(known, "web") == ["a", "fixed"]).await;
        network.cut();
        until(&mut elsewhere, |known| ids(known, "web") == ["fixed"]).await;
        assert_eq!(ids(&follower.snapshot(), "web"), ["a", "fixed"], "the last that is known");
        let mut states = registration.states();
        states.wait_for(|state| matches!(state, RegistrationState::Away { .. })).await.unwrap();
        registration.update(|instance| instance.weight = 7).unwrap();
        put(&cell.clients[1], "newcomer", &here(10)).await;
        network.mend();
        let newest = |known: &bramah_client::discovery::Snapshot| {
            known.get("web", "a").is_some_and(|one| one.instance.weight == 7)
        };
        until(&mut elsewhere, newest).await;
        let again = |state: &RegistrationState| {
            matches!(state, RegistrationState::Registered { session } if *session != before)
        };
        states.wait_for(again).await.unwrap();
        until(&mut follower, |known| ids(known, "web") == ["a", "fixed", "newcomer"] && newest(known)).await;
    })
    .await;
}

/// Guarantee R-4: thousands of instances come, change and go at once, and followers read the list once and each change once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_change_and_nobody_reads_the_list_again() {
    const COUNT: u16 = 2_000;
    // Debug builds walk all of the state after each batch, at three replicas: that takes time.
    let long = 4 * LIMIT;
    let cell = cell().await;
    let changing = async {
        let mut followers = Vec::new();
        for client in &cell.clients {
            followers.push(client.registry().follow("web").await.unwrap());
        }
        let client = &cell.clients[0];
        for weight in [1, 2] {
            let mut puts = JoinSet::new();
            for port in 1..=COUNT {
                let registry = client.registry();
                let instance = Instance { weight, ..here(port) };
                puts.spawn(
                    async move { registry.put("web", &format!("i-{port}"), &instance).await.unwrap() },
                );
            }
            puts.join_all().await;
            for follower in &mut followers {
                let all = |known: &bramah_client::discovery::Snapshot| {
                    known.instances("web").filter(|one| one.instance.weight == weight).count()
                        == usize::from(COUNT)
                };
                until(follower, all).await;
            }
        }
        for follower in &followers {
            let reads = follower.reads();
            assert_eq!(reads.listings, 1, "the first one");
            assert!(reads.instances <= 2 * u64::from(COUNT), "{reads:?}");
        }
        let mut watch = client.registry().watch("web").await.unwrap();
        assert!(matches!(watch.next().await.unwrap(), Update::Full(_)));
        let before: Vec<_> = followers.iter().map(|follower| follower.reads()).collect();
        let mut removals = JoinSet::new();
        for port in 1..=COUNT {
            let registry = client.registry();
            removals.spawn(async move { registry.deregister("web", &format!("i-{port}")).await.unwrap() });
        }
        assert!(removals.join_all().await.iter().all(|was_there| *was_there));
        for (follower, before) in followers.iter_mut().zip(before) {
            until(follower, |known| known.services.is_empty()).await;
            assert_eq!(follower.reads(), before, "what is gone needn't be read");
        }
        // The client has heard of all of it, and after one more answer it has told all its watches.
        client.registry().services().await.unwrap();
        assert_eq!(changes_of(&mut watch).await.len(), usize::from(COUNT), "one update tells all");
    };
    tokio::time::timeout(long, changing).await.expect("in time");
}

/// Guarantees R-1, E-3: the new cell gives the same numbers to another session and to other contents.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_follow_a_cell_that_was_founded_again() {
    let folder = tempfile::tempdir().unwrap();
    let config = config_in(folder.path());
    let address = config.members[0].1.client_address.clone();
    let lost = ServerConfig { clients_listen: address.clone(), ..config.clone() };
    let again = ServerConfig { data: folder.path().join("again"), ..config };
    in_long_time(async {
        let server = Server::start(again.clone()).await.unwrap();
        let builder = Client::builder().lease(Duration::from_secs(60)).route(Route::Fixed(0));
        let other = builder.addresses(server.client_address().to_string()).connect().await.unwrap();
        put(&other, "a", &here(2)).await;
        server.stop().await;
        drop(other);

        let server = Server::start(lost).await.unwrap();
        let client = Client::connect(&address).await.unwrap();
        put(&client, "a", &here(1)).await;
        let mut watch = client.registry().watch("web").await.unwrap();
        let mut next_port = async || {
            let Update::Full(list) = watch.next().await.unwrap() else { panic!("a full list comes") };
            one(&list, "a").instance.port
        };
        assert_eq!(next_port().await, 1);
        server.stop().await;
        let _server = Server::start(ServerConfig { clients_listen: address, ..again }).await.unwrap();
        assert_eq!(next_port().await, 2);
    })
    .await;
}

/// Guarantee R-2: services with generated names do not fill the cell.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_newest_directories_without_instances_stay() {
    let cell = cell().await;
    let client = &cell.clients[0];
    let exists = async |name: &str| client.stat(format!("/services/{name}")).await.is_ok();
    in_long_time(async {
        let _used = client.registry().register("used", "one", here(1)).await.unwrap();
        for name in ["oldest", "old"] {
            client.registry().register(name, "one", here(1)).await.unwrap().deregister().await;
        }
        let mut creating = JoinSet::new();
        for number in 0..999 {
            let client = client.clone();
            creating.spawn(async move { client.mkdir(format!("/services/job-{number}")).await.unwrap() });
        }
        creating.join_all().await;
        while exists("oldest").await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(exists("old").await && exists("used").await);
    })
    .await;
}
