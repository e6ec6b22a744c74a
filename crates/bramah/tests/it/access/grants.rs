//! The commands that give, list and take back rights, in a cell with groups and in one without (guarantee A-13).

use serde_json::{Value, json};

use super::Site;
use crate::routes::assert_has;
use crate::support::{assert_fails, json, stderr, stdout};

const CLOSED: [&str; 2] = ["--bootstrap-admin", "admin"];

/// A closed cell with groups, and one that is held at the version before them.
fn both() -> [Site; 2] {
    [Site::open(&CLOSED), Site::open(&[&CLOSED[..], &["--hold-version", "8"]].concat())]
}

impl Site {
    fn grant(&self, words: &str) -> Value {
        self.admin(&format!("acl grant --no-token {words}"))
    }

    fn may(&self, principal: &str, command: &str) -> bool {
        self.by(principal, command).status.success()
    }

    fn apply(&self, text: &str, flags: &str) -> std::process::Output {
        std::fs::write(self.file("rights.toml"), text).unwrap();
        self.by("admin", &format!("--json acl apply {}{flags}", self.file("rights.toml")))
    }
}

fn warnings(answer: &Value) -> String {
    answer["warnings"].to_string()
}

#[test]
fn a_grant_only_adds_and_a_revocation_says_what_remains() {
    for site in both() {
        let all = "shop --directory /apps/shop --keys /shop/ --consul shop --service shop --public";
        assert_eq!([site.grant(all), site.grant(all)].map(|it| it["changed"].clone()), [true, false]);
        let narrower = site.grant("shop --read-only --directory /apps/shop --keys /shop/a/ --service shop");
        assert_has(
            &warnings(&narrower),
            &["read, write /apps/shop", "/shop/* in etcd", "everybody may read /services/shop"],
        );

        assert_eq!(site.admin("acl revoke shop --read-only --directory /apps/shop")["changed"], false);
        assert_has(
            &warnings(&site.admin("acl revoke shop --keys /shop/a/")),
            &["may still read, write /shop/*"],
        );
        assert_eq!(warnings(&site.admin("acl revoke shop --directory /apps/shop --keys /shop/")), "[]");
        let writes = || {
            ["set /apps/shop/a 1", "set --keys /shop/a 1", "set --consul shop/a 1"]
                .map(|it| site.may("shop", it))
        };
        assert_eq!(writes(), [false, false, true]);
        site.admin("acl revoke shop --public");
        assert!(!site.may("", "ls /services/shop") && site.may("shop", "set /services/shop/a 1"));

        site.admin("set /acl/ops shop");
        site.grant("shop --all-keys");
        assert_eq!([(); 2].map(|()| site.admin("acl revoke shop")["changed"].clone()), [true, false]);
        assert_eq!(writes(), [false; 3]);
        assert!(!stdout(&site.by("admin", "acl ls")).contains("shop"));
        assert_fails(&site.by("admin", "acl revoke shop --read-only"), 2, &["--read-only needs"]);
        for flags in ["", " --admin"] {
            assert_fails(&site.by("admin", &format!("acl revoke admin{flags}")), 1, &["last administrator"]);
        }
    }
}

#[test]
fn a_shared_subdirectory_stays_readable_for_its_team_and_a_later_grant_above_it_warns() {
    for site in both() {
        site.grant("shop --directory /apps/shop");
        site.grant("reports --read-only --directory /apps/shop/reports");
        assert!(
            site.may("shop", "set /apps/shop/reports/a 1") && site.may("shop", "get /apps/shop/reports/a")
        );
        assert_eq!(warnings(&site.grant("shop --directory /apps/shop")), "[]");
        let later = warnings(&site.grant("later --directory /apps/shop"));
        assert_has(&later, &["later may not read /apps/shop/reports, which"]);
        assert!(!later.contains("may not write"), "{later}");
    }
}

#[test]
fn a_public_service_is_no_remaining_right_and_etcds_root_stays() {
    let site = Site::open(&CLOSED);
    site.grant("web --service web --public --keys /web/");
    assert_eq!(warnings(&site.admin("acl revoke web")), "[]");
    assert_has(&warnings(&site.admin("acl revoke root")), &["needs its user root"]);
    let misspelt = json(&site.apply("[principals.amdin]\nadmin = true", " --prune --dry-run"));
    assert_has(&warnings(&misspelt), &["you (admin) are no administrator"]);
}

