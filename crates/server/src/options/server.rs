//! The options that concern the whole replica.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use bramah_server_backups::BackupSchedule;
use bramah_server_consul::ConsulOptions;
use bramah_server_etcd::EtcdOptions;
use bramah_server_front::audit::AuditOptions;
use bramah_server_front::encryption::PortTls;
use bramah_server_front::reports::process::machine_memory;

use crate::traces::TraceOptions;

/// More front-end threads than this would only wait for the consensus thread.
const MAX_DEFAULT_THREADS: usize = 8;

/// Replica options in addition to [`ServerConfig`](crate::ServerConfig). The defaults are those of
/// `bramah server`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServerOptions {
    /// TLS for the client port. `None` means plain text.
    pub clients_tls: Option<PortTls>,
    /// TLS between replicas. `None` means plain text.
    pub peers_tls: Option<PortTls>,
    /// The name that identifies a replica certificate of this cell. All replica certificates must contain it, and no
    /// other certificate may. `None` means `member.<cell>.bramah`.
    pub member_name: Option<String>,
    /// Also accept plain text on all ports, and connect in plain text to replicas that do not use TLS. Use this while
    /// migrating a cell to TLS.
    pub accept_plain_text: bool,
    /// Do not start if a port that other machines can reach accepts plain text.
    pub require_tls: bool,
    /// A folder with additional token verification keys, one per file. It may change while the replica runs.
    pub token_keys: Option<PathBuf>,
    /// A folder with the tokens and certificates for the sources of mirrors, in a subfolder for each cell.
    pub mirror_credentials: Option<PathBuf>,
    /// The backup schedule, which runs while this replica is the leader. Use the same schedule on all replicas. The
    /// status reports the time of the last backup and any failure.
    pub backups: Option<BackupSchedule>,
    /// Where to write the audit log, which records who changed what. `None` disables it.
    pub audit: Option<AuditOptions>,
    /// Where to send the spans of traced calls. `None` disables tracing.
    pub traces: Option<TraceOptions>,
    /// How many HTTP requests per second one client may make while other clients are using the replica. 0 means no
    /// limit, and `None` means 1,000.
    pub http_client_rate: Option<u32>,
    /// Options for the etcd API.
    pub etcd: EtcdOptions,
    /// Options for Consul's API.
    pub consul: ConsulOptions,
    /// Refuse callers that present neither a certificate nor a token, except for health probes.
    pub require_identity: bool,
    /// Rate limits on this replica, in requests per second, for each of these principals or etcd Auth users. `*`
    /// applies to all others except superusers. `anonymous` is one limit shared by all anonymous callers.
    pub principal_rates: Vec<(String, u32)>,
    /// Reverse proxies whose `X-Forwarded-For` header is trusted to give the client address.
    pub trusted_proxies: Vec<IpAddr>,
    /// How many bytes of memory the process may use, unless its control groups allow less. The cell refuses data that
    /// would not fit. The default is the memory of the machine. `None` sets no limit.
    pub memory_limit: Option<u64>,
    /// The number of front-end threads, which serve clients. The default is half the cores, and at most eight. `None`
    /// means one.
    pub client_threads: Option<NonZeroUsize>,
    /// How much this replica is preferred as the leader. 0 makes it an arbiter, which votes but never keeps the lead.
    /// `None` means 1.
    pub leader_priority: Option<u8>,
    /// How long a voter must be dead until a spare replaces it. Zero means never, and `None` ten minutes.
    pub replace_after: Option<std::time::Duration>,
    /// A new cell begins closed, with this principal as its only administrator. The replica serves nobody until then.
    /// This has no effect on a cell that has data or ACLs.
    pub bootstrap_admin: Option<String>,
    /// Serve DNS despite `require_identity`. It names only the services that everybody may read.
    pub anonymous_dns: bool,
    /// Names and values that should be equal on all replicas. The status reports differences. The replica itself adds
    /// the fingerprints of its token keys and authorities.
    pub shared_settings: BTreeMap<String, String>,
}

impl Default for ServerOptions {
    fn default() -> Self {
        let threads = default_threads(std::thread::available_parallelism().map_or(1, usize::from));
        Self { memory_limit: machine_memory(), client_threads: Some(threads), ..Self::on_any_machine() }
    }
}

impl ServerOptions {
    /// The defaults without those that depend on the machine, with which a simulation would not be repeatable.
    pub(crate) fn on_any_machine() -> Self {
        Self {
            clients_tls: None,
            peers_tls: None,
            member_name: None,
            accept_plain_text: false,
            require_tls: false,
            token_keys: None,
            mirror_credentials: None,
            backups: None,
            audit: None,
            traces: None,
            http_client_rate: None,
            etcd: EtcdOptions::default(),
            consul: ConsulOptions::default(),
            require_identity: false,
            principal_rates: Vec::new(),
            trusted_proxies: Vec::new(),
            memory_limit: None,
            client_threads: None,
            leader_priority: None,
            replace_after: None,
            bootstrap_admin: None,
            anonymous_dns: false,
            shared_settings: BTreeMap::new(),
        }
    }
}

/// The other cores are left to consensus, the log writer and the kernel.
fn default_threads(cores: usize) -> NonZeroUsize {
    NonZeroUsize::new((cores / 2).min(MAX_DEFAULT_THREADS)).unwrap_or(NonZeroUsize::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threads_follow_the_cores() {
        assert_eq!([1, 2, 3, 4, 8, 64].map(|cores| default_threads(cores).get()), [1, 1, 1, 2, 4, 8]);
    }
}
