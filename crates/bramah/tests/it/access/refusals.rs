//! A refusal tells what to do, and leaves a trace (guarantee A-14). So does a full quota.

use super::Site;
use crate::routes::assert_has;
use crate::support::{assert_fails, json, look_until, stderr, stdout};

#[test]
fn a_refusal_names_the_grant_that_cures_it_in_each_protocol() {
    let site = Site::with_teams(&[]);
    let commands = [
        "counter incr /apps/shpo/orders",
        "lock /jobs/nightly -- true",
        "set --keys /other/a 1",
        "set --consul other/a 1",
    ];
    for command in commands {
        let error = stderr(&site.by("web", command));
        assert!(error.contains("bramah acl") && !error.contains("/acl/admins"), "{error}");
    }
    site.signed(&site.consul.native(0), "web").get("files/pay/a").fails(403, "may not read /pay/a");
    site.signed(&site.consul.native(0), "web")
        .put_in_etcd("/other/b", "", 0)
        .fails(403, "etcdserver: permission denied");

    let audit = json(&site.by("web", "--json acl audit web"));
    let refusals = audit["refusals"].as_array().unwrap();
    let parts = Vec::from_iter(refusals.iter().rev().map(|it| it["part"].as_str().unwrap()));
    assert_eq!(parts, ["/apps/shpo/orders", "/jobs/nightly", "/other/a", "other/a", "/pay/a", "/other/b"]);
    assert_eq!(site.admin("acl audit web")["refusals"], audit["refusals"]);
    site.consul.cell.replicas[0].wait_for_log("/other/a");
    for remedy in refusals.iter().map(|it| it["remedy"].as_str().unwrap()).filter(|it| !it.contains("/pay")) {
        site.admin(&format!(
            "{} --no-token",
            remedy.split('`').nth(1).unwrap().strip_prefix("bramah ").unwrap()
        ));
    }
    for command in commands {
        assert!(site.by("web", command).status.success(), "{command}");
    }
}

#[test]
fn a_principal_audits_only_itself_and_learns_no_hidden_name() {
    let site = Site::with_teams(&[]);
    site.admin("mkdir --parents /drop/classified");
    site.admin("acl set /drop --write write:web");
    let own = json(&site.by("web", "--json acl audit web"));
    assert_has(&own.to_string(), &["/drop", "/web/*", r#""incomplete":false"#]);
    assert!(
        !own.to_string().contains("classified")
            && site.admin("acl audit web").to_string().contains("classified")
    );
    assert_fails(&site.by("web", "acl audit pay"), 1, &["for administrators"]);
}

#[test]
fn a_full_quota_is_a_notice_that_names_its_prefix_only_to_its_readers() {
    let site = Site::with_teams(&[]);
    for target in ["/pay", "--keys /pay/", "--consul pay/"] {
        site.admin(&format!("quota set {target} --entries 1"));
    }
    site.expect_status("quota of", false);
    for target in ["/pay/a", "--keys /pay/a", "--consul pay/a"] {
        json(&site.by("pay", &format!("--json set {target} 1")));
    }
    for text in ["the directory /pay is full", "etcd's keys /pay/* is full", "Consul's keys pay/* is full"] {
        site.expect_status(text, true);
        assert_has(&stdout(&site.by("pay", "status")), &[text]);
    }
    let of_others =
        look_until(|| stdout(&site.by("web", "status")), |text| text.contains("3 quotas are full"));
    let metrics = site.consul.native(0).send("GET", "/metrics", "").body;
    assert_has(&metrics, &["bramah_quotas_nearly_full 3"]);
    assert!(of_others.contains("3 quotas") && !(of_others + &metrics).contains("pay/"));
}
