//! An agent with a data folder, whose host owns its registrations (guarantee U-7).

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::dns::{A, until_resolved};
use super::{Api, ConsulCell};
use crate::support::{Replica, look_until, run, stdout};

const LEDGER: &str = "bramah-agent.json";

fn agent(cell: &ConsulCell, api: &Api, folder: &Path, flags: &[&str]) -> Replica {
    let own =
        ["--data-dir", folder.to_str().unwrap(), "--dns-listen", &Api::free().address, "--lease", "60s"];
    cell.agent(api, &[&own, flags].concat())
}

fn register(api: &Api, id: &str) {
    api.put("agent/service/register", json!({ "Name": "web", "ID": id, "Port": 80 })).ok();
}

fn keys(object: &Value) -> String {
    Vec::from_iter(object.as_object().into_iter().flatten().map(|(key, _)| key.as_str())).join(" ")
}

#[track_caller]
fn until_catalog_has(replica: &Api, ids: &str) {
    let found =
        look_until(|| keys(&replica.get("catalog/node/host").json()["Services"]), |found| found == ids);
    assert_eq!(found, ids);
}

#[test]
fn a_deployment_during_an_outage_reaches_the_catalog_although_the_agent_is_killed() {
    let mut cell = ConsulCell::start(1, &[]);
    let api = Api::free();
    let folder = tempfile::tempdir().unwrap();
    let first = agent(&cell, &api, folder.path(), &[]);
    register(&api, "old");
    register(&api, "kept");
    api.put("agent/service/register", json!({ "Name": "db", "Check": { "TTL": "1h" } })).ok();
    api.put(
        "agent/check/register",
        json!({ "Name": "failing", "ServiceID": "kept", "TTL": "1h", "Status": "passing" }),
    )
    .ok();
    let _second = cell.outage(|cell| {
        api.put("agent/check/fail/failing", "").ok();
        api.put("agent/service/deregister/old", "").ok();
        register(&api, "new");
        first.kill();
        let second = agent(cell, &api, folder.path(), &[]);
        assert_eq!(keys(&api.get("agent/services").ok()), "db kept new");
        api.get("agent/health/service/name/db?format=text").fails(503, "critical");
        api.put("agent/check/pass/service:db", "").ok();
        assert_eq!(api.get("agent/health/service/name/db").ok()[0]["AggregatedStatus"], "passing");
        api.put("agent/service/deregister/old", "").fails(404, "Unknown service");
        second
    });
    until_catalog_has(&cell.apis[0], "db kept new");
    cell.apis[0].until("health/checks/web", "/0/Status", "critical");
    cell.apis[0].until("health/checks/db", "/0/Status", "passing");
    assert_eq!(folder.path().join(LEDGER).metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn the_host_restores_what_the_catalog_loses_and_what_it_has_left_with() {
    let cell = ConsulCell::start(1, &[]);
    let replica = &cell.apis[0];
    let api = Api::free();
    let folder = tempfile::tempdir().unwrap();
    let first = agent(&cell, &api, folder.path(), &[]);
    register(&api, "own");
    api.put("agent/maintenance?enable=true", "").ok();
    replica
        .put(
            "catalog/register",
            json!({ "Node": "host", "SkipNodeUpdate": true, "Service": { "Service": "added" } }),
        )
        .ok();
    replica.put("catalog/deregister", json!({ "Node": "host", "ServiceID": "own" })).ok();
    until_catalog_has(replica, "added own");

    first.signal(Signal::USR2);
    assert!(first.wait().0.success() && replica.get("catalog/node/host").ok().is_null());
    let _second = agent(&cell, &api, folder.path(), &[]);
    assert_eq!(keys(&api.get("agent/services").ok()), "own");
    assert_eq!(keys(&api.get("agent/checks").ok()), "_node_maintenance");
}

#[test]
fn a_node_without_an_id_is_adopted_but_a_new_host_inherits_nothing() {
    let cell = ConsulCell::start(1, &[]);
    let replica = &cell.apis[0];
    let api = Api::free();
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let without_folder = cell.agent(&api, &["--dns-listen", &Api::free().address, "--lease", "60s"]);
    register(&api, "billing");
    without_folder.kill();
    let adopting = agent(&cell, &api, old.path(), &[]);
    replica.put("catalog/deregister", json!({ "Node": "host" })).ok();
    until_catalog_has(replica, "billing");

    api.session("");
    let other = Api::free();
    let _successor = agent(&cell, &other, new.path(), &[]);
    until_catalog_has(replica, "");
    assert_eq!(replica.get("session/list").ok(), json!([]));
    assert!(adopting.wait().1.contains("has taken the name host"));
}

#[test]
fn a_reboot_within_the_lease_ends_sessions_and_doubts_checks() {
    let cell = ConsulCell::start(1, &[]);
    let api = Api::free();
    let folder = tempfile::tempdir().unwrap();
    let first = agent(&cell, &api, folder.path(), &[]);
    api.put(
        "agent/service/register",
        json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } }),
    )
    .ok();
    api.session("");
    let counts = || {
        ["session/list", "health/service/web?passing"]
            .map(|path| api.get(path).ok().as_array().unwrap().len())
    };
    first.kill();
    let restarted = agent(&cell, &api, folder.path(), &[]);
    assert_eq!(counts(), [1, 1]);

    restarted.kill();
    let file = folder.path().join(LEDGER);
    let mut ledger: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    ledger["joined_in"] = json!("an earlier boot");
    std::fs::write(file, ledger.to_string()).unwrap();
    let _rebooted = agent(&cell, &api, folder.path(), &[]);
    assert_eq!(counts(), if cfg!(all(target_os = "linux", not(bramah_portable))) { [0, 0] } else { [1, 1] });
}

