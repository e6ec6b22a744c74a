//! `bramah cp --from-backup` (guarantee B-9).

use serde_json::json;

use super::ConsulCell;
use crate::routes::assert_has;
use crate::support::{assert_fails, stdout};

/// Makes a backup, and returns the start of a command that copies from it.
fn save(cell: &ConsulCell) -> String {
    let file = cell.cell.folder.path().join("backup").display().to_string();
    cell.json(&format!("backup save {file}"));
    format!("cp -r --from-backup {file}")
}

#[test]
fn a_subtree_returns_with_its_quota_and_keeps_what_is_newer() {
    let cell = ConsulCell::start(1, &[]);
    for command in [
        "set -p /app/a/file old",
        "set /app/kept old",
        "counter reset /app/count 100",
        "quota set /app --nodes 9",
        "set -p /acl/x ann",
    ] {
        cell.json(command);
    }
    cell.apis[0].put("agent/service/register", json!({ "Name": "web", "Port": 80 })).ok();
    let copy = save(&cell);
    cell.apis[0].put("agent/service/deregister/web", "").ok();
    cell.json("rm -r /app");
    cell.json("rm -r /acl");

    let planned = stdout(&cell.run(&format!("{copy} --dry-run /app/a /app/a")));
    assert_has(
        &planned,
        &["would create /app\nwould set the quota of /app\nwould create /app/a\nwould create /app/a/file\n"],
    );
    assert_fails(&cell.run("ls /app"), 1, &["/app"]);

    cell.json("set -p /app/kept new");
    cell.json("counter reset /app/count 150");
    assert_has(
        &stdout(&cell.run(&format!("{copy} -n / /"))),
        &["left out /acl", "registered through Consul"],
    );
    let contents = || {
        ["get /app/a/file", "get /app/kept", "counter get /app/count", "get /acl/x"]
            .map(|it| stdout(&cell.run(it)))
    };
    assert_eq!(contents(), ["old", "new", "150\n", ""]);
    assert_eq!(cell.json("quota get /app")["quota"]["limits"]["nodes"], 9);
    assert_eq!(cell.apis[0].get("catalog/service/web").ok(), json!([]));

    assert_eq!([0; 2].map(|_| cell.json(&format!("{copy} /app /app"))["copied"].clone()), [2, 0]);
    cell.json(&format!("{copy} /acl /acl"));
    assert_eq!(contents(), ["old", "old", "100\n", "ann"]);
    assert_fails(&cell.run(&format!("{copy} /never /never")), 1, &["--until"]);
}

#[test]
fn keys_return_with_their_flags_and_quotas_but_locks_do_not() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    api.put("kv/app/a?flags=18446744073709551615", "old").ok();
    api.put(&format!("kv/app/lock?acquire={}", api.session("")), "").ok();
    cell.json("set --keys app/a old");
    cell.native(0).contend_in_etcd("app/lock", 1);
    for store in ["--keys", "--consul"] {
        let json = |command: &str| cell.json(&format!("{command} {store}"));
        json("set app/b old");
        json("quota set app/ --entries 5");
        let copy = save(&cell);
        for command in ["rm -r app/", "quota set app/", "set app/b new"] {
            json(command);
        }
        assert_eq!(
            json(&format!("{copy} --dry-run app/ app/"))["changes"][2],
            json!({ "action": "overwrite", "name": "app/b" })
        );
        let done = json(&format!("{copy} --no-clobber app/ app/"));
        assert_eq!([&done["copied"], &done["unchanged"], &done["skipped"]], [1, 1, 1]);
        assert_eq!([&json("get app/a")["value"], &json("get app/b")["value"]], ["old", "new"]);
        assert_has(&stdout(&cell.run(&format!("quota get app/ {store}"))), &["2 of 5 keys"]);
    }
    assert_eq!(api.get("kv/app/a").ok()[0]["Flags"], u64::MAX);
}
