//! Closing a cell that is in use.

use serde_json::json;

use super::Site;
use crate::etcd_commands::put;
use crate::support::{assert_fails, stdout};

fn in_use() -> Site {
    let site = Site::open(&[]);
    site.admin("set --parents /config/db/host a");
    site.api("").put("kv/app/a", "1").ok();
    put(&site.consul.cell, b"a", b"", 0);
    site
}

/// The rows of an audit, such as `tree /acl r--`.
fn audit(site: &Site, principal: &str) -> Vec<String> {
    let audit = site.admin(format!("acl audit {principal}").trim());
    let row = |it: &serde_json::Value| {
        let rights =
            ["read", "write", "administer"].map(|right| if it[right] == true { &right[..1] } else { "-" });
        format!("{} {} {}", it["store"].as_str().unwrap(), it["part"].as_str().unwrap(), rights.concat())
    };
    audit["rights"].as_array().unwrap().iter().map(row).collect()
}

#[test]
fn the_status_warns_until_the_last_open_node_is_closed() {
    let site = in_use();
    assert!(stdout(&site.by("admin", "acl init --admin admin")).contains("/config"));
    site.expect_status("may write in the tree, in etcd's keys, in Consul's keys:", true);
    site.api("").put("agent/maintenance?enable=true", "").fails(403, "/services/.nodes");
    assert_fails(&site.by("admin", "acl grant app --no-token --keys /app/"), 1, &["anonymous clients"]);
    assert_fails(&site.by("admin", "acl grant app --no-token --consul="), 2, &["it is empty"]);
    site.admin("acl grant app --no-token --directory /config --consul app");
    site.api("").put("kv/app/a", "2").ok();

    site.admin("acl init --close");
    site.expect_status("anonymous callers", false);
    assert_eq!(audit(&site, ""), ["tree / ---", "etcd * ---", "consul * ---"]);
    site.admin("acl grant app --no-token --read-only --keys /app/");
    assert_eq!(
        audit(&site, "app"),
        [
            "tree / ---",
            "tree /config rw-",
            "tree /consul/app rw-",
            "etcd * ---",
            "etcd /app/* r--",
            "consul * ---",
            "consul app/* rw-"
        ]
    );
    assert_eq!(stdout(&site.by("admin", "etcd ls")), "a\n");

    site.admin("acl set /config/db/host --change-acl=");
    site.expect_status("may write in the tree:", true);
    let server = site.consul.cell.layout.server(1, site.keys.path());
    let flags = Vec::from_iter(server.get_args().skip(1).map(|it| it.to_str().unwrap())).join(" ");
    assert!(
        stdout(&site.by("", &format!("check {flags}"))).contains("WARN  access: anonymous callers may write")
    );
}

#[test]
fn a_first_acl_does_not_shut_out_other_stores_unseen() {
    let site = in_use();
    assert_fails(
        &site.by("admin", "acl set /config --write team"),
        1,
        &["etcd's and Consul's", "acl init", "--force"],
    );
    site.admin("acl set /config --write team --force");
    for (store, remedy) in [("etcd's", "set --parents /acl/etcd *"), ("Consul's", "mkdir /consul")] {
        site.expect_status(&format!("shut out of {store} keys"), true);
        // Released programs fail their check on any other topic.
        let warnings = &site.admin("status")["replicas"][0]["warnings"];
        assert!(warnings.as_array().unwrap().iter().all(|it| it["about"] == "anonymous"), "{warnings}");
        site.admin(remedy);
        site.expect_status(&format!("shut out of {store} keys"), false);
    }
}

#[test]
fn running_agents_keep_their_nodes_until_the_cell_is_closed() {
    let site = Site::open(&[]);
    let (_agent, local, _) = site.agent();
    assert!(stdout(&site.by("admin", "acl init --admin admin")).contains("agents are running"));
    local.put("agent/reload", "").ok();
    site.expect_status("applications may change Consul's nodes", true);
    site.admin("acl init --close --agent agent");
    site.expect_status("applications may change Consul's nodes", false);
    site.admin("acl grant web --no-token --service My_Web");
    site.signed(&local, "web").put("agent/service/register", json!({ "Name": "My_Web" })).ok();

    site.admin("acl set --recursive /services --write apps");
    site.expect_status("applications may change Consul's nodes", true);
}

#[test]
fn the_advice_about_shared_nodes_works_in_a_cell_that_never_had_an_agent() {
    let site = Site::open(&[]);
    site.api("").put("agent/service/register", json!({ "Name": "web" })).ok();
    site.api("").put("kv/a", "1").ok();
    site.admin("acl init --admin admin");
    site.admin("rm -r /services/.agents");
    let notice = "applications may change Consul's nodes";
    site.expect_status(notice, true);

    let status = stdout(&site.by("admin", "status"));
    let advice = status.lines().find(|line| line.contains(notice)).expect(&status);
    for command in advice.split('`').filter_map(|part| part.strip_prefix("bramah ")) {
        for directory in ["/services/.nodes", "/services/.agents"] {
            site.admin(&command.replace("DIRECTORY", directory));
        }
    }
    site.expect_status(notice, false);
}

#[test]
fn closing_names_the_agents_that_it_shuts_out_and_the_nodes_that_it_leaves() {
    let site = Site::open(&[]);
    let _agent = site.agent();
    assert!(stdout(&site.by("admin", "acl init --admin admin --close")).contains("repeat this with --agent"));
    site.admin("acl set /services/.nodes --write discovery");
    assert!(stdout(&site.by("admin", "acl init --close")).contains("keeps its write ACL discovery"));
}

#[test]
fn a_recursive_change_can_be_previewed_and_names_what_it_leaves_out() {
    let site = Site::open(&[]);
    for path in ["/a/b/c", "/a/hidden"] {
        site.admin(&format!("set --parents {path} x"));
    }
    let preview = site.admin("acl set /a --read others --recursive --dry-run");
    assert_eq!(preview["changed"], json!(["/a", "/a/b", "/a/b/c", "/a/hidden"]));
    site.admin("acl set /a/hidden --read third");
    assert_fails(
        &site.by("admin", "acl set /a --read others --recursive"),
        1,
        &["left out 1 node", "/a/hidden"],
    );
    assert_fails(&site.by("admin", "get /a/b/c"), 1, &["may not read"]);
    // Everybody administers this cell, but an audit shows no name that a listing hides.
    site.admin("set --parents /acl/third carol");
    let audit = site.admin("acl audit carol");
    assert!(audit["incomplete"] == true && !audit.to_string().contains("hidden"), "{audit}");
    site.admin("acl set /a --read= --write= --change-acl=");
    assert_fails(&site.by("admin", "acl set /a --write admns"), 0, &["/acl/admns does not exist"]);
}
