//! Three members of etcd, and a cell of three that follows them.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::control::Control;
use crate::http;
use crate::ports::free_addresses;
use crate::suite::programs::within;
use crate::suite::setting::Setting;
use crate::suite::stores::{Cluster, Store};

const CREDENTIALS: &str = "cell/credentials/_etcd";

const SERVES_TLS: &str =
    "--cert-file ../127.0.0.1.pem --key-file ../127.0.0.1.pem --trusted-ca-file ../ca.pem --client-cert-auth";
const CERTIFIED: &str = "--cacert ca.pem --cert client.pem --key client.pem";
const FROM_TLS: &str = "--from-ca-file ca.pem --from-cert-file client.pem";
const APPLICATION: &str = "--user application:secret";

const ENABLE_AUTH: [&str; 8] = [
    "user add root:secret",
    "role add root",
    "user grant-role root root",
    "user add application:secret",
    "role add all",
    "role grant-permission all readwrite  --prefix",
    "user grant-role application all",
    "auth enable",
];

pub(super) struct Pair<'a> {
    setting: &'a Setting,
    pub(super) etcd: Cluster,
    pub(super) cell: Cluster,
    /// etcd has TLS and Auth.
    is_secured: bool,
}

impl<'a> Pair<'a> {
    /// Starts an etcd that demands certificates and passwords. It also has ports without TLS, for its metrics.
    pub(super) fn secured_etcd(setting: &Setting, store: &Store) -> Result<Cluster> {
        for line in ["authority", "member --cell etcd 127.0.0.1", "user client"] {
            setting.bramah(&format!("cert {line}"))?;
        }
        fs::create_dir_all(setting.folder.join(CREDENTIALS))?;
        fs::write(setting.folder.join("password"), "secret")?;
        for file in ["ca.pem", "client.pem", "password"] {
            fs::copy(setting.folder.join(file), setting.folder.join(CREDENTIALS).join(file))?;
        }
        let mut etcd = Cluster::new(store, &setting.folder.join("etcd"), 3, SERVES_TLS)?;
        etcd.members
            .iter_mut()
            .zip(free_addresses(3)?)
            .for_each(|(member, address)| member.advertised = address);
        etcd.revive()?;
        let control = Control::new(setting, &etcd.urls())?;
        ENABLE_AUTH.iter().try_for_each(|line| control.run(line).map(drop)).map(|()| etcd)
    }

    pub(super) fn follow(setting: &'a Setting, etcd: Cluster) -> Result<Self> {
        let credentials = setting.folder.join(CREDENTIALS);
        fs::create_dir_all(&credentials)?;
        fs::write(credentials.join("fence-password"), "conformance")?;
        let cell = Cluster::new(
            &setting.store,
            &setting.folder.join("cell"),
            3,
            "--mirror-credentials credentials",
        )?
        .started()?;
        let pair = Pair { setting, is_secured: credentials.join("password").exists(), etcd, cell };
        let as_root = if pair.is_secured { " --from-user root --from-password-file password" } else { "" };
        pair.run(&format!("etcd follow {}{as_root}", pair.source())).map(|_| pair)
    }

    fn source(&self) -> String {
        let address = &self.etcd.members[0].advertised;
        if self.is_secured {
            format!("--from https://{address} {FROM_TLS}")
        } else {
            format!("--from {address}")
        }
    }

    fn run(&self, line: &str) -> Result<String> {
        let addresses = Vec::from_iter(self.cell.members.iter().map(|member| &*member.clients)).join(",");
        self.setting.bramah(&format!("--addresses {addresses} {line}"))
    }

    pub(super) fn order(&self, line: &str) -> Result<String> {
        self.run(&format!(
            "etcd {line}{}",
            if self.is_secured { " --user root --password-file password" } else { "" }
        ))
    }

    /// An application at etcd with a certificate for `root`, if etcd accepts one.
    pub(super) fn certified_root(&self) -> Result<Option<Control>> {
        let root = || {
            self.setting.bramah("cert user root")?;
            Ok(self.at_secured_etcd()?.with_flags("--cacert ca.pem --cert root.pem --key root.pem"))
        };
        self.is_secured.then(root).transpose()
    }

    fn at_secured_etcd(&self) -> Result<Control> {
        let urls = Vec::from_iter(self.etcd.members.iter().map(|it| format!("https://{}", it.advertised)));
        Control::new(self.setting, &urls.join(","))
    }

    pub(super) fn unfence(&self) -> Result<String> {
        let password = Path::new(CREDENTIALS).join("fence-password");
        self.run(&format!(
            "etcd unfence --cell-has-stopped --lock-delay 1s {} --from-user bramah-fence --from-password-file {}",
            self.source(),
            password.display()
        ))
    }

    pub(super) fn status(&self) -> Result<Value> {
        Ok(http::json(&self.run("etcd status --json")?)?["move"].take())
    }

    /// An application at etcd, and one at the cell.
    pub(super) fn clients(&self) -> Result<[Control; 2]> {
        let at_cell = Control::new(self.setting, &self.cell.urls())?;
        if !self.is_secured {
            return Ok([Control::new(self.setting, &self.etcd.urls())?, at_cell]);
        }
        Ok([
            self.at_secured_etcd()?.with_flags(&format!("{CERTIFIED} {APPLICATION}")),
            at_cell.with_flags(APPLICATION),
        ])
    }

    /// Kills the leader of the cell, and then that of etcd. With Auth, only the metrics tell everybody who that is.
    pub(super) fn kill_leaders(&mut self) -> Result<()> {
        for cluster in [&mut self.cell, &mut self.etcd] {
            cluster.all_alive()?;
            let leads = |index: &usize| {
                http::get_text(cluster.address(*index), "/metrics")
                    .is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
            };
            let leader = within(30, || (0..3).find(leads).context("nobody leads"))?;
            cluster.crash(leader)?;
            within(60, || {
                (0..3).try_for_each(|index| http::get(cluster.address(index), "/health").map(drop))
            })?;
        }
        self.until_current()
    }

    /// Waits until the copy or the standby is about current.
    pub(super) fn until_current(&self) -> Result<()> {
        within(60, || {
            let status = self.status()?;
            ensure!(status["problem"].is_null() && status["lag"].as_u64() < Some(100), "{status}");
            Ok(())
        })
    }
}
