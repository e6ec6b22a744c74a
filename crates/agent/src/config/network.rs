//! The settings that say where the agent listens, and whom it talks to.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use bramah_consul::probe::CheckTls;
use bramah_wire::tls::CertificateFiles;
use serde_json::Value;

use super::report::Verdict;
use super::templates::{Interface, expand};
use super::values::{Read, Values, text, texts};

/// Agents reach a cell there, whatever port `retry_join` names for Consul's gossip.
const CLIENT_PORT: u16 = 7501;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    pub http: Vec<SocketAddr>,
    pub https: Option<Https>,
    pub dns: Vec<SocketAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Https {
    pub addresses: Vec<SocketAddr>,
    pub files: CertificateFiles,
    /// The authorities of the certificates that callers must have.
    pub callers: Option<PathBuf>,
}

impl Default for Listen {
    fn default() -> Self {
        Listen::of(&mut Values::default(), &[])
    }
}

fn listed<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
}

fn words(value: &Value, interfaces: &[Interface]) -> Read<Vec<String>> {
    Ok(expand(&texts(value)?.join(" "), interfaces)?.split_whitespace().map(str::to_owned).collect())
}

fn address(text: &str) -> Read<IpAddr> {
    text.trim_matches(['[', ']']).parse().map_err(|_| format!("{text:?} is not an IP address"))
}

fn addresses(value: &Value, interfaces: &[Interface]) -> Read<Vec<IpAddr>> {
    let mut all = words(value, interfaces)?.iter().map(|word| address(word)).collect::<Read<Vec<_>>>()?;
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|address| seen.insert(*address));
    Ok(all)
}

impl Listen {
    pub(super) fn of(values: &mut Values, interfaces: &[Interface]) -> Listen {
        let hosts = |values: &mut Values, name: &str| {
            values.obey(&[name], |it| addresses(it, interfaces), |it| listed(it))
        };
        let usual = hosts(values, "client_addr").unwrap_or_else(|| vec![Ipv4Addr::LOCALHOST.into()]);
        let mut sockets = |protocol: &str, default: Option<u16>| {
            let port = values.obey(&[&format!("ports.{protocol}")], port, |it| {
                it.map_or("off".into(), |it| it.to_string())
            });
            let hosts = hosts(values, &format!("addresses.{protocol}")).unwrap_or_else(|| usual.clone());
            let port = port.unwrap_or(default);
            Vec::from_iter(hosts.into_iter().filter_map(|host| Some(SocketAddr::new(host, port?))))
        };
        let http = sockets("http", Some(8500));
        let dns = sockets("dns", Some(8600));
        let https =
            Some(sockets("https", None)).filter(|it| !it.is_empty()).and_then(|it| Https::of(values, it));
        Listen { http, https, dns }
    }
}

/// `None` switches the port off.
fn port(value: &Value) -> Read<Option<u16>> {
    match text(value)?.parse::<i32>() {
        Ok(..=0) => Ok(None),
        Ok(port @ ..=65_535) => Ok(Some(port as u16)),
        _ => Err("expected a port, or -1".to_owned()),
    }
}

impl Https {
    fn of(values: &mut Values, addresses: Vec<SocketAddr>) -> Option<Https> {
        let mut file = |name: &str| {
            values
                .shared_text(&[&format!("tls.https.{name}"), &format!("tls.defaults.{name}"), name])
                .map(PathBuf::from)
        };
        let files = file("cert_file").zip(file("key_file"));
        let authorities = file("ca_file");
        // In the old form, either setting is enough.
        let verifies = values.switch(&["verify_incoming_https"])
            | values.switch(&[
                "tls.https.verify_incoming",
                "tls.defaults.verify_incoming",
                "verify_incoming",
            ]);
        let why = match files {
            None => "it needs `cert_file` and `key_file`; a cell hands out no certificates",
            Some(_) if verifies && authorities.is_none() => "`verify_incoming` needs `ca_file`",
            Some((certificates, key)) => {
                let callers = authorities.filter(|_| verifies);
                return Some(Https { addresses, files: CertificateFiles { certificates, key }, callers });
            }
        };
        values.revise(Verdict::Refused.on("ports.https", why));
        None
    }
}

/// Consul gives its checks the files with which it calls its servers.
pub(super) fn check_tls(values: &mut Values) -> Option<CheckTls> {
    values.switch(&["enable_agent_tls_for_checks"]).then(|| {
        let mut file = |name: &str| {
            let names = [&format!("tls.internal_rpc.{name}"), &format!("tls.defaults.{name}"), name];
            values.shared_text(&names).map(PathBuf::from)
        };
        let files = file("cert_file").zip(file("key_file"));
        let certificate = files.map(|(certificates, key)| CertificateFiles { certificates, key });
        CheckTls { authorities: file("ca_file"), certificate }
    })
}

/// `None` if the address from which the host reaches the cell is to count.
pub(super) fn advertise(values: &mut Values, interfaces: &[Interface]) -> Option<IpAddr> {
    let one = |value: &Value| match addresses(value, interfaces)?[..] {
        [address] => Ok(Some(address).filter(|address| !address.is_unspecified())),
        ref others => Err(format!("a node has one address, but this gives {}", others.len())),
    };
    let show =
        |address: &Option<IpAddr>| address.map_or("the address towards the cell".into(), |it| it.to_string());
    values.obey(&["advertise_addr", "bind_addr"], one, show).flatten()
}

pub(super) fn replicas(values: &mut Values, interfaces: &[Interface]) -> Vec<String> {
    let read = |value: &Value| {
        let (of_cloud, hosts): (Vec<_>, _) =
            texts(value)?.into_iter().partition(|it| it.contains("provider="));
        if hosts.is_empty() && !of_cloud.is_empty() {
            return Err(
                "the agent looks nothing up in a cloud; name the replicas with --addresses".to_owned()
            );
        }
        let with_port = |word: &String| match address(word) {
            Ok(address) => SocketAddr::new(address, CLIENT_PORT).to_string(),
            Err(_) => {
                format!("{}:{CLIENT_PORT}", word.rsplit_once(':').map_or(word.as_str(), |(host, _)| host))
            }
        };
        Ok(Vec::from_iter(words(&hosts.into(), interfaces)?.iter().map(with_port)))
    };
    values.obey(&["retry_join", "start_join"], read, |it| listed(it)).unwrap_or_default()
}

pub(super) fn recursors(
    values: &mut Values,
    interfaces: &[Interface],
    look_up: Option<fn(&str) -> Option<SocketAddr>>,
) -> Vec<SocketAddr> {
    let socket = |word: &String| {
        let literal = word.parse().or_else(|_| address(word).map(|address| SocketAddr::new(address, 53)));
        let with_port = if word.contains(':') { word.clone() } else { format!("{word}:53") };
        literal.or_else(|_| {
            let found = look_up.and_then(|look_up| look_up(&with_port));
            found.ok_or_else(|| format!("{word:?} is no IP address, and no host has that name"))
        })
    };
    let read = |value: &Value| words(value, interfaces)?.iter().map(socket).collect::<Read<Vec<_>>>();
    values.obey(&["recursors", "recursor"], read, |it| listed(it)).unwrap_or_default()
}
