//! `bramah etcd follow`, `switch` and `finish`. A second cell stands in for etcd; `cargo xtask conformance` uses the real one.

mod hashing;
mod lost_fence;
mod mirrored;
mod readiness;
mod upkeep;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bramah_client::transport::{Listener, Stream, Tcp, Transport};
use bramah_etcd::methods::{self, Typed};
use bramah_etcd::moving::Upstream;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Client, Status, pb};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prost::Message;
use rustix::process::Signal;
use serde_json::Value;

use crate::etcd_commands::await_keyspace;
use crate::support::{
    PATIENCE, ProcessCell, Replica, assert_fails, bramah, look_until, stdout, until_success,
};

async fn connect(cell: &ProcessCell) -> Client {
    Client::connect(&Tcp, &cell.layout.addresses()).await.expect("the replica listens")
}

#[tokio::main(flavor = "current_thread")]
async fn call<Q: Message, R: Message + Default>(
    cell: &ProcessCell,
    method: Typed<Q, R>,
    request: Q,
) -> Result<R, Status> {
    connect(cell).await.call(method, &request).await
}

fn put(cell: &ProcessCell, key: &'static str, lease: i64) -> Result<i64, Status> {
    let request = pb::PutRequest { key: key.into(), value: "v".into(), lease, ..Default::default() };
    call(cell, methods::PUT, request).map(|response| response.header.unwrap().revision)
}

/// An etcd with one key, and a cell that follows it.
fn following() -> (ProcessCell, ProcessCell) {
    following_after(|_| {})
}

fn cell_with_credentials() -> ProcessCell {
    let folder = tempfile::tempdir().unwrap();
    let credentials = folder.path().join("credentials");
    std::fs::create_dir_all(credentials.join("_etcd")).unwrap();
    std::fs::write(credentials.join("_etcd/fence-password"), "secret\n").unwrap();
    ProcessCell::spawn(folder, 1, 1, &["--mirror-credentials", credentials.to_str().unwrap()])
}

fn following_after(prepare: impl FnOnce(&ProcessCell)) -> (ProcessCell, ProcessCell) {
    let (cell, etcd) = (cell_with_credentials(), ProcessCell::start(1));
    cell.wait_for_leader();
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    put(&etcd, "old", 0).unwrap();
    prepare(&etcd);
    assert_eq!(cell.json(&["etcd", "follow", "--from", &etcd.layout.addresses()])["revision"], 2);
    (etcd, cell)
}

fn move_of(cell: &ProcessCell) -> Value {
    cell.json(&["etcd", "status"])["move"].take()
}

/// Calls etcd through its fence.
#[tokio::main(flavor = "current_thread")]
async fn call_inside<Q: Message, R: Message + Default>(
    etcd: &ProcessCell,
    method: Typed<Q, R>,
    request: Q,
) -> Result<R, Status> {
    inside(etcd).call(method, &request).await
}

fn inside(etcd: &ProcessCell) -> Upstream {
    let login = Some(("bramah-fence".to_owned(), "secret".to_owned()));
    Upstream::new(Arc::new(Tcp), vec![etcd.layout.addresses()], vec![login])
}

/// During a second sign-in, the cell could grant the missing lease itself.
#[tokio::main(flavor = "current_thread")]
async fn regrant_inside(etcd: &ProcessCell, id: i64, ttl: i64) -> Result<(), Status> {
    let etcd = inside(etcd);
    let _ = etcd.call(methods::LEASE_REVOKE, &pb::LeaseId { id }).await;
    etcd.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { id, ttl }).await.map(drop)
}

fn keep_alive(cell: &ProcessCell, id: i64) -> Result<i64, Status> {
    call(cell, methods::LEASE_KEEP_ALIVE, pb::LeaseId { id }).map(|it| it.ttl)
}

fn grant(cell: &ProcessCell, id: i64, ttl: i64) {
    call(cell, methods::LEASE_GRANT, pb::LeaseGrantRequest { id, ttl }).unwrap();
}

