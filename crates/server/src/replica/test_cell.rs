//! A complete cell for the tests of applications.

use bramah_cell::{Member, ReplicaId, StartError, Tuning};
use bramah_server_front::reports::process::raise_low_default_of_open_files;
use bramah_wire::transport::ReservedPorts;
use tempfile::TempDir;

use super::config::ServerConfig;
use super::server::Server;

/// A cell in this process, with its own ports on loopback and a temporary folder, for tests of programs that
/// use a cell. Dropping it stops it, and blocks for that time.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let cell = bramah_server::TestCell::start(1).await?;
/// let client = bramah_client::Client::connect(cell.addresses()).await?;
/// client.set("/greeting", "hello").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestCell {
    // This field comes before the folder, so that the replicas end before the folder is removed.
    replicas: Vec<Replica>,
    _folder: TempDir,
    _ports: Vec<ReservedPorts>,
}

#[derive(Debug)]
struct Replica {
    config: ServerConfig,
    /// `None` after `kill`.
    server: Option<Server>,
}

impl Drop for Replica {
    /// The folder is removed next, so the replica must not write any more.
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.kill_blocking();
        }
    }
}

impl TestCell {
    /// Starts a cell with this many replicas. One replica starts fastest; three keep working if one is
    /// [killed](TestCell::kill). The cell elects a leader automatically, and clients wait for it. On systems other
    /// than Linux, this raises the process's limit of open files.
    ///
    /// # Errors
    /// As for [`Server::start`]. Returns [`StartError::Config`] if there is no temporary folder or free port, or if
    /// `replicas` is 0.
    pub async fn start(replicas: u64) -> Result<Self, StartError> {
        if replicas == 0 {
            return Err(StartError::Config("a test cell needs at least one replica".into()));
        }
        raise_low_default_of_open_files();
        let folder = tempfile::tempdir().map_err(|error| unusable("a temporary folder", &error))?;
        let ports = (0..replicas).map(|_| ReservedPorts::new(2)).collect::<Result<Vec<_>, _>>();
        let ports = ports.map_err(|error| unusable("free ports", &error))?;
        let members: Vec<_> = (1..=replicas).zip(ports.iter().map(member)).collect();
        let mut replicas = Vec::new();
        for (replica, own) in &members {
            let config = ServerConfig {
                cell: "test".to_owned(),
                replica: *replica,
                data: folder.path().join(replica.to_string()),
                clients_listen: own.client_address.clone(),
                peers_listen: own.peer_address.clone(),
                members: members.clone(),
                bootstrap: true,
                replace: false,
                join: Vec::new(),
                max_connections: 1_000,
                token_key_file: None,
                dns: None,
                tuning: Tuning::default(),
            };
            let server = Some(Server::start(config.clone()).await?);
            replicas.push(Replica { config, server });
        }
        Ok(Self { replicas, _folder: folder, _ports: ports })
    }

    /// The client addresses of all replicas, including killed ones, beginning with replica 1.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.replicas.iter().map(|replica| replica.config.clients_listen.clone()).collect()
    }

    /// Stops a replica as if its process had been killed. Does nothing if this replica is not running.
    pub async fn kill(&mut self, replica: ReplicaId) {
        if let Some(replica) = self.find(replica)
            && let Some(server) = replica.server.take()
        {
            server.kill().await;
        }
    }

    /// Restarts a killed replica with the data on its disk.
    ///
    /// # Errors
    /// As for [`Server::start`]. Returns [`StartError::Config`] if the replica does not exist.
    pub async fn restart(&mut self, replica: ReplicaId) -> Result<(), StartError> {
        let Some(replica) = self.find(replica) else {
            return Err(StartError::Config(format!("the test cell has no replica {replica}")));
        };
        if replica.server.is_none() {
            replica.server = Some(Server::start(replica.config.clone()).await?);
        }
        Ok(())
    }

    fn find(&mut self, replica: ReplicaId) -> Option<&mut Replica> {
        self.replicas.iter_mut().find(|one| one.config.replica == replica)
    }

    /// Stops the cell, and waits until everything is removed.
    pub async fn stop(mut self) {
        for replica in 1..=self.replicas.len() as u64 {
            self.kill(replica).await;
        }
    }
}

fn member(ports: &ReservedPorts) -> Member {
    let addresses = ports.addresses();
    Member { peer_address: addresses[0].clone(), client_address: addresses[1].clone() }
}

fn unusable(what: &str, error: &std::io::Error) -> StartError {
    StartError::Config(format!("a test cell needs {what}: {error}"))
}
