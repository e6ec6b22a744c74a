//! The folders of `bramah init`, the first moments of a closed cell, and replicas that disagree. The walk of
//! docs/operating.md runs a cell from such folders.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::released::run_in;
use crate::consul::Api;
use crate::routes::assert_has;
use crate::support::{
    ProcessCell, Replica, assert_fails, bramah, json, look_until, run, stdout, until_success,
};

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let below = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { [(path.clone(), std::fs::read(path).unwrap())].into() }
    };
    folder.read_dir().unwrap().flat_map(|entry| below(entry.unwrap().path())).collect()
}

#[test]
fn secrets_are_private_and_a_mistake_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let init = |flags: &str| {
        bramah(&["--json", "init"]).args(flags.split(' ')).current_dir(&folder).output().unwrap()
    };
    json(&init("--cell west 127.0.0.1,[::1] Third.Example."));
    json(&init("--out west --add-replica 127.0.0.4"));
    json(&init("--out west --add-agent 127.0.0.1"));
    let written = files(folder.path());
    let holders = |name: &str| {
        Vec::from_iter(
            written
                .keys()
                .filter(|it| it.ends_with(name))
                .map(|it| it.iter().nth_back(1).unwrap().to_str().unwrap()),
        )
    };
    assert_eq!(holders("ca.key"), ["admin"]);
    assert_eq!(holders("member.pem"), ["127.0.0.1", "127.0.0.4", "::1", "third.example"]);
    assert_eq!(holders("cell.key"), ["127.0.0.1", "127.0.0.4", "::1", "admin", "third.example"]);
    for file in written
        .keys()
        .filter(|it| [".key", ".token", "member.pem"].iter().any(|end| it.to_str().unwrap().ends_with(end)))
    {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{file:?}");
    }

    for (flags, code, cause) in [
        ("--cell west 127.0.0.5", 1, "nothing is overwritten"),
        ("--out west --add-replica 127.0.0.5 127.0.0.4", 1, "nothing is overwritten"),
        ("--out west --add-replica 127.0.0.5 --dns-port 53", 2, "cannot be used with"),
        ("--out east --add-agent 127.0.0.5", 2, "cell.json"),
        ("--cell east 127.0.0.1 127.0.0.1", 2, "twice"),
        ("--cell east 127.0.0.1:7501", 2, "--client-port"),
        ("--cell east ../a", 2, "host name"),
        ("--cell east 127.0.0.256", 2, "host name"),
        ("--cell east 127.0.0.1 a.example --dns-port 53", 2, "IP address"),
        ("--cell east 127.0.0.1 --etcd-port 7501", 2, "two uses"),
        ("--cell east 127.0.0.1 --backup-to backups", 2, "full path"),
        ("--cell east 127.0.0.1 --cert-name a:1", 2, "host name"),
        ("--cell east --like west 127.0.0.1", 2, "--like the folder `admin`"),
        ("--cell west --out other --like west/admin 127.0.0.1", 2, "--restore-from"),
        ("--cell east --out west --like west/admin 127.0.0.1", 1, "nothing is overwritten"),
        ("--out other --like west/admin --restore-from backups 127.0.0.1", 2, "full path"),
        ("--out other --like west/admin --restore-from /b --peer-port 1 127.0.0.1", 2, "cannot be used with"),
    ] {
        assert_fails(&init(flags), code, &[cause]);
        assert!(files(folder.path()) == written, "{flags}");
    }
}

