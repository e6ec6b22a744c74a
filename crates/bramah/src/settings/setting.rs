//! What the table says about one setting.

/// The type of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// A whole number from 1.
    Number,
    /// A whole number from 0 to 255.
    Priority,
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
    /// What to log: a level, or per-module levels.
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
            Kind::Priority => "0 to 255".into(),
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

/// What all replicas of a cell must agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// Nothing.
    Own,
    /// The value.
    Value,
    /// Whether it is set.
    Presence,
    /// The keys in its files, whose fingerprints the replica reports.
    Keys,
    /// Whether it is set, and its bucket. Hosts may mount one folder at different paths.
    Bucket,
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
    /// What the status compares between replicas.
    pub agreement: Agreement,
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
