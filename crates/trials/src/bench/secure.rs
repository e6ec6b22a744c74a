//! Both systems as they are deployed: with mutual TLS, and with permissions for an ordinary user.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use xtask::processes;

use super::bramah::{Bramah, CELL, read_status};
use super::cell::{Layout, ReplicaStatus, System};

/// The principal of the load generator, and its directory and prefix.
pub(super) const USER: &str = "bench";
pub(super) const PREFIX: &str = "/bench";
const HOST: &str = "127.0.0.1";

/// What `bramah init` has written, with certificates for [`USER`] and for etcd's `root`.
#[derive(Clone)]
pub(super) struct Credentials {
    folder: PathBuf,
}

impl Credentials {
    pub(super) fn create(program: &Path, folder: &Path) -> Result<Credentials> {
        let init = format!("init --cell {CELL} --out init {HOST} 127.0.0.2 127.0.0.3");
        let [user, root] = [USER, "root"].map(|user| format!("cert user {user} --folder init/admin"));
        for arguments in [init, user, root] {
            let mut command = Command::new(program);
            command.current_dir(folder).args(arguments.split(' '));
            run(command, folder)?;
        }
        Ok(Credentials { folder: folder.join("init") })
    }

    pub(super) fn authority(&self) -> PathBuf {
        self.folder.join("admin/ca.pem")
    }

    /// Each of these files has a certificate with its key.
    pub(super) fn of_server(&self) -> PathBuf {
        self.folder.join(HOST).join("member.pem")
    }

    pub(super) fn of_user(&self, name: &str) -> PathBuf {
        self.folder.join(format!("admin/{name}.pem"))
    }

    pub(super) fn client_flags(&self) -> Vec<OsString> {
        vec!["--ca-file".into(), self.authority().into(), "--cert-file".into(), self.of_user(USER).into()]
    }

    /// Runs a command that prepares a cell.
    pub(super) fn run(&self, command: Command) -> Result<String> {
        run(command, &self.folder)
    }
}

fn run(command: Command, folder: &Path) -> Result<String> {
    processes::output(command, &folder.join("setup.log"), Duration::from_secs(60))
}

/// Replicas with the settings file of `bramah init`. Flags replace only its addresses and folders.
pub(super) struct ClosedCell<'a> {
    pub(super) bramah: &'a Bramah,
    pub(super) credentials: Credentials,
}

impl ClosedCell<'_> {
    fn as_administrator(&self, address: &str, arguments: &str) -> Result<String> {
        let mut command = Command::new(&self.bramah.program);
        command.args(arguments.split(' ')).args(["--addresses", address]);
        command.arg("--ca-file").arg(self.credentials.authority());
        command.arg("--token-file").arg(self.credentials.folder.join("admin/admin.token"));
        self.credentials.run(command)
    }
}

impl System for ClosedCell<'_> {
    fn name(&self) -> &'static str {
        self.bramah.name()
    }

    fn server(&self, layout: &Layout, replica: usize) -> Command {
        let mut command = self.bramah.with_archive().server(layout, replica);
        command.arg("--config").arg(self.credentials.folder.join(HOST).join("bramah.toml"));
        command.arg("--audit-file").arg(layout.folder.join(format!("audit-{}.log", replica + 1)));
        command
    }

    fn client_flags(&self) -> Vec<OsString> {
        self.credentials.client_flags()
    }

    fn status(&self, address: &str) -> Result<ReplicaStatus> {
        let answer = self.as_administrator(address, "status --output json --timeout 2s")?;
        read_status(&serde_json::from_str(&answer)?, address)
    }

    fn admit_user(&self, address: &str) -> Result<()> {
        let grant = format!("acl grant {USER} --directory {PREFIX} --keys {PREFIX}/ --no-token");
        self.as_administrator(address, &grant).map(drop)
    }
}
