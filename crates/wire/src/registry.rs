//! The description of an instance of a service: the contents of the file `/services/<service>/<instance id>`.
//!
//! It is a JSON object, so that `bramah get` and `bramah set` can read and write it. Unknown fields are
//! ignored, so that later versions can add some. Readers and writers check the same limits.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The directory of all services.
pub const ROOT: &str = "/services";
/// Maximum size of an encoded instance in bytes.
pub const MAX_INSTANCE_BYTES: usize = 16 << 10;
/// Maximum length of a service or zone name in bytes. This is the length limit of a DNS label.
pub const MAX_NAME_BYTES: usize = 63;
/// Maximum length of an instance ID in bytes.
pub const MAX_ID_BYTES: usize = 200;
/// Maximum length of a tag in bytes.
pub const MAX_TAG_BYTES: usize = 512;
/// While a file with this prefix and an instance's ID exists beside it, readers take the instance's weight for 0.
pub const DRAINED: &str = ".drained.";
/// The metadata key with the port that a check connects to, if that is not the instance's own.
pub const CHECK_PORT: &str = "check-port";
/// The metadata key that makes a check use TLS, without verifying the certificate. Its value is `true`.
pub const CHECK_TLS: &str = "check-tls";
/// The metadata key with the name that a check sends as `Host` and in the TLS handshake.
pub const CHECK_HOST: &str = "check-host";
/// Maximum length of a host name in bytes.
pub const MAX_ADDRESS_BYTES: usize = 253;
/// Maximum weight: the limit of DNS, which also keeps sums of weights from overflowing.
pub const MAX_WEIGHT: u32 = 65_535;
/// Maximum number of tags.
pub const MAX_TAGS: usize = 64;
/// Maximum number of metadata entries.
pub const MAX_METADATA: usize = 64;
/// Maximum length of a metadata value in bytes.
pub const MAX_METADATA_VALUE_BYTES: usize = 1024;
/// Maximum length of a check target in bytes. The target is a path or a gRPC service name.
pub const MAX_CHECK_TARGET_BYTES: usize = 1024;
/// Allowed time between two checks of an instance, in milliseconds.
pub const CHECK_INTERVALS_MS: std::ops::RangeInclusive<u64> = 100..=3_600_000;
/// Allowed timeout of a check, in milliseconds.
pub const CHECK_TIMEOUTS_MS: std::ops::RangeInclusive<u64> = 10..=60_000;
/// Allowed number of better or worse results in a row before the health changes.
pub const CHECKS_IN_A_ROW: std::ops::RangeInclusive<u32> = 1..=100;

/// An instance of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Instance {
    /// An IP address or a host name.
    pub address: String,
    /// The port, which must not be 0.
    pub port: u16,
    /// Its relative share of the calls. An instance with weight 0 is being drained, and gets no new calls.
    /// Default: 1.
    #[serde(default = "one")]
    pub weight: u32,
    /// The zone it is in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Tags to select instances by. Those that are DNS labels get a name in DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Further information.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The health of the instance. Default: passing.
    #[serde(default)]
    pub health: Health,
    /// The health check. Default: the instance is healthy as long as its file exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
}

/// The health of an instance (guarantee R-3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Health {
    /// It is healthy.
    #[default]
    Passing,
    /// It works, but reports a problem. It gets calls.
    Warning,
    /// It gets no calls while other instances are healthy.
    Critical,
}

/// How to check the health of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Check {
    /// The request.
    #[serde(flatten)]
    pub probe: Probe,
    /// Time between two checks in milliseconds. Default: 5,000.
    #[serde(default = "Check::default_interval_ms")]
    pub interval_ms: u64,
    /// Timeout of a check in milliseconds. Default: 1,000.
    #[serde(default = "Check::default_timeout_ms")]
    pub timeout_ms: u64,
    /// Number of consecutive better results needed to raise the health. Default: 2.
    #[serde(default = "Check::default_rise")]
    pub rise: u32,
    /// Number of consecutive worse results needed to lower the health. Default: 3.
    #[serde(default = "Check::default_fall")]
    pub fall: u32,
}

