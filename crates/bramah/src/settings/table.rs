//! The table of all settings. The TOML keys, the flags of `bramah server`, the environment variables, the
//! reference page and the validation of single values are derived from it.

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// A whole number from 1.
    Number,
    /// A path in the file system.
    Path,
    /// `HOST:PORT`, where HOST is a name, an IPv4 address or an IPv6 address in brackets.
    Address,
    /// A number with a unit: `50ms`, `2s`, `1m`.
    Duration,
    /// A number of bytes, plain or with a unit: `65536`, `64MiB`.
    Bytes,
    /// `true` or `false`.
    Switch,
    /// What to log: a level, or levels for parts of the program.
    LogFilter,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Several addresses, separated by commas.
    Addresses,
    /// Several IP addresses with ports, separated by commas.
    SocketAddresses,
    /// The replicas of the cell: `ID=PEER_ADDRESS/CLIENT_ADDRESS`, separated by commas.
    Members,
    /// A list, whose items the setting checks itself.
    List,
}

impl Kind {
    /// The name of the type on the reference page and in the help.
    pub fn name(self) -> String {
        match self {
            Kind::Text => "text".into(),
            Kind::List => "list".into(),
            Kind::Number => "number".into(),
            Kind::Path => "path".into(),
            Kind::Address => "HOST:PORT".into(),
            Kind::Duration => "duration".into(),
            Kind::Bytes => "bytes".into(),
            Kind::Switch => "true or false".into(),
            Kind::LogFilter => "level".into(),
            Kind::Choice(words) => words.join(", "),
            Kind::Addresses => "HOST:PORT,…".into(),
            Kind::SocketAddresses => "IP:PORT,…".into(),
            Kind::Members => "ID=PEERS/CLIENTS,…".into(),
        }
    }
}

