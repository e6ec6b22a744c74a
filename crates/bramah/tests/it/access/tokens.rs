//! Revoking tokens by the name of their principal.

use super::Site;
use crate::support::{assert_fails, run};

#[test]
fn a_lost_token_is_revoked_by_name_in_all_protocols_and_replaced() {
    let site = Site::with_teams(&[]);
    let key = site.file("key");
    for is_replaced_by_grant in [false, true] {
        let waiting = site.api("pay").watch("kv/pay/a?");
        site.consul.wait_for_queries(0, 1);
        let revoked = site.admin("token revoke --principal pay");
        assert_fails(&site.by("pay", "set /pay/a 1"), 1, &["revoked"]);
        assert_fails(&site.by("pay", "etcd ls /pay/"), 1, &["invalid auth token"]);
        waiting.join().unwrap().fails(403, "revoked");

        std::fs::remove_file(site.file("pay")).unwrap();
        if is_replaced_by_grant {
            site.admin(&format!("acl grant pay --discovery --key-file {key} --out {}", site.file("pay")));
        } else {
            let command = revoked["replacement"].as_str().unwrap().replace("cell.key", &key);
            std::fs::write(site.file("pay"), run(&Vec::from_iter(command.split(' ').skip(1))).stdout)
                .unwrap();
        }
        for team in ["pay", "web"] {
            assert!(site.by(team, &format!("set /{team}/a 1")).status.success());
            site.api(team).put(&format!("kv/{team}/b"), "").ok();
        }
    }
}

#[test]
fn an_older_cell_does_not_pretend_to_revoke_by_name() {
    let site = Site::open(&["--hold-version", "7"]);
    assert_fails(&site.by("admin", "token revoke --principal pay"), 1, &["needs cell version 8"]);
    assert_fails(&site.by("admin", "token revoke pay"), 2, &["--principal"]);
}