fn only_time_to_live(cell: &ProcessCell) -> i64 {
    let id = call(cell, methods::LEASE_LEASES, pb::Empty {}).unwrap().leases[0].id;
    call(cell, methods::LEASE_TIME_TO_LIVE, pb::LeaseTimeToLiveRequest { id, keys: false })
        .unwrap()
        .granted_ttl
}

/// The command that lifts the fence.
fn unfence(etcd: &ProcessCell, cell: &ProcessCell, flags: &[&str]) -> Command {
    let mut command =
        bramah(&["etcd", "unfence", "--from", &etcd.layout.addresses(), "--from-user", "bramah-fence"]);
    command
        .arg("--from-password-file")
        .arg(cell.folder.path().join("credentials/_etcd/fence-password"))
        .args(flags);
    command
}

fn begin_switch_back(cell: &ProcessCell) -> Replica {
    Replica::spawn(&mut bramah(&["etcd", "switch", "--back", "--addresses", &cell.layout.addresses()]))
}

fn start_again(cell: &mut ProcessCell) {
    let mut server = cell.layout.server(1, &cell.folder.path().join("replica-1"));
    cell.replicas
        .push(Replica::spawn(server.arg("--mirror-credentials").arg(cell.folder.path().join("credentials"))));
    cell.wait_for_leader();
}

fn replace_by_empty(etcd: &mut ProcessCell) {
    etcd.replicas.remove(0).kill();
    etcd.replicas.push(Replica::spawn(&mut etcd.layout.server(1, &etcd.folder.path().join("empty"))));
    etcd.wait_for_leader();
}

fn save_backup(cell: &ProcessCell) {
    cell.json(&["snapshot", "save", cell.folder.path().join("backup").to_str().unwrap()]);
}

fn continue_from_backup(cell: &mut ProcessCell) {
    restore_backup(cell);
    cell.json(&["etcd", "finish", "--force"]);
}

fn restore_backup(cell: &mut ProcessCell) {
    let backup = cell.folder.path().join("backup");
    cell.replicas.remove(0).kill();
    let mut server = cell.layout.server(1, &cell.folder.path().join("restored"));
    cell.replicas.push(Replica::spawn(
        server
            .arg("--mirror-credentials")
            .arg(cell.folder.path().join("credentials"))
            .arg("--restore-from")
            .arg(backup),
    ));
    cell.wait_for_leader();
    assert_eq!(move_of(cell)["state"], "restored");
}

