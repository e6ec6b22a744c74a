//! Two running cells, of which west mirrors east.

use std::time::Duration;

use bramah_client::{
    AclNames, Client, Code, Error, MirrorSide, MirrorState, MirrorStatus, Mirrored, TxnOp, WatchEvent,
};
use bramah_etcd::{methods, pb};
use bramah_server::{Server, ServerConfig, ServerOptions, TokenKey};
use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::mirrors_client::MirrorsClient;
use bramah_wire::mirrors::{ChangeRequest, ListRequest, Source};
use futures_util::future::join_all;
use tonic::transport::Endpoint;

use crate::http::get;
use crate::principals::{KEY, key_file};
use crate::raw::{LIMIT, config_in, configs_of_three, eventually, leader_among, status_of};
use crate::recipes::in_time;
use crate::tls::{DAY, Files};

struct Site {
    servers: Vec<Server>,
    configs: Vec<ServerConfig>,
    options: ServerOptions,
    _folder: tempfile::TempDir,
}

impl Site {
    async fn start(name: &str, replicas: usize, options: ServerOptions) -> Site {
        let folder = tempfile::tempdir().expect("a folder");
        let mut configs =
            if replicas == 3 { configs_of_three(folder.path()) } else { vec![config_in(folder.path())] };
        for (index, config) in configs.iter_mut().enumerate() {
            config.cell = name.to_owned();
            config.clients_listen = config.members[index].1.client_address.clone();
            if options.clients_tls.is_some() {
                key_file(config, &KEY, 0o600);
            }
        }
        let mut site = Site { servers: Vec::new(), configs, options, _folder: folder };
        site.restart().await;
        site
    }

    /// Starts the replicas that do not run.
    async fn restart(&mut self) {
        for config in &self.configs {
            if self.servers.iter().all(|server| server.status().replica != config.replica) {
                self.servers
                    .push(Server::start_with(config.clone(), self.options.clone()).await.expect("it starts"));
            }
        }
        let is_raised = |server: &Server| server.status().version == server.status().newest_version;
        eventually("the version is raised", async || self.servers.iter().all(is_raised).then_some(())).await;
    }

    async fn kill_leader(&mut self) {
        let (leader, _) = leader_among(&Vec::from_iter(&self.servers)).await;
        self.servers.remove(leader).kill().await;
    }

    fn addresses(&self) -> Vec<String> {
        self.configs.iter().map(|config| config.clients_listen.clone()).collect()
    }

    async fn client(&self) -> Client {
        Client::builder().addresses(self.addresses()).deadline(LIMIT).connect().await.expect("a session")
    }

    async fn page(&self, path: &str) -> String {
        get(self.servers[0].client_address(), path).await.body
    }
}

fn copy() -> Mirrored {
    Mirrored::tree("/m")
}

/// East with `/s/a`, and west with its mirror at `/m`.
async fn pair(replicas: usize) -> (Site, Client, Site, Client) {
    let start = |name| Site::start(name, replicas, ServerOptions::default());
    let (east, west) = tokio::join!(start("east"), start("west"));
    let (writer, reader) = (east.client().await, west.client().await);
    writer.mkdir("/s").await.expect("created");
    writer.set("/s/a", "0").await.expect("written");
    reader.add_cell("east", east.addresses()).await.expect("added");
    reader.add_mirror("east", &Mirrored::tree("/s"), &copy()).await.expect("added");
    reader.wait_for_mirror(&copy(), 0).await.expect("copied");
    (east, writer, west, reader)
}

async fn until(reader: &Client, holds: impl Fn(&MirrorStatus) -> bool) -> MirrorStatus {
    eventually("the mirror gets there", async || reader.mirrors().await.ok()?.pop().filter(&holds)).await
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, part: &str) {
    let error = result.expect_err("it fails");
    assert!(error.code() == code && error.to_string().contains(part), "{error:?}");
}

