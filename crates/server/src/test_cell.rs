//! A complete cell for the tests of applications.

use std::net::TcpListener;

use bramah_cell::{Member, ReplicaId, StartError, Tuning};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::server::{Server, ServerConfig};

/// How many times another program may take a port between its choice and its use.
const TRIES: usize = 5;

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
}

#[derive(Debug)]
struct Replica {
    config: ServerConfig,
    /// `None` after `kill`.
    server: Option<Server>,
    /// Bound to its ports while it is down, so that the system gives these to nobody else.
    reserved: Vec<TcpSocket>,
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
    /// [killed](TestCell::kill). The cell elects a leader automatically, and clients wait for it.
    ///
    /// # Errors
    /// As for [`Server::start`]. Returns [`StartError::Config`] if there is no temporary folder or free port, or if
    /// `replicas` is 0.
    pub async fn start(replicas: u64) -> Result<Self, StartError> {
        let mut tries = 0;
        loop {
            match Self::try_start(replicas).await {
                Err(StartError::Listen { .. }) if tries < TRIES => tries += 1,
                started => return started,
            }
        }
    }

    async fn try_start(count: u64) -> Result<Self, StartError> {
        let folder = tempfile::tempdir().map_err(|error| unusable("a temporary folder", &error))?;
        let members = members(count)?;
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
            replicas.push(Replica { config, server, reserved: Vec::new() });
        }
        Ok(Self { replicas, _folder: folder })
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
            let addresses = [&replica.config.clients_listen, &replica.config.peers_listen];
            replica.reserved = addresses.into_iter().filter_map(|address| reserve(address)).collect();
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
            replica.reserved.clear();
        }
        Ok(())
    }

    fn find(&mut self, replica: ReplicaId) -> Option<&mut Replica> {
        self.replicas.iter_mut().find(|one| one.config.replica == replica)
    }

    /// Stops the cell, and waits until everything is removed.
    pub async fn stop(mut self) {
        for replica in &mut self.replicas {
            if let Some(server) = replica.server.take() {
                server.kill().await;
            }
        }
    }
}

fn members(count: u64) -> Result<Vec<(ReplicaId, Member)>, StartError> {
    if count == 0 {
        return Err(StartError::Config("a test cell needs at least one replica".into()));
    }
    // All sockets stay open until all ports are chosen, so that the ports differ.
    let ports = (0..2 * count).map(|_| TcpListener::bind("127.0.0.1:0"));
    let addresses = ports.collect::<std::io::Result<Vec<_>>>().and_then(|ports| {
        ports.iter().map(|port| Ok(port.local_addr()?.to_string())).collect::<std::io::Result<Vec<_>>>()
    });
    let addresses = addresses.map_err(|error| unusable("free ports", &error))?;
    let member = |pair: &[String]| Member { peer_address: pair[0].clone(), client_address: pair[1].clone() };
    Ok((1..=count).zip(addresses.chunks_exact(2).map(member)).collect())
}

/// The socket does not listen, so connections are refused.
fn reserve(address: &str) -> Option<TcpSocket> {
    let socket = TcpSocket::new_v4().ok()?;
    // Closed connections of the replica may still have the port.
    socket.set_reuseaddr(true).ok()?;
    socket.bind(address.parse().ok()?).ok()?;
    Some(socket)
}

fn unusable(what: &str, error: &std::io::Error) -> StartError {
    StartError::Config(format!("a test cell needs {what}: {error}"))
}
