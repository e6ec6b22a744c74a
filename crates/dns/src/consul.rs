//! The names in the zone `consul`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use imbl::OrdMap;

use crate::name::{LONGEST_NAME, Name};

pub(crate) const ZONE: &[u8] = b"\x06consul\0";

/// The present names, once the catalog is known.
pub type ConsulZone = Arc<ArcSwapOption<ConsulNames>>;

/// All texts are in lower case.
#[derive(Clone, Debug, Default)]
pub struct ConsulNames {
    pub datacenter: Arc<str>,
    /// The instances that are not critical. Those of one host are neighbours.
    pub services: OrdMap<Arc<str>, Arc<[Arc<Endpoint>]>>,
    pub nodes: OrdMap<Arc<str>, (Host, ClosedBy)>,
}

/// The ACLs that must all list whoever is to learn a name. There are none if everybody may.
pub type ClosedBy = Box<[Arc<str>]>;

/// What an agent may choose for the queries of its host.
#[derive(Clone, Copy)]
pub struct Asker<'a> {
    /// Whether to leave out the instances with a warning.
    pub only_passing: bool,
    /// The TTL in seconds for a service, or with `None`, for a node.
    pub ttl: &'a dyn Fn(Option<&str>) -> u32,
    pub is_listed_in: &'a dyn Fn(&Arc<str>) -> bool,
}

impl Asker<'_> {
    /// Whoever asks a replica. As in Consul, its answers may not be cached.
    pub const ANYBODY: Asker<'static> = Asker { only_passing: false, ttl: &|_| 0, is_listed_in: &|_| false };

    pub(crate) fn gets(&self, endpoint: &Endpoint, tag: Option<&str>) -> bool {
        tag.is_none_or(|tag| endpoint.tags.iter().any(|own| own == tag))
            && (endpoint.is_passing || !self.only_passing)
            && endpoint.closed_by.iter().all(self.is_listed_in)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Address(IpAddr),
    Name(Name),
}

impl Host {
    pub fn parse(text: &str) -> Option<Host> {
        text.parse().map(Host::Address).or_else(|_| Name::parse(text).map(Host::Name)).ok()
    }

    /// A name that resolves to it.
    pub fn name(&self, datacenter: &str) -> Option<Name> {
        let hex = match self {
            Host::Name(name) => return Some(name.clone()),
            Host::Address(IpAddr::V4(address)) => format!("{:08x}", address.to_bits()),
            Host::Address(IpAddr::V6(address)) => format!("{:032x}", address.to_bits()),
        };
        Name::parse(&format!("{hex}.addr.{datacenter}.consul")).ok()
    }
}

/// An instance of a service.
#[derive(Debug)]
pub struct Endpoint {
    /// It is unique within the service.
    pub id: Arc<str>,
    pub host: Host,
    /// The name of the host in an SRV record.
    pub target: Name,
    pub port: u16,
    pub weight: u16,
    pub tags: Vec<String>,
    pub is_passing: bool,
    pub closed_by: ClosedBy,
}

/// What exists at a name.
pub(crate) enum Found<'a> {
    /// The name has no records, but there are names below it.
    Empty,
    Address(IpAddr),
    Node(&'a Host),
    Service {
        name: &'a str,
        endpoints: &'a [Arc<Endpoint>],
        tag: Option<&'a str>,
    },
}

impl ConsulNames {
    /// Looks up a name, as it is on the wire, with this many labels before the zone. `buffer` takes them in lower case and with
    /// dots, which tags and nodes may contain.
    pub(crate) fn find<'a>(
        &'a self,
        name: &[u8],
        count: usize,
        asker: Asker<'_>,
        buffer: &'a mut [u8; LONGEST_NAME],
    ) -> Option<Found<'a>> {
        let last = labels(name).take(count).last();
        let has_datacenter = last.is_some_and(|label| label.eq_ignore_ascii_case(self.datacenter.as_bytes()));
        let mut length = 0;
        for label in labels(name).take(count - usize::from(has_datacenter)) {
            buffer[length..][..label.len()].copy_from_slice(label);
            buffer[length + label.len()] = b'.';
            length += label.len() + 1;
        }
        buffer[..length].make_ascii_lowercase();
        let text = str::from_utf8(&buffer[..length.saturating_sub(1)]).ok()?;
        match text.rsplit_once('.') {
            None => matches!(text, "" | "service" | "node" | "addr" | "_tcp").then_some(Found::Empty),
            Some((node, "node")) => {
                let (host, closed_by) = self.nodes.get(node)?;
                closed_by.iter().all(asker.is_listed_in).then_some(Found::Node(host))
            }
            Some((hex, "addr")) => Some(Found::Address(match hex.len() {
                8 => Ipv4Addr::from_bits(u32::from_str_radix(hex, 16).ok()?).into(),
                32 => Ipv6Addr::from_bits(u128::from_str_radix(hex, 16).ok()?).into(),
                _ => return None,
            })),
            Some(("_tcp", "service")) => Some(Found::Empty),
            Some((rest, "service")) => {
                self.by_rfc_2782(rest, asker).or_else(|| match rest.rsplit_once('.') {
                    Some((tag, service)) => self.service(service, Some(tag), asker),
                    None => self.service(rest, None, asker),
                })
            }
            Some(_) => self.by_rfc_2782(text, asker),
        }
    }

    fn by_rfc_2782<'a>(&'a self, text: &'a str, asker: Asker<'_>) -> Option<Found<'a>> {
        let (service, tag) = text.strip_prefix('_')?.split_once("._")?;
        self.service(service, Some(tag).filter(|tag| *tag != "tcp"), asker)
    }

    fn service<'a>(&'a self, name: &'a str, tag: Option<&'a str>, asker: Asker<'_>) -> Option<Found<'a>> {
        let endpoints = self.services.get(name)?;
        endpoints.iter().any(|it| asker.gets(it, tag)).then_some(Found::Service { name, endpoints, tag })
    }
}

fn labels(mut name: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = name.split_first().filter(|(length, _)| **length > 0)?;
        let (label, rest) = rest.split_at_checked(usize::from(*length))?;
        name = rest;
        Some(label)
    })
}

/// How many labels a name has before the zone; `None` if it is outside.
pub(crate) fn labels_before_zone(name: &[u8]) -> Option<usize> {
    let (count, last) = labels(name).enumerate().last()?;
    last.eq_ignore_ascii_case(b"consul").then_some(count)
}