#[test]
fn a_closed_cell_decides_afterwards_and_meanwhile_each_token_has_only_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    run(&["token", "key", &path("key")]);
    let token =
        |name: &str| stdout(&run(&["token", "create", name, "--key-file", &path("key")])).trim().to_owned();
    std::fs::write(path("admin"), token("admin")).unwrap();
    let mut cell = ConsulCell::start(1, &["--token-key-file", &path("key")]);
    for command in [
        "acl init --admin admin",
        "acl grant web --no-token --service web",
        "acl grant db --no-token --service db",
    ] {
        cell.json(&format!("--token-file {} {command}", path("admin")));
    }
    let dns = Api::free().address;
    let settings = json!({ "acl": { "tokens": { "default": token("web"), "dns": token("db") } } });
    std::fs::write(path("tokens.json"), settings.to_string()).unwrap();
    let web = Api::free();
    let flags = [
        "--token-file",
        &path("admin"),
        "--consul-config",
        &path("tokens.json"),
        "--data-dir",
        &path("data"),
    ];
    let agent = cell.agent(&web, &[&flags[..], &["--dns-listen", &dns, "--lease", "5s"]].concat());
    let db = web.with(&format!("X-Consul-Token: {}", token("db")));
    register(&web, "old");
    db.put("agent/service/register", json!({ "Name": "db", "Port": 5432 })).ok();
    // The service is not public, so only the DNS token finds it.
    until_resolved(&dns, "db", A, (1, [127, 0, 0, 9]));

    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    cell.outage(|_| {
        agent.wait_for_log("the agent reaches no leader");
        db.put("agent/service/deregister/old", "").fails(500, "only the token that has registered");
        db.get("agent/service/old").fails(500, "only the token that has registered");
        let check = json!({ "TCP": target.local_addr().unwrap(), "Interval": "1s" });
        db.put("agent/service/register", json!({ "Name": "web", "ID": "forged", "Check": check })).ok();
        db.put("agent/maintenance?enable=true", "").ok();
        web.put("agent/service/deregister/old", "").ok();
        register(&web, "new");
        let own = web.get("agent/services");
        assert!(keys(&own.ok()) == "new" && own.head.contains("Filtered-By-Acls: true"), "{own:?}");
        web.get("agent/health/service/name/web").ok();
    });
    until_catalog_has(&cell.apis[0].with(&format!("X-Consul-Token: {}", token("admin"))), "db new");
    agent.wait_for_log(r#"the cell refuses the service "forged""#);
    target.set_nonblocking(true).unwrap();
    assert!(target.accept().is_err(), "a check has run that the cell had not accepted");
}