/// Guarantee I-2.
#[tokio::test]
async fn readers_see_their_writes_in_reads_watches_and_caches() -> Result<(), Error> {
    let (_east, writer, west, reader) = pair(1).await;
    let (cache, mut watch) = (reader.cache("/m").await?, reader.watch("/m/a").await?);
    // The second one needs two log entries.
    for contents in [vec![1], vec![2; 256 << 10]] {
        eventually("it is cached", async || {
            let misses = cache.usage().misses;
            cache.get("/m/a").await.ok().filter(|_| cache.usage().misses == misses)
        })
        .await;
        let revision = writer.set("/s/a", contents.clone()).await?.revision;
        reader.wait_for_mirror(&Mirrored::tree("/m/a"), revision).await?;
        assert!(cache.get("/m/a").await?.contents == contents);
        assert!(matches!(in_time(watch.next()).await?, WatchEvent::Happened(_)));
    }
    let elsewhere = writer.set("/elsewhere", "1").await?.revision;
    let page = west.page(&format!("/v1/mirrors?path=/m&revision={elsewhere}")).await;
    assert!(page.contains(&format!(r#""state":"following","revision":{elsewhere}"#)), "{page}");
    assert_fails(reader.set("/m/a", "x").await, Code::InvalidArgument, "read-only mirror");
    assert_eq!(reader.remove_mirror(&copy()).await?, 2);
    assert!(west.page("/metrics").await.contains(r#"bramah_mirrors{source="",state="stopped"} 0"#));
    assert_fails(cache.get("/m/a").await, Code::NotFound, "");
    Ok(())
}

/// Guarantee I-1.
#[tokio::test]
async fn transactions_stay_whole_and_in_order_while_leaders_die() -> Result<(), Error> {
    let (mut east, writer, mut west, reader) = pair(3).await;
    let write_and_check = async {
        let mut seen = 0;
        for length in 1.. {
            let both = ["/s/a", "/s/b"].map(|path| TxnOp::set(path, vec![0; length]));
            assert!(writer.txn().then(both).commit().await?.held);
            let lengths = Vec::from_iter(reader.list("/m").await?.iter().map(|entry| entry.stat.length));
            assert!(lengths[0] >= seen && lengths.iter().all(|length| *length == lengths[0]), "{lengths:?}");
            seen = lengths[0];
        }
        Ok::<_, Error>(())
    };
    let kill = async {
        for site in [&mut east, &mut west] {
            site.kill_leader().await;
            reader.wait_for_mirror(&copy(), writer.set("/mark", "").await?.revision + 20).await?;
        }
        Ok(())
    };
    tokio::select! {
        failed = write_and_check => failed,
        done = kill => done,
    }
}

/// Guarantee I-3.
#[tokio::test]
async fn a_mirror_that_is_cut_off_is_readable_says_so_and_catches_up() -> Result<(), Error> {
    let (mut east, writer, mut west, reader) = pair(1).await;
    west.kill_leader().await;
    writer.delete("/s/a").await?;
    let revision = writer.set("/s/b", "1").await?.revision;
    east.kill_leader().await;
    west.restart().await;
    let cut = until(&reader, |mirror| !mirror.trouble.is_empty()).await;
    assert!(
        cut.state == MirrorState::Interrupted && cut.age_ms >= 2_000 && cut.revision < Some(revision),
        "{cut:?}"
    );
    assert_eq!(reader.get("/m/a").await?.contents, "0");
    assert!(west.page("/metrics").await.contains(r#"bramah_mirrors{source="east",state="interrupted"} 1"#));
    assert!(status_of(&west.addresses()[0]).await.warnings.iter().any(|warning| warning.about == "mirror"));
    assert!(
        reader.with_deadline(Duration::from_millis(100))?.wait_for_mirror(&copy(), revision).await.is_err()
    );
    east.restart().await;
    assert_eq!(reader.wait_for_mirror(&copy(), revision).await?.state, MirrorState::Following);
    assert_fails(reader.get("/m/a").await, Code::NotFound, "");

    east.kill_leader().await;
    let promotion = reader.promote_mirror(&copy()).await?;
    assert_eq!((promotion.mirror.revision, promotion.differences), (Some(revision), None));
    reader.set("/m/b", "2").await.map(drop)
}

/// Guarantee I-3.
#[tokio::test]
async fn a_source_with_another_history_stops_the_mirror_until_a_resync() -> Result<(), Error> {
    let (mut east, _, _west, reader) = pair(1).await;
    assert_fails(reader.resync_mirror(&copy()).await, Code::InvalidArgument, "has not stopped");
    east.kill_leader().await;
    let folder = tempfile::tempdir().expect("a folder");
    east.configs[0].data = folder.path().join("new");
    east.restart().await;
    let revision = east.client().await.set("/s", "a file now").await?.revision;
    until(&reader, |mirror| mirror.state == MirrorState::Stopped).await;
    assert_fails(reader.wait_for_mirror(&copy(), 99).await, Code::InvalidArgument, "was restored");
    assert_eq!(reader.get("/m/a").await?.contents, "0");
    reader.resync_mirror(&copy()).await?;
    reader.wait_for_mirror(&copy(), revision).await?;
    assert_eq!(reader.get("/m").await?.contents, "a file now");
    Ok(())
}

/// Guarantee I-1.
#[tokio::test]
async fn a_source_that_was_rolled_back_stops_the_mirror_although_its_revision_is_higher() -> Result<(), Error>
{
    let (mut east, _, mut west, reader) = pair(1).await;
    east.kill_leader().await;
    let old = east.configs[0].data.with_extension("old");
    assert!(
        std::process::Command::new("cp")
            .arg("-R")
            .args([&east.configs[0].data, &old])
            .status()
            .unwrap()
            .success()
    );
    east.restart().await;
    reader.wait_for_mirror(&copy(), east.client().await.set("/s/lost", "x").await?.revision).await?;
    west.kill_leader().await;
    east.kill_leader().await;
    east.configs[0].data = old;
    east.restart().await;
    for name in ["/s/a", "/s/new", "/s/new"] {
        east.client().await.set(name, "later").await?;
    }
    west.restart().await;
    let reader = west.client().await;
    until(&reader, |mirror| mirror.state == MirrorState::Stopped).await;
    let differing = reader.compare_mirror(&copy(), None).await?.first;
    let expected =
        [("/m/a", MirrorSide::Both), ("/m/lost", MirrorSide::Here), ("/m/new", MirrorSide::Source)];
    assert_eq!(differing, expected.map(|(name, side)| (name.to_owned(), side)));
    Ok(())
}

/// Guarantees I-4 and I-5.
#[tokio::test]
async fn a_switch_and_the_way_back_lose_no_increment() -> Result<(), Error> {
    let (_east, in_east, _west, in_west) = pair(1).await;
    let mut watch = in_west.watch("/m/a").await?;
    let (sides, acknowledged) = ([(&in_east, "/s/n"), (&in_west, "/m/n")], std::cell::Cell::new(0));
    let count = async |(client, path): (&Client, &str)| loop {
        match client.counter(path).increment(1).await {
            Ok(_) => acknowledged.set(acknowledged.get() + 1),
            Err(error) => assert_fails::<()>(Err(error), Code::InvalidArgument, "read-only mirror"),
        }
    };
    let switch = async {
        for (client, top) in [(&in_west, "/m"), (&in_west, "/m"), (&in_east, "/s")] {
            let before = acknowledged.get();
            eventually("one side counts", async || (acknowledged.get() > before + 5).then_some(())).await;
            client.switch_mirror(&Mirrored::tree(top)).await?;
        }
        in_west.pause_mirror(&copy()).await
    };
    let paused = tokio::select! { paused = switch => paused?, _ = async { tokio::join!(count(sides[0]), count(sides[1])) } => unreachable!() };
    assert_eq!(paused.state, MirrorState::Paused);
    assert!(matches!(in_time(watch.next()).await?, WatchEvent::Gap { .. }));
    let last = in_east.counter("/s/n").increment(1).await?;
    // The last call may have been executed unanswered.
    assert!((1..=2).contains(&(last - acknowledged.get())), "{last:?} after {acknowledged:?}");
    in_west.resume_mirror(&copy()).await?;
    in_west.wait_for_mirror(&copy(), in_east.stat("/s/n").await?.modified_revision).await?;
    assert_eq!(in_west.compare_mirror(&copy(), None).await?.first, []);
    Ok(())
}

/// Guarantee I-5.
#[tokio::test]
async fn neither_a_late_request_nor_a_promotion_spoils_a_switch() -> Result<(), Error> {
    let (east, in_east, west, in_west) = pair(1).await;
    let connect = |site: &Site| {
        MirrorsClient::new(
            Endpoint::from_shared(format!("http://{}", site.addresses()[0])).unwrap().connect_lazy(),
        )
    };
    let (mut to_east, mut to_west) = (connect(&east), connect(&west));
    let first = to_west.list(ListRequest::default()).await.unwrap().into_inner().mirrors.remove(0);
    in_west.switch_mirror(&copy()).await?;
    in_east.switch_mirror(&Mirrored::tree("/s")).await?;
    until(&in_west, |mirror| mirror.state == MirrorState::Following).await;
    let late = ChangeRequest {
        verb: Verb::Promote.into(),
        id: first.id,
        target: first.target.clone(),
        ..Default::default()
    };
    assert!(to_west.change(late).await.is_err(), "both sides are writable");

    let (target, source) =
        (first.source.unwrap().scope, Some(Source { cell: "west".into(), scope: first.target.clone() }));
    let hand_over = ChangeRequest { verb: Verb::HandOver.into(), target, source, ..Default::default() };
    let id = to_west.list(ListRequest::default()).await.unwrap().into_inner().mirrors[0].id;
    to_east.change(hand_over.clone()).await.unwrap();
    east.client().await.promote_mirror(&Mirrored::tree("/s")).await?;
    let late = ChangeRequest { verb: Verb::Promote.into(), id, target: first.target, ..Default::default() };
    assert!(to_west.change(late).await.is_err(), "a cancelled switch went on");

    in_west.wait_for_mirror(&copy(), 0).await?;
    in_west.pause_mirror(&copy()).await?;
    in_east.set("/s/last", "x").await?;
    to_east.change(hand_over).await.unwrap();
    in_west.promote_mirror(&copy()).await?;
    assert_fails(in_west.switch_mirror(&copy()).await, Code::InvalidArgument, "by hand");
    assert_fails(
        in_east.promote_mirror(&Mirrored::tree("/s")).await,
        Code::InvalidArgument,
        "already writable",
    );
    in_east.get("/s/last").await.map(drop)
}

#[tokio::test]
async fn mistakes_change_nothing_and_a_promotion_names_what_is_missing() -> Result<(), Error> {
    let (_east, writer, west, reader) = pair(1).await;
    writer.add_cell("west", west.addresses()).await?;
    assert_fails(
        writer.add_mirror("west", &copy(), &Mirrored::tree("/s/back")).await,
        Code::InvalidArgument,
        "cycle",
    );
    reader.set_quota("/", bramah_client::QuotaLimits { nodes: None, bytes: Some(5) }).await?;
    writer.set("/s/large", "0123456789").await?;
    for (cell, source, target, code, why) in [
        ("north", "/s", "/n", Code::NotFound, "list of cells"),
        ("west", "/m", "/n", Code::InvalidArgument, "itself"),
        ("east", "/typo", "/n", Code::NotFound, "does not exist"),
        ("east", "/s", "/m/n", Code::InvalidArgument, "overlaps"),
        ("east", "/s", "/n/n", Code::QuotaExceeded, "does not fit"),
    ] {
        assert_fails(
            reader.add_mirror(cell, &Mirrored::tree(source), &Mirrored::tree(target)).await,
            code,
            why,
        );
    }
    assert_fails(reader.remove_cell("east").await, Code::InvalidArgument, "a mirror needs east");
    assert_eq!((reader.list("/").await?.len(), reader.mirrors().await?.len()), (1, 1));
    until(&reader, |mirror| mirror.trouble.contains("quota")).await;
    let compared =
        async || reader.preview_promotion(&copy()).await.ok().filter(|it| it.differences.is_some());
    assert_eq!(eventually("the source answers", compared).await.differing, ["/m/large"]);
    Ok(())
}

#[tokio::test]
async fn etcd_clients_read_and_watch_mirrored_keys() -> Result<(), Error> {
    let (east, _, west, reader) = pair(1).await;
    let connect = async |site: &Site| bramah_etcd::Client::connect_in_plain_text(&site.addresses()[0]).await;
    let (source, target) = (connect(&east).await.expect("east"), connect(&west).await.expect("west"));
    reader.add_mirror("east", &Mirrored::keys("s/"), &Mirrored::keys("m/")).await?;
    let (mut requests, mut events) = target.open(methods::WATCH).await.expect("a stream");
    let create = pb::WatchCreateRequest { key: "m/a".into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    requests.send(&pb::WatchRequest { request_union }).expect("sent");
    in_time(events.next()).await.expect("created");
    let put = pb::PutRequest { key: "s/a".into(), value: vec![7; 1 << 20].into(), ..Default::default() };
    let revision = source.call(methods::PUT, &put).await.expect("put").header.expect("a header").revision;
    reader.wait_for_mirror(&Mirrored::keys("m/a"), revision.unsigned_abs()).await?;
    let event = in_time(events.next()).await.expect("no error").expect("an event").events.remove(0);
    assert!(event.kv.expect("a key").value == put.value);
    let refusal = target.call(methods::PUT, &pb::PutRequest { key: "m/a".into(), ..put }).await;
    assert!(
        refusal.expect_err("read-only").to_string().contains("read-only mirror; write it in the cell east")
    );
    Ok(())
}

/// The front end learns of a refusal only after further entries, of which one may have ended the mirror.
#[tokio::test]
async fn etcd_clients_may_retry_a_write_that_was_refused_just_before_a_switch() -> Result<(), Error> {
    let (east, in_east, west, in_west) = pair(1).await;
    let keys = Mirrored::keys("k/");
    in_west.add_mirror("east", &keys, &keys).await?;
    in_west.wait_for_mirror(&keys, 0).await?;
    let connect = async |site: &Site| bramah_etcd::Client::connect_in_plain_text(&site.addresses()[0]).await;
    let sides = [connect(&east).await.expect("east"), connect(&west).await.expect("west")];
    let put = pb::PutRequest { key: "k/a".into(), ..Default::default() };
    let write = async |side: &bramah_etcd::Client| loop {
        if let Err(refusal) = side.call(methods::PUT, &put).await {
            assert_eq!(refusal.code, bramah_etcd::Code::Unavailable, "{refusal}");
        }
    };
    let switch = async {
        for client in [&in_west, &in_east].repeat(5) {
            client.switch_mirror(&keys).await?;
        }
        Ok(())
    };
    tokio::select! {
        switched = switch => switched,
        _ = join_all(sides.iter().cycle().take(32).map(write)) => unreachable!(),
    }
}

#[tokio::test]
async fn the_source_checks_the_certificate_or_token_of_the_mirror() -> Result<(), Error> {
    let (files, credentials) = (Files::new(), tempfile::tempdir().expect("a folder"));
    let mut options = files.options();
    (options.peers_tls, options.mirror_credentials) = (None, Some(credentials.path().into()));
    let (east, west) = tokio::join!(Site::start("east", 1, options.clone()), Site::start("west", 1, options));
    let token = |name| TokenKey::new(&KEY).expect("a key").create(name, None).expect("a token");
    let connect = async |site: &Site, name| {
        let builder = Client::builder().addresses(site.addresses()).deadline(LIMIT);
        builder.tls_ca(files.ca()).token(token(name)).connect().await
    };
    let (writer, admin, bob) =
        (connect(&east, "ann").await?, connect(&west, "ann").await?, connect(&west, "bob").await?);
    for client in [&writer, &admin] {
        client.mkdir("/acl").await?;
        client.set("/acl/ops", "ann\nwest").await?;
    }
    admin.set_acl_names("/", AclNames { change_acl: "ops".into(), ..AclNames::default() }).await?;
    writer.set("/m", "secret").await?;
    writer.set_acl_names("/m", AclNames { read: "ops".into(), ..AclNames::default() }).await?;
    admin.add_cell("east", east.addresses()).await?;

    let (folder, copy) = (credentials.path().join("east"), copy());
    let give = |name, contents: &str| std::fs::write(folder.join(name), contents).expect("written");
    std::fs::create_dir(&folder).expect("created");
    std::fs::copy(files.ca(), folder.join("ca.pem")).expect("copied");
    assert_fails(
        admin.add_mirror("east", &copy, &copy).await,
        Code::PermissionDenied,
        "anonymous may not read",
    );
    give("token", &format!("\u{feff}{}\r\n", token("eve")));
    assert_fails(admin.add_mirror("east", &copy, &copy).await, Code::PermissionDenied, "eve may not read");
    std::fs::remove_file(folder.join("token")).expect("removed");
    let signed = files.authority.sign_user("west", DAY).expect("signed");
    give("client.pem", &(signed.certificate + &signed.key));
    assert_fails(bob.add_mirror("east", &copy, &copy).await, Code::PermissionDenied, "bob");
    admin.add_mirror("east", &copy, &copy).await?;
    admin.wait_for_mirror(&copy, 0).await?;
    assert_fails(bob.get("/m").await, Code::PermissionDenied, "");
    assert_eq!(bob.mirrors().await?, []);

    writer.set("/acl/ops", "ann").await?;
    writer.set("/m", "newer secret").await?;
    until(&admin, |mirror| mirror.trouble.contains("west may not read")).await;
    assert_eq!(admin.get("/m").await?.contents, "secret");
    Ok(())
}

#[tokio::test]
async fn instances_of_a_mirrored_registry_end_with_their_sessions() -> Result<(), Error> {
    let (_east, writer, west, reader) = pair(1).await;
    let instance = bramah_client::discovery::Instance::new("127.0.0.1", 8080);
    let _registration = writer.registry().register("web", "a", instance).await?;
    let registry = Mirrored::tree("/services");
    reader.add_mirror("east", &registry, &registry).await?;
    reader.wait_for_mirror(&registry, 0).await?;
    assert!(west.page("/v1/services/web").await.contains(r#""ephemeral":true"#));
    writer.close().await;
    eventually("it is gone", async || reader.list("/services/web").await.ok().filter(Vec::is_empty)).await;
    Ok(())
}

#[tokio::test]
async fn a_part_of_a_mount_is_mirrored_from_its_owner() -> Result<(), Error> {
    let (_east, writer, _west, reader) = pair(1).await;
    reader.mount("/d", ["east", "west"]).await?;
    let (revision, copy) = (writer.set("/d/a", "1").await?.revision, Mirrored::tree("/n"));
    for source in ["/", "/d", "/d/b"] {
        assert_fails(
            reader.add_mirror("east", &Mirrored::tree(source), &copy).await,
            Code::InvalidArgument,
            "mount",
        );
    }
    reader.add_mirror("east", &Mirrored::tree("/d/a"), &copy).await?;
    reader.wait_for_mirror(&copy, revision).await?;
    assert_eq!(reader.get("/n").await?.contents, "1");
    Ok(())
}

/// Guarantee I-5. etcd's clients wait for a lock by watching the key before their own, and some do not check their own afterwards.
#[tokio::test]
async fn a_waiter_for_a_lock_is_dismissed_when_its_keys_are_switched() -> Result<(), Error> {
    let (east, _, west, in_west) = pair(1).await;
    let connect = async |site: &Site| bramah_etcd::Client::connect_in_plain_text(&site.addresses()[0]).await;
    let (source, target) = (connect(&east).await.expect("east"), connect(&west).await.expect("west"));
    source.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { id: 5, ttl: 600 }).await.expect("granted");
    let holder = pb::PutRequest { key: "lock/a".into(), lease: 5, ..Default::default() };
    source.call(methods::PUT, &holder).await.expect("put");
    let (mut requests, mut events) = source.open(methods::WATCH).await.expect("a stream");
    let create = pb::WatchCreateRequest { key: holder.key.clone(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let watch = pb::WatchRequest { request_union };
    requests.send(&watch).expect("sent");
    in_time(events.next()).await.expect("created");

    let locks = Mirrored::keys("lock/");
    in_west.add_mirror("east", &locks, &locks).await?;
    in_west.switch_mirror(&locks).await?;
    // Another waiter has joined the queue in time, and begins to watch only now.
    let (mut late_requests, mut late_events) = source.open(methods::WATCH).await.expect("a stream");
    late_requests.send(&watch).expect("sent");
    assert!(in_time(late_events.next()).await.expect("no error").expect("a message").canceled);
    let release = pb::DeleteRangeRequest { key: holder.key, ..Default::default() };
    target.call(methods::DELETE_RANGE, &release).await.expect("deleted");
    loop {
        let next = in_time(events.next()).await.expect("no error").expect("a message");
        assert!(
            next.events.iter().all(|event| event.kv.as_ref().is_some_and(|kv| kv.version > 0)),
            "its turn has come"
        );
        if next.canceled {
            return Ok(());
        }
    }
}

#[tokio::test]
async fn a_promotion_tells_what_its_source_may_lack() -> Result<(), Error> {
    let (_east, _, west, in_west) = pair(1).await;
    let north = Site::start("north", 1, ServerOptions::default()).await;
    let in_north = north.client().await;
    in_north.add_cell("west", west.addresses()).await?;
    in_north.add_mirror("west", &copy(), &copy()).await?;
    in_north.wait_for_mirror(&copy(), 0).await?;
    in_west.pause_mirror(&copy()).await?;
    let compared =
        async || in_north.preview_promotion(&copy()).await.ok().filter(|it| it.differences.is_some());
    let upstream = eventually("the source answers", compared).await.source_mirrors;
    assert_eq!(
        Vec::from_iter(upstream.iter().map(|it| (&*it.cell, it.state))),
        [("east", MirrorState::Paused)]
    );
    Ok(())
}
