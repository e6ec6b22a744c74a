//! A cell that a release has set up keeps working: the folders of `bramah init`, the tokens, and the ACL files and etcd roles
//! of `bramah acl grant`. The keys in the samples protect nothing. Their authority expires in 2037.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Replica, assert_fails, bramah, json, ports, until_success};

/// `west` has the folders, and `granted.backup` the cell after the grants. `audits.jsonl` has what `acl audit` showed then.
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/68e6f148");

/// Git does not keep the permissions of secrets.
fn copy_privately(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in from.read_dir().unwrap().map(Result::unwrap) {
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_privately(&entry.path(), &copy);
        } else {
            std::fs::copy(entry.path(), &copy).unwrap();
            std::fs::set_permissions(copy, PermissionsExt::from_mode(0o600)).unwrap();
        }
    }
}

pub(super) fn samples() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    copy_privately(SAMPLES.as_ref(), folder.path());
    folder
}

pub(super) fn command_in(folder: &TempDir, words: &str) -> Command {
    let mut command = bramah(&Vec::from_iter(words.split(' ')));
    command.current_dir(folder);
    command
}

pub(super) fn run_in(folder: &TempDir, words: &str) -> Output {
    command_in(folder, words).output().unwrap()
}

/// Starts the first replica with the data of the release, and returns its client address too.
pub(super) fn start(folder: &TempDir, flags: &str) -> (Replica, String) {
    // The certificate in the sample lasts only a year.
    json(&run_in(
        folder,
        "--json cert member --cell west --folder west/admin --file west/127.0.0.1/member.pem 127.0.0.1",
    ));
    let [clients, peers, etcd, consul, dns] = [(); 5].map(|()| format!("127.0.0.1:{}", ports(1)[0]));
    let server = format!(
        "server --config west/127.0.0.1/bramah.toml --restore-from granted.backup --bootstrap=false --members 1={peers}/{clients} \
         --clients-listen {clients} --peers-listen {peers} --etcd-listen {etcd} --consul-listen {consul} --dns-listen {dns} \
         --exit-with-parent {}{flags}",
        std::process::id()
    );
    (Replica::spawn(&mut command_in(folder, &server)), clients)
}

#[test]
fn the_folders_of_a_release_get_a_further_replica_and_agent() {
    let folder = samples();
    json(&run_in(&folder, "--json init --out west --add-replica 127.0.0.3"));
    json(&run_in(&folder, "--json init --out west --add-agent 127.0.0.3"));
    let read = |name: &str| std::fs::read(folder.path().join("west").join(name)).unwrap();
    let settings = String::from_utf8(read("127.0.0.3/bramah.toml")).unwrap();
    for expected in ["replica = 3", "127.0.0.1:9702", "127.0.0.2:9702", "127.0.0.3:9704"] {
        assert!(settings.contains(expected), "{settings}");
    }
    // Replicas must agree on whether they have this setting.
    assert!(!settings.contains("mirror_credentials"), "{settings}");
    assert_eq!(read("127.0.0.3/cell.key"), read("127.0.0.1/cell.key"));
    assert_eq!(read("agent-127.0.0.3/agent.token"), read("agent-127.0.0.1/agent.token"));
}

#[test]
fn a_cell_from_the_folders_of_a_release_has_the_rights_that_it_granted() {
    let folder = samples();
    let (_replica, clients) = start(&folder, "");
    let with = |token: &str, words: &str| {
        let cell = format!("--addresses https://{clients} --ca-file west/admin/ca.pem --timeout 30s");
        run_in(&folder, &format!("--json {cell} --token-file {token} {words}"))
    };
    until_success(|| with("west/admin/admin.token", "ls /"));

    for line in std::fs::read_to_string(folder.path().join("audits.jsonl")).unwrap().lines() {
        let then: Value = serde_json::from_str(line).unwrap();
        let principal = then["principal"].as_str().unwrap();
        let now = json(&with("west/admin/admin.token", &format!("acl audit {principal}")));
        assert_eq!(now["rights"], then["rights"], "{principal}");
    }
    json(&with("shop.token", "set /apps/shop/greeting hello"));
    assert_fails(&with("shop.token", "set /greeting hello"), 1, &[]);
}