/// The request of a health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Probe {
    /// The instance must accept a connection.
    Tcp,
    /// `GET path`: a 2xx status passes, 429 is a warning, any other fails.
    Http {
        /// The path, beginning with a slash.
        path: String,
    },
    /// The gRPC health protocol, `grpc.health.v1.Health/Check`: `SERVING` passes, any other response fails.
    Grpc {
        /// The name of the gRPC service; empty for the server as a whole.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        service: String,
    },
}

/// What is wrong with an instance, or with a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {problem}")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Invalid {
    /// The field or name.
    pub what: String,
    /// What is wrong with it, and what to write instead.
    pub problem: String,
}

impl Invalid {
    fn new(what: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { what: what.into(), problem: problem.into() }
    }
}

fn one() -> u32 {
    1
}

impl Instance {
    /// An instance at this address, with defaults for the other fields.
    pub fn new(address: impl Into<String>, port: u16) -> Self {
        Self {
            address: address.into(),
            port,
            weight: 1,
            zone: None,
            tags: Vec::new(),
            metadata: BTreeMap::new(),
            health: Health::Passing,
            check: None,
        }
    }

    /// Parses the contents of a file.
    ///
    /// # Errors
    /// If it is not a JSON object with the fields above, and the errors of [`Instance::validate`].
    pub fn decode(contents: &[u8]) -> Result<Self, Invalid> {
        within("the file", contents.len(), MAX_INSTANCE_BYTES)?;
        let instance: Self = serde_json::from_slice(contents).map_err(|error| {
            let example = r#"{"address":"10.0.0.7","port":8080}"#;
            Invalid::new("the file", format!("{error}; it should be one JSON object such as {example}"))
        })?;
        instance.validate()?;
        Ok(instance)
    }

    /// Encodes the instance as the contents of a file.
    ///
    /// # Errors
    /// The errors of [`Instance::validate`].
    pub fn encode(&self) -> Result<Vec<u8>, Invalid> {
        self.validate()?;
        let contents = serde_json::to_vec(self).map_err(|error| Invalid::new("it", error.to_string()))?;
        within("the instance, encoded,", contents.len(), MAX_INSTANCE_BYTES)?;
        Ok(contents)
    }

    /// Checks that all fields are within their limits.
    ///
    /// # Errors
    /// For the first field that is not.
    pub fn validate(&self) -> Result<(), Invalid> {
        valid_address(&self.address)?;
        if self.port == 0 {
            return Err(Invalid::new("port", "it is 0; use a number from 1 to 65535"));
        }
        if self.weight > MAX_WEIGHT {
            return Err(Invalid::new("weight", format!("{} is more than {MAX_WEIGHT}", self.weight)));
        }
        if let Some(zone) = &self.zone {
            valid_name("zone", zone)?;
        }
        count("tags", self.tags.len(), MAX_TAGS)?;
        self.tags.iter().try_for_each(|tag| valid_tag(tag))?;
        count("metadata", self.metadata.len(), MAX_METADATA)?;
        self.metadata.iter().try_for_each(|(key, value)| valid_metadata(key, value))?;
        self.check.as_ref().map_or(Ok(()), Check::validate)
    }

    /// `address:port`, for connecting to it.
    #[must_use]
    pub fn authority(&self) -> String {
        match self.address.parse() {
            Ok(IpAddr::V6(address)) => format!("[{address}]:{}", self.port),
            _ => format!("{}:{}", self.address, self.port),
        }
    }
}

impl Health {
    /// Whether the instance gets calls.
    #[must_use]
    pub fn serves(self) -> bool {
        self != Self::Critical
    }

    /// The name in the file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl std::fmt::Display for Health {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.pad(self.name())
    }
}

impl Check {
    /// A check with this request, and defaults for the other fields.
    pub fn new(probe: Probe) -> Self {
        Self {
            probe,
            interval_ms: Self::default_interval_ms(),
            timeout_ms: Self::default_timeout_ms(),
            rise: Self::default_rise(),
            fall: Self::default_fall(),
        }
    }

