//! `bramah agent`.

use rustix::process::Signal;
use serde_json::json;

use super::{Api, ConsulCell};

#[test]
fn a_restart_changes_nothing_and_only_leaving_removes_the_node() {
    let (cell, api, dns, folder) =
        (ConsulCell::start(1, &[]), Api::free(), Api::free().address, tempfile::tempdir().unwrap());
    let (replica, file) = (&cell.apis[0], folder.path().join("web.hcl"));
    let web =
        r#"ui = true service { name = "web" port = 80 check { args = ["echo", "fine"] interval = "1s" } }"#;
    std::fs::write(&file, web).unwrap();
    let files = folder.path().to_str().unwrap();
    let flags =
        ["--dns-listen", &dns, "--lease", "60s", "--enable-local-script-checks", "--config-dir", files];
    let agent = cell.agent(&api, &flags);
    agent.wait_for_log("ignored ui");
    agent.wait_for_log("the agent has no data folder");
    api.put("agent/service/register", json!({ "Name": "api", "Check": { "TTL": "1h" } })).ok();
    for (verb, status) in [("pass", "passing"), ("fail", "critical"), ("pass", "passing")] {
        api.put(&format!("agent/check/{verb}/service:api"), "").ok();
        assert_eq!(replica.get("health/checks/api").ok()[0]["Status"], status);
    }
    replica.until("health/checks/web", "/0/Output", "fine\n");

    let before = replica.get("health/state/any").index();
    agent.signal(Signal::TERM);
    assert!(agent.wait().0.success());
    let agent = cell.agent(&api, &flags);
    assert_eq!(replica.get("health/state/any").index(), before);

    replica.put("catalog/deregister", json!({ "Node": "host" })).ok();
    replica.until("catalog/services", "", json!({ "api": [], "consul": [], "web": [] }));
    std::fs::write(&file, "service {").unwrap();
    api.put("agent/reload", "").fails(500, "web.hcl: line 1");
    std::fs::remove_file(&file).unwrap();
    agent.signal(Signal::HUP);
    replica.until("catalog/services", "", json!({ "api": [], "consul": [] }));
    api.put("agent/leave", "").ok();
    assert!(agent.wait().0.success() && replica.get("catalog/node/host").ok().is_null());
}

#[test]
fn the_services_of_a_silent_agent_stay_as_critical_and_its_sessions_end() {
    let (cell, api) = (ConsulCell::start(1, &[]), Api::free());
    let (replica, agent) =
        (&cell.apis[0], cell.agent(&api, &["--dns-listen", &Api::free().address, "--lease", "4s"]));
    api.put("agent/service/register", json!({ "Name": "web" })).ok();
    api.session("");
    agent.signal(Signal::STOP);
    replica.until("session/list", "", json!([]));
    replica.until("health/service/web", "/0/Checks/0/Status", "critical");
    agent.signal(Signal::CONT);
    api.until("health/service/web", "/0/Checks/0/Status", "passing");

    let waiting = api.watch("kv/lock?");
    cell.cell.replicas[0].signal(Signal::STOP);
    waiting.join().unwrap().fails(500, "the agent reaches none");
}

#[test]
fn a_query_goes_on_while_each_replica_is_killed() {
    let (mut cell, api) = (ConsulCell::start(3, &[]), Api::free());
    let _agent = cell.agent(&api, &["--dns-listen", &Api::free().address, "--lease", "60s"]);
    let waiting = api.watch("kv/a?raw");
    for place in 0..3 {
        cell.cell.replicas.remove(place).kill();
        let restarted = cell.spawn(place);
        cell.cell.replicas.insert(place, restarted);
        cell.apis[place].wait_until_ready();
    }
    cell.apis[0].put("kv/a", "news").ok();
    assert_eq!(waiting.join().unwrap().body, "news");
}

#[test]
fn after_a_reboot_a_service_is_critical_until_its_check_passes() {
    let (cell, api, dns) = (ConsulCell::start(1, &[]), Api::free(), Api::free().address);
    let (replica, flags) = (&cell.apis[0], ["--dns-listen", &dns, "--lease", "2s"]);
    let agent = cell.agent(&api, &flags);
    api.put(
        "agent/service/register",
        json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } }),
    )
    .ok();
    agent.kill();
    replica.until("health/node/host", "/0/Status", "critical");
    let agent = cell.agent(&api, &flags);
    replica.until("health/node/host", "/0/Status", "passing");
    assert_eq!(replica.get("health/service/web?passing").ok(), json!([]));

    agent.kill();
    replica.until("health/node/host", "/0/Status", "critical");
    replica.put("agent/force-leave/host", "").ok();
    assert_eq!(replica.get("catalog/services").ok(), json!({ "consul": [] }));
}
