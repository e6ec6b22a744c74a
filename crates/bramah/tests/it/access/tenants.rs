//! Three teams share a closed cell, each in another store.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::Value;

use super::Site;
use crate::routes::assert_has;
use crate::support::{assert_fails, look_until, stdout, until_success};

/// Ends a thread also if the test fails.
pub(super) struct SetOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Guarantees N-10, B-9.
#[test]
fn an_administrator_finds_a_flood_limits_a_writer_and_undoes_a_deletion_while_no_other_call_fails() {
    let folder = tempfile::tempdir().unwrap();
    let backups = folder.path().to_str().unwrap();
    let site = &Site::with_teams(&["--backup-to", backups]);
    site.admin("acl grant kube --no-token --keys /registry/");
    let [web, kube] = ["web", "kube"].map(|team| site.signed(&site.consul.native(0), team));
    let pay = site.api("pay");
    site.admin("acl grant pay --no-token --consul vault");
    until_success(|| site.by("admin", &format!("backup deletions {backups}")));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = SetOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                (0..20).for_each(|_| drop(web.get("directories/web").ok()));
                web.put("files/web/alive", "yes").ok();
                kube.put_in_etcd("/registry/leases/a", "yes", 0).ok();
                pay.put("kv/pay/alive", "yes").ok();
            }
        });

        let busiest = || site.admin("top --interval 200ms")["busiest"]["callers"][0].clone();
        let flood = look_until(busiest, |caller| caller["principal"] == "web");
        assert_eq!(
            ["principal", "address", "protocol", "kind"].map(|field| &flood[field]),
            ["web", "127.0.0.1", "http", "read"]
        );

        let event =
            |number: u32| kube.put_in_etcd(&format!("/registry/events/{number}"), &"x".repeat(10_000), 0);
        (0..5).for_each(|number| drop(event(number).ok()));
        assert_eq!(site.admin("du")["etcd"]["parts"][1]["name"], "/registry/events/");
        site.admin("quota set --keys /registry/events/ --bytes 64KiB");
        event(5).ok();
        event(6).fails(429, "etcdserver: mvcc: database space exceeded");
        assert_fails(&site.by("kube", "quota set --keys /registry/events/"), 1, &["kube"]);
        assert_eq!(kube.send("GET", "/health", "").status, 200);
        assert_has(
            &stdout(&site.by("kube", "du")),
            &["64.0 KiB", "the store tree is not shown", "only what you may read"],
        );

        (0..12).for_each(|number| drop(pay.put(&format!("kv/vault/{number}"), number).ok()));
        pay.send("DELETE", "/v1/kv/vault/?recurse", "").ok();
        site.admin("rm /consul/vault");
        let deletion = || {
            site.admin(&format!("backup deletions {backups} --prefix vault"))["deletions"][0]["command"]
                .clone()
        };
        let command = look_until(deletion, Value::is_string);
        assert_eq!(site.admin(command.as_str().unwrap().strip_prefix("bramah ").unwrap())["copied"], 12);
        assert_eq!(pay.get("kv/vault/7?raw").body, "7", "with the ACLs of its directory");
        assert_fails(&site.by("web", "ls --consul vault/"), 1, &["Permission denied"]);
    });
}
