//! `bramah etcd …`. A second cell stands in for etcd, so these tests also read the snapshots that a cell sends.

use std::path::Path;
use std::time::Instant;

use bramah_client::transport::Tcp;
use bramah_etcd::methods::{self, Typed};
use bramah_etcd::{Client, pb};
use prost::Message;
use serde_json::{Value, json};

use crate::support::{PATIENCE, ProcessCell, assert_fails, look_until, ports, stdout};

const OF_ETCD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../etcd/__fuzz__/snapshot/corpus/of-etcd-3.7");

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

#[tokio::main(flavor = "current_thread")]
async fn call<Q: Message, R: Message + Default>(cell: &ProcessCell, method: Typed<Q, R>, request: Q) -> R {
    let client = Client::connect(&Tcp, &cell.layout.addresses()).await.expect("the replica listens");
    client.call(method, &request).await.expect("the call succeeds")
}

pub(crate) fn put(cell: &ProcessCell, key: &[u8], value: &[u8], lease: i64) {
    let (key, value) = (key.to_vec().into(), value.to_vec().into());
    call(cell, methods::PUT, pb::PutRequest { key, value, lease, ..Default::default() });
}

/// A new cell gets its keyspace a moment after its first leader, and a call waits only briefly for that.
pub(crate) fn await_keyspace(cell: &ProcessCell) {
    let is_newest = |status: &Value| status["cell_version"] == status["replicas"][0]["newest_version"];
    let status = look_until(|| cell.json(&["status"]), is_newest);
    assert!(is_newest(&status), "{status}");
}

fn new_cell() -> ProcessCell {
    let cell = ProcessCell::start(1);
    await_keyspace(&cell);
    cell
}

/// A cell at revision 6, compacted at 3, with three keys and a lease.
fn used_cell() -> ProcessCell {
    let cell = new_cell();
    call(&cell, methods::LEASE_GRANT, pb::LeaseGrantRequest { id: 26, ttl: 3_600 });
    for value in ["one", "two", "three"] {
        put(&cell, b"/a", value.as_bytes(), 0);
    }
    put(&cell, b"/a\x1b[2J\xff", b"\x00\xff", 26);
    put(&cell, b"/large", &vec![7; 1_500_000], 0);
    call(&cell, methods::COMPACT, pb::CompactionRequest { revision: 3, ..Default::default() });
    cell
}

#[test]
fn keys_of_any_bytes_are_listed_and_read() {
    let cell = used_cell();
    assert_eq!(stdout(&cell.run(&["etcd", "ls"])), "/a\n/a\\x1b[2J\\xff\n/large\n");
    assert!(stdout(&cell.run(&["etcd", "ls", "-l", "/a\\x1b"])).ends_with(" 000000000000001a\n"));
    let page = cell.json(&["etcd", "ls", "/a", "--limit", "1"]);
    assert_eq!(json!([page["count"], page["more"], page["keys"][0]["version"]]), json!([2, true, 3]));
    assert_eq!(cell.run(&["etcd", "get", "/a\\x1b[2J\\xff"]).stdout, b"\x00\xff");
    assert_eq!(cell.json(&["etcd", "get", "/a\\x1b[2J\\xff"])["value_base64"], "AP8=");
    assert_eq!(cell.json(&["etcd", "get", "/a", "--revision", "3"])["value"], "two");
    assert_fails(&cell.run(&["etcd", "get", "/a", "--revision", "2"]), 1, &["compacted"]);
    assert_fails(&cell.run(&["etcd", "get", "/b\n"]), 1, &["the key /b\\x0a does not exist"]);

    let status = cell.json(&["etcd", "status"]);
    assert_eq!(
        json!(["revision", "compacted", "keys", "leases"].map(|name| &status[name])),
        json!([6, 3, 3, 1])
    );
    assert!(stdout(&cell.run(&["etcd", "status"])).contains("1.4 MiB of "));
    assert!(stdout(&cell.run(&["status"])).contains("\netcd keyspace: 3 keys, 1 lease, revision 6;"));
}

