//! Which queries a change wakes, and what large lists and catalogs cost.

use serde_json::{Value, json};

use super::{Api, ConsulCell};

fn register(api: &Api, node: &str, id: &str, status: &str) {
    let service = json!({ "Service": "web", "ID": id, "Port": 80, "Tags": [node], "Weights": { "Passing": 0, "Warning": 0 } });
    let check = json!({ "CheckID": id, "Name": "alive", "ServiceID": id, "Status": status });
    api.put(
        "catalog/register",
        json!({ "Node": node, "Address": "127.0.0.7", "Service": service, "Check": check }),
    )
    .ok();
}

#[test]
fn a_change_raises_only_the_indexes_that_it_concerns() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    register(api, "a", "one", "passing");
    register(api, "b", "one", "passing");
    let paths = ["health/service/web", "health/node/a", "health/node/b", "catalog/services", "catalog/nodes"];
    let raised_by = |change: &dyn Fn()| {
        let before = paths.map(|path| api.get(path).index());
        change();
        Vec::from_iter(
            paths
                .into_iter()
                .zip(before)
                .filter(|(path, index)| api.get(path).index() > *index)
                .map(|it| it.0),
        )
    };
    assert_eq!(raised_by(&|| register(api, "a", "one", "warning")), ["health/service/web", "health/node/a"]);

    // The answer stays the same, but APISIX takes its return as the signal to read all services.
    let waiting = api.watch("catalog/services?");
    cell.wait_for_queries(0, 1);
    assert_eq!(
        raised_by(&|| register(api, "b", "two", "passing")),
        ["health/service/web", "health/node/b", "catalog/services", "catalog/nodes"]
    );
    waiting.join().unwrap().ok();
}

#[test]
fn a_catalog_that_follows_changes_equals_one_that_is_read_afresh() {
    let mut cell = ConsulCell::start(1, &[]);
    let api = cell.apis[0].clone();
    let lists = || {
        [
            "health/state/any",
            "health/state/warning",
            "catalog/services",
            "catalog/nodes",
            "health/service/web",
            "health/node/a",
        ]
        .map(|it| api.get(it).ok())
    };
    for step in 0..60 {
        let node = ["a", "b", "c"][step % 3];
        let id = (step % 4).to_string();
        match step % 7 {
            0 => drop(api.put("catalog/deregister", json!({ "Node": node })).ok()),
            1 => drop(api.put("catalog/deregister", json!({ "Node": node, "ServiceID": id })).ok()),
            2 => drop(cell.json(&format!(
                r#"set --parents /services/web/{id} {{"address":"127.0.1.{step}","port":80}}"#
            ))),
            _ => register(&api, node, &id, ["passing", "warning"][step % 2]),
        }
        lists();
    }
    let followed = lists();
    cell.outage(|_| ());
    assert_eq!(lists(), followed);
}

#[test]
fn a_filter_selects_and_a_wrong_one_is_named() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    register(api, "a", "one", "passing");
    register(api, "b", "one", "warning");
    let found = api.get("health/service/web?filter=b+in+Service.Tags+and+Checks.Status+!%3D+critical").ok();
    assert_eq!(Vec::from_iter(found.as_array().unwrap().iter().map(|it| &it["Node"]["Node"])), ["b"]);
    api.get("health/service/web?filter=Servce.Port%3D%3D1").fails(400, "Servce");
    assert_eq!(api.get("catalog/service/consul").ok().as_array().unwrap().len(), 1);
}

#[test]
fn a_doubled_slash_is_cleaned_unless_a_key_has_it_or_it_would_widen_a_deletion() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    api.put("kv//app//x", "clean").ok();
    api.put("kv/app/%2Fy", "literal").ok();
    assert_eq!(api.get("kv/?keys").ok(), json!(["app//y", "app/x"]));
    assert_eq!(["kv/app//x?raw", "kv/app//y?raw"].map(|it| api.get(it).body), ["clean", "literal"]);
    for _ in 0..2 {
        api.send("DELETE", "/v1/kv/app//?recurse", "").ok();
    }
    assert_eq!(api.get("kv/?keys").ok(), json!(["app/x"]));
}

#[test]
fn an_export_may_be_larger_than_the_memory_for_clients() {
    let cell = ConsulCell::start(1, &["--memory-limit", "512MiB"]);
    let api = &cell.apis[0];
    let value = "v".repeat(500_000);
    (0..80).for_each(|key| drop(api.put(&format!("kv/{key:02}"), &value).ok()));
    let exported = api.get("kv/?recurse").ok();
    assert_eq!(
        Vec::from_iter(exported.as_array().unwrap().iter().map(|it| it["Key"].clone())),
        Vec::from_iter((0..80).map(|key| Value::from(format!("{key:02}"))))
    );
}
