//! Bramah: builds it, starts replicas, and asks for their status.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use xtask::processes;
use xtask::workspace::optimised;

use super::cell::{Layout, ReplicaStatus, System};

/// The name of each cell that is started here, unless it is given another.
pub(super) const CELL: &str = "bench";

pub(super) const AUTHORITY: &str = "ca.pem";
/// A server's certificate with its key.
pub(super) const CERTIFICATE: &str = "127.0.0.1.pem";

pub(crate) struct Bramah {
    pub(crate) program: PathBuf,
    /// The folder with the certificates; `None`: plain text.
    certificates: Option<PathBuf>,
    /// Whether the cell makes backups and archives its log, in its own folder.
    archives: bool,
    cell: &'static str,
}

impl Bramah {
    /// Uses `program` if there is one.
    pub(super) fn given_or_built(program: Option<&Path>, root: &Path) -> Result<Self> {
        program.map_or_else(|| Self::at(&optimised(root, "measure", "bramah", "bramah")?), Self::at)
    }

    pub(crate) fn at(program: &Path) -> Result<Self> {
        let program =
            program.canonicalize().with_context(|| format!("{} does not exist", program.display()))?;
        Ok(Bramah { program, certificates: None, archives: false, cell: CELL })
    }

    /// The same program with TLS for clients and between replicas. Creates the certificates in `folder`.
    pub(super) fn with_tls(&self, folder: &Path) -> Result<Self> {
        create_certificates(&self.program, folder)?;
        Ok(Bramah { certificates: Some(folder.to_owned()), ..self.with_cell(CELL) })
    }

    pub(crate) fn with_archive(&self) -> Self {
        Bramah { archives: true, ..self.with_cell(CELL) }
    }

    /// The same program with default settings, for a cell of this name.
    pub(super) fn with_cell(&self, cell: &'static str) -> Self {
        Bramah { program: self.program.clone(), certificates: None, archives: false, cell }
    }

    /// With default settings, except for addresses and the amount of logging.
    pub(super) fn server_on(&self, data: &Path, layout: &Layout, replica: usize) -> Command {
        let me = &layout.members[replica];
        let members: Vec<String> = (1..)
            .zip(&layout.members)
            .map(|(number, member)| format!("{number}={}/{}", member.peers, member.clients))
            .collect();
        let mut command = Command::new(&self.program);
        command
            .args(["server", "--cell", self.cell, "--bootstrap"])
            .args(["--replica", &(replica + 1).to_string()])
            .arg("--data")
            .arg(data)
            .args(["--clients-listen", &me.clients_listen, "--peers-listen", &me.peers_listen])
            .args(["--members", &members.join(",")])
            .args(["--log-level", "warn,openraft=error,bramah_cell=info"])
            // The replicas end even if this process is killed with SIGKILL.
            .args(["--exit-with-parent", &std::process::id().to_string()]);
        if self.archives {
            command.arg("--backup-to").arg(&layout.folder);
        }
        if let Some(folder) = &self.certificates {
            command.arg("--tls-cert").arg(folder.join(CERTIFICATE));
            command.arg("--tls-ca").arg(folder.join(AUTHORITY));
        }
        command
    }

    /// The status of the replica at `address`, as `bramah status` prints it.
    pub(super) fn ask(&self, address: &str) -> Result<Value> {
        let output = Command::new(&self.program)
            .args(["status", "--output", "json", "--timeout", "2s", "--addresses", address])
            .args(self.client_flags())
            .output()
            .context("cannot start bramah")?;
        if !output.status.success() {
            bail!("bramah status: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        serde_json::from_slice(&output.stdout).context("cannot read what bramah status printed")
    }
}

/// Writes [`AUTHORITY`] and [`CERTIFICATE`].
pub(super) fn create_certificates(program: &Path, folder: &Path) -> Result<()> {
    for arguments in [&["authority"][..], &["member", "--cell", CELL, "127.0.0.1"]] {
        let mut command = Command::new(program);
        command.arg("cert").args(arguments).arg("--folder").arg(folder);
        processes::output(command, &folder.join("cert.log"), Duration::from_secs(60))?;
    }
    Ok(())
}

impl System for Bramah {
    fn name(&self) -> &'static str {
        "bramah"
    }

    fn server(&self, layout: &Layout, replica: usize) -> Command {
        self.server_on(&layout.data(replica), layout, replica)
    }

    fn client_flags(&self) -> Vec<OsString> {
        self.certificates
            .iter()
            .flat_map(|folder| ["--ca-file".into(), folder.join(AUTHORITY).into()])
            .collect()
    }

    fn status(&self, address: &str) -> Result<ReplicaStatus> {
        read_status(&self.ask(address)?, address)
    }
}

pub(super) fn read_status(answer: &Value, address: &str) -> Result<ReplicaStatus> {
    let replica = replica_at(answer, address)?;
    // Replicas that follow the leader of the same term follow the same leader.
    let leader = answer["leader"].as_u64().and_then(|_| replica["term"].as_u64());
    Ok(ReplicaStatus {
        leads: replica["role"] == "leader",
        leader: leader.map(|term| format!("of term {term}")),
        applied: replica["applied_index"].as_u64().context("bramah status reports no applied index")?,
    })
}

/// The entry for the replica at `address`, if it is running.
pub(super) fn replica_at<'a>(answer: &'a Value, address: &str) -> Result<&'a Value> {
    let mut replicas = answer["replicas"].as_array().into_iter().flatten();
    let found = replicas.find(|replica| replica["address"] == address && replica["up"] == true);
    found.with_context(|| format!("bramah status does not mention {address}: {answer}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_is_read() {
        let answer = json!({ "leader": 2, "replicas": [
            { "address": "a:1", "up": false, "error": "gone" },
            { "address": "b:2", "up": true, "role": "leader", "term": 3, "applied_index": 12 },
        ]});
        let leader = Some("of term 3".to_owned());
        assert_eq!(read_status(&answer, "b:2").unwrap(), ReplicaStatus { leads: true, leader, applied: 12 });
        assert!(read_status(&answer, "a:1").is_err(), "it is down");
        assert!(read_status(&answer, "c:3").is_err(), "it is not there");
    }

    #[test]
    fn a_term_without_a_leader_is_none() {
        let answer = json!({ "leader": null, "replicas": [
            { "address": "a:1", "up": true, "role": "candidate", "term": 3, "applied_index": 12 },
        ]});
        let status = read_status(&answer, "a:1").unwrap();
        assert_eq!(status, ReplicaStatus { leads: false, leader: None, applied: 12 });
    }
}