#[test]
fn an_import_takes_over_the_history_and_the_users() {
    let (source, cell) = (used_cell(), new_cell());
    assert!(!stdout(&cell.run(&["status"])).contains("keyspace"));
    let root = || "root".to_owned();
    call(
        &source,
        methods::USER_ADD,
        pb::UserAddRequest { name: root(), password: root(), ..Default::default() },
    );
    call(&source, methods::USER_GRANT_ROLE, pb::GrantRoleRequest { user: root(), role: root() });
    call(&source, methods::AUTH_ENABLE, pb::Empty {});
    let (url, password) =
        (format!("http://{}", source.layout.addresses()), cell.folder.path().join("password"));
    let import =
        ["etcd", "import", "--from", &url, "--from-user", "root", "--from-password-file", text(&password)];

    assert_fails(&cell.run(&import[..4]), 1, &["--from-user"]);
    std::fs::write(&password, "wrong").expect("a temporary file");
    assert_fails(&cell.run(&import), 1, &["etcd at", "invalid user ID or password"]);
    std::fs::write(&password, "root\r\n").expect("a temporary file");
    let done = cell.json(&import);
    let facts =
        ["revision", "versions", "leases", "users", "hashes_equal", "written_since"].map(|name| &done[name]);
    assert_eq!(json!(facts), json!([6, 4, 1, 1, true, false]), "{done}");
    assert_eq!(cell.json(&["etcd", "status"])["auth_enabled"], true);
    let get = ["etcd", "get", "/a", "--revision", "3", "--user", "root", "--password-file", text(&password)];
    assert_eq!(stdout(&cell.run(&get)), "two");
    assert_fails(&cell.run(&get[..3]), 1, &["--user"]);
    assert_fails(&cell.run(&import), 1, &["has been used"]);
}

#[test]
fn an_import_says_that_etcd_was_written_to_meanwhile() {
    let (source, until) = (used_cell(), Instant::now() + PATIENCE);
    let import = || stdout(&new_cell().run(&["etcd", "import", "--from", &source.layout.addresses()]));
    // Where no write happens to fall between the snapshot and the comparison, another import follows.
    let warns = || {
        std::thread::scope(|scope| {
            let importing = scope.spawn(import);
            while !importing.is_finished() {
                put(&source, b"/busy", b"", 0);
            }
            let said = importing.join().expect("the import ends");
            assert!(said.contains("on both sides"), "{said}");
            said.contains("WARNING: etcd was written to after the snapshot")
        })
    };
    while !warns() {
        assert!(Instant::now() < until, "no import noticed the writes");
    }
}

#[test]
fn an_import_that_fails_leaves_the_keyspace_unused() {
    let (source, cell) = (used_cell(), new_cell());
    let nobody = format!("http://127.0.0.1:{}", ports(1)[0]);
    assert_fails(&cell.run(&["etcd", "import", "--from", &nobody]), 3, &["cannot reach etcd"]);
    assert_fails(&cell.run(&["etcd", "import"]), 2, &["--from", "--file"]);
    cell.json(&["quota", "set", "/", "--bytes", "1000000"]);
    let import = ["etcd", "import", "--from", &source.layout.addresses()];
    assert_fails(&cell.run(&import), 1, &["quota", "nothing was imported"]);

    // Without the SHA-256, damage shows only once the import has begun.
    let (mut bytes, file) = (std::fs::read(OF_ETCD).expect("a snapshot"), cell.folder.path().join("db"));
    bytes.truncate(bytes.len() - 32);
    while let Some(start) = bytes.windows(9).position(|revision| revision == b"\0\0\0\0\0\0\0\x06_") {
        bytes[start + 8] = b'-';
    }
    std::fs::write(&file, bytes).expect("a temporary file");
    assert_fails(
        &cell.run(&["etcd", "import", "--file", text(&file)]),
        1,
        &["damaged", "nothing was imported"],
    );
    assert_eq!(cell.json(&["etcd", "import", "--file", OF_ETCD])["revision"], 6);
}

#[test]
fn serializable_reads_are_measured_only_in_the_protocol_of_etcd() {
    let cell = used_cell();
    let bench = ["bench", "--workload", "serializable-read", "--keys", "10", "--clients", "2"];
    let report = cell.bench(&[&bench[1..], &["--warmup", "0", "--protocol", "etcd"]].concat());
    assert!(report["workload"] == "serializable-read" && report["errors"] == 0, "{report}");
    assert_eq!(cell.run(&bench).status.code(), Some(2));
}

#[test]
fn an_import_names_the_limits_that_the_cell_lacks() {
    let limits = ["--etcd-max-txn-ops", "1000", "--etcd-max-request-bytes", "4MiB"];
    let source = ProcessCell::spawn(tempfile::tempdir().expect("a folder"), 1, 1, &limits);
    let from = source.layout.addresses();
    crate::support::until_success(|| crate::support::run(&["--addresses", &from, "etcd", "status"]));
    let cell = new_cell();
    cell.json(&["quota", "set", "/", "--bytes", "8MiB"]);
    let losses = cell.json(&["etcd", "import", "--from", &from])["losses"].to_string();
    for advice in ["quota set / --bytes", "`etcd.max_request_bytes` to 4194304", "`etcd.max_txn_ops` to 1000"]
    {
        assert!(losses.contains(advice), "{losses}");
    }
}
