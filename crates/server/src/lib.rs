//! A replica with its client protocols, which you can run or embed.
//!
//! [`Server`] starts a replica. The consensus thread is separate from the front-end threads, so that client load
//! cannot delay a heartbeat. The front ends use only the cell's public interface.
//!
//! This crate puts a replica together from the crates `bramah-server-*`. Those are unstable: use only the names that this one
//! exports.

mod traces;
mod options;
mod replica;
#[doc(hidden)]
pub mod internal;

#[cfg(feature = "s3")]
pub use bramah_server_backups::S3Bucket;
pub use bramah_server_backups::{
    BackupSchedule, BackupStore, BackupTarget, Deletion, Rebuilt, Span, Store, StoredBackup, StoredHistory,
    Verified,
};
pub use bramah_server_consul::{ConsulOptions, IpNet};
pub use bramah_server_etcd::EtcdOptions;
pub use bramah_server_front::audit::AuditOptions;
pub use bramah_server_front::encryption::PortTls;
pub use bramah_server_front::identity::authority::{Authority, AuthorityError, SignedCertificate};
pub use bramah_server_front::identity::certificates::CertificateInfo;
pub use bramah_server_front::identity::revocation::{REVOKED_TOKENS, TokenId, TokenInfo, revoke};
pub use bramah_server_front::reports::process::panics::report_panics;
pub use bramah_server_relay::{CellProxy, CellProxyConfig};
pub use options::ServerOptions;
pub use traces::TraceOptions;

/// A certificate and its key, in PEM files.
pub use bramah_wire::tls::CertificateFiles;
/// TLS settings for connections to a cell.
pub use bramah_wire::tls::ConnectSettings;

pub use bramah_server_front::identity::principals::{
    KeyFileError, MIN_TOKEN_KEY_BYTES, TokenError, TokenKey,
};

/// Reads and writes backup files.
pub use bramah_cell::backup;
/// Starts a new cell from the data of one replica, after a majority of the replicas has been lost permanently.
pub use bramah_cell::recovery;
pub use bramah_cell::{LogOptions, Member, ReplicaId, StartError, Tuning};
#[cfg(feature = "testing")]
pub use replica::TestCell;
pub use replica::{InPlace, Server, ServerConfig, probe};

pub use bramah_server_front::dns_directory::dns_instance;

/// Node paths.
pub use bramah_machine::{InvalidPath, Path};

/// The settings and data types of the service registry's DNS server.
pub use bramah_dns as dns;
