//! Checks over TLS and gRPC. Their target is a second cell, whose port for Consul's API speaks TLS.

use serde_json::json;

use super::Api;
use crate::support::{Layout, ProcessCell, Replica, look_until, run};

#[test]
fn checks_speak_grpc_and_verify_certificates_unless_told_not_to() {
    let (folder, https) = (tempfile::tempdir().unwrap(), Api::free().address);
    let [tls, authority, certificate] =
        ["tls", "tls/ca.pem", "tls/a.example.pem"].map(|name| folder.path().join(name).display().to_string());
    assert!(run(&["cert", "authority", "--folder", &tls]).status.success());
    assert!(run(&["cert", "member", "--cell", "test", "--folder", &tls, "a.example"]).status.success());
    let flags =
        ["--tls-cert", &certificate, "--tls-ca", &authority, "--require-tls", "--consul-listen", &https];
    let target = ProcessCell::spawn(folder, 1, 1, &flags);

    let (layout, api) = (Layout::new(1), Api::free());
    let mut server = layout.server(1, &target.folder.path().join("checking"));
    let _replica =
        Replica::spawn(server.args(["--consul-listen", &api.address]).env("SSL_CERT_FILE", &authority));
    api.wait_until_ready();

    let (plain, secure) = (layout.addresses(), target.layout.addresses());
    let url = format!("https://{https}/v1/catalog/datacenters");
    let cases = [
        (json!({ "HTTP": url, "TLSServerName": "a.example" }), "passing", "dc1"),
        (json!({ "HTTP": url, "TLSServerName": "b.example" }), "critical", "certificate"),
        (json!({ "HTTP": url, "TLSServerName": "b.example", "TLSSkipVerify": true }), "passing", "dc1"),
        (json!({ "HTTP": url, "Method": "POST" }), "critical", "405"),
        (json!({ "GRPC": plain }), "passing", "SERVING"),
        (json!({ "GRPC": format!("{plain}/other") }), "critical", "empty service name"),
        (json!({ "GRPC": secure, "GRPCUseTLS": true }), "passing", "SERVING"),
    ];
    for (mut check, status, output) in cases {
        (check["Name"], check["Interval"]) = (json!("it"), json!("1s"));
        // Only the first output of a status is stored, and that may be of a target that is still starting.
        let probe = || {
            api.put("agent/check/deregister/it", "");
            api.put("agent/check/register", &check).ok();
            look_until(|| api.get("agent/checks").ok()["it"].clone(), |it| it["Output"] != "")
        };
        let is_expected =
            |it: &serde_json::Value| it["Status"] == status && it["Output"].to_string().contains(output);
        let found = look_until(probe, is_expected);
        assert!(is_expected(&found), "{check}: {found}");
    }
}
