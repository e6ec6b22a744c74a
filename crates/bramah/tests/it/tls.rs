//! Cells that speak TLS, from the command line.

use std::process::Output;

use crate::support::{Layout, ProcessCell, Replica, assert_fails, json, run, stdout, until_success};

/// A cell of one replica with certificates from `bramah cert`.
struct SecureCell {
    cell: ProcessCell,
    /// The settings of the replica, as flags.
    settings: Vec<String>,
}

impl SecureCell {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = |name: &str| folder.path().join(name).to_str().expect("a plain path").to_owned();
        let tls = path("tls");
        assert!(run(&["cert", "authority", "--folder", &tls]).status.success());
        let member = ["cert", "member", "--cell", "test", "--folder", &tls, "a.example"];
        assert!(run(&member).status.success());
        assert!(run(&["cert", "user", "ann", "--folder", &tls]).status.success());
        let (certificate, authority) = (path("tls/a.example.pem"), path("tls/ca.pem"));
        let flags = ["--tls-cert", certificate.as_str(), "--tls-ca", authority.as_str(), "--require-tls"];
        let cell = ProcessCell::spawn(folder, 1, 1, &flags);
        let mut server = cell.layout.server(1, &cell.folder.path().join("replica-1"));
        server.args(flags);
        // The first argument is the command.
        let settings =
            server.get_args().skip(1).map(|flag| flag.to_str().expect("text").to_owned()).collect();
        Self { cell, settings }
    }

    fn file(&self, name: &str) -> String {
        self.cell.folder.path().join("tls").join(name).to_str().expect("a plain path").to_owned()
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let (authority, certificate) = (self.file("ca.pem"), self.file("ann.pem"));
        self.cell.run(&[&["--ca-file", &authority, "--cert-file", &certificate], arguments].concat())
    }
}

/// Guarantee A-4: with a certificate for the replica and one for the user, commands need nothing else.
#[test]
fn commands_connect_by_tls() {
    let secure = SecureCell::start();
    let written = secure.run(&["--timeout", "30s", "--json", "set", "/a", "x"]);
    json(&written);
    let sessions = stdout(&secure.run(&["--json", "session", "ls"]));
    assert!(sessions.contains("\"ann\""), "a certificate names its user: {sessions}");
    let status = json(&secure.run(&["--json", "status"]));
    let warnings = status["replicas"][0]["warnings"].as_array().expect("a list");
    let topics: Vec<_> = warnings.iter().map(|warning| &warning["about"]).collect();
    assert_eq!(topics, ["anonymous"], "certificates are optional in this cell: {status}");
    assert_fails(&secure.cell.run(&["get", "/a"]), 1, &["this port speaks TLS only"]);

    until_success(|| secure.run(&["ready"]));
    let backup = secure.cell.folder.path().join("backup");
    until_success(|| secure.run(&["snapshot", "save", backup.to_str().expect("a plain path")]));
    // The settings of the replica say how to ask it.
    let settings: Vec<&str> = secure.settings.iter().map(String::as_str).collect();
    let checked = stdout(&run(&[&["--json", "check"][..], &settings].concat()));
    assert!(checked.contains("this replica has been running"), "{checked}");
    assert!(!checked.contains("refuse this"), "{checked}");
    let as_user = settings.iter().map(|flag| flag.replace("a.example.pem", "ann.pem")).collect::<Vec<_>>();
    let as_user: Vec<&str> = as_user.iter().map(String::as_str).collect();
    let checked = run(&[&["--json", "check"][..], &as_user].concat());
    assert!(!checked.status.success());
    for finding in
        ["other replicas with these settings refuse this one", "refuse this replica: the certificate in"]
    {
        assert!(stdout(&checked).contains(finding), "{}", stdout(&checked));
    }

    let shown = stdout(&run(&["cert", "show", &secure.file("a.example.pem")]));
    assert!(shown.contains("member.test.bramah, a.example, localhost"), "{shown}");
    let again = run(&["cert", "authority", "--folder", &secure.file("")]);
    assert_fails(&again, 2, &["ca.key", "exists"]);
}

/// Guarantee A-6: a replica does not listen in plain text where others reach it, if TLS is required.
#[test]
fn a_replica_that_requires_tls_refuses_plain_text() {
    let (mut layout, folder) = (Layout::new(1), tempfile::tempdir().expect("a temporary folder"));
    layout.listen[0].0 = "0.0.0.0:0".to_owned();
    let mut server = layout.server(1, &folder.path().join("data"));
    let (status, log) = Replica::spawn(server.arg("--require-tls")).wait();
    assert_eq!(status.code(), Some(2), "{log}");
    assert!(log.contains("TLS is required, but the client port, 0.0.0.0:0"), "{log}");
}

#[test]
fn the_demo_speaks_tls() {
    let output = run(&["demo", "--json", "--tls", "--increments", "2000", "--kills", "1"]);
    json(&output);
}
