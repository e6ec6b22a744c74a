//! The options that concern the whole replica.

use std::net::IpAddr;
use std::path::PathBuf;

use bramah_wire::tls::CertificateFiles;

use super::etcd::EtcdOptions;
use crate::audit::AuditOptions;
use crate::backups::BackupSchedule;
use crate::traces::TraceOptions;

/// Options of a replica beside its [`ServerConfig`](crate::ServerConfig). The default is as in the first release.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ServerOptions {
    /// TLS for the port for clients. `None`: it is in plain text.
    pub clients_tls: Option<PortTls>,
    /// TLS between the replicas. `None`: their connections are in plain text.
    pub peers_tls: Option<PortTls>,
    /// The name that the certificates of all replicas of the cell contain, and no others. `None`:
    /// `member.<cell>.bramah`.
    pub member_name: Option<String>,
    /// Also accept plain text at all ports, and connect in plain text to replicas that do not speak TLS. This is for
    /// the time in which a cell moves to TLS.
    pub accept_plain_text: bool,
    /// Do not start if a port that other machines can reach accepts plain text.
    pub require_tls: bool,
    /// A folder with further keys that verify tokens, one in each file. It may change while the replica runs.
    pub token_keys: Option<PathBuf>,
    /// Makes backups at intervals whenever this replica leads. Use the same schedule at all replicas. The status says
    /// when the last one was made and what failed.
    pub backups: Option<BackupSchedule>,
    /// Where to write the audit log: who changed what. `None`: nowhere.
    pub audit: Option<AuditOptions>,
    /// Where to send the spans of traced calls. `None`: none are recorded.
    pub traces: Option<TraceOptions>,
    /// How many HTTP requests a second one client may make while others use the replica, too; 0 for no limit.
    /// `None`: 1,000.
    pub http_client_rate: Option<u32>,
    /// How etcd's protocol is served.
    pub etcd: EtcdOptions,
    /// Refuse callers that show neither a certificate nor a token, except for health probes.
    pub require_identity: bool,
    /// How many requests a second each of these principals, or users of etcd's Auth, may make at this replica. `*` stands
    /// for all others except superusers, and `anonymous` for all callers without a name together.
    pub principal_rates: Vec<(String, u32)>,
    /// Reverse proxies whose header `X-Forwarded-For` gives the address of the client.
    pub trusted_proxies: Vec<IpAddr>,
}

/// TLS at one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortTls {
    /// The certificate of the replica.
    pub certificate: CertificateFiles,
    /// The PEM file with the authorities that sign the certificates of those who connect. Replicas need it to
    /// recognise each other. `None`: clients show no certificates.
    pub authorities: Option<PathBuf>,
}