/// The value of a setting that is not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Default {
    /// This value, in the form of the flag.
    Value(&'static str),
    /// There is none, so the replica cannot start without the setting.
    Required,
    /// There is no value; the text says what happens then.
    Derived(&'static str),
}

/// A setting.
#[derive(Debug)]
pub struct Setting {
    /// The key in the TOML file, with dots between tables. The names of the flag and the variable are derived
    /// from it.
    pub key: &'static str,
    /// The type of its value.
    pub kind: Kind,
    /// The value if it is not given.
    pub default: Default,
    /// One line for the help of the flag and the reference page.
    pub help: &'static str,
}

impl Setting {
    /// The name of the flag without dashes: `clients-listen` for `clients.listen`.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    /// The name of the environment variable: `BRAMAH_CLIENTS_LISTEN` for `clients.listen`.
    pub fn variable(&self) -> String {
        format!("BRAMAH_{}", self.key.replace('.', "_").to_uppercase())
    }
}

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
        help: "Name of the cell: 1 to 64 characters of a-z, 0-9, '-' and '.'. A data folder cannot change to another cell",
    },
    Setting {
        key: "replica",
        kind: Kind::Number,
        default: Default::Required,
        help: "Number of this replica in the cell. Never use the same number with another data folder",
    },
    Setting {
        key: "data",
        kind: Kind::Path,
        default: Default::Required,
        help: "Folder for the log, the vote and the snapshots; created if it does not exist",
    },
    Setting {
        key: "clients.listen",
        kind: Kind::Address,
        default: Default::Value("127.0.0.1:7501"),
        help: "Address to listen on for clients. Port 0 chooses a free port",
    },
    Setting {
        key: "clients.advertise",
        kind: Kind::Address,
        default: Default::Derived("its address in `members`"),
        help: "Address at which clients reach this replica. The replica does not start if `members` has another one, so a wrong list is noticed",
    },
    Setting {
        key: "peers.listen",
        kind: Kind::Address,
        default: Default::Value("127.0.0.1:7502"),
        help: "Address to listen on for the other replicas. Let nobody else reach it",
    },
    Setting {
        key: "peers.advertise",
        kind: Kind::Address,
        default: Default::Derived("its address in `members`"),
        help: "Address at which the other replicas reach this one. The replica does not start if `members` has another one",
    },
    Setting {
        key: "members",
        kind: Kind::Members,
        default: Default::Derived("required without `join`"),
        help: "The replicas that the cell starts with, including this one; the same list on each. The cell itself stores later changes. In the file: [[member]]",
    },
    Setting {
        key: "bootstrap",
        kind: Kind::Switch,
        default: Default::Value("false"),
        help: "If the data folder is empty, start a new cell of `members`. Remove this setting once the cell works",
    },
    Setting {
        key: "join",
        kind: Kind::Addresses,
        default: Default::Derived("does not join a cell"),
        help: "If the data folder is empty, join an existing cell: peers' addresses of some of its replicas. This replica waits until `bramah member add` adds it. The setting may stay",
    },
    Setting {
        key: "replace",
        kind: Kind::Switch,
        default: Default::Value("false"),
        help: "Start with an empty data folder, and let the other replicas repair this one: for a replica whose folder was lost, or damaged and moved away. Remove this setting afterwards",
    },
    Setting {
        key: "heartbeat",
        kind: Kind::Duration,
        default: Default::Value("50ms"),
        help: "How often the leader sends a heartbeat to the other replicas",
    },
    Setting {
        key: "election_min",
        kind: Kind::Duration,
        default: Default::Value("150ms"),
        help: "A follower votes for no other replica for this long after a heartbeat. It starts an election after a silence halfway between this value and `election_max`. Both timeouts grow by themselves on slow or lossy links",
    },
    Setting {
        key: "election_max",
        kind: Kind::Duration,
        default: Default::Value("250ms"),
        help: "A leader stops claiming to lead when no majority has answered for this long. A failed election is repeated after a random time between `election_min` and this value",
    },
    Setting {
        key: "slow_disk",
        kind: Kind::Duration,
        default: Default::Value("1s"),
        help: "If the log of the leader has waited for its disk for this long, the leader hands over to a replica with a healthy disk. 0s: never",
    },
    Setting {
        key: "digest_interval",
        kind: Kind::Duration,
        default: Default::Value("1m"),
        help: "How often the leader compares the state of all replicas. A replica that differs from a majority stops. 0s: never",
    },
    Setting {
        key: "hold_version",
        kind: Kind::Number,
        default: Default::Derived("the newest version that all replicas support"),
        help: "Keep the cell at this version during an upgrade, so that the old program can still be started again. It is enough to set this on one replica",
    },
    Setting {
        key: "log.segment_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        help: "Size of one file of the log, allocated in advance",
    },
    Setting {
        key: "snapshot.log_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        help: "Amount of log after which a new snapshot is written. It limits the size of the log on disk and the time of a restart",
    },
    Setting {
        key: "max_connections",
        kind: Kind::Number,
        default: Default::Value("4096"),
        help: "Maximum number of client connections; further ones are closed at once",
    },
    Setting {
        key: "http.client_rate",
        kind: Kind::Number,
        default: Default::Value("1000"),
        help: "HTTP requests a second for each client while others use the replica, too",
    },
    Setting {
        key: "http.trusted_proxies",
        kind: Kind::List,
        default: Default::Derived("none"),
        help: "IP addresses of reverse proxies whose header X-Forwarded-For names the client, for the audit log and for http.client_rate",
    },
    Setting {
        key: "principal_rates",
        kind: Kind::List,
        default: Default::Derived("no limit"),
        help: "Requests a second that principals and users of etcd's Auth may make at this replica, such as batch=100,anonymous=10,*=5000. Superusers and keep-alives have no limit",
    },
    Setting {
        key: "etcd.listen",
        kind: Kind::Address,
        default: Default::Derived("only the port for clients"),
        help: "Further address to listen on for clients of etcd, such as 0.0.0.0:2379. It serves the same as the port for clients, with the same TLS",
    },
    Setting {
        key: "etcd.batch_prefix",
        kind: Kind::Text,
        default: Default::Derived("no put waits"),
        help: "Puts of keys with this prefix, also in transactions, wait at this replica to share a log entry. This saves processor time and syncs, but makes each of them slower",
    },
    Setting {
        key: "etcd.batch_delay",
        kind: Kind::Duration,
        default: Default::Value("100ms"),
        help: "How long a put of a key with etcd.batch_prefix waits for others, from 1ms to 1s. A lone one waits all this time",
    },
    Setting {
        key: "etcd.history_age",
        kind: Kind::Duration,
        default: Default::Derived("no limit by age, as in etcd"),
        help: "History of etcd's keys that is older than this is compacted, unless a client has done so",
    },
    Setting {
        key: "etcd.history_bytes",
        kind: Kind::Bytes,
        default: Default::Value("512MiB"),
        help: "The oldest history of etcd's keys is compacted when all of it takes more memory than this",
    },
    Setting {
        key: "etcd.lease_rate",
        kind: Kind::Number,
        default: Default::Value("4000"),
        help: "Leases that one connection may grant or revoke each second while others use the replica, too. It may renew six times as many",
    },
    Setting {
        key: "etcd.max_request_bytes",
        kind: Kind::Bytes,
        default: Default::Value("1536KiB"),
        help: "Maximum size of a request in etcd's protocol, up to 10MiB",
    },
    Setting {
        key: "etcd.max_txn_ops",
        kind: Kind::Number,
        default: Default::Value("128"),
        help: "Maximum number of comparisons of a transaction in etcd's protocol, and of operations in each of its branches, up to 65536",
    },
    Setting {
        key: "etcd.progress_interval",
        kind: Kind::Duration,
        default: Default::Value("10m"),
        help: "How often an idle watch of etcd's keys hears of progress, if it asks for that",
    },
    Setting {
        key: "etcd.token_lifetime",
        kind: Kind::Duration,
        default: Default::Value("24h"),
        help: "For how long a token of etcd's Auth is valid after its last use at a replica",
    },
    Setting {
        key: "token_key_file",
        kind: Kind::Path,
        default: Default::Derived("everybody is anonymous"),
        help: "File with the key that verifies clients' tokens: at least 32 random bytes, the same on each replica, readable only by its owner (chmod 600). If root owns it, its group may read it, too, as with Kubernetes secrets. Without it, tokens are refused",
    },
    Setting {
        key: "token_keys",
        kind: Kind::Path,
        default: Default::Derived("no further keys"),
        help: "Folder with further keys that verify tokens, one in each file, as in `token_key_file`. Keys can be added and removed while the replica runs",
    },
    Setting {
        key: "tls.cert",
        kind: Kind::Path,
        default: Default::Derived("connections are in plain text"),
        help: "PEM file with the certificate of this replica, followed by its intermediate certificates. With it, clients and the other replicas connect by TLS. A renewed file is used without a restart",
    },
    Setting {
        key: "tls.key",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.cert`"),
        help: "PEM file with the private key of the certificate",
    },
    Setting {
        key: "tls.ca",
        kind: Kind::Path,
        default: Default::Derived("required with `tls.cert`"),
        help: "PEM file with the authorities that sign the certificates of the replicas and of users",
    },
    Setting {
        key: "tls.member_name",
        kind: Kind::Text,
        default: Default::Derived("`member.<cell>.bramah`"),
        help: "DNS name that the certificates of all replicas of this cell contain, and no others. The replicas recognise each other by it",
    },
    Setting {
        key: "tls.accept_plain_text",
        kind: Kind::Switch,
        default: Default::Value("false"),
        help: "Also accept plain text, and use it with replicas that do not speak TLS. Set this only while the cell moves to TLS",
    },
    Setting {
        key: "clients.tls_cert",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.cert`"),
        help: "Like `tls.cert`, but only for the client port",
    },
    Setting {
        key: "clients.tls_key",
        kind: Kind::Path,
        default: Default::Derived("the file in `clients.tls_cert`"),
        help: "PEM file with the private key of that certificate",
    },
    Setting {
        key: "clients.tls_ca",
        kind: Kind::Path,
        default: Default::Derived("the file in `tls.ca`"),
        help: "PEM file with the authorities that sign the certificates of users",
    },
    Setting {
        key: "require_tls",
        kind: Kind::Switch,
        default: Default::Value("false"),
        help: "Do not start if this replica would accept plain text at an address that other machines can reach",
    },
    Setting {
        key: "require_identity",
        kind: Kind::Switch,
        default: Default::Value("false"),
        help: "Refuse every caller without a client certificate or a token, except health probes. This corresponds to --client-cert-auth of etcd",
    },
    Setting {
        key: "dns.listen",
        kind: Kind::SocketAddresses,
        default: Default::Derived("serves no DNS"),
        help: "Addresses on which to answer DNS queries for services, over UDP and TCP. On a machine with several addresses, list them instead of 0.0.0.0",
    },
    Setting {
        key: "dns.domain",
        kind: Kind::Text,
        default: Default::Value("internal"),
        help: "Domain in which a service is found as `<service>.service.<cell>.<domain>`",
    },
    Setting {
        key: "dns.ttl",
        kind: Kind::Duration,
        default: Default::Value("0s"),
        help: "How long others may cache an answer, in whole seconds",
    },
    Setting {
        key: "dns.forward",
        kind: Kind::SocketAddresses,
        default: Default::Derived("refuses other domains"),
        help: "Resolvers to ask about other domains. Only clients with private addresses get their answers",
    },
    Setting {
        key: "backup.to",
        kind: Kind::Path,
        default: Default::Derived("makes no backups"),
        help: "Where the leader puts backups of the cell and the archive of its log: an existing folder, or s3://BUCKET/PREFIX. Set it in the same way on each replica. The keys of a bucket come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    },
    Setting {
        key: "backup.every",
        kind: Kind::Duration,
        default: Default::Value("24h"),
        help: "Time from one backup to the next",
    },
    Setting {
        key: "backup.keep",
        kind: Kind::Number,
        default: Default::Value("7"),
        help: "How many backups of this cell to keep; older ones are removed, and so is the archive before the oldest one",
    },
    Setting {
        key: "backup.endpoint",
        kind: Kind::Text,
        default: Default::Derived("that of Amazon"),
        help: "URL of an object store that supports the S3 protocol, such as https://storage.example:9000",
    },
    Setting {
        key: "backup.region",
        kind: Kind::Text,
        default: Default::Value("us-east-1"),
        help: "Region of the bucket",
    },
    Setting {
        key: "restore.from",
        kind: Kind::Path,
        default: Default::Derived("restores nothing"),
        help: "A backup, or a folder or s3://BUCKET/PREFIX with backups. Set it on each replica: once all members run with empty data folders, they begin a cell from it. A replica that has data ignores it",
    },
    Setting {
        key: "restore.until",
        kind: Kind::Text,
        default: Default::Derived("as late as possible"),
        help: "The moment to restore: a time such as 2026-12-22T10:00:00Z, revision:N, etcd:N or entry:N",
    },
    Setting {
        key: "restore.history",
        kind: Kind::Text,
        default: Default::Derived("the one that the cell had at that moment"),
        help: "The history to restore, as `bramah snapshot list` shows it",
    },
    Setting {
        key: "stop_timeout",
        kind: Kind::Duration,
        default: Default::Value("10s"),
        help: "Time after SIGTERM or SIGINT to finish what is under way and hand over leadership. A second signal ends the process at once",
    },
    Setting {
        key: "log_level",
        kind: Kind::LogFilter,
        default: Default::Value("info,openraft=error"),
        help: "What to log to standard error: error, warn, info, debug, trace, off, or a filter such as `info,openraft=warn`",
    },
    Setting {
        key: "log_format",
        kind: Kind::Choice(&["text", "json"]),
        default: Default::Value("text"),
        help: "Format of the log",
    },
    Setting {
        key: "audit.file",
        kind: Kind::Path,
        default: Default::Derived("writes no audit log"),
        help: "File to which the audit log is written: who changed what. `-`: standard output",
    },
    Setting {
        key: "audit.file_bytes",
        kind: Kind::Bytes,
        default: Default::Value("64MiB"),
        help: "Size at which the audit log is rotated",
    },
    Setting {
        key: "audit.keep_files",
        kind: Kind::Number,
        default: Default::Value("8"),
        help: "How many rotated audit log files to keep",
    },
    Setting {
        key: "traces.endpoint",
        kind: Kind::Address,
        default: Default::Derived("records no spans"),
        help: "Address of an OpenTelemetry collector, to which the spans of traced calls are sent by OTLP over gRPC without TLS",
    },
    Setting {
        key: "traces.one_in",
        kind: Kind::Number,
        default: Default::Derived("only calls that clients trace"),
        help: "Of the calls that come without a trace, also trace one in this many",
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
