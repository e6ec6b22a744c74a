//! Closed cells: who may do what through each protocol, and the commands that close a cell and tell of it.

mod closing;
mod credentials;
mod grants;
mod refusals;
mod story;
mod agent;
mod gaps;
mod init;
mod nodes;
mod released;
mod tenants;
mod table;
mod tokens;

use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::consul::{Api, ConsulCell};
use crate::support::{Replica, json, look_until, run, stdout};

/// A replica with a token key and Consul's API. Anonymous callers get as far as the ACLs.
struct Site {
    consul: ConsulCell,
    keys: TempDir,
}

impl Site {
    fn open(flags: &[&str]) -> Site {
        let keys = tempfile::tempdir().unwrap();
        let key = keys.path().join("key").display().to_string();
        run(&["token", "key", &key]);
        Site { consul: ConsulCell::start(1, &[&["--token-key-file", &key], flags].concat()), keys }
    }

    /// A closed cell in which the teams `pay` and `web` have a part of each store, and a service.
    fn with_teams(flags: &[&str]) -> Site {
        let site = Site::open(&[&["--bootstrap-admin", "admin"], flags].concat());
        site.admit_teams();
        site
    }

    fn admit_teams(&self) {
        for team in ["pay", "web"] {
            self.admin(&format!("acl grant {team} --no-token --directory /{team} --keys /{team}/ --consul {team} --service {team}"));
        }
    }

    fn file(&self, name: &str) -> String {
        self.keys.path().join(name).display().to_string()
    }

    fn token_file(&self, principal: &str) -> String {
        let file = self.file(principal);
        if !std::fs::exists(&file).unwrap() {
            std::fs::write(
                &file,
                run(&["token", "create", principal, "--key-file", &self.file("key")]).stdout,
            )
            .unwrap();
        }
        file
    }

    fn token(&self, principal: &str) -> String {
        std::fs::read_to_string(self.token_file(principal)).unwrap().trim().to_owned()
    }

    /// The empty name is that of anonymous callers.
    fn by(&self, principal: &str, command: &str) -> Output {
        let file = if principal.is_empty() { String::new() } else { self.token_file(principal) };
        self.consul.cell.run(&Vec::from_iter(["--token-file", &file].into_iter().chain(command.split(' '))))
    }

    #[track_caller]
    fn admin(&self, command: &str) -> Value {
        json(&self.by("admin", &format!("--json {command}")))
    }

    fn signed(&self, api: &Api, principal: &str) -> Api {
        if principal.is_empty() {
            api.clone()
        } else {
            api.with(&format!("Authorization: Bearer {}", self.token(principal)))
        }
    }

    /// Consul's API at the replica.
    fn api(&self, principal: &str) -> Api {
        self.signed(&self.consul.apis[0], principal)
    }

    /// Starts the agent of the node `host`, and returns the address of its DNS too.
    fn agent(&self) -> (Replica, Api, String) {
        let api = Api::free();
        let dns = Api::free().address;
        let flags = ["--token-file", &self.token_file("agent"), "--dns-listen", &dns, "--lease", "60s"];
        (self.consul.agent(&api, &flags), api, dns)
    }

    /// Waits until the status has a text or lacks it. No warning about access may fail the check.
    #[track_caller]
    fn expect_status(&self, text: &str, is_there: bool) {
        let is_expected =
            |output: &Output| output.status.success() && stdout(output).contains(text) == is_there;
        let output = look_until(|| self.by("admin", "status --check"), is_expected);
        assert!(is_expected(&output), "{text}: {output:?}");
    }
}
