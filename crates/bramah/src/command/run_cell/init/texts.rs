//! The settings and scripts in the folders.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::host::Host;
use crate::cli::CellPlan;
use crate::input;
use crate::output::shell_word;
use crate::settings::backups::BackupPlace;

/// In a replica's folder. It is empty, except while the token key is being replaced.
pub(super) const FURTHER_KEYS: &str = "token-keys";
/// In a replica's folder, as `mirror_credentials`. The administrator's folder has the original.
pub(super) const OTHER_CELLS: &str = "other-cells";

/// What the administrator's folder remembers for later replicas.
#[derive(Serialize, Deserialize)]
pub(super) struct Cell {
    pub(super) name: String,
    pub(super) admin: String,
    #[serde(flatten)]
    pub(super) plan: CellPlan,
    /// The highest number that a replica has had. A cell never takes the number of a removed member again.
    #[serde(default)]
    pub(super) last_replica: u64,
    /// Whether the replicas have `mirror_credentials`. They must agree on that, and those of release 0.1.2 lack it.
    #[serde(default)]
    pub(super) reads_other_cells: bool,
}

/// How a replica gets into its cell.
#[derive(Clone, Copy)]
pub(super) enum Entrance<'a> {
    /// With all founders, and the place of the backups that they restore, if any.
    Founding(&'a [(u64, Host)], Option<&'a str>),
    /// With replicas that it can ask.
    Joining(&'a [Host]),
}

impl Cell {
    pub(super) fn check(&self) -> Result<(), String> {
        let CellPlan { client_port, peer_port, etcd_port, consul_port, dns_port, backup_to, .. } = &self.plan;
        let mut seen = BTreeSet::new();
        let mut ports =
            [client_port, peer_port].into_iter().chain(etcd_port).chain(consul_port).chain(dns_port);
        if let Some(port) = ports.find(|port| !seen.insert(*port)) {
            return Err(format!("the port {port} has two uses; give each its own"));
        }
        backup_to.as_deref().map_or(Ok(()), |place| check_place("--backup-to", place))
    }

    /// A replica as `members` and `bramah member add` name it.
    pub(super) fn member(&self, number: u64, host: &Host) -> String {
        format!("{number}={}/{}", host.at(self.plan.peer_port), host.at(self.plan.client_port))
    }

    /// The file has no tables, so that a line can be added at its end.
    pub(super) fn settings(
        &self,
        number: u64,
        host: &Host,
        entrance: Entrance<'_>,
    ) -> Result<String, String> {
        let plan = &self.plan;
        let mut identity = vec![("cell", json!(self.name)), ("replica", json!(number))];
        match entrance {
            Entrance::Founding(founders, backups) => {
                identity.extend([
                    ("members", founders.iter().map(|(number, host)| self.member(*number, host)).collect()),
                    ("bootstrap", json!(true)),
                    ("bootstrap_unanimous", json!(true)),
                ]);
                identity.extend(backups.map(|place| ("restore.from", json!(input::bare(place)))));
            }
            Entrance::Joining([]) => {
                return Err("the cell has no other replica that this one could join".to_owned());
            }
            Entrance::Joining(others) => {
                identity.push(("join", others.iter().map(|host| host.at(plan.peer_port)).collect()))
            }
        }
        let listened = [
            ("clients.listen", Some(plan.client_port)),
            ("peers.listen", Some(plan.peer_port)),
            ("etcd.listen", plan.etcd_port),
            ("consul.listen", plan.consul_port),
            ("dns.listen", plan.dns_port),
        ];
        let ports = Vec::from_iter(
            listened.into_iter().filter_map(|(key, port)| Some((key, json!(host.listening_at(port?))))),
        );
        let mut access = vec![
            ("bootstrap_admin", json!(self.admin)),
            ("require_identity", json!(true)),
            ("require_tls", json!(true)),
            ("tls.cert", json!("$FOLDER/member.pem")),
            ("tls.ca", json!("$FOLDER/ca.pem")),
            ("token_key_file", json!("$FOLDER/cell.key")),
            ("token_keys", json!(format!("$FOLDER/{FURTHER_KEYS}"))),
        ];
        if self.reads_other_cells {
            access.push(("mirror_credentials", json!(format!("$FOLDER/{OTHER_CELLS}"))));
        }
        if plan.dns_port.is_some() {
            if !host.is_address() {
                return Err(format!("DNS listens only at an IP address, so give that in place of {host}"));
            }
            access.push(("dns.allow_anonymous", json!(true)));
        }
        let mut storage = vec![("data", json!("$STATE/data")), ("audit.file", json!("$LOGS/audit.log"))];
        match &plan.backup_to {
            Some(place) => storage.push(("backup.to", json!(input::bare(place)))),
            None => storage
                .extend([("backup.to", json!("$STATE/backups")), ("backup.create_folder", json!(true))]),
        }
        // JSON writes these values as TOML does.
        let lines = |group: Vec<(&str, Value)>| {
            String::from_iter(group.iter().map(|(key, value)| format!("{key} = {value}\n")))
        };
        Ok(format!(
            "# `bramah server --help` describes all settings. $FOLDER is the folder of this file. So are $STATE and $LOGS,\n\
             # except in /etc/bramah, where they are /var/lib/bramah and /var/log/bramah.\n\n{}",
            [identity, ports, access, storage].map(lines).join("\n")
        ))
    }

