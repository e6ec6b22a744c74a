//! The JSON objects of nodes, services and checks.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::answer::object;
use crate::duration;
use crate::records::{Check, Locality, Node, Probe, Service};

/// The revisions at which something was created and last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Indexes {
    pub created: u64,
    pub modified: u64,
}

/// An empty object.
#[derive(Serialize)]
pub struct Empty {}

pub fn node((node, indexes): (&Node, Indexes), datacenter: &str) -> impl Serialize {
    object! {
        "ID": &node.id,
        "Node": &node.name,
        "Address": &node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": &node.tagged_addresses,
        "Meta": &node.meta,
        "Locality"?: node.locality.as_deref().map(locality),
        "CreateIndex": indexes.created,
        "ModifyIndex": indexes.modified,
    }
}

fn weights(service: &Service) -> impl Serialize {
    object! { "Passing": service.weights.passing, "Warning": service.weights.warning }
}

fn tagged_addresses(service: &Service) -> Option<impl Serialize> {
    let tagged =
        service.tagged_addresses.iter().map(|(tag, it)| (tag, object! { "Address": &it.0, "Port": it.1 }));
    Some(BTreeMap::from_iter(tagged)).filter(|tagged| !tagged.is_empty())
}

fn locality(place: &Locality) -> impl Serialize {
    object! { "Region": &place.region, "Zone": &place.zone }
}

fn connect(service: &Service) -> impl Serialize {
    object! { "Native"?: service.is_connect_native.then_some(true) }
}

/// A service as the catalog shows it.
pub fn service(service: &Service, indexes: Indexes) -> impl Serialize {
    any_service(service, Some(indexes), None, None)
}

/// A service as an agent shows it.
pub fn agent_service(service: &Service, datacenter: &str, hash: Option<&str>) -> impl Serialize {
    any_service(service, None, Some(datacenter), hash)
}

fn any_service(
    service: &Service,
    indexes: Option<Indexes>,
    datacenter: Option<&str>,
    hash: Option<&str>,
) -> impl Serialize {
    object! {
        "ID": &service.id,
        "Service": &service.name,
        "Tags": &service.tags,
        "Address": &service.address,
        "SocketPath"?: Some(&service.socket_path).filter(|path| !path.is_empty()),
        "TaggedAddresses"?: tagged_addresses(service),
        "Meta": &service.meta,
        "Port": service.port,
        "Weights": weights(service),
        "EnableTagOverride": service.enable_tag_override,
        "Locality"?: service.locality.as_deref().map(locality),
        "Datacenter"?: datacenter,
        "ContentHash"?: hash,
        "Proxy"?: indexes.map(|_| no_proxy()),
        "Connect"?: indexes.map(|_| connect(service)),
        "CreateIndex"?: indexes.map(|indexes| indexes.created),
        "ModifyIndex"?: indexes.map(|indexes| indexes.modified),
    }
}

fn no_proxy() -> impl Serialize {
    object! { "MeshGateway": Empty {}, "Expose": Empty {} }
}

/// An instance and its node in one object.
pub fn service_node(service: &Service, indexes: Indexes, node: &Node, datacenter: &str) -> impl Serialize {
    object! {
        "ID": &node.id,
        "Node": &node.name,
        "Address": &node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": &node.tagged_addresses,
        "NodeMeta": &node.meta,
        "ServiceKind": "",
        "ServiceID": &service.id,
        "ServiceName": &service.name,
        "ServiceTags": &service.tags,
        "ServiceAddress": &service.address,
        "ServiceTaggedAddresses"?: tagged_addresses(service),
        "ServiceWeights": weights(service),
        "ServiceMeta": &service.meta,
        "ServicePort": service.port,
        "ServiceSocketPath": &service.socket_path,
        "ServiceEnableTagOverride": service.enable_tag_override,
        "ServiceProxy": no_proxy(),
        "ServiceConnect": connect(service),
        "ServiceLocality"?: service.locality.as_deref().map(locality),
        "CreateIndex": indexes.created,
        "ModifyIndex": indexes.modified,
    }
}

/// A check with what it belongs to.
#[derive(Clone, Copy)]
pub struct PlacedCheck<'a> {
    pub id: &'a str,
    pub check: &'a Check,
    pub node: &'a Node,
    pub service: Option<&'a Service>,
    pub indexes: Indexes,
}

impl<'a> PlacedCheck<'a> {
    pub fn of_node((node, indexes): (&'a Node, Indexes)) -> impl Iterator<Item = Self> {
        node.checks.iter().map(move |(id, check)| Self { id, check, node, service: None, indexes })
    }
}

impl Serialize for PlacedCheck<'_> {
    fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let Self { id, check, node, service, indexes } = self;
        let probed = check.definition.as_ref().filter(|it| it.probe != Probe::Ttl);
        let nothing = serde_json::Value::Object(Default::default());
        let fields = object! {
            "Node": &node.name,
            "CheckID": id,
            "Name": &check.name,
            "Status": check.status,
            "Notes": &check.notes,
            "Output": &check.output,
            "ServiceID": service.map_or("", |it| &it.id),
            "ServiceName": service.map_or("", |it| &it.name),
            "ServiceTags": service.map_or(&[][..], |it| &it.tags),
            "Type": check.kind(),
            "Interval"?: probed.map(|it| duration::format(it.interval)),
            "Timeout"?: probed.and_then(|it| it.timeout).map(duration::format),
            "Definition": check.external.as_deref().unwrap_or(&nothing),
            "CreateIndex": indexes.created,
            "ModifyIndex": indexes.modified,
        };
        fields.serialize(output)
    }
}
