//! An agent that obeys the settings in Consul's files.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::dns::{A, resolve, until_resolved};
use super::{Api, ConsulCell};
use crate::support::{PATIENCE, Replica, assert_fails, bramah, look_until, ports, run, stdout};

fn write(folder: &Path, settings: &Value) -> String {
    let file = folder.join("agent.json");
    std::fs::write(&file, settings.to_string()).unwrap();
    file.display().to_string()
}

fn spawn(cell: &ConsulCell, folder: &Path, settings: &Value) -> Replica {
    let mut agent =
        bramah(&["agent", "--addresses", &cell.cell.layout.addresses(), "--lease", "60s", "--node", "host"]);
    Replica::spawn(agent.args(["--consul-config", &write(folder, settings)]).current_dir(folder))
}

#[test]
fn what_cannot_be_obeyed_stops_the_start_unless_a_flag_allows_it() {
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({ "retry_join": ["provider=aws tag_key=a"], "ports": { "http": 8501 }, "acl_token": "classified" });
    let file = write(folder.path(), &settings);
    let agent = |flags: &[&str]| run(&[&["agent", "--consul-config", &file], flags].concat());
    assert_fails(&agent(&[]), 2, &["retry_join", "--ignore"]);
    let checked = agent(&["--check"]);
    let lines = stdout(&checked);
    assert!(checked.status.code() == Some(2) && !lines.contains("classified"), "{checked:?}");
    assert!(lines.contains("obeyed ports.http: 8501") && lines.contains("refused retry_join"), "{lines}");
    for flags in [["--ignore", "retry_join"], ["--addresses", "127.0.0.1:1"]] {
        assert!(agent(&[&["--check"], &flags[..]].concat()).status.success());
    }
    assert!(stdout(&run(&["agent", "--check", "--config-dir", &file])).contains("ignored ports"));
}

#[test]
fn an_agent_does_not_join_another_datacenter() {
    let cell = ConsulCell::start(1, &[]);
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({ "datacenter": "north", "ports": { "http": -1, "dns": -1 } });
    assert!(spawn(&cell, folder.path(), &settings).wait().1.contains("the cell serves dc1"));
    assert!(cell.apis[0].get("catalog/node/host").ok().is_null());
}

#[test]
fn it_serves_https_runs_watches_and_leaves_on_terminate() {
    let cell = ConsulCell::start(1, &[]);
    let replica = &cell.apis[0];
    let folder = tempfile::tempdir().unwrap();
    for command in [
        "cert authority",
        "cert member --cell agents --file own.pem 127.0.0.1",
        "cert user app --file app.pem",
    ] {
        let made = bramah(&Vec::from_iter(command.split(' '))).current_dir(&folder).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }
    let port = ports(1)[0];
    let settings = json!({
        "bind_addr": "127.0.0.8", "ports": { "http": -1, "dns": -1, "https": port }, "leave_on_terminate": true,
        "tls": { "https": { "cert_file": "own.pem", "key_file": "own.pem", "ca_file": "ca.pem", "verify_incoming": true } },
        "watches": [{ "type": "key", "key": "primary", "args": ["sh", "-c", "cat >>seen"] }],
    });
    let agent = spawn(&cell, folder.path(), &settings);
    let until_seen = |lines: usize| {
        let read = || std::fs::read_to_string(folder.path().join("seen")).unwrap_or_default();
        let seen = look_until(read, |seen| seen.matches('\n').count() == lines);
        serde_json::from_str::<Value>(seen.lines().nth(lines - 1).unwrap()).unwrap()
    };
    assert!(until_seen(1).is_null());
    let put = |flags: &[&str]| {
        let url = format!("https://127.0.0.1:{port}/v1/kv/primary");
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--noproxy",
            "*",
            "--cacert",
            "ca.pem",
            "--request",
            "PUT",
            "--data",
            "one",
            &url,
        ]);
        stdout(&curl.args(flags).current_dir(&folder).output().unwrap())
    };
    assert!(put(&["--http1.1"]).contains("without a certificate"));
    assert_eq!(put(&["--cert", "app.pem"]), "true");
    assert_eq!(until_seen(2)["Value"], "b25l");
    assert_eq!(replica.get("catalog/node/host").ok()["Node"]["Address"], "127.0.0.8");

    agent.signal(Signal::TERM);
    assert!(agent.wait().0.success() && replica.get("catalog/node/host").ok().is_null());
}

#[test]
fn its_dns_follows_host_names_and_names_only_passing_instances() {
    let cell = ConsulCell::start(1, &[]);
    let folder = tempfile::tempdir().unwrap();
    let recursor = UdpSocket::bind("127.0.0.1:0").unwrap();
    recursor.set_read_timeout(Some(PATIENCE)).unwrap();
    let port = ports(1)[0];
    let service = |name, address, status| json!({ "name": name, "address": address, "port": 80, "check": { "ttl": "1h", "status": status } });
    let settings = json!({
        "ports": { "http": -1, "dns": port }, "recursors": [recursor.local_addr().unwrap()], "dns_config": { "only_passing": true },
        "services": [
            service("slow", "127.0.0.6", "warning"),
            service("web", "127.0.0.7", "passing"),
            service("alias", "web.service.consul", "passing"),
            service("db", "db.example.test", "passing"),
        ],
    });
    let agent = spawn(&cell, folder.path(), &settings);
    agent.wait_for_log("the agent has a session");
    let server = format!("127.0.0.1:{port}");
    until_resolved(&server, "alias", A, (2, [127, 0, 0, 7]));
    assert_eq!(resolve(&server, "slow", A).0, 0);
    std::thread::spawn(move || {
        let mut query = [0; 512];
        let question = b"\x02db\x07example\x04test\0\0\x01\0\x01";
        while let Ok((_, agent)) = recursor.recv_from(&mut query) {
            let record = b"\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x7f\0\0\x05";
            let answer =
                [&query[..2], b"\x81\x80\0\x01\0\x01\0\0\0\0", &query[12..][..question.len()], record]
                    .concat();
            recursor.send_to(&answer, agent).unwrap();
        }
    });
    until_resolved(&server, "db", A, (2, [127, 0, 0, 5]));
}

#[test]
fn an_agent_greets_and_refuses_head() {
    let cell = ConsulCell::start(1, &[]);
    let api = Api::free();
    let _agent = cell.agent(&api, &["--dns-listen", &Api::free().address]);
    assert_eq!([api.send("GET", "/", "").status, api.send("HEAD", "/v1/kv/a", "").status], [200, 405]);
}
