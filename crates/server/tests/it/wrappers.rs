//! The client's calls on handles, quotas and sessions, at a real replica: each does what it says.

use bramah_client::{
    AclNames, Client, Error, Guard, IncrementOptions, Kind, LockPage, QuotaLimits, Request, SessionEntry,
    SetOptions, TxnOp, TxnOutcome,
};

use crate::raw::{Alone, LEADERS_SESSION, alone};
use crate::recipes::in_time;

async fn client(alone: &Alone) -> Client {
    let addresses = [alone.server.client_address().to_string()];
    in_time(Client::builder().addresses(addresses).name("wrappers").connect()).await.expect("it is there")
}

/// The numbers of the sessions that belong to clients.
fn of_clients(sessions: &[SessionEntry]) -> Vec<u64> {
    sessions
        .iter()
        .filter(|entry| !entry.client.starts_with(LEADERS_SESSION))
        .map(|entry| entry.session)
        .collect()
}

/// Guarantees N-3, K-1, H-3: a counter through its handle, and that it is gone for it once deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_through_its_handle() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        let handle = client.open("/n").read().write().create().kind(Kind::Counter).await.unwrap();
        assert_eq!((handle.value().await.unwrap(), handle.increment(2).await.unwrap()), (0, 2));
        let ceiling = IncrementOptions { ceiling: Some(5), ..IncrementOptions::default() };
        assert_eq!(handle.add(3, ceiling).await.unwrap(), 5);
        assert!(matches!(handle.add(1, ceiling).await, Err(Error::OutOfRange { current: Some(5), .. })));
        assert!(matches!(
            handle.set_value(9).if_value(4).await,
            Err(Error::ValueMismatch { current: Some(5), .. })
        ));
        assert_eq!((handle.set_value(9).if_value(5).await.unwrap(), handle.value().await.unwrap()), (9, 9));
        let stat = handle.stat().await.unwrap();
        assert_eq!((stat.kind, stat.length, stat.instance), (Kind::Counter, 8, handle.instance()));
        assert!(matches!(handle.contents().await, Err(Error::WrongKind { .. })));
        handle.delete().await.unwrap();
        client.counter("/n").increment(1).await.unwrap();
        assert!(matches!(handle.value().await, Err(Error::NodeDeleted { .. })), "another node has its name");
    })
    .await;
}

/// Guarantees N-6, N-7, N-8, A-1: files and directories through handles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_and_directories_through_handles() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        let open = client.open("/d").read().write().change_acl();
        let directory = open.create().kind(Kind::Directory).await.unwrap();
        for name in ["b", "a"] {
            let file = directory.open(name).read().write().create().contents(name).await.unwrap();
            assert_eq!(
                (file.path(), file.contents().await.unwrap().contents),
                (&*format!("/d/{name}"), name.into())
            );
        }
        let names: Vec<_> = directory.read_dir().await.unwrap().into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["a", "b"]);
        let page = directory.directory_page().limit(1).await.unwrap();
        assert!(page.entries.len() == 1 && page.more);
        // Not opened for what it takes away: the cell would close it.
        let guard = directory.open("a").read().change_acl().await.unwrap();
        let names = AclNames { write: "staff".into(), ..AclNames::default() };
        let set = guard.set_acl_names(names.clone()).if_generation(0).await.unwrap();
        assert_eq!(client.stat("/d/a").await.unwrap().acl, names);
        let refused = guard.set_acl_names(AclNames::default()).if_generation(0).await;
        assert!(matches!(refused, Err(Error::GenerationMismatch { .. })), "{refused:?}");
        guard.set_acl_names(AclNames::default()).if_generation(set.generation).await.unwrap();
        let file = directory.open("a").read().write().await.unwrap();
        assert_eq!(file.set_contents("new").await.unwrap().generation, 2);
        let refused = file.set_contents("old").if_generation(1).await;
        assert!(matches!(refused, Err(Error::GenerationMismatch { current: Some(2), .. })), "{refused:?}");
        assert_eq!(client.get("/d/a").await.unwrap().contents, "new");
        assert!(matches!(directory.delete().await, Err(Error::NotEmpty { .. })));
        assert!(matches!(file.delete().if_generation(1).await, Err(Error::GenerationMismatch { .. })));
        file.delete().if_generation(2).await.unwrap();
        assert!(matches!(client.stat("/d/a").await, Err(Error::NotFound { .. })));
        let other = directory.open("b").write().await.unwrap();
        other.set_contents("new").parents().await.unwrap();
        let reader = directory.open("b").read().await.unwrap();
        assert!(matches!(reader.set_contents("x").await, Err(Error::HandleLacksRight { .. })));
    })
    .await;
}