/// Puts a key until it is told to stop, and checks that one watch sees each of these revisions.
#[tokio::main(flavor = "current_thread")]
async fn write_and_watch(address: String, stops: Arc<AtomicBool>) -> i64 {
    let client = Client::connect(&Tcp, &address).await.unwrap();
    let (mut requests, mut events) = client.open(methods::WATCH).await.unwrap();
    let create = pb::WatchCreateRequest { key: "n".into(), start_revision: 2, ..Default::default() };
    requests.send(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).unwrap();
    assert!(events.next().await.unwrap().unwrap().created);
    let mut puts = 0;
    while !stops.load(Relaxed) {
        let request = pb::PutRequest { key: "n".into(), lease: 7, ..Default::default() };
        let revision = client.call(methods::PUT, &request).await.unwrap().header.unwrap().revision;
        let seen = tokio::time::timeout(PATIENCE, events.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap()
            .events
            .remove(0)
            .kv
            .unwrap();
        puts += 1;
        assert_eq!((seen.mod_revision, seen.version), (revision, puts));
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    puts
}

/// Guarantee V-6.
#[test]
fn clients_notice_neither_switch_and_only_one_side_accepts_writes() {
    let (etcd, cell) = following();
    for id in [7, 8] {
        grant(&cell, id, 600);
    }
    let (stops, address) = (Arc::<AtomicBool>::default(), cell.layout.addresses());
    let told = Arc::clone(&stops);
    let client = std::thread::spawn(move || write_and_watch(address, told));
    assert!(
        call(&cell, methods::ROLE_ADD, pb::Name { name: "r".into() })
            .unwrap_err()
            .message
            .contains("etcd finish")
    );
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["etcd is in charge"]);
    assert_fails(&cell.run(&["etcd", "switch"]), 1, &["may still use etcd directly", "--force"]);
    for _ in 0..2 {
        assert_eq!(cell.json(&["etcd", "switch", "--force"])["state"], "leading");
        put(&etcd, "straggler", 0).unwrap_err();
    }
    put(&cell, "new", 8).unwrap();
    grant(&cell, 9, 600);
    for _ in 0..2 {
        assert_eq!(cell.json(&["etcd", "switch", "--back"])["state"], "following");
    }
    let direct = put(&etcd, "direct", 9).unwrap();
    stops.store(true, Relaxed);
    assert!(client.join().unwrap() > 0);
    for side in [&etcd, &cell] {
        assert_eq!(stdout(&side.run(&["etcd", "ls"])), "direct\nn\nnew\nold\n");
    }
    assert!(cell.json(&["etcd", "switch", "--force"])["compared_revision"].as_i64() >= Some(direct));
    assert!(cell.run(&["etcd", "finish"]).status.success() && move_of(&cell).is_null());
    put(&etcd, "straggler", 0).unwrap_err();
    assert_eq!(call(&cell, methods::LEASE_LEASES, pb::Empty {}).unwrap().leases.len(), 3);
}

/// Guarantee V-6.
#[test]
fn keep_alives_are_answered_while_a_switch_holds_other_calls() {
    let role = || pb::Name { name: "r".into() };
    let (etcd, cell) = following_after(|etcd| {
        let user = pb::UserAddRequest { name: "u".into(), password: "p".into(), ..Default::default() };
        call(etcd, methods::USER_ADD, user).unwrap();
        call(etcd, methods::ROLE_ADD, role()).unwrap();
        call(etcd, methods::USER_GRANT_ROLE, pb::GrantRoleRequest { user: "u".into(), role: "r".into() })
            .unwrap();
    });
    grant(&cell, 7, 600);
    cell.json(&["etcd", "switch", "--force"]);
    // The fence cannot be lifted until the user can get this role back.
    call_inside(&etcd, methods::ROLE_DELETE, pb::RoleName { role: "r".into() }).unwrap();
    let _command = begin_switch_back(&cell);
    cell.replicas[0].wait_for_log("Opening");
    assert_eq!(keep_alive(&cell, 7), Ok(600));
    assert!(move_of(&cell)["state"].as_str().unwrap().starts_with("switching"));
    call_inside(&etcd, methods::ROLE_ADD, role()).unwrap();
    assert_eq!(look_until(|| move_of(&cell), |it| it["state"] == "following")["state"], "following");
}

/// Guarantee V-6.
#[test]
fn a_switch_back_is_given_up_before_it_costs_a_lease() {
    let (etcd, cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    // The cell cannot hand over a lease that is shorter in etcd, or renew one that differs there.
    let differ = |id, ttl| look_until(|| regrant_inside(&etcd, id, ttl), Result::is_ok).unwrap();
    grant(&cell, 7, 600);
    differ(7, 300);
    grant(&cell, 8, 5);
    let stops = AtomicBool::default();
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_eq!(
                look_until(|| keep_alive(&cell, 8), |ttl| *ttl != Ok(5) || stops.load(Relaxed)),
                Ok(5)
            );
        });
        differ(8, 300);
        let output = cell.run(&["etcd", "switch", "--back"]);
        stops.store(true, Relaxed);
        output
    });
    assert_fails(&output, 1, &["given up", "did not renew a lease"]);
}

#[test]
fn a_lock_needs_no_standby_whatever_its_lease() {
    let (etcd, cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    drop(etcd);
    grant(&cell, 9, 400);
    put(&cell, "lock/9", 9).unwrap();
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["etcd cannot be asked", "--force"]);
    cell.json(&["etcd", "finish", "--force"]);
}

