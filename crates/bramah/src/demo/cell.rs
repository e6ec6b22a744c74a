//! Runs three replicas as processes on this machine, each of which can be killed and started again.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bramah_client::transport::ReservedPorts;
use bramah_client::{ClientBuilder, ReplicaStatus};
use tempfile::TempDir;

use crate::cli::ClientTls;
use crate::command::helpers::connect::{plain_builder, status_of_all};
use crate::command::secure::cert::LocalFiles;

/// How long a cell may take to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(30);
/// How many sets of ports to try.
const START_TRIES: usize = 5;
/// Timeout for the status of a replica.
const STATUS_LIMIT: Duration = Duration::from_millis(1_000);
/// Interval for checking the replicas.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How many characters of a replica's log an error shows.
const LOG_TAIL_CHARACTERS: usize = 2_000;
const REPLICAS: u64 = 3;
const CELL: &str = "demo";

/// Three replica processes. Dropping it kills them and removes their data.
pub struct LocalCell {
    executable: PathBuf,
    folder: Option<TempDir>,
    replicas: Vec<Replica>,
    /// Whether the processes continue after this one ends.
    keep: bool,
    /// `None`: connections are in plain text.
    tls: Option<LocalFiles>,
    _reserved_ports: ReservedPorts,
}

struct Replica {
    id: u64,
    clients: String,
    peers: String,
    process: Option<Child>,
}

/// Why the cell is not running.
#[derive(Debug, thiserror::Error)]
pub enum CellError {
    /// A file or a process could not be created.
    #[error("cannot {what}: {error}")]
    Io {
        /// What was tried.
        what: String,
        /// The error.
        error: std::io::Error,
    },
    /// No certificates could be created.
    #[error("{0}")]
    Certificates(String),
    /// A replica ended by itself.
    #[error("replica {replica} ended ({status}); its log ends with:\n{log}")]
    Ended {
        /// Its number.
        replica: u64,
        /// Its exit status.
        status: String,
        /// The end of its log.
        log: String,
    },
    /// A step took too long.
    #[error("{what} within {limit:?}; the log of replica 1 ends with:\n{log}")]
    Late {
        /// What did not happen.
        what: String,
        /// The time limit.
        limit: Duration,
        /// The end of a log.
        log: String,
    },
}