#[test]
fn all_services_are_those_before_and_after_the_grant_and_no_nodes() {
    for (site, flags) in both().into_iter().zip(["--all-services", "--directory /services"]) {
        site.grant("early --service early");
        site.grant(&format!("nomad {flags}"));
        site.grant("late --service late");
        site.grant("prometheus --discovery");
        let registers = |name: &str| {
            site.api("nomad").put("agent/service/register", json!({ "Name": name })).status == 200
        };
        assert_eq!(["early", "late", "new"].map(registers), [true; 3]);
        assert_has(&site.api("prometheus").get("catalog/services").body, &["early", "late", "new"]);
        assert!(!site.may("nomad", "set /services/.nodes/a 1") && !site.may("late", "set /services/new/a 1"));

        assert!(!site.may("", "ls /services/early"));
        site.grant("nomad --all-services --public");
        assert!(
            registers("newest")
                && ["early", "newest"].iter().all(|it| site.may("", &format!("ls /services/{it}")))
        );
        assert!(!site.may("", "ls /services/.nodes"));
        assert_eq!(warnings(&site.admin("acl revoke nomad --all-services --public")), "[]");
        assert_eq!(["early", "late", "new"].map(registers), [false; 3]);
        assert!(!site.may("", "ls /services/newest") && site.may("late", "set /services/late/a 1"));
    }
}

#[test]
fn all_services_do_not_include_a_directory_of_the_agents_that_is_still_to_come() {
    let site = Site::open(&CLOSED);
    site.admin("rm /services/.agents");
    site.grant("nomad --all-services");
    assert!(!site.may("nomad", "set --parents /services/.agents/a 1"));
}

#[test]
fn the_first_prefix_narrows_only_its_own_principal() {
    for site in both() {
        for name in ["apiserver", "patroni"] {
            site.grant(&format!("{name} --all-keys"));
        }
        assert_eq!(site.admin("etcd status")["auth_enabled"], false);
        assert_has(&warnings(&site.grant("patroni --keys /service/")), &["had all of etcd's keys"]);
        site.grant("admin --keys /own/");
        let writes =
            |name| ["/service/a", "/registry/a"].map(|key| site.may(name, &format!("set --keys {key} 1")));
        assert_eq!(["patroni", "apiserver", "admin"].map(writes), [[true, false], [true; 2], [true; 2]]);
        assert!(!site.may("apiserver", "ls /") && !site.may("apiserver", "set --consul a 1"));
        site.grant("viewer --all-keys --read-only");
        assert!(site.may("viewer", "get --keys /registry/a") && writes("viewer") == [false; 2]);
    }
}

#[test]
fn a_password_signs_in_with_the_granted_keys_and_none_from_the_lists() {
    let site = Site::open(&CLOSED);
    let file = site.file("password");
    site.grant("bob --admin --keys /bob/");
    for (password, is_new) in [("first\r\n", true), ("first", false), ("second", true)] {
        std::fs::write(&file, password).unwrap();
        assert_eq!(site.grant(&format!("bob --keys /bob/ --password-file {file}"))["changed"], is_new);
        let writes =
            |key: &str| site.may("", &format!("set --keys {key} 1 --user bob --password-file {file}"));
        assert_eq!(["/bob/a", "/other"].map(writes), [true, false]);
    }
    assert!(site.may("bob", "set --keys /other 1"));
}

