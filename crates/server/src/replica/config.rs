//! The settings that every replica needs.

use std::path::PathBuf;

use bramah_cell::{CellConfig, Member, ReplicaId, Tuning};

/// Settings of a replica.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ServerConfig {
    /// The cell name: `<cell>` in `/ls/<cell>/…`.
    pub cell: String,
    /// The number of this replica. It must be greater than 0, and must never be used by another replica.
    pub replica: ReplicaId,
    /// The folder for the log, the vote and the snapshots.
    pub data: PathBuf,
    /// The `host:port` to listen on for clients.
    pub clients_listen: String,
    /// The `host:port` to listen on for peers.
    pub peers_listen: String,
    /// The initial members of the cell, including this one, with their advertised addresses.
    pub members: Vec<(ReplicaId, Member)>,
    /// If the data folder is empty, start a new cell of these members.
    pub bootstrap: bool,
    /// Start with an empty data folder, and let the other replicas repair this one, because its folder was
    /// lost or moved away.
    pub replace: bool,
    /// The peer addresses of some replicas of an existing cell. If the data folder is empty, the replica joins that
    /// cell.
    pub join: Vec<String>,
    /// Maximum number of client connections. Additional connections are closed immediately.
    pub max_connections: usize,
    /// The file with the key that verifies tokens. Without a token key, callers can authenticate only by certificate or
    /// etcd Auth.
    pub token_key_file: Option<PathBuf>,
    /// Settings of the service registry's DNS server. `None` disables DNS.
    pub dns: Option<bramah_dns::Settings>,
    /// Timeouts, intervals and sizes.
    pub tuning: Tuning,
}

/// The settings of the cell. Programs construct a [`ServerConfig`] field by field, so it cannot contain a
/// [`CellConfig`].
pub(super) fn cell_config(config: &ServerConfig) -> CellConfig {
    CellConfig {
        cell: config.cell.clone(),
        replica: config.replica,
        data: config.data.clone(),
        members: config.members.clone(),
        bootstrap: config.bootstrap,
        replace: config.replace,
        join: config.join.clone(),
        peers_listen: config.peers_listen.clone(),
        tuning: config.tuning.clone(),
    }
}