/// Guarantee L-4: what is done through a handle that is tied to a lock fails once the lock is not held any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_is_tied_to_a_lock() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        let lock = client.lock("/l").await.unwrap();
        let file = client.open("/f").read().write().create().await.unwrap();
        let sequencer = lock.sequencer().clone();
        file.set_sequencer(Some(&sequencer)).await.unwrap();
        file.set_contents("while it is held").await.unwrap();
        lock.release().await.unwrap();
        assert!(matches!(file.set_contents("after").await, Err(Error::SequencerInvalid { .. })));
        assert!(matches!(file.set_sequencer(Some(&sequencer)).await, Err(Error::SequencerInvalid { .. })));
        file.set_sequencer(None).await.unwrap();
        assert_eq!(file.contents().await.unwrap().contents, "while it is held");
        file.delete().await.unwrap();
        assert!(matches!(file.set_sequencer(None).await, Err(Error::NodeDeleted { .. })), "guarantee H-3");
    })
    .await;
}

/// Guarantees N-10, S-1: quotas and sessions as they are.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_and_sessions_are_told() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        client.mkdir("/d").await.unwrap();
        let limits = QuotaLimits { nodes: Some(1), bytes: None };
        client.set_quota("/d", limits).await.unwrap();
        client.set("/d/f", "123").await.unwrap();
        assert!(matches!(client.set("/d/g", "").await, Err(Error::QuotaExceeded { .. })));
        let quota = client.quota("/d").await.unwrap();
        assert_eq!((quota.limits, quota.used_nodes, quota.used_bytes), (limits, 1, 3));
        client.set_quota("/d", QuotaLimits::default()).await.unwrap();
        client.set("/d/g", "").await.unwrap();

        let lock = client.lock("/l").await.unwrap();
        let (mut stream, other) = alone.new_session().await;
        stream.open(1, "/f").await;
        let page = client.session_page().limit(100).await.unwrap();
        let mine =
            page.sessions.iter().find(|entry| entry.session == lock.handle().session()).expect("it is there");
        assert_eq!((&*mine.client, mine.handles, mine.holding, mine.waiting), ("wrappers", 1, 1, 0));
        assert!(!page.more && page.sessions.iter().any(|entry| entry.session == other && entry.holding == 0));
        let first = client.session_page().limit(1).await.unwrap();
        assert!(first.sessions.len() == 1 && first.more);
        let rest = client.session_page().after(first.sessions[0].session).limit(100).await.unwrap();
        assert_eq!(of_clients(&rest.sessions), of_clients(&page.sessions[1..]));
    })
    .await;
}

/// Guarantees N-5, N-7, K-1: what a call is refined by holds, whichever way it goes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_refined() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        let mismatch = |error: Error, now| matches!(error, Error::GenerationMismatch { current, .. } if current == Some(now));
        assert!(matches!(client.set("/d/a", "1").await, Err(Error::NotFound { .. })));
        let first = client.set("/d/a", "1").if_absent().parents().await.unwrap();
        assert!(mismatch(client.set("/d/a", "2").if_absent().await.unwrap_err(), first.generation));
        let second = client.set("/d/a", "2").if_generation(first.generation).await.unwrap();
        assert!(mismatch(client.set("/d/a", "3").if_generation(1).await.unwrap_err(), second.generation));
        assert_eq!(client.get("/d/a").await.unwrap().contents, "2");

        client.set("/d/b", "").await.unwrap();
        let page = client.directory_page("/d").limit(1).await.unwrap();
        assert!(page.entries[0].name == "a" && page.more);
        client.delete("/d/b").if_generation(1).await.unwrap();
        let rest = client.directory_page("/d").after("a");
        let then = client.directory_page("/d").after("a").at_revision(page.revision);
        assert_eq!((rest.await.unwrap().entries.len(), then.await.unwrap().entries.len()), (0, 1));
        assert!(mismatch(client.delete("/d/a").if_generation(1).await.unwrap_err(), second.generation));

        let counter = client.counter("/n");
        assert!(matches!(counter.set(5).if_value(0).await, Err(Error::NotFound { .. })));
        assert_eq!(counter.set(5).await.unwrap(), 5);
        assert!(matches!(counter.set(7).if_value(6).await, Err(Error::ValueMismatch { current: Some(5), .. })));
        assert_eq!(counter.set(7).if_value(5).await.unwrap(), 7);
        assert_eq!(counter.set(8).if_value(None).await.unwrap(), 8);

        let locks = [client.lock("/d/x").await.unwrap(), client.lock("/d/y").await.unwrap()];
        let paths = async |page: Request<'_, LockPage>| {
            let page = page.await.unwrap();
            page.locks.into_iter().map(|lock| lock.path).collect::<Vec<_>>()
        };
        assert_eq!(paths(client.lock_page()).await, ["/d/x", "/d/y"]);
        assert_eq!(paths(client.lock_page().below("/d/x")).await, ["/d/x"]);
        assert_eq!(paths(client.lock_page().after("/d/x").limit(1)).await, ["/d/y"]);
        drop(locks);
    })
    .await;
}

