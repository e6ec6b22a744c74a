//! The machine of a replica or an agent. Its name goes into paths, certificates and shell scripts, so it is checked strictly.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;

use crate::input;

/// An IP address without brackets, or a host name in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Host(String);

impl Host {
    /// Each argument may be a list.
    pub(super) fn parse_all(arguments: &[String]) -> Result<Vec<Host>, String> {
        let mut hosts = Vec::new();
        for item in arguments.iter().flat_map(|argument| input::items(argument)) {
            let host = Host::parse(&item)?;
            if hosts.contains(&host) {
                return Err(format!("{host} is given twice; each needs an address of its own"));
            }
            hosts.push(host);
        }
        if hosts.is_empty() { Err("give the address of at least one host".to_owned()) } else { Ok(hosts) }
    }

    pub(super) fn parse(text: &str) -> Result<Host, String> {
        if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return match address.is_unspecified() {
                true => Err(format!("others cannot connect to {address}; give the address of the host")),
                false => Ok(Host(address.to_string())),
            };
        }
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && label.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
        };
        let is_broken_address = name.rsplit('.').take(1).flat_map(str::chars).all(|it| it.is_ascii_digit());
        if name.split('.').all(is_label) && !is_broken_address {
            return Ok(Host(name));
        }
        Err(format!(
            "{:?} is neither an IP address nor a host name; ports have flags, such as --client-port",
            input::shortened(text)
        ))
    }

    pub(super) fn is_address(&self) -> bool {
        self.0.parse::<IpAddr>().is_ok()
    }

    /// `HOST:PORT`.
    pub(super) fn at(&self, port: NonZeroU16) -> String {
        if self.0.contains(':') { format!("[{self}]:{port}") } else { format!("{self}:{port}") }
    }

    /// Where its replica listens. On its own host, a name often means loopback, which the others cannot reach.
    pub(super) fn listening_at(&self, port: NonZeroU16) -> String {
        if self.is_address() || self.0 == "localhost" { self.at(port) } else { format!("0.0.0.0:{port}") }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
