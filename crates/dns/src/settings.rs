//! The settings of the server.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::time::Duration;

use crate::name::{self, Name, NameError};

/// Maximum length of the zone's name in bytes, so that the longest name of an instance fits into 512 bytes
/// with its SRV record.
const LONGEST_ZONE: usize = 88;

/// All settings. [`Settings::new`] sets the defaults.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Settings {
    /// Addresses to listen on, over UDP and TCP. Port 0 chooses a port that is free for both. On a machine
    /// with several addresses, list them: a socket for all addresses may send an answer from another address
    /// than the one that received the query.
    pub listen: Vec<SocketAddr>,
    /// The cell name, which is one label.
    pub cell: String,
    /// The parent domain of the cell's zone.
    pub domain: String,
    /// The name servers of the zone, as `<label>.<cell>.<domain>`. The first one is the primary in the SOA
    /// record.
    pub name_servers: Vec<NameServer>,
    /// How long an answer may be cached, in seconds.
    pub ttl: u32,
    /// How long a negative answer may be cached, in seconds (RFC 2308).
    pub negative_ttl: u32,
    /// The order of the records in an answer.
    pub order: Order,
    /// Maximum number of records in an answer, or `None` for no limit.
    pub most_answers: Option<NonZeroUsize>,
    /// The answer for a service or tag without healthy instances.
    pub none_healthy: NoneHealthy,
    /// Number of sockets and threads for UDP, for each address.
    pub udp_threads: NonZeroUsize,
    /// Maximum number of TCP connections. Further ones wait until one ends.
    pub tcp_connections: usize,
    /// Maximum number of TCP connections from one address.
    pub tcp_connections_of_client: usize,
    /// How long a connection may wait for a complete query, or for the client to accept an answer.
    pub tcp_idle: Duration,
    /// Where to forward queries for other domains. `None` refuses them.
    pub forward: Option<Forward>,
}

/// A name server of the zone.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NameServer {
    /// Its label in the zone.
    pub label: String,
    /// Its addresses, at most 8.
    pub addresses: Vec<IpAddr>,
}

/// The order of the records in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Order {
    /// Each record comes first in turn.
    Rotated,
    /// A random record comes first, in proportion to the weights; the others follow in rotated order.
    Weighted,
}

/// The answer when no instance is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum NoneHealthy {
    /// All instances: it is more likely that the health checks are wrong than that all instances have failed.
    All,
    /// The name exists, but has no records.
    Nothing,
}

/// The resolvers for other domains.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Forward {
    /// Their addresses. They are tried in this order until one answers.
    pub resolvers: Vec<SocketAddr>,
    /// Timeout for each of them.
    pub timeout: Duration,
    /// Maximum number of forwarded queries at the same time. Further ones fail.
    pub most: usize,
    /// Whether to forward queries from clients with public addresses too. Otherwise they are refused, so that
    /// the server is not an open resolver.
    pub for_anyone: bool,
}

impl Forward {
    /// Forwards to these resolvers, with a 2 s timeout for each and at most 512 concurrent queries. Only
    /// clients with private addresses are served.
    pub fn to(resolvers: Vec<SocketAddr>) -> Forward {
        Forward { resolvers, timeout: Duration::from_secs(2), most: 512, for_anyone: false }
    }
}

/// Why settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SettingsError {
    /// The cell name or the domain is invalid.
    #[error("the DNS zone `{zone}` cannot be served: {error}")]
    Zone {
        /// The name of the zone.
        zone: String,
        /// What is wrong with it.
        error: NameError,
    },
    /// The zone name is too long to leave room for the names within it.
    #[error("the DNS zone `{0}` has a name longer than 88 bytes: use a shorter domain")]
    LongZone(String),
    /// The label of a name server is invalid or not unique.
    #[error(
        "`{0}` is not a valid name server label: use one label other than `service`, and each label only once"
    )]
    NameServer(String),
    /// There is no name server, or there are too many.
    #[error("there are {0} name servers: use 1 to 13, with at most 8 addresses each")]
    NameServers(usize),
    /// There is no resolver to forward to.
    #[error("forwarding is on, but there is no resolver to forward to: add one, or turn forwarding off")]
    NoResolver,
}

impl Settings {
    /// Returns the defaults, with no listen address. Answers have a TTL of 0, so they are not cached.
    /// Negative answers may be cached for 5 s.
    pub fn new(cell: &str, domain: &str) -> Settings {
        Settings {
            listen: Vec::new(),
            cell: cell.to_owned(),
            domain: domain.to_owned(),
            name_servers: vec![NameServer { label: "ns".to_owned(), addresses: Vec::new() }],
            ttl: 0,
            negative_ttl: 5,
            order: Order::Weighted,
            most_answers: None,
            none_healthy: NoneHealthy::All,
            udp_threads: NonZeroUsize::MIN,
            tcp_connections: 256,
            tcp_connections_of_client: 64,
            tcp_idle: Duration::from_secs(10),
            forward: None,
        }
    }

    /// Checks all settings, and returns the name of the zone.
    pub(crate) fn checked(&self) -> Result<Name, SettingsError> {
        let text = format!("{}.{}", self.cell, self.domain);
        let zone = Name::parse(&text).map_err(|error| SettingsError::Zone { zone: text.clone(), error })?;
        if zone.wire().len() > LONGEST_ZONE {
            return Err(SettingsError::LongZone(text));
        }
        self.check_name_servers()?;
        match &self.forward {
            Some(forward) if forward.resolvers.is_empty() => Err(SettingsError::NoResolver),
            _ => Ok(zone),
        }
    }

    fn check_name_servers(&self) -> Result<(), SettingsError> {
        let servers = &self.name_servers;
        let too_many = servers.iter().any(|server| server.addresses.len() > 8);
        if servers.is_empty() || servers.len() > 13 || too_many {
            return Err(SettingsError::NameServers(servers.len()));
        }
        for (at, server) in servers.iter().enumerate() {
            let taken = servers[..at].iter().any(|other| other.label == server.label);
            if !name::is_label(&server.label) || server.label == "service" || taken {
                return Err(SettingsError::NameServer(server.label.clone()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_cannot_work_are_refused() {
        let fine = Settings::new("berlin", "example");
        assert_eq!(fine.checked().unwrap(), Name::parse("berlin.example").unwrap());
        let refused = |change: fn(&mut Settings)| {
            let mut settings = fine.clone();
            change(&mut settings);
            settings.checked().unwrap_err().to_string()
        };
        assert!(refused(|settings| settings.cell = "a b".to_owned()).contains("`a b.example`"));
        assert!(
            refused(|settings| settings.domain = "x".repeat(63) + "." + &"y".repeat(40)).contains("88 bytes")
        );
        assert!(refused(|settings| settings.name_servers.clear()).contains("0 name servers"));
        assert!(
            refused(|settings| settings.name_servers[0].label = "service".to_owned()).contains("`service`")
        );
        assert!(refused(|settings| settings.forward = Some(Forward::to(Vec::new()))).contains("no resolver"));
    }
}
