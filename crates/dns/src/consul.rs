//! The names in the zone `consul`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use imbl::OrdMap;

use crate::name::{LONGEST_NAME, Name};
use crate::query::QueryName;

pub(crate) const ZONE: &[u8] = b"\x06consul\0";

/// The present names, once the catalog is known.
pub type ConsulZone = Arc<ArcSwapOption<ConsulNames>>;

/// All texts are in lower case.
#[derive(Clone, Debug, Default)]
pub struct ConsulNames {
    pub datacenter: Arc<str>,
    /// The instances that are not critical. Those of one host are neighbours.
    pub services: OrdMap<Arc<str>, Arc<[Arc<Endpoint>]>>,
    pub nodes: OrdMap<Arc<str>, Host>,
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
    pub host: Host,
    /// The name of the host in an SRV record.
    pub target: Name,
    pub port: u16,
    pub weight: u16,
    pub tags: Vec<String>,
}

/// What exists at a name.
pub(crate) enum Found<'a> {
    /// The name has no records, but there are names below it.
    Empty,
    Address(IpAddr),
    Node(&'a Host),
    Service {
        endpoints: &'a [Arc<Endpoint>],
        tag: Option<&'a str>,
    },
}

impl ConsulNames {
    /// Looks up a name with this many labels before the zone. `buffer` takes them with dots, which tags and nodes may contain.
    pub(crate) fn find<'a>(
        &'a self,
        name: &QueryName,
        labels: usize,
        buffer: &'a mut [u8; LONGEST_NAME],
    ) -> Option<Found<'a>> {
        let has_datacenter = labels > 0 && name.label(labels - 1) == self.datacenter.as_bytes();
        let mut length = 0;
        for label in (0..labels - usize::from(has_datacenter)).map(|which| name.label(which)) {
            buffer[length..][..label.len()].copy_from_slice(label);
            buffer[length + label.len()] = b'.';
            length += label.len() + 1;
        }
        let text = str::from_utf8(&buffer[..length.saturating_sub(1)]).ok()?;
        match text.rsplit_once('.') {
            None => matches!(text, "" | "service" | "node" | "addr" | "_tcp").then_some(Found::Empty),
            Some((node, "node")) => self.nodes.get(node).map(Found::Node),
            Some((hex, "addr")) => Some(Found::Address(match hex.len() {
                8 => Ipv4Addr::from_bits(u32::from_str_radix(hex, 16).ok()?).into(),
                32 => Ipv6Addr::from_bits(u128::from_str_radix(hex, 16).ok()?).into(),
                _ => return None,
            })),
            Some(("_tcp", "service")) => Some(Found::Empty),
            Some((rest, "service")) => self.by_rfc_2782(rest).or_else(|| match rest.rsplit_once('.') {
                Some((tag, service)) => self.service(service, Some(tag)),
                None => self.service(rest, None),
            }),
            Some(_) => self.by_rfc_2782(text),
        }
    }

    fn by_rfc_2782<'a>(&'a self, text: &'a str) -> Option<Found<'a>> {
        let (service, tag) = text.strip_prefix('_')?.split_once("._")?;
        self.service(service, Some(tag).filter(|tag| *tag != "tcp"))
    }

    fn service<'a>(&'a self, name: &str, tag: Option<&'a str>) -> Option<Found<'a>> {
        let endpoints = self.services.get(name)?;
        endpoints.iter().any(|it| it.has(tag)).then_some(Found::Service { endpoints, tag })
    }
}

impl Endpoint {
    pub(crate) fn has(&self, tag: Option<&str>) -> bool {
        tag.is_none_or(|tag| self.tags.iter().any(|own| own == tag))
    }
}