    fn default_interval_ms() -> u64 {
        5_000
    }

    fn default_timeout_ms() -> u64 {
        1_000
    }

    fn default_rise() -> u32 {
        2
    }

    fn default_fall() -> u32 {
        3
    }

    /// Time between two checks.
    #[must_use]
    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }

    /// Timeout of a check.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// Checks that all fields are within their limits.
    ///
    /// # Errors
    /// For the first field that is not.
    pub fn validate(&self) -> Result<(), Invalid> {
        between("check.interval_ms", self.interval_ms, CHECK_INTERVALS_MS)?;
        between("check.timeout_ms", self.timeout_ms, CHECK_TIMEOUTS_MS)?;
        between("check.rise", self.rise, CHECKS_IN_A_ROW)?;
        between("check.fall", self.fall, CHECKS_IN_A_ROW)?;
        match &self.probe {
            Probe::Tcp => Ok(()),
            Probe::Http { path } => valid_check_path(path),
            Probe::Grpc { service } => valid_grpc_service(service),
        }
    }
}

/// The directory of a service.
///
/// # Errors
/// If the name is invalid.
pub fn service_path(service: &str) -> Result<String, Invalid> {
    valid_name("service", service)?;
    Ok(format!("{ROOT}/{service}"))
}

/// The file of an instance.
///
/// # Errors
/// If one of the names is invalid.
pub fn instance_path(service: &str, id: &str) -> Result<String, Invalid> {
    valid_id(id)?;
    Ok(format!("{}/{id}", service_path(service)?))
}

/// Returns the service and the instance that a file path belongs to, or `None` for any other path.
#[must_use]
pub fn of_path(path: &str) -> Option<(&str, &str)> {
    let (service, id) = path.strip_prefix(ROOT)?.strip_prefix('/')?.split_once('/')?;
    (is_name(service) && is_id(id)).then_some((service, id))
}

/// The file that drains an instance.
///
/// # Errors
/// If one of the names is invalid.
pub fn drained_path(service: &str, id: &str) -> Result<String, Invalid> {
    valid_id(id)?;
    Ok(format!("{}/{DRAINED}{id}", service_path(service)?))
}

/// Returns the service and the instance that the file at this path drains, or `None` for any other path.
#[must_use]
pub fn of_drained_path(path: &str) -> Option<(&str, &str)> {
    let (service, name) = path.strip_prefix(ROOT)?.strip_prefix('/')?.split_once('/')?;
    Some((service, name.strip_prefix(DRAINED)?)).filter(|(service, id)| is_name(service) && is_id(id))
}

/// The lock of the client that checks the permanent instances of a service. No service has the name of its directory.
#[must_use]
pub fn checks_path(service: &str) -> String {
    format!("{ROOT}/.checks/{service}")
}

/// The lock that a checker holds while the health of a service is true. That of [`checks_path`] does not say so, because a
/// checker of release 39d52ebc keeps it while it checks the wrong port, or cannot store its results.
#[must_use]
pub fn vouching_path(service: &str) -> String {
    format!("{ROOT}/.checks/.{service}")
}

/// Whether this is a valid instance ID.
#[must_use]
pub fn is_id(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
    id.len() <= MAX_ID_BYTES
        && id.starts_with(|first: char| first.is_ascii_alphanumeric())
        && id.bytes().all(is_allowed)
}

/// Like [`is_id`], with an error that says what is wrong.
///
/// # Errors
/// If the ID is invalid.
pub fn valid_id(id: &str) -> Result<(), Invalid> {
    let problem = || {
        format!(
            "{:?} is not a valid name; use 1 to {MAX_ID_BYTES} ASCII letters, digits and - _ . : @, and begin with a letter or digit",
            shown(id)
        )
    };
    if is_id(id) { Ok(()) } else { Err(Invalid::new("instance", problem())) }
}

