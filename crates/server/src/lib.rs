//! A replica with its client protocols, which you can run or embed.
//!
//! [`Server`] starts a replica. The consensus thread is separate from the front-end threads, so that client load
//! cannot delay a heartbeat. The front ends use only the cell's public interface.

mod process;
mod identity;
mod admission;
mod backups;
mod audit;
mod traces;
mod options;
mod warnings;
mod metrics;
mod front;
mod mirrors;
mod grpc;
mod overview;
mod etcd;
mod upkeep;
mod http;
mod port;
mod relay;
mod replica;
#[doc(hidden)]
pub mod internal;

pub use audit::AuditOptions;
#[cfg(feature = "s3")]
pub use backups::S3Bucket;
pub use backups::{
    BackupSchedule, BackupStore, BackupTarget, Deletion, Rebuilt, Span, Store, StoredBackup, StoredHistory,
    Verified,
};
pub use identity::authority::{Authority, AuthorityError, SignedCertificate};
pub use identity::certificates::CertificateInfo;
pub use identity::revocation::{REVOKED_TOKENS, TokenId, TokenInfo, revoke};
pub use options::{EtcdOptions, PortTls, ServerOptions};
pub use process::panics::report_panics;
pub use relay::{CellProxy, CellProxyConfig};
pub use traces::TraceOptions;

/// A certificate and its key, in PEM files.
pub use bramah_wire::tls::CertificateFiles;
/// TLS settings for connections to a cell.
pub use bramah_wire::tls::ConnectSettings;

pub use identity::principals::{KeyFileError, MIN_TOKEN_KEY_BYTES, TokenError, TokenKey};

/// Reads and writes backup files.
pub use bramah_cell::backup;
/// Starts a new cell from the data of one replica, after a majority of the replicas has been lost permanently.
pub use bramah_cell::recovery;
pub use bramah_cell::{LogOptions, Member, ReplicaId, StartError, Tuning};
#[cfg(feature = "testing")]
pub use replica::TestCell;
pub use replica::{InPlace, Server, ServerConfig, probe};

pub use front::dns_directory::dns_instance;

/// Node paths.
pub use bramah_machine::{InvalidPath, Path};

/// The settings and data types of the service registry's DNS server.
pub use bramah_dns as dns;
