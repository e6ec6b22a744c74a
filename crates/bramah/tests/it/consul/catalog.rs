//! The catalog, which is the registry.

use std::net::TcpListener;

use serde_json::json;

use super::ConsulCell;
use crate::support::{look_until, stdout};

#[test]
fn each_side_sees_the_instances_of_the_other() {
    let cell = ConsulCell::start(1, &[]);
    let (api, backend) = (&cell.apis[0], TcpListener::bind(super::Api::free().address).unwrap());
    let address = backend.local_addr().unwrap();
    let service =
        json!({ "Name": "Web", "Port": address.port(), "Check": { "TCP": address, "Interval": "1s" } });
    let is_listed_as = |health: &str| {
        let listed = look_until(
            || stdout(&cell.cell.run(&["--json", "service", "lookup", "web"])),
            |it| it.contains(health),
        );
        assert!(listed.contains(health), "{listed}");
    };
    api.put("agent/service/register", &service).ok();
    is_listed_as("passing");
    let before = api.get("health/service/web").index();
    api.put("agent/service/register", &service).ok();
    assert_eq!(api.get("health/service/web").index(), before, "a repeated registration changes nothing");
    for (enable, health) in [(true, "critical"), (false, "passing")] {
        api.put(&format!("agent/maintenance?enable={enable}"), "").ok();
        is_listed_as(health);
    }
    drop(backend);
    is_listed_as("critical");

    let appears = api.watch("health/service/db?passing");
    cell.cell.json(&["set", "--parents", "/services/db/one", r#"{"address":"127.0.0.7","port":5432}"#]);
    assert_eq!(appears.join().unwrap().ok()[0]["Node"]["Node"], "127.0.0.7");
    cell.cell.json(&["set", "/services/db/.drained.one", ""]);
    assert_eq!(api.get("health/service/db?passing").ok(), json!([]));
    let disappears = api.watch("catalog/services?");
    cell.cell.json(&["rm", "/services/db/one"]);
    assert_eq!(disappears.join().unwrap().ok(), json!({ "Web": [], "consul": [] }));
}

#[test]
fn checks_that_are_added_at_the_same_time_all_stay() {
    let cell = ConsulCell::start(1, &[]);
    let api = &cell.apis[0];
    api.put("agent/service/register", json!({ "Name": "web" })).ok();
    std::thread::scope(|scope| {
        for name in ["a", "b", "c", "d", "e", "f"] {
            scope.spawn(move || {
                api.put("agent/check/register", json!({ "Name": name, "ServiceID": "web", "TTL": "1h" })).ok()
            });
        }
    });
    api.put("agent/service/register", json!({ "Name": "renamed", "ID": "web", "Port": 80 })).ok();
    assert_eq!(
        ["web", "renamed"].map(|it| api.get(&format!("health/checks/{it}")).ok().as_array().unwrap().len()),
        [0, 6]
    );
}

#[test]
fn the_cell_accepts_only_checks_of_the_caller() {
    let cell = ConsulCell::start(1, &["--http-trusted-proxies", "127.0.0.1"]);
    let (api, backend) =
        (cell.apis[0].with("X-Forwarded-For: 192.0.2.7"), TcpListener::bind("127.0.0.1:0").unwrap());
    let register = |check| api.put("agent/service/register", json!({ "Name": "web", "Check": check }));
    register(json!({ "TCP": backend.local_addr().unwrap(), "Interval": "1s" })).fails(400, "bramah agent");
    register(json!({ "Args": ["true"], "Interval": "1s" })).fails(501, "script");
    register(json!({ "TTL": "1h" })).ok();
    assert_eq!(api.get("agent/service/web").ok()["Address"], "192.0.2.7");
}