/// Checks a tag.
///
/// # Errors
/// If it is empty or too long, has a control character, or a blank at either end.
pub fn valid_tag(tag: &str) -> Result<(), Invalid> {
    if (1..=MAX_TAG_BYTES).contains(&tag.len())
        && tag.bytes().all(|byte| (b' '..=b'~').contains(&byte))
        && tag.trim() == tag
    {
        return Ok(());
    }
    let problem = format!(
        "{:?} is not a valid name; use 1 to {MAX_TAG_BYTES} printable ASCII characters, with no blank at either end",
        shown(tag)
    );
    Err(Invalid::new("tag", problem))
}

/// Whether this is a valid name for a service or a zone: a DNS label in lower case.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let inside = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-';
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.as_bytes().iter().all(inside)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Like [`is_name`], with an error that says what is wrong.
///
/// # Errors
/// If the name is invalid.
pub fn valid_name(what: &str, name: &str) -> Result<(), Invalid> {
    if is_name(name) {
        return Ok(());
    }
    let problem = format!(
        "{:?} is not a valid name; use 1 to {MAX_NAME_BYTES} characters of a to z, 0 to 9 and '-', with no '-' at either end",
        shown(name)
    );
    Err(Invalid::new(what, problem))
}

fn valid_address(address: &str) -> Result<(), Invalid> {
    within("address", address.len(), MAX_ADDRESS_BYTES)?;
    if address.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    // If the last part is a number, this is not a host name, but a mistyped IP address.
    let numbers = address.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    if address.split('.').all(is_name) && !numbers {
        return Ok(());
    }
    let problem = format!("{:?} is neither an IP address nor a host name in lower case", shown(address));
    Err(Invalid::new("address", problem))
}

fn valid_metadata(key: &str, value: &str) -> Result<(), Invalid> {
    let printable = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'=';
    if !(1..=MAX_NAME_BYTES).contains(&key.len()) || !key.bytes().all(printable) {
        let problem =
            format!("the key {:?} is not 1 to {MAX_NAME_BYTES} ASCII characters without '='", shown(key));
        return Err(Invalid::new("metadata", problem));
    }
    if value.chars().any(char::is_control) {
        return Err(Invalid::new(format!("metadata {key:?}"), "it contains a control character; remove it"));
    }
    within(&format!("metadata {key:?}"), value.len(), MAX_METADATA_VALUE_BYTES)
}

fn valid_check_path(path: &str) -> Result<(), Invalid> {
    within("check.path", path.len(), MAX_CHECK_TARGET_BYTES)?;
    if path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Ok(());
    }
    let problem =
        format!("{:?} is not an HTTP path; start it with '/', and escape non-ASCII characters", shown(path));
    Err(Invalid::new("check.path", problem))
}

fn valid_grpc_service(service: &str) -> Result<(), Invalid> {
    within("check.service", service.len(), MAX_CHECK_TARGET_BYTES)?;
    if service.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    let problem = format!("{:?} is not a gRPC service name, such as shop.v1.Carts", shown(service));
    Err(Invalid::new("check.service", problem))
}

fn within(what: &str, bytes: usize, most: usize) -> Result<(), Invalid> {
    if bytes <= most {
        return Ok(());
    }
    Err(Invalid::new(what, format!("it has {bytes} bytes; at most {most} are allowed")))
}

fn count(what: &str, count: usize, most: usize) -> Result<(), Invalid> {
    if count <= most {
        return Ok(());
    }
    Err(Invalid::new(what, format!("there are {count}; at most {most} are allowed")))
}

fn between<N: PartialOrd + std::fmt::Display>(
    what: &str,
    number: N,
    range: std::ops::RangeInclusive<N>,
) -> Result<(), Invalid> {
    if range.contains(&number) {
        return Ok(());
    }
    Err(Invalid::new(what, format!("{number} is not from {} to {}", range.start(), range.end())))
}

/// The beginning of a text, for an error.
fn shown(text: &str) -> String {
    text.chars().take(MAX_NAME_BYTES + 1).collect()
}

#[cfg(test)]
mod tests;
