//! The settings of Consul's API.

use std::net::IpAddr;

use bramah_server::{ConsulOptions, IpNet};

use super::source::{SettingError, Values, describe};
use crate::input;

/// Parses and checks these settings.
pub(super) fn options(values: &Values) -> Result<ConsulOptions, SettingError> {
    let mut options = ConsulOptions::default();
    options.datacenter = values.parse("consul.datacenter", datacenter)?;
    if values.get("consul.check_networks").is_some() {
        options.check_networks = values.parse("consul.check_networks", |text| {
            input::items(text).iter().map(|item| network(item)).collect()
        })?;
    }
    if let Some(given) = values.get("consul.listen") {
        let is_taken = |key| values.get(key).is_some_and(|other| other.value == given.value);
        if !given.value.ends_with(":0")
            && ["clients.listen", "peers.listen", "etcd.listen"].into_iter().any(is_taken)
        {
            return Err(describe(
                &given,
                "the replica listens there already; Consul's API needs a port of its own",
            ));
        }
        options.listen = Some(given.value);
    }
    Ok(options)
}

fn datacenter(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    match bramah_server::dns::Name::parse(&name) {
        Ok(_) if !name.contains('.') && !["service", "node", "addr"].contains(&&*name) => Ok(name),
        _ => Err(format!("{text:?} cannot name a datacenter; use letters, digits, - and _, such as dc1")),
    }
}

/// Parses a network, or a single address.
pub fn network(text: &str) -> Result<IpNet, String> {
    let parsed = text.trim().parse().or_else(|_| text.trim().parse::<IpAddr>().map(IpNet::from));
    parsed.map_err(|_| format!("{text:?} is not a network, such as 10.0.0.0/8"))
}
