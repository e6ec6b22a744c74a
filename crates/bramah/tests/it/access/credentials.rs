//! Credentials end when they should, and never unseen (guarantees ).

use super::Site;
use crate::routes::assert_has;
use crate::support::{assert_fails, look_until, run, stderr, stdout};

#[test]
fn a_grant_never_keeps_a_dead_token() {
    let site = Site::with_teams(&[]);
    let command = |key: &str| {
        format!("acl grant pay --directory /pay --key-file {} --out {}", site.file(key), site.file("pay"))
    };
    let works = || site.by("pay", "set /pay/a 1").status.success();
    assert_eq!([(); 2].map(|()| site.admin(&command("key"))["changed"].clone()), [true, false]);

    site.admin(&format!("token revoke {}", site.token("pay")));
    assert_fails(&site.by("admin", &command("key")), 1, &["would be the same", "--valid"]);
    let replaced = site.by("admin", &format!("{} --valid 30d", command("key")));
    assert_has(&(stdout(&replaced) + &stderr(&replaced)), &["replaced its token", "the token expires at"]);
    assert!(works());
    site.admin("token revoke --principal pay");
    assert!(!works() && site.admin(&command("key"))["changed"] == true && works());

    run(&["token", "key", &site.file("other")]);
    assert_fails(&site.by("admin", &command("other")), 1, &["does not accept tokens of this key"]);
    for (principal, key, cause) in [("pay", "other", "does not accept"), ("web", "key", "the token of web")] {
        std::fs::write(
            site.file("pay"),
            run(&["token", "create", principal, "--key-file", &site.file(key)]).stdout,
        )
        .unwrap();
        assert_fails(&site.by("admin", &command("key")), 1, &[cause, "--out"]);
    }
}

#[test]
fn the_last_key_stops_working_when_it_is_removed_and_the_status_warns() {
    let site = Site::with_teams(&[]);
    let waiting = site.api("pay").watch("kv/pay/a?");
    site.consul.wait_for_queries(0, 1);
    std::fs::rename(site.file("key"), site.file("away")).unwrap();
    waiting.join().unwrap().fails(403, "ACL not found");
    assert_fails(&site.by("pay", "set /pay/a 1"), 1, &["no token key"]);
    let status = site.by("", "status --check");
    assert!(!status.status.success() && stdout(&status).contains("refuses all tokens"), "{status:?}");
    std::fs::rename(site.file("away"), site.file("key")).unwrap();
    site.expect_status("token key", false);
}

#[test]
fn a_token_in_use_is_named_before_its_end_by_every_replica() {
    let keys = tempfile::tempdir().unwrap();
    let file = |name: &str| keys.path().join(name).display().to_string();
    run(&["token", "key", &file("key")]);
    let consul = crate::consul::ConsulCell::start(3, &["--token-key-file", &file("key")]);
    for (name, valid) in [("soon", "6d"), ("later", "8d")] {
        let token = stdout(&run(&["token", "create", name, "--key-file", &file("key"), "--valid", valid]));
        consul.native(0).with(&format!("Authorization: Bearer {}", token.trim())).get("identity").ok();
    }
    let metrics = look_until(
        || consul.native(2).send("GET", "/metrics", "").body,
        |text| text.contains("credentials_expiring 1"),
    );
    assert_has(
        &metrics,
        &["\nbramah_client_credentials_expiring 1", "\nbramah_client_credential_expiry_timestamp_seconds "],
    );
    let check = || consul.cell.run(&["status", "--check"]);
    let status =
        look_until(check, |it| it.status.success() && stdout(it).contains("the token of soon expires at"));
    assert!(
        status.status.success() && stdout(&status).contains("of soon") && !stdout(&status).contains("later"),
        "{status:?}"
    );
}