#[test]
fn a_rehearsal_is_discarded_and_a_lifted_fence_stops_the_cell() {
    let (etcd, mut cell) = following();
    let address = etcd.layout.addresses();
    call(&etcd, methods::ROLE_ADD, pb::Name { name: "late".into() }).unwrap();
    assert_fails(&cell.run(&["etcd", "switch", "--force"]), 1, &["users or roles were changed"]);
    assert_eq!(cell.json(&["etcd", "finish", "--discard"])["state"], "discarded");
    assert!(put(&cell, "lost", 0).unwrap_err().message.contains("bramah etcd status"));
    cell.json(&["etcd", "follow", "--from", &address]);
    cell.json(&["etcd", "switch", "--force"]);

    let password = cell.folder.path().join("credentials/_etcd/fence-password");
    let as_fence = ["--from-user", "bramah-fence", "--from-password-file", password.to_str().unwrap()];
    assert_fails(&cell.run(&["etcd", "unfence", "--from", &address]), 1, &["--from-user bramah-fence"]);
    let unfence = [&["etcd", "unfence", "--from", &address], &as_fence[..]].concat();
    cell.replicas[0].signal(Signal::STOP);
    let refused = cell.run(&[&unfence[..], &["--cell-has-stopped"]].concat());
    assert_fails(&refused, 1, &[&cell.layout.addresses(), "still accepts connections", "--force"]);
    cell.replicas[0].signal(Signal::CONT);
    cell.json(&[&unfence[..], &["--force", "--lock-delay", "0s"]].concat());
    put(&etcd, "open", 0).unwrap();
    assert_eq!(look_until(|| move_of(&cell), |it| it["state"] != "leading")["state"], "unfenced");
    put(&cell, "second", 0).unwrap_err();
    drop(etcd);
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["restore a backup"]);
    save_backup(&cell);
    continue_from_backup(&mut cell);
    put(&cell, "goes on", 0).unwrap();
}

/// Guarantee M-4.
#[test]
fn a_cell_that_restarts_without_its_standby_serves_and_warns() {
    let (etcd, mut cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    drop(etcd);
    put(&cell, "without a standby", 0).unwrap();
    cell.replicas.remove(0).kill();
    start_again(&mut cell);
    cell.replicas[0].wait_for_log("the cell serves without it");
    assert_eq!(look_until(|| put(&cell, "goes on", 0), Result::is_ok), Ok(4));
    grant(&cell, 7, 10);
    put(&cell, "lock/7", 7).unwrap();
    let warns = || stdout(&cell.run(&["status"])).contains("the standby is not being updated");
    assert!(look_until(warns, |does| *does));
}

#[test]
fn the_fence_of_a_killed_cell_waits_for_the_word_of_the_operator_and_for_two_minutes() {
    let (etcd, mut cell) = following();
    grant(&cell, 7, 300);
    put(&cell, "lock/7", 7).unwrap();
    cell.json(&["etcd", "switch", "--force"]);
    put(&cell, "replayed", 0).unwrap();
    let revision = || etcd.json(&["etcd", "status"])["revision"].take();
    assert_eq!(look_until(revision, |it| *it == 4), 4);
    cell.replicas.remove(0).kill();
    let (address, password) =
        (etcd.layout.addresses(), cell.folder.path().join("credentials/_etcd/fence-password"));
    let as_fence = ["--from-user", "bramah-fence", "--from-password-file", password.to_str().unwrap()];
    let unfence = [&["etcd", "unfence", "--from", &address], &as_fence[..]].concat();
    assert_fails(&cell.run(&unfence), 1, &[&cell.layout.addresses(), "--cell-has-stopped"]);
    let waiting = Replica::spawn(&mut bramah(&[&unfence[..], &["--cell-has-stopped"]].concat()));
    waiting.wait_for_log("waiting 120 s");
    put(&etcd, "early", 0).unwrap_err();
    drop(waiting);
    cell.json(&[&unfence[..], &["--cell-has-stopped", "--lock-delay", "0s"]].concat());
    put(&etcd, "open", 0).unwrap();
}

#[test]
fn a_user_of_the_fence_that_has_no_role_yet_does_not_keep_the_cell_out() {
    let etcd = ProcessCell::start(1);
    await_keyspace(&etcd);
    put(&etcd, "old", 0).unwrap();
    let add = |name: &str, password: &str| pb::UserAddRequest {
        name: name.into(),
        password: password.into(),
        ..Default::default()
    };
    call(&etcd, methods::USER_ADD, add("root", "other")).unwrap();
    call(&etcd, methods::USER_GRANT_ROLE, pb::GrantRoleRequest { user: "root".into(), role: "root".into() })
        .unwrap();
    call(&etcd, methods::USER_ADD, add("bramah-fence", "secret")).unwrap();
    call(&etcd, methods::AUTH_ENABLE, pb::Empty {}).unwrap();
    let logins = [("bramah-fence", "secret"), ("root", "other")]
        .map(|(user, password)| Some((user.to_owned(), password.to_owned())));
    let upstream = Upstream::new(Arc::new(Tcp), vec![etcd.layout.addresses()], logins.into());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert_eq!(runtime.block_on(upstream.header()).unwrap().revision, 2);
}

/// Abandoned sign-ins would keep a slow etcd busy for ever.
#[test]
fn callers_that_give_up_do_not_multiply_the_sign_ins() {
    struct Counted(Arc<AtomicUsize>);
    impl Transport for Counted {
        fn connect(&self, address: &str) -> BoxFuture<'static, std::io::Result<Box<dyn Stream>>> {
            self.0.fetch_add(1, Relaxed);
            Tcp.connect(address)
        }

        fn listen(&self, address: &str) -> BoxFuture<'static, std::io::Result<Box<dyn Listener>>> {
            Tcp.listen(address)
        }
    }
    let (etcd, count) = (ProcessCell::start(1), Arc::<AtomicUsize>::default());
    let upstream =
        || Upstream::new(Arc::new(Counted(Arc::clone(&count))), vec![etcd.layout.addresses()], vec![None]);
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let first = upstream();
        assert!((0..3).all(|_| first.client().now_or_never().is_none()));
        upstream().succeeding(&first).client().await.unwrap();
    });
    assert_eq!(count.load(Relaxed), 1);
}

