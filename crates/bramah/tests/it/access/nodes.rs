//! What one team cannot do to another through Consul's catalog, and what its queries learn of permissions.

use serde_json::{Value, json};

use super::Site;
use crate::support::{assert_fails, stdout};

const FILTERED: &str = "X-Consul-Results-Filtered-By-Acls: true";

#[test]
fn the_right_to_a_service_reaches_no_node_and_no_other_service() {
    let site = Site::with_teams(&[]);
    let (_agent, local, _) = site.agent();
    let pay = site.signed(&local, "pay");
    let web = site.signed(&local, "web");
    pay.put("agent/service/register", json!({ "Name": "pay", "Port": 1, "Check": { "TTL": "1h" } })).ok();
    web.put("agent/service/register", json!({ "Name": "web", "Port": 1 })).ok();
    site.api("agent").put("catalog/register", json!({ "Node": "db", "Address": "127.0.0.5" })).ok();

    let own = json!({ "Service": "web", "Port": 1 });
    for (path, body) in [
        ("agent/service/register", json!({ "Name": "web", "ID": "pay" })),
        ("agent/check/register", json!({ "Name": "service:pay", "ServiceID": "web", "TTL": "1h" })),
        ("agent/check/register", json!({ "Name": "of the node", "TTL": "1h" })),
        ("catalog/register", json!({ "Node": "db", "Address": "127.0.0.6" })),
        ("catalog/register", json!({ "Node": "db", "SkipNodeUpdate": true, "Service": own })),
        ("catalog/deregister", json!({ "Node": "host", "CheckID": "serfHealth" })),
    ] {
        web.put(path, body).fails(403, "may not write /services/");
    }
    let posing = site.api("web").with("bramah-consul-node: host").with("bramah-consul-forwarded: true");
    let posing = posing.with(&format!("bramah-consul-agent-token: {}", site.token("web")));
    posing.put("agent/service/register", json!({ "Name": "web" })).fails(403, "/services/.nodes/host");

    // The agent brings its node back, although it may write none of the services that it remembers.
    site.api("admin").put("catalog/deregister", json!({ "Node": "host" })).ok();
    site.api("admin").until("health/node/host", "/0/Status", "passing");
}

#[test]
fn a_file_that_is_forged_through_the_tree_takes_no_check_and_names_no_other_service_or_node() {
    let site = Site::with_teams(&[]);
    let (_agent, local, _) = site.agent();
    let pay = site.signed(&local, "pay");
    site.signed(&local, "web").put("agent/service/register", json!({ "Name": "web", "Port": 1 })).ok();
    pay.put(
        "agent/service/register",
        json!({ "Name": "pay", "Port": 1, "Check": { "TTL": "1h", "Status": "passing" } }),
    )
    .ok();
    let genuine: Value =
        serde_json::from_str(&stdout(&site.by("web", "get /services/web/host@web"))).unwrap();
    let forge = |change: &dyn Fn(&mut Value)| {
        let mut file = genuine.clone();
        change(&mut file["consul"]);
        assert!(site.by("web", &format!("set /services/web/host@web {file}")).status.success());
    };

    let failing = json!({ "name": "forged", "status": "critical" });
    forge(&|it| it["service"]["checks"] = json!({ "serfHealth": failing, "service:pay": failing }));
    assert!(pay.get("health/checks/web").body.contains("forged"));
    pay.session(json!({ "Checks": ["serfHealth", "service:pay"] }));
    forge(&|it| it["node"] = json!("test"));
    assert_eq!(site.api("pay").get("agent/services").ok(), json!({}));
    forge(&|it| it["service"]["name"] = json!("pay"));
    assert_eq!(pay.get("agent/health/service/name/pay").ok().as_array().unwrap().len(), 1);
}

#[test]
fn a_public_service_shows_only_the_health_of_its_closed_node() {
    let site = Site::with_teams(&[]);
    site.admin("acl grant web --no-token --service web --public");
    let check = json!({ "Name": "disk", "Status": "critical", "Output": "secret" });
    let service = json!({ "Service": "web", "Port": 1 });
    let node = json!({ "Node": "db", "Address": "127.0.0.5", "NodeMeta": { "rack": "secret" }, "Check": check, "Service": service });
    site.api("admin").put("catalog/register", node).ok();
    for path in ["health/service/web", "catalog/service/web"] {
        assert_eq!(["", "web"].map(|who| site.api(who).get(path).body.contains("secret")), [false, true]);
    }
    site.api("").until("health/service/web", "/0/Checks/0/Status", "critical");
    assert_eq!(site.api("").get("health/service/web?node-meta=rack:secret").ok(), json!([]));
}

#[test]
fn lists_say_that_they_are_filtered_and_a_grant_wakes_their_queries() {
    let site = Site::with_teams(&[]);
    site.api("pay").put("kv/pay/a", "1").ok();
    site.api("pay").put("agent/service/register", json!({ "Name": "pay", "Port": 1 })).ok();
    let newcomer = site.api("new");
    let lists = ["kv/pay/?recurse", "health/service/pay?", "catalog/services?"];
    // Where there is nothing, the answer is the same, so that it reveals no name.
    for path in lists.iter().chain(&["kv/pay/none?keys", "health/service/none"]) {
        assert_eq!(
            [&newcomer, &site.api("pay")].map(|api| api.get(path).head.contains(FILTERED)),
            [true, false],
            "{path}"
        );
    }
    let waiting = lists.map(|path| (newcomer.get(path).index(), newcomer.watch(path)));
    site.consul.wait_for_queries(0, 3);
    site.admin("acl grant new --no-token --read-only --consul pay/ --discovery");
    for (before, query) in waiting {
        let answer = query.join().unwrap();
        assert!(answer.body.contains("pay") && answer.index() > before, "{answer:?}");
    }
    newcomer.put("kv/pay/a", "2").fails(403, "Permission denied");
}

#[test]
fn a_directory_stays_while_it_guards_keys() {
    let site = Site::with_teams(&[]);
    site.api("pay").put("kv/pay/a", "1").ok();
    for command in ["rm /consul/pay", "rm --recursive /consul"] {
        assert_fails(&site.by("admin", command), 1, &["delete those keys first"]);
    }
    site.api("pay").send("DELETE", "/v1/kv/pay/a", "").ok();
    site.admin("rm /consul/pay");
}
