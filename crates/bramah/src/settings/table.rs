//! The table of all settings. The TOML keys, the flags of `bramah server`, the environment variables, the
//! reference page and the validation of single values are derived from it.

pub use super::setting::{Agreement, Default, Kind, Setting};

/// The setting with this key.
pub fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// All settings, in the order of the reference page.
pub const SETTINGS: &[Setting] = &[
    Setting {
        key: "cell",
        kind: Kind::Text,
        default: Default::Required,
        agreement: Agreement::Value,
        help: "Name of the cell: 1 to 64 characters of a-z, 0-9, '-' and '.'. A data folder cannot be reused for another cell",
    },
    Setting {
        key: "replica",
        kind: Kind::Number,
        default: Default::Required,
        agreement: Agreement::Own,
        help: "ID of this replica in the cell. Never reuse an ID with a different data folder",
    },
    Setting {
        key: "data",
        kind: Kind::Path,
        default: Default::Required,
        agreement: Agreement::Own,
        help: "Folder for the log, the vote and the snapshots; created if it does not exist",
    },
    Setting {
        key: "clients.listen",
        kind: Kind::Address,
        default: Default::Value("127.0.0.1:7501"),
        agreement: Agreement::Own,
        help: "Address to listen on for clients. Port 0 chooses a free port",
    },
    Setting {
        key: "clients.advertise",
        kind: Kind::Address,
        default: Default::Derived("its address in `members`"),
        agreement: Agreement::Own,
        help: "Address at which clients reach this replica. The replica refuses to start if `members` lists a different address, which catches mistakes in that list",
    },
    Setting {
        key: "clients.threads",
        kind: Kind::Number,
        default: Default::Derived("half of the cores, at most 8"),
        agreement: Agreement::Own,
        help: "Number of threads that serve clients, from 1 to 1,024. The default takes the CPU limit of a container into account",
    },
    Setting {
        key: "peers.listen",
        kind: Kind::Address,
        default: Default::Value("127.0.0.1:7502"),
        agreement: Agreement::Own,
        help: "Address to listen on for the other replicas. Only replicas should be able to reach it",
    },
    Setting {
        key: "peers.advertise",
        kind: Kind::Address,
        default: Default::Derived("its address in `members`"),
        agreement: Agreement::Own,
        help: "Address at which the other replicas reach this one. The replica refuses to start if `members` lists a different address",
    },
    Setting {
        key: "members",
        kind: Kind::Members,
        default: Default::Derived("required without `join`"),
        agreement: Agreement::Own,
        help: "The initial members of the cell, including this replica. Use the same list on every replica. Later membership changes are stored in the cell itself. In the settings file, [[member]] tables can take its place",
    },
    Setting {
        key: "bootstrap",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Own,
        help: "If the data folder is empty, start a new cell from `members`. Remove this setting once the cell is running, unless `bootstrap_unanimous` is set",
    },
    Setting {
        key: "bootstrap_unanimous",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Own,
        help: "Start a new cell only when all `members` answer that they are new. A lost data folder then cannot lead to a second cell, so `bootstrap` can stay",
    },
    Setting {
        key: "bootstrap_admin",
        kind: Kind::Text,
        default: Default::Derived("a new cell is open"),
        agreement: Agreement::Own,
        help: "Begin a new cell closed, with this principal as its only administrator. Set it on all `members`. It has no effect on a cell with data or ACLs",
    },
    Setting {
        key: "join",
        kind: Kind::Addresses,
        default: Default::Derived("does not join a cell"),
        agreement: Agreement::Own,
        help: "Peer addresses of one or more replicas of an existing cell, which this replica joins if its data folder is empty. It waits until `bramah member add` adds it. The setting can stay in place afterwards",
    },
    Setting {
        key: "replace",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Own,
        help: "Start with an empty data folder, and let the other replicas repair this one. Use it for a replica whose folder was lost, or damaged and moved away. Remove this setting afterwards",
    },
    Setting {
        key: "heartbeat",
        kind: Kind::Duration,
        default: Default::Value("50ms"),
        agreement: Agreement::Value,
        help: "How often the leader sends a heartbeat to the other replicas",
    },
    Setting {
        key: "election_min",
        kind: Kind::Duration,
        default: Default::Value("150ms"),
        agreement: Agreement::Value,
        help: "After a heartbeat, a follower refuses to vote for another replica for this long. Its election timeout is halfway between this value and `election_max`. Both timeouts increase automatically on slow or lossy links",
    },
    Setting {
        key: "election_max",
        kind: Kind::Duration,
        default: Default::Value("250ms"),
        agreement: Agreement::Value,
        help: "A leader stops acting as leader when it has not heard from a majority for this long. A failed election is retried after a random time between `election_min` and this value",
    },
    Setting {
        key: "leader_priority",
        kind: Kind::Priority,
        default: Default::Value("1"),
        agreement: Agreement::Own,
        help: "The leader transfers leadership to a healthy voter with a higher priority. 0 makes this replica an arbiter, which votes but never keeps the lead",
    },
    Setting {
        key: "replace_after",
        kind: Kind::Duration,
        default: Default::Value("10m"),
        agreement: Agreement::Value,
        help: "The leader replaces a voter that has been dead for this long by a spare, if the cell has one. 0s: never",
    },
    Setting {
        key: "memory_limit",
        kind: Kind::Bytes,
        default: Default::Derived("the limit of the container, or the memory of the machine"),
        agreement: Agreement::Own,
        help: "How much memory the replica may use, unless its container allows less. The cell refuses data that would not fit into its smallest voter. Set it if the replica shares its machine",
    },
    Setting {
        key: "slow_disk",
        kind: Kind::Duration,
        default: Default::Value("1s"),
        agreement: Agreement::Own,
        help: "If a log write on the leader has waited this long for the disk, the leader transfers leadership to a replica with a healthy disk. 0s: never",
    },
    Setting {
        key: "digest_interval",
        kind: Kind::Duration,
        default: Default::Value("1m"),
        agreement: Agreement::Own,
        help: "How often the leader compares the state of all replicas. A replica whose state differs from the majority's stops. 0s: never",
    },
    Setting {
        key: "hold_version",
        kind: Kind::Number,
        default: Default::Derived("the newest version that all replicas support"),
        agreement: Agreement::Own,
        help: "Hold the cell version at this value during an upgrade, so that you can still roll back to the old binary. Setting it on one replica is enough",
    },
    Setting {
        key: "log.segment_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        agreement: Agreement::Own,
        help: "Size of each preallocated log segment file",
    },
    Setting {
        key: "snapshot.log_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        agreement: Agreement::Own,
        help: "Write a new snapshot after the log has grown by this much, or by about the size of the last snapshot if that is more",
    },
    Setting {
        key: "max_connections",
        kind: Kind::Number,
        default: Default::Value("4096"),
        agreement: Agreement::Own,
        help: "Maximum number of client connections; excess connections are closed immediately",
    },
    Setting {
        key: "http.client_rate",
        kind: Kind::Number,
        default: Default::Value("1000"),
        agreement: Agreement::Own,
        help: "Maximum HTTP requests per second per client. The limit applies only while other clients are also using the replica",
    },
    Setting {
        key: "http.trusted_proxies",
        kind: Kind::List,
        default: Default::Derived("none"),
        agreement: Agreement::Own,
        help: "IP addresses of reverse proxies whose X-Forwarded-For header is trusted to identify the client in the audit log and for `http.client_rate`",
    },
    Setting {
        key: "principal_rates",
        kind: Kind::List,
        default: Default::Derived("no limit"),
        agreement: Agreement::Own,
        help: "Rate limits at this replica for principals and etcd users, in requests per second, such as batch=100,anonymous=10,*=5000. Superusers and keep-alives are exempt",
    },
    Setting {
        key: "consul.listen",
        kind: Kind::Address,
        default: Default::Derived("off"),
        agreement: Agreement::Own,
        help: "Address to listen on for Consul's HTTP API, such as 0.0.0.0:8500, with the TLS settings of the client port. It also adds the zone `consul` to `dns.listen`",
    },
    Setting {
        key: "consul.datacenter",
        kind: Kind::Text,
        default: Default::Value("dc1"),
        agreement: Agreement::Value,
        help: "Name of the datacenter in Consul's API and DNS names",
    },
    Setting {
        key: "consul.check_networks",
        kind: Kind::List,
        default: Default::Derived("none"),
        agreement: Agreement::Value,
        help: "Networks that the cell's health checks may reach besides the address that has registered them, such as 10.0.0.0/8",
    },
    Setting {
        key: "etcd.listen",
        kind: Kind::Address,
        default: Default::Derived("only the client port"),
        agreement: Agreement::Own,
        help: "Additional address to listen on for etcd clients, such as 0.0.0.0:2379. It serves the same APIs as the client port, with the same TLS settings",
    },
    Setting {
        key: "etcd.batch_prefix",
        kind: Kind::Text,
        default: Default::Derived("no puts are delayed"),
        agreement: Agreement::Own,
        help: "This replica delays puts of keys with this prefix, including puts in transactions, to batch them into one log entry. This saves CPU time and disk syncs, but adds latency to each put",
    },
    Setting {
        key: "etcd.batch_delay",
        kind: Kind::Duration,
        default: Default::Value("100ms"),
        agreement: Agreement::Own,
        help: "How long a put under `etcd.batch_prefix` waits for others to join its batch, from 1ms to 1s. A lone put waits for the full delay",
    },
    Setting {
        key: "etcd.history_age",
        kind: Kind::Duration,
        default: Default::Derived("no age limit, as in etcd"),
        agreement: Agreement::Value,
        help: "Automatically compact keyspace history older than this, unless a client has already compacted it",
    },
    Setting {
        key: "etcd.history_bytes",
        kind: Kind::Bytes,
        default: Default::Derived("512MiB, or the last five minutes if that is more"),
        agreement: Agreement::Value,
        help: "Compact the oldest keyspace history when the whole history uses more memory than this",
    },
    Setting {
        key: "etcd.lease_rate",
        kind: Kind::Number,
        default: Default::Value("4000"),
        agreement: Agreement::Own,
        help: "Maximum lease grants and revocations per second per connection; the limit for renewals is six times as high. The limits apply only while other clients are also using the replica",
    },
    Setting {
        key: "etcd.max_request_bytes",
        kind: Kind::Bytes,
        default: Default::Value("1536KiB"),
        agreement: Agreement::Value,
        help: "Maximum size of an etcd request, up to 10MiB",
    },
    Setting {
        key: "etcd.max_txn_ops",
        kind: Kind::Number,
        default: Default::Value("128"),
        agreement: Agreement::Value,
        help: "Maximum number of comparisons in an etcd transaction, and of operations in each of its branches, up to 65536",
    },
    Setting {
        key: "etcd.progress_interval",
        kind: Kind::Duration,
        default: Default::Value("10m"),
        agreement: Agreement::Own,
        help: "Interval between progress notifications for idle etcd watches that request them",
    },
    Setting {
        key: "etcd.token_lifetime",
        kind: Kind::Duration,
        default: Default::Value("24h"),
        agreement: Agreement::Value,
        help: "How long an etcd auth token stays valid after its last use at a replica",
    },
    Setting {
        key: "token_key_file",
        kind: Kind::Path,
        default: Default::Derived("tokens are rejected"),
        agreement: Agreement::Keys,
        help: "File with the key that verifies client tokens: at least 32 random bytes, identical on every replica. The file must be readable only by its owner (chmod 600). If root owns it, it may also be group-readable, as Kubernetes secrets are. The replica reads it again every second. Without a key, tokens are rejected",
    },
    Setting {
        key: "token_keys",
        kind: Kind::Path,
        default: Default::Derived("no additional keys"),
        agreement: Agreement::Keys,
        help: "Folder with additional token keys, one per file, in the same format as `token_key_file`. Keys can be added and removed while the replica runs",
    },
    Setting {
        key: "mirror_credentials",
        kind: Kind::Path,
        default: Default::Derived("anonymous"),
        agreement: Agreement::Presence,
        help: "Folder with the credentials with which mirrors read other cells: CELL/token, CELL/ca.pem and CELL/client.pem. Those for a move from etcd are in _etcd. The files can change while the replica runs",
    },
    Setting {
        key: "tls.cert",
        kind: Kind::Path,
        default: Default::Derived("connections are in plain text"),
        agreement: Agreement::Presence,
        help: "PEM file with this replica's certificate, followed by its intermediate certificates. Enables TLS on the client and peer ports. A renewed certificate is picked up without a restart",
    },
    Setting {
        key: "tls.key",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.cert`"),
        agreement: Agreement::Own,
        help: "PEM file with the certificate's private key",
    },
    Setting {
        key: "tls.ca",
        kind: Kind::Path,
        default: Default::Derived("required with `tls.cert`"),
        agreement: Agreement::Keys,
        help: "PEM file with the certificate authorities that sign replica and user certificates",
    },
    Setting {
        key: "tls.member_name",
        kind: Kind::Text,
        default: Default::Derived("`member.<cell>.bramah`"),
        agreement: Agreement::Value,
        help: "DNS name by which replicas recognise each other. It must appear in the certificate of every replica of this cell, and in no other certificate",
    },
    Setting {
        key: "tls.accept_plain_text",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Value,
        help: "Also accept plain text, and use it with replicas that do not speak TLS. Set this only while migrating the cell to TLS",
    },
    Setting {
        key: "clients.tls_cert",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.cert`"),
        agreement: Agreement::Presence,
        help: "Like `tls.cert`, but only for the client port",
    },
    Setting {
        key: "clients.tls_key",
        kind: Kind::Path,
        default: Default::Derived("the file in `clients.tls_cert`"),
        agreement: Agreement::Own,
        help: "PEM file with the private key for `clients.tls_cert`",
    },
    Setting {
        key: "clients.tls_ca",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.ca`"),
        agreement: Agreement::Keys,
        help: "PEM file with the certificate authorities that sign user certificates",
    },
    Setting {
        key: "require_tls",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Value,
        help: "Refuse to start if this replica would accept plain text on an address that other machines can reach",
    },
    Setting {
        key: "require_identity",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Value,
        help: "Reject every request that has neither a client certificate nor a token, except health probes. This corresponds to etcd's --client-cert-auth",
    },
    Setting {
        key: "dns.listen",
        kind: Kind::SocketAddresses,
        default: Default::Derived("serves no DNS"),
        agreement: Agreement::Own,
        help: "Addresses on which to answer DNS queries for services, over UDP and TCP. On a machine with several addresses, list them instead of 0.0.0.0",
    },
    Setting {
        key: "dns.allow_anonymous",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Value,
        help: "Serve DNS despite `require_identity`. It names only the services that everybody may read",
    },
    Setting {
        key: "dns.domain",
        kind: Kind::Text,
        default: Default::Value("internal"),
        agreement: Agreement::Value,
        help: "Domain under which a service resolves as `<service>.service.<cell>.<domain>`",
    },
    Setting {
        key: "dns.ttl",
        kind: Kind::Duration,
        default: Default::Value("0s"),
        agreement: Agreement::Own,
        help: "TTL of DNS answers, in whole seconds",
    },
    Setting {
        key: "dns.none_healthy",
        kind: Kind::Choice(&["all", "none"]),
        default: Default::Value("all"),
        agreement: Agreement::Own,
        help: "Which instances DNS names for a service that has no healthy one. For a tag, it names none",
    },
    Setting {
        key: "dns.forward",
        kind: Kind::SocketAddresses,
        default: Default::Derived("refuses other domains"),
        agreement: Agreement::Own,
        help: "Upstream resolvers for other domains. Queries are forwarded only for clients with private addresses",
    },
    Setting {
        key: "backup.to",
        kind: Kind::Path,
        default: Default::Derived("makes no backups"),
        agreement: Agreement::Bucket,
        help: "Where the leader stores backups and the log archive: an existing folder, or s3://BUCKET/PREFIX. Use the same value on every replica. Bucket credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    },
    Setting {
        key: "backup.create_folder",
        kind: Kind::Switch,
        default: Default::Value("false"),
        agreement: Agreement::Own,
        help: "Create the folder of `backup.to` at the start. Leave this off for a mounted folder, so that a missing mount is reported",
    },
    Setting {
        key: "backup.every",
        kind: Kind::Duration,
        default: Default::Value("24h"),
        agreement: Agreement::Value,
        help: "Interval between backups",
    },
    Setting {
        key: "backup.keep",
        kind: Kind::Number,
        default: Default::Value("7"),
        agreement: Agreement::Value,
        help: "How many backups of this cell to keep; older ones are deleted, along with the part of the archive that precedes the oldest remaining backup. Fewer stay if the data needs their disk",
    },
    Setting {
        key: "backup.endpoint",
        kind: Kind::Text,
        default: Default::Derived("`AWS_ENDPOINT_URL`, or Amazon S3"),
        agreement: Agreement::Own,
        help: "URL of an S3-compatible object store, such as https://storage.example:9000",
    },
    Setting {
        key: "backup.region",
        kind: Kind::Text,
        default: Default::Derived("`AWS_REGION`, or us-east-1"),
        agreement: Agreement::Own,
        help: "Region of the bucket",
    },
    Setting {
        key: "restore.from",
        kind: Kind::Path,
        default: Default::Derived("restores nothing"),
        agreement: Agreement::Own,
        help: "A backup, or a folder or s3://BUCKET/PREFIX with backups. Set it on every replica. Once all members are running with empty data folders, they restore a new cell from it. A replica that already has data ignores this setting",
    },
    Setting {
        key: "restore.endpoint",
        kind: Kind::Text,
        default: Default::Derived("`backup.endpoint`"),
        agreement: Agreement::Own,
        help: "URL of the object store that `restore.from` is in",
    },
    Setting {
        key: "restore.region",
        kind: Kind::Text,
        default: Default::Derived("`backup.region`"),
        agreement: Agreement::Own,
        help: "Region of the bucket that `restore.from` is in",
    },
    Setting {
        key: "restore.credentials_file",
        kind: Kind::Path,
        default: Default::Derived("the keys for `backup.to`"),
        agreement: Agreement::Own,
        help: "An AWS credentials file whose default profile may read `restore.from`",
    },
    Setting {
        key: "restore.until",
        kind: Kind::Text,
        default: Default::Derived("the latest possible"),
        agreement: Agreement::Own,
        help: "The point to restore to: a time such as 2026-12-22T10:00:00Z, revision:N, etcd:N or entry:N",
    },
    Setting {
        key: "restore.history",
        kind: Kind::Text,
        default: Default::Derived("the cell's history at that point"),
        agreement: Agreement::Own,
        help: "The history to restore, as `bramah backup list` shows it",
    },
    Setting {
        key: "restore.lock_delay",
        kind: Kind::Duration,
        default: Default::Derived("2m"),
        agreement: Agreement::Own,
        help: "How long the restored cell grants no locks, because clients of the old cell may still hold them. Beyond 10m, only etcd's locks wait",
    },
    Setting {
        key: "stop_timeout",
        kind: Kind::Duration,
        default: Default::Value("10s"),
        agreement: Agreement::Own,
        help: "Time allowed after SIGTERM or SIGINT to finish in-flight requests and transfer leadership. A second signal ends the process immediately",
    },
    Setting {
        key: "log_level",
        kind: Kind::LogFilter,
        default: Default::Value("info,openraft=error"),
        agreement: Agreement::Own,
        help: "What to log to standard error: error, warn, info, debug, trace, off, or a filter such as `info,openraft=warn`",
    },
    Setting {
        key: "log_format",
        kind: Kind::Choice(&["text", "json"]),
        default: Default::Value("text"),
        agreement: Agreement::Own,
        help: "Log format",
    },
    Setting {
        key: "audit.file",
        kind: Kind::Path,
        default: Default::Derived("writes no audit log"),
        agreement: Agreement::Presence,
        help: "File for the audit log, which records who changed what. `-`: standard output",
    },
    Setting {
        key: "audit.file_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        agreement: Agreement::Own,
        help: "Size at which the audit log is rotated",
    },
    Setting {
        key: "audit.keep_files",
        kind: Kind::Number,
        default: Default::Value("8"),
        agreement: Agreement::Own,
        help: "How many rotated audit log files to keep",
    },
    Setting {
        key: "traces.endpoint",
        kind: Kind::Address,
        default: Default::Derived("records no spans"),
        agreement: Agreement::Own,
        help: "Address of an OpenTelemetry collector, which receives the spans of traced requests over OTLP/gRPC, without TLS",
    },
    Setting {
        key: "traces.one_in",
        kind: Kind::Number,
        default: Default::Derived("only requests that clients trace"),
        agreement: Agreement::Own,
        help: "Also trace one in this many of the requests that arrive without a trace context",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_from_the_key_and_are_unique() {
        let setting = find("clients.listen").expect("a row");
        assert_eq!(setting.flag(), "clients-listen");
        assert_eq!(setting.variable(), "BRAMAH_CLIENTS_LISTEN");

        let mut flags: Vec<String> = SETTINGS.iter().map(Setting::flag).collect();
        flags.sort();
        flags.dedup();
        assert_eq!(flags.len(), SETTINGS.len(), "two rows would share a flag");
    }

    #[test]
    fn every_default_is_a_value_of_its_kind() {
        for setting in SETTINGS {
            if let Default::Value(text) = setting.default {
                super::super::value::check(setting.kind, text)
                    .unwrap_or_else(|error| panic!("{}: {error}", setting.key));
            }
        }
    }
}
