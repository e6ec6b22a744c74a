//! Three members of etcd, and a cell of three that follows them.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::http;
use xtask::ports::free_addresses;
use xtask::suite::programs::within;
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};

use super::control::Control;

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
    /// The flags with which a command reaches etcd.
    source: String,
    has_auth: bool,
}

fn has_tls(etcd: &Cluster) -> bool {
    etcd.members[0].advertised != etcd.members[0].clients
}

/// Kills and restarts a member, which is chosen by the leader's index. With Auth, only the metrics tell everybody that.
fn crash(cluster: &mut Cluster, choose: impl Fn(usize) -> usize) -> Result<()> {
    cluster.all_alive()?;
    let leads = |index: &usize| {
        http::get_text(cluster.address(*index), "/metrics")
            .is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
    };
    let leader = within(30, || (0..3).find(leads).context("nobody leads"))?;
    cluster.crash(choose(leader))?;
    within(60, || (0..3).try_for_each(|index| http::get(cluster.address(index), "/health").map(drop)))
}

impl<'a> Pair<'a> {
    /// Starts an etcd that demands certificates and passwords. It also has ports without TLS, for its metrics.
    pub(super) fn secured_etcd(setting: &Setting, store: &Store) -> Result<Cluster> {
        for line in ["authority", "member --cell etcd 127.0.0.1", "user client"] {
            setting.bramah(&format!("cert {line}"))?;
        }
        fs::create_dir_all(setting.folder.join(CREDENTIALS))?;
        for file in ["ca.pem", "client.pem"] {
            fs::copy(setting.folder.join(file), setting.folder.join(CREDENTIALS).join(file))?;
        }
        let mut etcd = Cluster::new(store, &setting.folder.join("etcd"), 3, SERVES_TLS)?;
        etcd.members
            .iter_mut()
            .zip(free_addresses(3)?)
            .for_each(|(member, address)| member.advertised = address);
        Pair::with_auth(setting, etcd)
    }

    /// Starts an etcd, and enables Auth. The file `password` has that of root.
    pub(super) fn with_auth(setting: &Setting, mut etcd: Cluster) -> Result<Cluster> {
        for folder in [setting.folder.clone(), setting.folder.join(CREDENTIALS)] {
            fs::create_dir_all(&folder)?;
            fs::write(folder.join("password"), "secret")?;
        }
        etcd.revive()?;
        let control = Control::new(setting, &etcd.urls())?;
        ENABLE_AUTH.iter().try_for_each(|line| control.run(line).map(drop)).map(|()| etcd)
    }

    pub(super) fn follow(setting: &'a Setting, etcd: Cluster) -> Result<Self> {
        let source = match &etcd.members[0].advertised {
            address if has_tls(&etcd) => format!("--from https://{address} {FROM_TLS}"),
            address => format!("--from {address}"),
        };
        Pair::follow_at(setting, etcd, source)
    }

    pub(super) fn follow_at(setting: &'a Setting, etcd: Cluster, source: String) -> Result<Self> {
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
        let pair = Pair { setting, has_auth: credentials.join("password").exists(), source, etcd, cell };
        let as_root = if pair.has_auth { " --from-user root --from-password-file password" } else { "" };
        pair.run(&format!("etcd follow {}{as_root}", pair.source)).map(|_| pair)
    }

    fn run(&self, line: &str) -> Result<String> {
        let addresses = Vec::from_iter(self.cell.members.iter().map(|member| &*member.clients)).join(",");
        self.setting.bramah(&format!("--addresses {addresses} {line}"))
    }

    pub(super) fn order(&self, line: &str) -> Result<String> {
        self.run(&format!(
            "etcd {line}{}",
            if self.has_auth { " --user root --password-file password" } else { "" }
        ))
    }

    /// An application at etcd with a certificate for `root`, if etcd accepts one.
    pub(super) fn certified_root(&self) -> Result<Option<Control>> {
        let root = || {
            self.setting.bramah("cert user root")?;
            Ok(self.at_secured_etcd()?.with_flags("--cacert ca.pem --cert root.pem --key root.pem"))
        };
        has_tls(&self.etcd).then(root).transpose()
    }

    fn at_secured_etcd(&self) -> Result<Control> {
        let urls = Vec::from_iter(self.etcd.members.iter().map(|it| format!("https://{}", it.advertised)));
        Control::new(self.setting, &urls.join(","))
    }

    pub(super) fn unfence(&self) -> Result<String> {
        let password = Path::new(CREDENTIALS).join("fence-password");
        self.run(&format!(
            "etcd unfence --cell-has-stopped --lock-delay 1s {} --from-user bramah-fence --from-password-file {}",
            self.source,
            password.display()
        ))
    }

    pub(super) fn status(&self) -> Result<Value> {
        Ok(http::json(&self.run("etcd status --json")?)?["move"].take())
    }

    /// An application at etcd, and one at the cell.
    pub(super) fn clients(&self) -> Result<[Control; 2]> {
        let at_cell = Control::new(self.setting, &self.cell.urls())?;
        if !has_tls(&self.etcd) {
            return Ok([Control::new(self.setting, &self.etcd.urls())?, at_cell]);
        }
        Ok([
            self.at_secured_etcd()?.with_flags(&format!("{CERTIFIED} {APPLICATION}")),
            at_cell.with_flags(APPLICATION),
        ])
    }

    /// An application that signs in at one replica.
    pub(super) fn client_of(&self, replica: usize) -> Result<Control> {
        Ok(Control::new(self.setting, self.cell.address(replica))?.with_flags(APPLICATION))
    }

    /// Takes the client certificate from the replicas for a while.
    pub(super) fn without_certificate(&self, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        let own = self.setting.folder.join(CREDENTIALS).join("client.pem");
        fs::rename(&own, own.with_extension("away"))?;
        meanwhile()?;
        Ok(fs::rename(own.with_extension("away"), own)?)
    }

    /// Gives a follower its own credentials, with another password of the fence.
    pub(super) fn restart_follower_with_wrong_password(&mut self) -> Result<()> {
        let folder = self.setting.folder.join("cell/wrong/_etcd");
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("password"), "secret")?;
        fs::write(folder.join("fence-password"), "wrong")?;
        "--mirror-credentials wrong".clone_into(&mut self.cell.options);
        crash(&mut self.cell, |leader| (leader + 1) % 3)
    }

    /// Kills the leader of the cell, and then that of etcd.
    pub(super) fn kill_leaders(&mut self) -> Result<()> {
        [&mut self.cell, &mut self.etcd].into_iter().try_for_each(|it| crash(it, |leader| leader))?;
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
