//! Consul's API together with backups, quotas and mirrors.

use serde_json::json;

use super::{Api, ConsulCell};
use crate::support::{Layout, Replica, assert_fails, run, stdout, until_success};

#[test]
fn a_restore_keeps_keys_and_checks_and_an_agent_adds_what_came_later() {
    let (mut cell, host) = (ConsulCell::start(1, &[]), Api::free());
    let _agent = cell.agent(&host, &["--dns-listen", &Api::free().address]);
    let (api, backup) = (cell.apis[0].clone(), cell.cell.folder.path().join("backup").display().to_string());
    api.put(&format!("kv/lock?acquire={}", api.session("")), "old").ok();
    api.put("agent/service/register", json!({ "Name": "early", "Check": { "TTL": "1h" } })).ok();
    assert!(stdout(&cell.cell.run(&["backup", "save", &backup])).contains("1 Consul key"));
    assert!(stdout(&run(&["backup", "inspect", &backup])).contains("Consul     1 key"));

    api.put("kv/lock", "lost").ok();
    let known = api.get("kv/lock").index();
    host.put(
        "agent/service/register",
        json!({ "Name": "late", "Check": { "TCP": host.address, "Interval": "1s" } }),
    )
    .ok();
    // The agent remembers a service once it runs its check.
    api.until("health/checks/late", "/0/Status", "passing");

    cell.cell.replicas.clear();
    std::fs::remove_dir_all(cell.data(0)).unwrap();
    cell.flags = vec!["--restore-from".to_owned(), backup];
    let _restored = cell.spawn(0);
    host.until("catalog/services", "", json!({ "consul": [], "early": [], "late": [] }));
    let restored = api.get("kv/lock?raw");
    assert!(restored.body == "old" && restored.index() > known, "{restored:?}");
    assert_eq!(api.get("session/list").ok(), json!([]));
    assert_eq!(api.put(&format!("kv/lock?acquire={}", api.session("")), "").ok(), false);
    api.put("agent/check/pass/service:early", "").ok();
}

#[test]
fn commands_show_the_keys_limit_them_and_tell_the_names_of_services() {
    let ConsulCell { cell, apis, .. } = &ConsulCell::start(1, &[]);
    let (api, value) = (&apis[0], "x".repeat(40_000));
    cell.json(&["quota", "set", "/", "--bytes", "64KiB"]);
    api.put("kv/a", &value).ok();
    api.put("kv/b", &value).fails(500, "quota");
    assert!(stdout(&cell.run(&["status"])).contains("Consul's API: 1 key, 0 sessions"));
    assert_eq!(cell.json(&["status"])["consul"]["keys"], 1);

    api.put("agent/service/register", json!({ "Name": "node_exporter", "Port": 9100 })).ok();
    let name = "node-exporter-d1b5bcc844bf";
    for known in [name, "node_exporter"] {
        assert!(stdout(&cell.run(&["service", "lookup", known])).contains("9100"));
    }
    assert!(stdout(&cell.run(&["service", "ls"])).contains("node_exporter"));
    assert_eq!(cell.json(&["service", "ls"])["services"][0]["service"], name);
    assert_fails(&cell.run(&["service", "lookup", "other_exporter"]), 2, &["other-exporter-"]);
    let proxy = cell.run(&["proxy", "--service", "node_exporter", "--listen", "127.0.0.1:0"]);
    assert_fails(&proxy, 1, &["not a valid name", name]);
}

#[test]
fn a_mirrored_service_can_be_watched_but_not_registered() {
    let ConsulCell { cell, apis, .. } = &ConsulCell::start(1, &[]);
    let (here, there, west) = (&apis[0], Api::free(), Layout { cell: "west", ..Layout::new(1) });
    let mut server = west.server(1, &cell.folder.path().join("west"));
    let _west = Replica::spawn(server.args(["--consul-listen", &there.address]));
    there.wait_until_ready();
    until_success(|| cell.run(&["cell", "add", "west", &west.addresses()]));
    let service = |name| json!({ "Name": name, "Port": 80, "Tags": ["a=`b c`"], "Check": { "TTL": "1h" } });

    assert_fails(&cell.run(&["mirror", "add", "/ls/west/consul", "/copy"]), 1, &["cannot be mirrored"]);
    there.put("agent/service/register", service("web")).ok();
    cell.json(&["mirror", "add", "/ls/west/services/web", "/services/web-west"]);
    here.until("health/checks/web-west", "/0/Status", "critical");
    let passes = here.watch("health/service/web-west?passing");
    there.put("agent/check/pass/service:web", "").ok();
    assert_eq!(passes.join().unwrap().ok()[0]["Service"]["Tags"], json!(["a=`b c`"]));
    here.put("agent/service/register", service("web-west")).fails(500, "mirror");
    there.put("agent/service/deregister/web", "").ok();
    here.until("catalog/services", "", json!({ "consul": [] }));
    there.put("agent/service/register", service("web")).ok();
    here.until("health/checks/web-west", "/0/Status", "critical");
}