#[test]
fn later_folders_and_certificates_keep_what_the_cell_has_had() {
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &str| json(&run_in(&folder, &format!("--json {words}")));
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    run("init --cell west --cert-name LB.example db1 db2");
    assert_has(&read("west/db1/bramah.toml"), &[r#"peers.listen = "0.0.0.0:7502""#, "1=db1:7502/db1:7501"]);
    run("init --cell east --like west/admin localhost");
    assert_has(&read("east/localhost/bramah.toml"), &[r#"peers.listen = "localhost:7502""#]);

    for (host, number) in [("db3", 3), ("db4", 4)] {
        std::fs::remove_file(folder.path().join(format!("west/admin/replicas/{}", number - 1))).unwrap();
        run(&format!("init --out west --add-replica {host}"));
        assert_has(&read(&format!("west/{host}/bramah.toml")), &[&format!("replica = {number}")]);
    }
    assert_eq!(read("west/db4/other-cells/east/token"), read("east/localhost/other-cells/west/token"));

    run("cert member --cell west --folder west/admin --file west/db1/member.pem db1");
    for host in ["db1", "db2", "db4"] {
        assert_has(&run(&format!("cert show west/{host}/member.pem")).to_string(), &[host, "lb.example"]);
    }
}

/// Starts a further replica with a token key of this name.
fn start(cell: &mut ProcessCell, key: &str, flags: &str) {
    let number = cell.replicas.len() + 1;
    let key = cell.folder.path().join(key);
    run(&["token", "key", key.to_str().unwrap()]);
    let mut server = cell.layout.server(number, &cell.folder.path().join(number.to_string()));
    cell.replicas.push(Replica::spawn(server.arg("--token-key-file").arg(key).args(flags.split(' '))));
}

#[test]
fn a_closed_cell_waits_for_all_founders_and_is_never_open() {
    let mut cell = ProcessCell::start_some(3, 0);
    let flags = "--bootstrap-unanimous --bootstrap-admin admin";
    start(&mut cell, "key", flags);
    start(&mut cell, "key", flags);
    // The second reminder comes after the time for which a majority would wait.
    let reminders =
        look_until(|| cell.replicas[0].log().matches("whether the cell is new").count(), |count| *count >= 2);
    assert!(reminders >= 2 && cell.json(&["status"])["leader"].is_null());

    let api = Api::at(&cell.layout.replicas[0].0);
    std::thread::scope(|scope| {
        for (method, target, body) in [
            ("PUT", "/v1/files/a", ""),
            ("GET", "/v1/directories/", ""),
            ("POST", "/v3/kv/put", r#"{"key":"YQ=="}"#),
        ] {
            let api = &api;
            scope.spawn(move || {
                assert_eq!(
                    look_until(|| api.send(method, target, body).status, |status| *status != 503),
                    403,
                    "{target}"
                )
            });
        }
        start(&mut cell, "key", flags);
    });
}

#[test]
fn replicas_that_disagree_are_reported_and_the_tools_work_with_require_identity() {
    let mut cell = ProcessCell::start_some(3, 0);
    start(&mut cell, "key", "--require-identity --replace-after 600s");
    start(&mut cell, "key", "--require-identity");
    start(&mut cell, "other", "--audit-file -");
    let file = |name: &str| cell.folder.path().join(name).display().to_string();
    std::fs::write(file("token"), run(&["token", "create", "a", "--key-file", &file("key")]).stdout).unwrap();
    let status = stdout(&until_success(|| cell.run(&["--token-file", &file("token"), "status", "--check"])));
    let named = |text: &str, before: &str| {
        Vec::from_iter(text.split(before).skip(1).map(|rest| rest.split('`').next().unwrap().to_owned()))
    };
    let expected = ["audit.file", "require_identity", "token_key_file"];
    assert_eq!(named(&status, "disagree on `"), expected, "{status}");

    until_success(|| cell.run(&["ready"]));
    let server = cell.layout.server(1, file("1").as_ref());
    let check = || {
        let mut check = bramah(&["check", "--require-identity", "--token-key-file", &file("key")]);
        stdout(&check.args(server.get_args().skip(1)).output().unwrap())
    };
    let found = look_until(check, |found| !found.contains("FAIL  members"));
    assert!(
        !found.contains("FAIL  members") && named(&found, "settings of others: `") == expected,
        "{found}"
    );
}

#[test]
fn a_restore_does_not_pass_over_the_later_backups_of_another_host() {
    let backups = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut source = ProcessCell::start_some(1, 0);
    for (folder, value) in backups.iter().zip(["earlier", "later"]) {
        start(&mut source, "key", &format!("--backup-to {}", folder.path().display()));
        assert!(look_until(|| stdout(&source.run(&["status"])).contains("newest backup"), |found| *found));
        source.json(&["set", "/a", value]);
        let replica = source.replicas.remove(0);
        replica.signal(rustix::process::Signal::TERM);
        replica.wait();
    }
    let mut cell = ProcessCell::start_some(2, 0);
    for folder in &backups {
        start(&mut cell, "key", &format!("--restore-from {}", folder.path().display()));
    }
    cell.replicas[0].wait_for_log("but replica 2 has later ones");
}

#[test]
fn a_setting_that_is_appended_in_the_wrong_form_is_explained() {
    for (text, advice) in [
        ("backup.to = '/a'\n[backup]\nkeep = 1", "`backup.NAME = …`"),
        ("[backup]\nto = '/a'\ntoken_key_file = 'key'", "move it above the first table"),
    ] {
        assert!(bramah::settings::file::parse(text, "file").unwrap_err().to_string().contains(advice));
    }
}
