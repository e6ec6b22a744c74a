//! The commands in a cell that has all three stores.

use serde_json::{Value, json};

use super::ConsulCell;
use crate::routes::assert_has;
use crate::support::{assert_fails, look_until, stderr, stdout};

#[test]
fn keys_of_both_stores_are_written_listed_copied_and_deleted_alike() {
    let cell = ConsulCell::start(1, &[]);
    for store in ["--keys", "--consul"] {
        let run = |command: &str| cell.run(&format!("{command} {store}"));
        for key in ["app/a", "app/../ü?%41#", "apple"] {
            assert!(run(&format!("set {key} v{key}")).status.success());
            assert_eq!(stdout(&run(&format!("get {key}"))), format!("v{key}"));
        }
        assert_has(&stdout(&run("cp -r app/ app/copy/")), &["copied 2 keys"]);
        assert_eq!(stdout(&run("ls app/c")), "app/copy/../ü?%41#\napp/copy/a\n");
        assert_fails(&run("rm app/"), 1, &["-r deletes"]);
        assert_fails(&cell.cell.run(&["rm", "-r", store, ""]), 2, &["empty"]);
        assert!(run("rm -r app/").status.success());
        assert_eq!(stdout(&run("ls")), "apple\n");
        assert_fails(&run("get app/a"), 1, &["does not exist"]);
    }
    assert_eq!(cell.apis[0].get("kv/apple?raw").body, "vapple");
    assert_fails(&cell.run("quota set --consul /app/ --bytes 1"), 2, &["do not begin with a slash"]);
    assert_has(&stderr(&cell.run("ls /consul")), &["only the ACLs"]);
}

#[test]
fn locks_and_sessions_of_all_stores_are_shown_and_ended() {
    let cell = ConsulCell::start(1, &[]);
    cell.native(0).contend_in_etcd("jobs/a", 0xb0);
    cell.native(0).contend_in_etcd("jobs/a", 0xa0);
    let session = cell.apis[0].session(json!({ "Name": "vault", "LockDelay": "60s" }));
    cell.apis[0].put(&format!("kv/jobs/b?acquire={session}"), "").ok();
    for command in ["lock ls", "session ls", "top --once --interval 200ms"] {
        let shown = look_until(|| stdout(&cell.run(command)), |shown| shown.contains("jobs/b"));
        assert_has(&shown, &["jobs/a", "00000000000000b0", "jobs/b", "vault"]);
    }
    let locks = cell.json("lock ls");
    assert_eq!((&locks["locks"], &locks["etcd_locks"][0]["waiters"]), (&json!([]), &json!(1)));

    for ending in ["session end --keys b0".to_owned(), format!("session end {session}")] {
        assert_has(&stderr(&cell.run(&ending)), &["not waited for"]);
        assert_fails(&cell.run(&ending), 1, &["it may have ended"]);
    }
    assert_has(&stdout(&cell.run("lock ls")), &["lease 00000000000000a0", "lock-delay"]);
}

#[test]
fn du_adds_up_directories_and_prefixes() {
    let cell = ConsulCell::start(1, &[]);
    for name in ["/a/b/c", "/a/b/d", "/a/b-c", "/a/e/f/g"] {
        cell.json(&format!("set -p {name} 1234"));
        cell.json(&format!("set --keys {name} 1234"));
    }
    let parts = |usage: &Value| {
        Value::from_iter(
            usage["parts"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| json!([it["name"], it["entries"], it["bytes"]])),
        )
    };
    assert_eq!(
        parts(&cell.json("du /a/")["tree"]),
        json!([["/a/b/", 2, 8], ["/a/e/", 2, 4], ["/a/b-c", 1, 4]])
    );
    let all = cell.json("du --limit 2");
    assert_eq!(
        (parts(&all["etcd"]), &all["etcd"]["omitted"]),
        (json!([["/a/", 4, 42], ["/a/b/", 2, 20]]), &json!(1))
    );
    assert_fails(&cell.run("du /missing"), 1, &["/missing"]);
}

#[test]
fn health_changes_at_a_quota_and_only_plain_directories_vanish_with_their_service() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    cell.json("mkdir /services/made");
    let names = ["made", "limited", "plain"];
    for name in names {
        api.put(
            "agent/service/register",
            json!({ "Name": name, "Port": 80, "Check": { "TTL": "1h", "Status": "passing" } }),
        )
        .ok();
    }
    cell.json("quota set /services/limited --bytes 1");
    api.put("agent/check/fail/service:limited?note=a+long+reason", "").ok();
    api.put("agent/service/maintenance/limited?enable=true", "").ok();
    api.until("health/service/limited?passing", "", json!([]));
    for name in names {
        api.put(&format!("agent/service/deregister/{name}"), "").ok();
    }
    let left = look_until(|| stdout(&cell.run("ls /services")), |left| !left.contains("plain"));
    assert_eq!(left, ".nodes/\nlimited/\nmade/\n");
}