#[test]
fn a_copy_of_an_etcd_that_has_lost_its_past_grants_no_lock() {
    let (mut etcd, cell) = following();
    put(&cell, "only in the copy", 0).unwrap();
    assert_eq!(look_until(|| cell.json(&["etcd", "status"])["revision"].take(), |it| *it == 3), 3);
    replace_by_empty(&mut etcd);
    await_keyspace(&etcd);
    grant(&etcd, 7, 600);
    put(&etcd, "lock/7", 7).unwrap();
    assert_eq!(look_until(|| move_of(&cell), |it| it["differs"] == true)["differs"], true);
    assert_fails(&cell.run(&["etcd", "finish", "--discard"]), 1, &["only the cell has", "--force"]);
    let refusal = call(&cell, methods::LOCK, pb::LockRequest { name: "lock".into(), lease: 0 }).unwrap_err();
    assert!(refusal.message.contains("differs from etcd"), "{refusal}");
}

/// Guarantees L-9 and L-10.
#[test]
fn a_copy_that_outlives_its_etcd_is_restored_and_says_why_its_locks_wait() {
    let (etcd, mut cell) = following();
    let contend = |cell: &ProcessCell, id, key, ttl| {
        grant(cell, id, ttl);
        put(cell, key, id)
    };
    contend(&etcd, 7, "lock/7", 300).unwrap();
    let revision = || cell.json(&["etcd", "status"])["revision"].take();
    assert_eq!(look_until(revision, |it| *it == 3), 3);
    drop(etcd);
    save_backup(&cell);
    continue_from_backup(&mut cell);
    assert_eq!(stdout(&cell.run(&["etcd", "ls"])), "lock/7\nold\n");
    assert_eq!(only_time_to_live(&cell), 300);
    assert!(
        contend(&cell, 8, "other/8", 10)
            .unwrap_err()
            .message
            .contains("s more, because this cell was restored")
    );
    let warns = || stdout(&cell.run(&["status"])).contains("some locks are withheld for");
    assert!(look_until(warns, |does| *does));
    cell.json(&["cell", "resume", "--forget-leases"]);
}