impl LocalCell {
    /// Starts three replicas of `executable`, and waits until they have a leader. With `keep`, they continue
    /// when this process ends. Otherwise they die with it, however it ends, provided that this is called on
    /// the main thread. With `tls`, they get certificates.
    pub async fn start(executable: &Path, keep: bool, tls: bool) -> Result<Self, CellError> {
        let mut tries = 1;
        loop {
            let mut cell = Self::new(executable, keep, tls)?;
            match cell.start_all().await {
                Ok(()) => return Ok(cell),
                // Another program may have taken a port after it was chosen and before the replica used it.
                Err(CellError::Ended { .. }) if tries < START_TRIES => tries += 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn new(executable: &Path, keep: bool, tls: bool) -> Result<Self, CellError> {
        let folder = tempfile::Builder::new()
            .prefix("bramah-demo-")
            .tempdir()
            .map_err(io("create a temporary folder"))?;
        let files = || LocalFiles::create(&folder.path().join("tls"), CELL);
        let tls = tls.then(files).transpose();
        let tls = tls.map_err(|failure| CellError::Certificates(failure.message))?;
        let reserved = reserve_ports(2 * REPLICAS as u16)?;
        let addresses = reserved.addresses();
        let replicas = (1..=REPLICAS).zip(addresses.chunks(2)).map(|(id, pair)| Replica {
            id,
            clients: pair[0].clone(),
            peers: pair[1].clone(),
            process: None,
        });
        Ok(Self {
            executable: executable.to_owned(),
            replicas: replicas.collect(),
            folder: Some(folder),
            keep,
            tls,
            _reserved_ports: reserved,
        })
    }

    async fn start_all(&mut self) -> Result<(), CellError> {
        for id in 1..=REPLICAS {
            self.spawn(id)?;
        }
        self.wait_for("the replicas did not elect a leader", START_LIMIT, |statuses| {
            statuses.iter().flatten().any(|status| status.role == "leader")
                && statuses.iter().all(Option::is_some)
        })
        .await
    }

    /// The client addresses of all replicas, sorted by their numbers.
    pub fn addresses(&self) -> Vec<String> {
        self.replicas.iter().map(|replica| replica.clients.clone()).collect()
    }

    /// The file with the authority of the cell, if it speaks TLS.
    pub fn authority(&self) -> Option<&Path> {
        self.tls.as_ref().map(|files| files.authority.as_path())
    }

    /// A client that can connect to the replicas, without their addresses.
    pub fn client(&self) -> ClientBuilder {
        plain_builder(&ClientTls { ca_file: self.authority().map(Path::to_owned), ..ClientTls::default() })
    }

    /// The process ids of the running replicas.
    pub fn process_ids(&self) -> Vec<u32> {
        self.replicas.iter().filter_map(|replica| replica.process.as_ref().map(Child::id)).collect()
    }

    /// The folder with the data and the logs.
    pub fn folder(&self) -> &Path {
        self.folder.as_ref().expect("the folder exists as long as the cell").path()
    }

    /// The leader in the newest term that any replica reports.
    pub async fn leader(&self) -> Option<u64> {
        let statuses = self.statuses(false).await;
        let term = |status: &ReplicaStatus| status.leader.as_ref().map_or(0, |leader| leader.term);
        let newest = statuses.iter().flatten().map(term).max()?;
        let leads = |status: &&ReplicaStatus| status.role == "leader" && term(status) == newest;
        statuses.iter().flatten().find(leads).map(|status| status.replica)
    }

    /// Waits until there is a leader.
    pub async fn wait_for_leader(&mut self) -> Result<u64, CellError> {
        let until = Instant::now() + START_LIMIT;
        while Instant::now() < until {
            if let Some(leader) = self.leader().await {
                return Ok(leader);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(self.late("the replicas did not elect a leader", START_LIMIT))
    }

    /// The status of each replica; `None` for one that does not answer.
    pub async fn statuses(&self, digest: bool) -> Vec<Option<ReplicaStatus>> {
        let limit = if digest { START_LIMIT } else { STATUS_LIMIT };
        let addresses = self.addresses();
        let replies = status_of_all(&self.client(), &addresses, digest, limit).await;
        replies.into_iter().take(addresses.len()).map(|(_, reply)| reply.ok()).collect()
    }

    /// Kills a replica with SIGKILL, and returns when the process has ended.
    pub fn kill(&mut self, id: u64) -> Result<(), CellError> {
        let Some(mut process) = self.replica(id).process.take() else {
            return Ok(());
        };
        process.kill().map_err(io("kill a replica"))?;
        process.wait().map(drop).map_err(io("wait for a killed replica"))
    }

    /// Restarts a killed replica, and waits until it answers.
    pub async fn restart(&mut self, id: u64) -> Result<(), CellError> {
        self.spawn(id)?;
        let index = (id - 1) as usize;
        self.wait_for(&format!("replica {id} did not start again"), START_LIMIT, |statuses| {
            statuses[index].is_some()
        })
        .await
    }

    /// Waits until every replica has applied what the others had committed when this was called.
    pub async fn wait_until_caught_up(&mut self) -> Result<(), CellError> {
        self.wait_for("not every replica caught up", START_LIMIT, |statuses| {
            let committed = statuses.iter().flatten().map(|status| status.committed_index).max().unwrap_or(0);
            // Under load, a replica that keeps up is still slightly behind the answer of another one.
            let near = |status: &ReplicaStatus| status.applied_index + 1_000 >= committed;
            statuses.iter().all(|status| status.as_ref().is_some_and(near))
        })
        .await
    }

    /// Asks until all replicas have digests of the same index, and returns them.
    pub async fn digests(&mut self) -> Result<Vec<u64>, CellError> {
        let until = Instant::now() + START_LIMIT;
        while Instant::now() < until {
            let statuses = self.statuses(true).await;
            let digests: Vec<(u64, u64)> = statuses
                .iter()
                .flatten()
                .filter_map(|status| Some((status.digest_index, status.digest?)))
                .collect();
            let same_index = digests.windows(2).all(|pair| pair[0].0 == pair[1].0);
            if digests.len() == self.replicas.len() && same_index {
                return Ok(digests.into_iter().map(|(_, digest)| digest).collect());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(self.late("the replicas did not stop at the same log index", START_LIMIT))
    }

    /// Leaves the processes and their data behind.
    pub fn leave_running(mut self) -> PathBuf {
        for replica in &mut self.replicas {
            replica.process = None;
        }
        self.folder.take().expect("the folder exists as long as the cell").keep()
    }

    fn replica(&mut self, id: u64) -> &mut Replica {
        &mut self.replicas[(id - 1) as usize]
    }

    fn spawn(&mut self, id: u64) -> Result<(), CellError> {
        let members: Vec<String> = self
            .replicas
            .iter()
            .map(|replica| format!("{}={}/{}", replica.id, replica.peers, replica.clients))
            .collect();
        let data = self.folder().join(format!("replica-{id}"));
        let log = self.open_log(id)?;
        let executable = self.executable.clone();
        let keep = self.keep;
        let tls = self.tls.clone();
        let replica = self.replica(id);
        let mut command = Command::new(executable);
        command.args([
            "server",
            "--cell",
            CELL,
            "--replica",
            &id.to_string(),
            "--members",
            &members.join(","),
        ]);
        command.args([
            "--clients-listen",
            &replica.clients,
            "--peers-listen",
            &replica.peers,
            "--bootstrap",
            "--data",
        ]);
        command.arg(data);
        if let Some(files) = tls {
            command.arg("--tls-cert").arg(files.member).arg("--tls-ca").arg(files.authority);
        }
        if !keep {
            command.args(["--exit-with-parent", &std::process::id().to_string()]);
        }
        for variable in crate::settings::table::SETTINGS.iter().map(|setting| setting.variable()) {
            command.env_remove(variable);
        }
        // A separate process group, so that Ctrl-C at the terminal only reaches the demo, which then ends its
        // replicas itself.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        replica.process = Some(command.spawn().map_err(io("start a replica"))?);
        Ok(())
    }

    fn open_log(&self, id: u64) -> Result<File, CellError> {
        let path = self.folder().join(format!("replica-{id}.log"));
        OpenOptions::new().create(true).append(true).open(path).map_err(io("write a replica's log"))
    }

    async fn wait_for(
        &mut self,
        what_did_not: &str,
        limit: Duration,
        is_so: impl Fn(&[Option<ReplicaStatus>]) -> bool,
    ) -> Result<(), CellError> {
        let until = Instant::now() + limit;
        while Instant::now() < until {
            self.check_processes()?;
            if is_so(&self.statuses(false).await) {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(self.late(what_did_not, limit))
    }

    fn late(&self, what: &str, limit: Duration) -> CellError {
        CellError::Late { what: what.to_owned(), limit, log: self.log_tail(1) }
    }

    /// Returns an error if a replica has ended by itself.
    fn check_processes(&mut self) -> Result<(), CellError> {
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            let Some(process) = &mut replica.process else {
                continue;
            };
            if let Some(status) = process.try_wait().map_err(io("check on a replica"))? {
                let id = replica.id;
                replica.process = None;
                return Err(CellError::Ended {
                    replica: id,
                    status: status.to_string(),
                    log: self.log_tail(id),
                });
            }
        }
        Ok(())
    }

    fn log_tail(&self, id: u64) -> String {
        let log = std::fs::read(self.folder().join(format!("replica-{id}.log"))).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        // The reason of a panic comes before its long backtrace.
        let tail = match log.rfind("panicked at") {
            Some(panic) => log[panic..].chars().take(LOG_TAIL_CHARACTERS).collect::<String>(),
            None => log.chars().skip(log.chars().count().saturating_sub(LOG_TAIL_CHARACTERS)).collect(),
        };
        tail.trim_end().to_owned()
    }
}

impl Drop for LocalCell {
    fn drop(&mut self) {
        for replica in &mut self.replicas {
            if let Some(mut process) = replica.process.take() {
                // It fails only if the process has already ended.
                let _ = process.kill();
                let _ = process.wait();
            }
        }
    }
}

fn io(what: &str) -> impl FnOnce(std::io::Error) -> CellError {
    let what = what.to_owned();
    move |error| CellError::Io { what, error }
}

/// Different unused ports. Another program can take them at any time.
pub fn free_ports(count: usize) -> Result<Vec<u16>, CellError> {
    (0..count).map(|_| Ok(reserve_ports(1)?.ports().start)).collect()
}

fn reserve_ports(count: u16) -> Result<ReservedPorts, CellError> {
    ReservedPorts::new(count).map_err(io("find free ports on 127.0.0.1"))
}
