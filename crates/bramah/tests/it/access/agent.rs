//! The agent of a closed cell serves on, whatever one of its services lacks (guarantee U-8).

use serde_json::{Value, json};

use super::Site;
use crate::consul::Api;
use crate::routes::assert_has;
use crate::support::{Replica, look_until, run};

fn write(site: &Site, name: &str, contents: Value) {
    std::fs::create_dir_all(site.file("consul.d")).unwrap();
    std::fs::write(site.file(&format!("consul.d/{name}.json")), contents.to_string()).unwrap();
}

fn start(site: &Site, flags: &[&str]) -> (Replica, Api) {
    let api = Api::free();
    let own = ["--token-file", &site.token_file("agent"), "--dns-listen", &Api::free().address];
    (site.consul.agent(&api, &[&own, &["--consul-config", &site.file("consul.d")][..], flags].concat()), api)
}

#[track_caller]
fn expect_services(site: &Site, expected: &[&str]) {
    let listed = || {
        let node = site.api("admin").get("catalog/node/host").ok();
        Vec::from_iter(node["Services"].as_object().into_iter().flat_map(|all| all.keys().cloned()))
    };
    assert_eq!(look_until(listed, |ids| ids == expected), expected);
}

#[track_caller]
fn expect_metric(api: &Api, line: &str) {
    let text = look_until(|| api.send("GET", "/metrics", "").body, |text| text.contains(line));
    assert_has(&text, &[line]);
}

#[test]
fn each_service_is_registered_with_its_token_or_the_agents_and_a_refused_one_waits_for_its_grant() {
    for has_folder in [true, false] {
        let site = Site::with_teams(&[]);
        site.admin("acl grant agent --no-token --service metrics");
        write(
            &site,
            "db",
            json!({ "service": { "name": "db" }, "check": { "name": "up", "service_id": "db", "ttl": "1h" } }),
        );
        write(&site, "metrics", json!({ "service": { "name": "metrics", "token": "one of Consul" } }));
        write(&site, "pay", json!({ "service": { "name": "pay", "token": site.token("pay") } }));
        let folder = ["--data-dir", &site.file("data")];
        let (agent, local) = start(&site, if has_folder { &folder } else { &[] });
        expect_services(&site, &["metrics", "pay"]);
        expect_metric(&local, "bramah_agent_refused_services 1");
        let hints = ["bramah acl grant agent --service db", r#"refuses the token of the service "metrics""#];
        assert_has(&look_until(|| agent.log(), |log| hints.iter().all(|it| log.contains(it))), &hints);

        // A reload takes the other changes, also the removal of a service that the agent may not write.
        std::fs::remove_file(site.file("consul.d/pay.json")).unwrap();
        write(&site, "web", json!({ "service": { "name": "web", "token": site.token("web") } }));
        site.signed(&local, "admin").put("agent/reload", json!({})).ok();
        expect_services(&site, &["metrics", "web"]);

        site.admin("acl grant agent --no-token --service db");
        expect_services(&site, &["db", "metrics", "web"]);
        site.api("admin").until("health/checks/db", "/0/CheckID", "up");
        expect_metric(&local, "bramah_agent_refused_services 0");
        site.api("admin").put("catalog/deregister", json!({ "Node": "host" })).ok();
        expect_services(&site, &["db", "metrics", "web"]);
        expect_metric(&local, "bramah_agent_dropped_changes_total 0");
        assert!(!agent.log().contains(&site.token("pay")));
    }
}

#[test]
fn probes_need_no_token_and_checks_use_the_authority_of_the_site() {
    let folder = tempfile::tempdir().unwrap();
    let cell = super::story::from_init();
    cell.json("admin", "acl grant agent --no-token --service api");
    cell.json("admin", "set --consul config/a 1");
    let authority = cell.path("west/admin/ca.pem").display().to_string();
    let check = json!({ "http": format!("https://{}/livez", cell.address), "interval": "1s" });
    let settings = json!({ "enable_agent_tls_for_checks": true, "ca_file": authority, "service": { "name": "api", "check": check } });
    let file = folder.path().join("agent.json").display().to_string();
    std::fs::write(&file, settings.to_string()).unwrap();
    let report = run(&["agent", "--consul-config", &file, "--check"]);
    assert!(!String::from_utf8_lossy(&report.stdout).contains("unneeded"), "{report:?}");

    let local = Api::free();
    let flags = format!("--node host --listen {} --dns-listen {}", local.address, Api::free().address);
    let _agent = Replica::spawn(
        &mut cell.command("west/admin/agent", &format!("agent --consul-config {file} {flags}")),
    );
    local.until("catalog/datacenters", "/0", "dc1");
    for path in ["status/leader", "status/peers", "catalog/datacenters", "agent/metrics"] {
        local.get(path).ok();
    }
    assert_has(&local.get("agent/metrics?format=prometheus").body, &["bramah_agent_has_session 1"]);
    local.get("catalog/nodes").fails(403, "ACL not found");

    let token = std::fs::read_to_string(cell.path("admin.token")).unwrap();
    let admin = local.with(&format!("X-Consul-Token: {}", token.trim()));
    admin.until("health/checks/api", "/0/Status", "passing");
    assert_eq!(admin.get("/kv/config/?keys").ok(), json!(["config/a"]));
}
