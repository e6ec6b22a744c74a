//! A cell's second year: teams are admitted, a colleague joins, the first administrator leaves, and the token key is replaced,
//! while the teams' programs see no error (guarantees ).

use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use serde_json::Value;
use tempfile::TempDir;

use super::released::{self, command_in, run_in};
use super::tenants::SetOnDrop;
use crate::routes::assert_has;
use crate::support::{Replica, assert_fails, json, look_until, ports, stdout, until_success};

/// Each team with its grant, and what its program does all the time.
const TEAMS: [(&str, &str, &str); 3] = [
    ("orders", "--directory /apps/orders", "counter incr /apps/orders/next"),
    ("database", "--keys /database/", "set --keys /database/leader a"),
    ("front", "--consul front/ --service front", "set --consul front/colour blue"),
];

/// The folders of `bramah init`, with the replica at 127.0.0.1 running.
pub(super) struct Deployment {
    _replica: Replica,
    folder: TempDir,
    pub(super) address: String,
}

impl Deployment {
    pub(super) fn command(&self, principal: &str, words: &str) -> Command {
        let cell = format!("--addresses https://{} --ca-file west/admin/ca.pem --timeout 30s", self.address);
        command_in(&self.folder, &format!("{cell} --token-file {principal}.token {words}"))
    }

    fn by(&self, principal: &str, words: &str) -> Output {
        self.command(principal, words).env("BRAMAH_KEY_FILE", "west/admin/cell.key").output().unwrap()
    }

    fn wait_for_admin(self) -> Deployment {
        std::fs::copy(self.path("west/admin/admin.token"), self.path("admin.token")).unwrap();
        until_success(|| self.by("admin", "ls /"));
        self
    }

    #[track_caller]
    pub(super) fn json(&self, principal: &str, words: &str) -> Value {
        json(&self.by(principal, &format!("--json {words}")))
    }

    pub(super) fn path(&self, name: impl AsRef<Path>) -> std::path::PathBuf {
        self.folder.path().join(name)
    }

    fn rename(&self, from: &str, to: &str) {
        std::fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// The steps of docs/permissions.md. `go_on` waits until each program has made further calls.
    fn replace_key(&self, go_on: impl Fn()) {
        json(&run_in(&self.folder, "--json token key new.key"));
        std::fs::copy(self.path("new.key"), self.path("west/127.0.0.1/token-keys/new.key")).unwrap();
        for name in TEAMS.iter().map(|team| team.0).chain(["bob", "carol"]) {
            let token = run_in(&self.folder, &format!("token create {name} --key-file new.key"));
            std::fs::write(self.path("next.token"), token.stdout).unwrap();
            until_success(|| self.by("next", &format!("acl audit {name}")));
            self.rename("next.token", &format!("{name}.token"));
        }
        go_on();
        self.rename("west/127.0.0.1/token-keys/new.key", "west/127.0.0.1/cell.key");
        self.rename("new.key", "west/admin/cell.key");
    }
}

fn tell(cell: &Deployment, convert: impl Fn()) {
    for (name, grant, _) in TEAMS {
        cell.json("admin", &format!("acl grant {name} {grant}"));
    }
    let is_over = AtomicBool::new(false);
    let rounds = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let _ending = SetOnDrop(&is_over);
        let programs = scope.spawn(|| {
            while !is_over.load(Relaxed) {
                TEAMS.iter().for_each(|(name, _, work)| drop(cell.json(name, work)));
                rounds.fetch_add(1, Relaxed);
            }
        });
        let go_on = || {
            let wanted = rounds.load(Relaxed) + 2;
            assert!(
                look_until(|| rounds.load(Relaxed), |now| *now >= wanted || programs.is_finished()) >= wanted
            );
        };
        go_on();
        convert();
        cell.json("admin", "acl grant bob --admin");
        cell.json("admin", "acl grant carol --reader");
        // The key in the folder `admin` can make a token for anybody.
        std::fs::copy(cell.path("bob.token"), cell.path("forged.token")).unwrap();
        cell.json("bob", "acl revoke admin");
        go_on();
        for data in ["/apps/orders/next", "--keys /database/leader", "--consul front/colour"] {
            let verb = if data.starts_with('/') { "counter get" } else { "get" };
            let reads = |name| cell.by(name, &format!("{verb} {data}")).status.success();
            assert_eq!(["bob", "carol", "admin"].map(reads), [true, true, false], "{data}");
        }
        assert!(TEAMS.iter().all(|(_, _, work)| !cell.by("carol", work).status.success()));

        cell.replace_key(go_on);
        let forged = look_until(|| cell.by("forged", "ls /"), |it| !it.status.success());
        assert_fails(&forged, 1, &["not signed with the key"]);
        cell.json("bob", "acl grant billing --keys /billing/ --directory /apps/billing");
        go_on();
    });
    assert_eq!(cell.json("carol", "counter get /apps/orders/next")["value"], rounds.into_inner());
}