    pub(super) fn prometheus(&self, replicas: &[Host]) -> String {
        let targets = Value::from_iter(replicas.iter().map(|host| host.at(self.plan.client_port)));
        format!(
            "\
# Prometheus finds the other files beside this one. Its token gives access to no data.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: bramah
    scheme: https
    tls_config:
      ca_file: ca.pem
    authorization:
      credentials_file: prometheus.token
    static_configs:
      - targets: {targets}
"
        )
    }

    /// The administrator's variables, with `$bramah_folder` for its folder.
    pub(super) fn variables_of_admin(&self) -> Vec<(&'static str, String)> {
        let addresses = r#"$(cat "$bramah_folder"/replicas/* | paste -s -d , -)"#.to_owned();
        let mut variables = variables(addresses, "admin.token");
        variables.push(("BRAMAH_KEY_FILE", "$bramah_folder/cell.key".to_owned()));
        variables
    }

    pub(super) fn variables_of_agent(&self, host: &Host, replicas: &[Host]) -> Vec<(&'static str, String)> {
        let addresses = Vec::from_iter(replicas.iter().map(|host| self.url(host))).join(",");
        let mut variables = variables(addresses, "agent.token");
        variables
            .push(("OPTIONS", format!("--{}={host}", if host.is_address() { "advertise" } else { "node" })));
        variables
    }

    pub(super) fn url(&self, replica: &Host) -> String {
        format!("https://{}", replica.at(self.plan.client_port))
    }
}

pub(super) fn check_place(flag: &str, place: &str) -> Result<(), String> {
    match BackupPlace::parse(Path::new(input::bare(place)), None, "")? {
        BackupPlace::Folder(folder) if folder.is_relative() => {
            Err(format!("{flag} names a folder on the hosts, so give its full path"))
        }
        _ => Ok(()),
    }
}

fn variables(addresses: String, token: &str) -> Vec<(&'static str, String)> {
    vec![
        ("BRAMAH_ADDRESSES", addresses),
        ("BRAMAH_CA_FILE", "$bramah_folder/ca.pem".to_owned()),
        ("BRAMAH_TOKEN_FILE", format!("$bramah_folder/{token}")),
    ]
}

/// A script that exports variables. `folder` is where it is written.
pub(super) fn shell_script(variables: &[(&str, String)], folder: &Path) -> String {
    let exports =
        String::from_iter(variables.iter().map(|(name, value)| format!("export {name}=\"{value}\"\n")));
    let folder = shell_word(&folder.to_string_lossy());
    format!(
        r#"# Read this into a shell with `.`. Only bash and zsh tell where it is, so other shells must be in its folder if it has moved.
bramah_folder=$(CDPATH= cd -- "$(dirname -- "${{BASH_SOURCE:-$0}}")" && pwd)
[ -f "$bramah_folder/env" ] && [ -f "$bramah_folder/ca.pem" ] || bramah_folder={folder}
[ -d "$bramah_folder" ] || bramah_folder=$PWD
{exports}unset bramah_folder
"#
    )
}

/// The variables for the unit of an agent.
pub(super) fn unit_file(variables: &[(&str, String)]) -> String {
    let lines = String::from_iter(variables.iter().map(|(name, value)| format!("{name}={value}\n")));
    format!(
        "# bramah-agent.service reads this if the folder is /etc/bramah-agent.\n{}",
        lines.replace("$bramah_folder", "/etc/bramah-agent")
    )
}
