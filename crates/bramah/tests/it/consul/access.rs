//! Tokens, ACLs and the audit log.

use serde_json::json;

use super::ConsulCell;
use crate::support::{look_until, run, stdout};

#[test]
fn acls_protect_keys_sessions_and_services_and_changes_are_audited() {
    let folder = tempfile::tempdir().unwrap();
    let [key, audit, file] =
        ["key", "audit", "token"].map(|name| folder.path().join(name).display().to_string());
    run(&["token", "key", &key]);
    let token = stdout(&run(&["token", "create", "vault", "--key-file", &key])).trim().to_owned();
    std::fs::write(&file, &token).unwrap();
    let cell = ConsulCell::start(1, &["--token-key-file", &key, "--audit-file", &audit]);
    let anybody = &cell.apis[0];
    let (vault, outdated) =
        (anybody.with(&format!("X-Consul-Token: {token}")), anybody.with("X-Consul-Token: of-consul"));
    outdated.put("kv/open", "").ok();
    vault.put("kv/vault/seal", "the value").ok();
    vault.put("agent/service/register", json!({ "Name": "vault", "Check": { "TTL": "1h" } })).ok();
    let waiting = anybody.watch("kv/vault/seal?");
    cell.wait_for_queries(0, 1);

    for command in [
        "acl init --admin vault",
        "set /acl/vault vault",
        "mkdir /consul/vault",
        "acl set /consul/vault --read vault --write vault",
        "acl set /services/vault --read vault --write vault",
    ] {
        cell.cell.json(&Vec::from_iter(["--token-file", &file].into_iter().chain(command.split(' '))));
    }
    assert!(!cell.cell.run(&["acl", "set", "/services", "--write", "vault"]).status.success());
    waiting.join().unwrap().fails(403, "Permission denied");
    outdated.get("kv/open").fails(403, "ACL not found");
    assert_eq!(anybody.get("kv/?keys").ok(), json!(["open"]));
    assert_eq!(anybody.get(&format!("kv/vault/seal?raw&token={token}")).body, "the value");
    anybody.send("DELETE", "/v1/kv/?recurse", "").fails(403, "Permission denied");
    anybody.put(&format!("session/destroy/{}", vault.session("")), "").fails(403, "Permission denied");
    assert_eq!(
        [anybody, &vault].map(|api| api.get("catalog/services").ok()),
        [json!({ "consul": [] }), json!({ "consul": [], "vault": [] })]
    );
    anybody
        .put("agent/service/register", json!({ "Name": "vault", "ID": "other" }))
        .fails(403, "may not write /services/vault/");

    let records = look_until(|| std::fs::read_to_string(&audit).unwrap(), |it| it.contains("consul_session"));
    assert!(
        records.contains(r#"{"operation":"set","name":"vault/seal"}"#) && records.contains("consul_catalog"),
        "{records}"
    );
    assert!(!records.contains("the value") && !(records + &cell.cell.replicas[0].log()).contains(&token));
}