/// Programs that were written for the forms before go on as they are.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(deprecated, reason = "that is what is tried")]
async fn deprecated_forms_still_work() {
    let alone = alone().await;
    let client = client(&alone).await;
    in_time(async {
        let options = SetOptions { if_generation: Some(0), parents: true };
        let generation = client.set_with("/d/a", "1", options).await.unwrap().generation;
        assert!(client.set_with("/d/a", "1", options).await.is_err());
        assert_eq!(client.list_page("/d", "", 0).await.unwrap().entries.len(), 1);
        assert_eq!(client.list_page_at("/d", "a", 1, 0).await.unwrap().entries.len(), 0);
        assert!(client.set_acl("/d/a", AclNames::default(), Some(99)).await.is_err());
        client.set_acl("/d/a", AclNames::default(), None).await.unwrap();
        let lock = client.lock("/d/a").try_().await.unwrap();
        assert_eq!(client.list_locks("", "", 0).await.unwrap().locks.len(), 1);
        assert_eq!(of_clients(&client.list_sessions(0, 0).await.unwrap().sessions).len(), 1);
        lock.release().await.unwrap();
        assert!(client.delete_if("/d/a", generation + 1).await.is_err());
        client.delete_if("/d/a", generation).await.unwrap();

        let counter = client.counter("/n");
        assert_eq!(counter.reset(5).await.unwrap(), 5);
        assert_eq!(counter.compare_and_reset(5, 6).await.unwrap(), 6);
        let set = client.txn().then([TxnOp::reset_counter("/n", 7)]).commit().await.unwrap();
        assert_eq!(set.outcomes, [TxnOutcome::Counter(7)]);
        let handle = client.open("/n").write().change_acl().await.unwrap();
        assert_eq!(handle.reset(8, Some(7)).await.unwrap(), 8);
        assert_eq!(handle.reset(9, None).await.unwrap(), 9);
        handle.set_acl(AclNames::default(), None).await.unwrap();
        handle.delete_if(0).await.unwrap_err();

        let file = client.open("/f").write().create().await.unwrap();
        file.set_contents_if("new", 1).await.unwrap();
        let root = client.open("/").await.unwrap();
        assert_eq!(root.read_dir_page("d", 1, 0).await.unwrap().entries[0].name, "f");
    })
    .await;
}

/// Guarantee N-6: what is too large is said to be so, however much too large it is, and whether it is one file or many.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_large_is_too_large() {
    let alone = alone().await;
    let address = alone.server.client_address().to_string();
    let single = in_time(Client::builder().addresses(address).without_session()).await.unwrap();
    let client = client(&alone).await;
    in_time(async {
        for bytes in [256 * 1024 + 1, 278_600, 1_000_000, 5_000_000] {
            for client in [&client, &single] {
                let error = client.set("/f", vec![7; bytes]).await.unwrap_err();
                assert!(matches!(error, Error::TooLarge { .. }), "{bytes}: {error:?}");
                assert!(!error.may_have_been_done());
            }
            let error = client.open("/f").create().contents(vec![7; bytes]).await.unwrap_err();
            assert!(matches!(error, Error::TooLarge { .. }), "{bytes}: {error:?}");
        }
        // Names and the rest take less than 1 KiB here.
        let halves = |bytes| [TxnOp::set("/a", vec![7; bytes]), TxnOp::set("/b", vec![7; bytes])];
        assert!(client.txn().then(halves(135 * 1024)).commit().await.unwrap().held);
        for client in [&client, &single] {
            let error = client.txn().then(halves(136 * 1024)).commit().await.unwrap_err();
            assert!(matches!(error, Error::TooLarge { .. }), "{error:?}");
        }
    })
    .await;
}

/// Guarantee N-9: if the guards do not hold, the compiler has warned whoever ignores the result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[deny(unfulfilled_lint_expectations)]
#[expect(unused_must_use, reason = "the warning is what this test is about")]
async fn a_guard_that_did_not_hold_is_not_overlooked() {
    let alone = alone().await;
    let client = client(&alone).await;
    client.txn().when([Guard::exists("/none")]).then([TxnOp::mkdir("/d")]).commit().await.unwrap();
    assert!(matches!(client.stat("/d").await, Err(Error::NotFound { .. })), "nothing was done");
}