#[test]
fn the_copy_has_the_new_time_to_live_of_a_lease_that_is_granted_again() {
    let (etcd, mut cell) = following();
    grant(&cell, 7, 100);
    for order in [&["switch", "--force"], &["switch", "--back"]] {
        cell.json(&[&["etcd"], &order[..]].concat());
    }
    call(&cell, methods::LEASE_REVOKE, pb::LeaseId { id: 7 }).unwrap();
    grant(&cell, 7, 600);
    put(&cell, "leased", 7).unwrap();
    drop(etcd);
    save_backup(&cell);
    continue_from_backup(&mut cell);
    assert_eq!(only_time_to_live(&cell), 600);
}

/// Guarantee V-7.
#[test]
fn the_fence_of_a_finished_move_is_lifted_only_with_a_lock_delay() {
    let (etcd, mut cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    cell.json(&["etcd", "finish"]);
    cell.replicas.remove(0).kill();
    let run = |flags| unfence(&etcd, &cell, flags).output().unwrap();
    assert_fails(&run(&["--cell-has-stopped"]), 1, &["the move was finished", "--lock-delay"]);
    assert!(run(&["--cell-has-stopped", "--lock-delay", "0s"]).status.success());
}

#[test]
fn a_restored_cell_does_not_drop_the_later_writes_of_its_standby_unasked() {
    let (etcd, mut cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    save_backup(&cell);
    put(&cell, "later", 0).unwrap();
    assert_eq!(look_until(|| etcd.json(&["etcd", "status"])["revision"].take(), |it| *it == 3), 3);
    restore_backup(&mut cell);
    assert_fails(&cell.run(&["etcd", "finish"]), 1, &["revision 3, and the backup at 2", "unfence"]);
    assert!(unfence(&etcd, &cell, &["--force", "--lock-delay", "0s"]).output().unwrap().status.success());
    cell.json(&["etcd", "finish", "--discard"]);
    cell.json(&["etcd", "follow", "--from", &etcd.layout.addresses()]);
    assert_fails(&cell.run(&["etcd", "switch", "--force"]), 1, &["would grant no lock"]);
}

#[test]
fn the_cell_learns_the_new_address_of_a_member_of_etcd() {
    let (etcd, cell) = following();
    let (peers, clients) = etcd
        .layout
        .members()
        .split_once('/')
        .map(|(a, b)| (a.to_owned(), b.replace("127.0.0.1", "localhost")))
        .unwrap();
    etcd.json(&["member", "set-address", &format!("{peers}/{clients}")]);
    let expected = serde_json::json!([clients]);
    assert_eq!(look_until(|| move_of(&cell)["addresses"].take(), |it| *it == expected), expected);
    put(&cell, "goes on", 0).unwrap();
}

#[test]
fn the_lag_of_a_full_copy_grows() {
    let (etcd, cell) = following();
    cell.json(&["quota", "set", "/", "--bytes", "64KiB"]);
    let large = pb::PutRequest { key: "large".into(), value: vec![0; 100_000].into(), ..Default::default() };
    for lag in [1, 2] {
        call(&etcd, methods::PUT, large.clone()).unwrap();
        assert_eq!(look_until(|| move_of(&cell)["lag"].take(), |it| *it == lag), lag);
    }
}

#[test]
fn the_user_of_the_cell_stays_in_etcd_until_the_copy_is_discarded() {
    let (etcd, cell) = following();
    let users = || call(&etcd, methods::USER_LIST, pb::Empty {}).unwrap().users;
    cell.json(&["etcd", "switch", "--force"]);
    cell.json(&["etcd", "switch", "--back"]);
    assert!(matches!(&users()[..], [name] if name.starts_with("bramah-cell-")), "{:?}", users());
    cell.json(&["etcd", "finish", "--discard"]);
    assert!(users().is_empty());
}

#[test]
fn late_calls_of_an_interrupted_switch_do_not_cost_the_copy() {
    let (etcd, cell) = following();
    call(&etcd, methods::ROLE_ADD, pb::Name { name: "bramah-fence".into() }).unwrap();
    assert_eq!(cell.json(&["etcd", "switch", "--force"])["state"], "leading");
    put(&etcd, "straggler", 0).unwrap_err();
}

#[test]
fn a_copy_is_not_discarded_under_its_clients() {
    let (_etcd, cell) = following();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    grant(&cell, 7, 600);
    let stream = runtime.block_on(async {
        let client = connect(&cell).await;
        let (mut requests, mut responses) = client.open(methods::LEASE_KEEP_ALIVE).await.unwrap();
        requests.send(&pb::LeaseId { id: 7 }).unwrap();
        responses.next().await.unwrap();
        (client, requests, responses)
    });
    assert_fails(&cell.run(&["etcd", "finish", "--discard"]), 1, &["1 stream of", "point them at etcd"]);
    drop((stream, runtime));
    until_success(|| cell.run(&["etcd", "finish", "--discard"]));
}

#[test]
fn a_second_move_warns_of_the_same_limits_as_its_rehearsal() {
    let etcd = ProcessCell::spawn(tempfile::tempdir().unwrap(), 1, 1, &["--etcd-max-txn-ops", "5000"]);
    let cell = cell_with_credentials();
    [&etcd, &cell].into_iter().for_each(|side| {
        side.wait_for_leader();
        await_keyspace(side);
    });
    cell.json(&["quota", "set", "/", "--bytes", "1000000"]);
    for _ in 0..2 {
        let losses = cell.json(&["etcd", "follow", "--from", &etcd.layout.addresses()])["losses"].to_string();
        assert!(losses.contains("etcd may hold") && losses.contains("max_txn_ops"), "{losses}");
        cell.json(&["etcd", "finish", "--discard"]);
    }
}

#[test]
fn a_standby_that_is_full_is_reported() {
    let (etcd, cell) = following();
    cell.json(&["etcd", "switch", "--force"]);
    let alarm = pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 };
    call_inside(&etcd, methods::ALARM, alarm).unwrap();
    put(&cell, "new", 0).unwrap();
    let is_reported = |it: &Value| it["problem"].as_str().is_some_and(|it| it.contains("space exceeded"));
    assert!(is_reported(&look_until(|| move_of(&cell), is_reported)));
}

#[test]
fn keep_alives_and_reads_leave_a_member_of_etcd_that_hangs() {
    let (etcd, cell) = (ProcessCell::start(3), ProcessCell::start(1));
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    let follower = etcd.wait_for_leader() % 3;
    let addresses = etcd.layout.addresses();
    cell.json(&["etcd", "follow", "--from", addresses.split(',').nth(follower).unwrap()]);
    grant(&cell, 7, 600);
    keep_alive(&cell, 7).unwrap();
    etcd.replicas[follower].signal(Signal::STOP);
    call(&cell, methods::RANGE, Upstream::any_read()).unwrap();
    assert_eq!(keep_alive(&cell, 7), Ok(600));
}

#[test]
fn an_import_fences_etcd_on_request() {
    let [etcd, cell] = [(); 2].map(|()| ProcessCell::start(1));
    [&etcd, &cell].into_iter().for_each(await_keyspace);
    put(&etcd, "old", 0).unwrap();
    assert_eq!(
        cell.json(&["etcd", "import", "--fence", "--from", &etcd.layout.addresses()])["hashes_equal"],
        true
    );
    assert!(put(&etcd, "late", 0).is_err() && put(&cell, "late", 0).is_ok());
    let read = pb::RangeRequest { key: "leased".into(), keys_only: true, ..Default::default() };
    grant(&cell, 7, 600);
    put(&cell, "leased", 7).unwrap();
    assert_eq!(
        call(&cell, methods::RANGE, read).unwrap().kvs[0].lease,
        7,
        "a read of keys only has the lease"
    );
}