pub(super) fn from_init() -> Deployment {
    let folder = tempfile::tempdir().unwrap();
    let [clients, peers, consul] = [(); 3].map(|()| ports(1)[0]);
    let plan = format!("--client-port {clients} --peer-port {peers} --consul-port {consul}");
    json(&run_in(&folder, &format!("--json init --cell west {plan} 127.0.0.1")));
    let server =
        format!("server --config west/127.0.0.1/bramah.toml --exit-with-parent {}", std::process::id());
    let _replica = Replica::spawn(&mut command_in(&folder, &server));
    Deployment { _replica, folder, address: format!("127.0.0.1:{clients}") }.wait_for_admin()
}

#[test]
fn a_root_that_is_open_to_every_principal_is_noticed() {
    let cell = from_init();
    let status = || stdout(&cell.by("admin", "status"));
    assert!(!status().contains("every principal"));
    cell.json("admin", "acl set / --change-acl=");
    let notice = "every principal may write in the tree";
    assert_has(&look_until(status, |text| text.contains(notice)), &[notice]);
}

#[test]
fn on_a_cell_from_init() {
    let cell = from_init();
    tell(&cell, || assert_eq!(cell.json("admin", "acl convert --yes")["changed"], false));
}

#[test]
fn on_a_cell_that_a_release_has_set_up() {
    let folder = released::samples();
    // The restart for the upgrade brings this setting, so that the rotation needs none.
    std::fs::create_dir(folder.path().join("west/127.0.0.1/token-keys")).unwrap();
    let (_replica, address) = released::start(&folder, " --token-keys west/127.0.0.1/token-keys");
    let cell = Deployment { _replica, folder, address }.wait_for_admin();
    tell(&cell, || {
        let status = || stdout(&cell.by("admin", "status"));
        assert_has(&look_until(status, |text| text.contains("acl convert")), &["bramah acl convert"]);
        cell.json("admin", "set /acl/admins admin\ndora");
        cell.json("admin", "set /acl/ops #include\tadmins");
        let audits = || {
            ["shop", "orders", "admin"]
                .map(|name| cell.json("admin", &format!("acl audit {name}"))["rights"].clone())
        };
        let before = audits();
        let shown = cell.json("admin", "acl convert");
        assert_has(&shown["gains"].to_string(), &["dora", "write /apps/orders", "etcd's keys"]);
        assert!(shown["changed"] == false && status().contains("acl convert"));

        assert_eq!(cell.json("admin", "acl convert --yes")["gains"], shown["gains"]);
        assert_eq!(audits(), before);
        assert_eq!(cell.json("admin", "acl audit dora")["rights"], before[2]);
        assert_eq!(stdout(&cell.by("admin", "get /acl/ops")).trim(), "# include\tadmins");
        assert!(!look_until(status, |text| !text.contains("acl convert")).contains("acl convert"));
    });
}
