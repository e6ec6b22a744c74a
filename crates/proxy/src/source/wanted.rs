//! What a proxy asks of a cell.

use std::path::PathBuf;
use std::sync::Arc;

use bramah_balance::key_of;
use bramah_routes::{Backend, Table};

use crate::acme::Acme;
use crate::registry::Chosen;
use crate::store::StoreKey;

/// Where a proxy sends requests.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Wanted {
    /// To the instances of one service.
    Service(Chosen),
    /// To the winner of the election at this path, whose value is its `HOST:PORT`.
    Leader(String),
    /// Where the route table with this name says.
    Routes(String),
}

/// How a source follows its cell.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SourceOptions {
    /// A folder in which it saves what it knows, so that it can start without the cell.
    pub state: Option<PathBuf>,
    /// Whether it names a leader only while no other strict proxy can forward to another one.
    pub strict: bool,
    /// Whether its [snapshots](super::Source::snapshots) have all services.
    pub all_services: bool,
    /// With a route table: the key for the certificates that its proxies share through the cell.
    pub store_key: Option<StoreKey>,
    /// With that key: where it orders certificates for the hosts of the table.
    pub acme: Option<Acme>,
}

/// Why a source cannot start.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The cell refuses it.
    #[error(transparent)]
    Cell(bramah_client::Error),
    /// The table is missing or invalid.
    #[error("the route table {name} cannot be used: {problem}")]
    Table {
        /// Its name.
        name: String,
        /// What is wrong.
        problem: String,
    },
    /// The options for certificates cannot be used.
    #[error("{0}")]
    Certificates(String),
    /// The state folder cannot be created.
    #[error("cannot use the state folder {}: {problem}", path.display())]
    State {
        /// The folder.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
}

impl Wanted {
    /// The table, unless it comes from the cell.
    pub(super) fn fixed_table(&self) -> Option<Arc<Table>> {
        let backend = match self.clone() {
            Wanted::Service(Chosen { service, tag }) => Backend::Service { service, tag },
            Wanted::Leader(path) => Backend::Leader(path),
            Wanted::Routes(_) => return None,
        };
        Some(Arc::new(Table::single(backend)))
    }

    /// Different proxies can share a state folder.
    pub(super) fn file_name(&self) -> String {
        match self {
            Wanted::Service(chosen) => format!("service-{}.json", chosen.service),
            Wanted::Leader(path) => format!("leader-{:016x}.json", key_of(path.as_bytes())),
            Wanted::Routes(name) => format!("routes-{name}.json"),
        }
    }
}