#[test]
fn an_export_applies_without_a_change_and_a_file_makes_the_cell_what_it_says() {
    for site in both() {
        site.admit_teams();
        site.admin("mkdir /pay/logs");
        for grant in [
            "logs --directory /pay/logs",
            "proxy --read-only --directory /routes --keys /web/ --consul /",
            "nomad --all-services",
            "apiserver --all-keys",
            "web --service web --public",
        ] {
            site.grant(grant);
        }
        site.admin("acl revoke web --discovery");
        site.admin("set /acl/ops ann");
        for quota in ["/pay --bytes 1MiB", "--keys /pay/ --entries 5", "--consul web/ --bytes 1000"] {
            site.admin(&format!("quota set {quota}"));
        }
        let export = || stdout(&site.by("admin", "acl export"));
        let first = export();
        let same = json(&site.apply(&first, " --prune"));
        assert_eq!((&same["changed"], &same["changes"]), (&json!(false), &json!([])), "{first}");
        assert_has(&same["left_alone"].to_string(), &["ann: /acl/ops", "agent: /acl/agents"]);

        let smaller = "[principals.admin]\nadmin = true\n[principals.pay]\ndirectory = '/pay'\nread_only.keys = '/pay/'\n\
                       [principals.new]\nconsul = 'new'\n[quotas.keys]\n'/pay/' = { entries = 6 }";
        let planned = json(&site.apply(smaller, " --prune --dry-run"));
        assert_eq!(export(), first);
        assert_eq!(json(&site.apply(smaller, ""))["changes"].as_array().unwrap().len(), 2);
        assert!(site.may("web", "set /web/a 1") && site.may("new", "set --consul new/a 1"));
        assert_has(
            &planned["changes"].to_string(),
            &["revoke pay --keys /pay/, except for reading", "remove quota /pay"],
        );
        assert_eq!(
            [(); 2].map(|()| json(&site.apply(smaller, " --prune"))["changed"].clone()),
            [true, false]
        );
        assert!(site.may("pay", "set /pay/logs/a 1") && site.may("pay", "ls --keys /pay/"));
        for (name, command) in [
            ("pay", "set --keys /pay/a 1"),
            ("web", "ls /web"),
            ("", "ls /services/web"),
            ("nomad", "set /services/web/a 1"),
        ] {
            assert!(!site.may(name, command), "{name}: {command}");
        }
        assert_eq!(stdout(&site.by("admin", "get /acl/ops")).trim(), "ann");

        json(&site.apply(&first, " --prune"));
        assert_eq!(export(), first);
        assert_fails(
            &site.apply("[principals.pay]\ndirectory = '/other'", " --prune"),
            1,
            &["last administrator"],
        );
        assert_eq!(export(), first);
    }
}

#[test]
fn an_administrator_hands_the_cell_over_with_one_file() {
    let site = Site::with_teams(&[]);
    json(&site.apply("[principals.zoe]\nadmin = true", " --prune"));
    assert!(site.may("zoe", "set /pay/a 1") && !site.may("admin", "ls /") && !site.may("web", "ls /web"));
}

#[test]
fn a_cell_without_groups_names_the_conversion() {
    let [_, site] = both();
    for flag in ["--admin", "--reader"] {
        assert_fails(
            &site.by("admin", &format!("acl grant bob --no-token {flag}")),
            1,
            &["bramah acl convert"],
        );
    }
    assert_fails(&site.by("admin", "acl convert --yes"), 1, &["cell version 9"]);
    site.admin("set /acl/admins admin\nbob");
    site.grant("shop --directory /shop --keys /shop/");
    assert!(site.may("bob", "set /shop/a 1") && site.may("bob", "set --keys /shop/a 1"));
    json(&site.by("bob", "--json acl revoke bob --admin"));
    assert!(!site.may("bob", "set /shop/a 1") && !site.may("bob", "set --keys /shop/a 1"));
}

#[test]
fn a_reader_gets_no_secret() {
    let site = Site::with_teams(&[]);
    site.grant("carol --reader");
    site.admin("set --parents /certificates/edge/key secret");
    site.grant("proxy --directory /certificates/edge --directory /routes");
    for command in
        ["get /certificates/edge/key", "ls /routes", &format!("backup save {}", site.file("backup"))]
    {
        assert!(!site.may("carol", command), "{command}");
    }
    assert_has(&stdout(&site.by("carol", "acl ls")), &["/pay/*", "/certificates/edge"]);
}

#[test]
fn the_cure_for_a_lockout_opens_nothing() {
    let site = Site::with_teams(&[]);
    site.admin("set /acl/admins amdin");
    assert!(!site.may("admin", "ls /"));
    let token = crate::support::run(&["token", "create", "--superuser", "--key-file", &site.file("key")]);
    assert_has(&stderr(&token), &["the token expires at"]);
    std::fs::write(site.file("superuser"), token.stdout).unwrap();
    assert!(site.may("superuser", "set /acl/admins admin"));
    assert!(site.may("admin", "set --keys /pay/a 1") && !site.may("web", "quota set / --entries 9999"));
    site.expect_status("anonymous callers may write", false);
}

#[test]
fn administrators_keep_the_keys_after_an_import_with_auth() {
    let source = Site::with_teams(&[]);
    std::fs::write(source.file("password"), "secret").unwrap();
    source.grant(&format!("mover --all-keys --password-file {}", source.file("password")));
    source.admin("set --keys /pay/a 1");
    for site in both() {
        let from = source.consul.cell.layout.addresses();
        site.admin(&format!(
            "etcd import --from http://{from} --from-user mover --from-password-file {}",
            source.file("password")
        ));
        site.grant("shop --keys /shop/");
        assert!(
            site.may("admin", "quota set --keys /pay/ --bytes 1MiB") && site.may("pay", "get --keys /pay/a")
        );
    }
}
