//! The JSON objects of Consul's API.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use bramah_consul::duration;
use bramah_consul::records::{Check, Node, Probe, Service};
use bramah_machine::internal::consul::{Entry, Session, Uuid};
use serde::Serialize;

use crate::answer::object;
use crate::catalog::{File, Instance};

/// An empty object.
#[derive(Serialize)]
pub(crate) struct Empty {}

pub(crate) fn entry(key: &str, entry: &Entry, with_value: bool) -> impl Serialize {
    object! {
        "LockIndex": entry.lock_index,
        "Key": key,
        "Flags": entry.flags,
        "Value": (with_value && !entry.value.is_empty()).then(|| BASE64_STANDARD.encode(&entry.value)),
        "Session"?: entry.session.map(|id| id.to_string()),
        "CreateIndex": entry.created,
        "ModifyIndex": entry.modified,
    }
}

pub(crate) fn session((id, Session { terms, created, .. }): (Uuid, &Session)) -> impl Serialize {
    let service_checks =
        Vec::from_iter(terms.service_checks.iter().map(|id| object! { "ID": id, "Namespace": "" }));
    object! {
        "ID": id.to_string(),
        "Name": &terms.name,
        "Node": &terms.node,
        "LockDelay": terms.lock_delay_ns,
        "Behavior": if terms.deletes { "delete" } else { "release" },
        "TTL": &terms.ttl,
        "NodeChecks": &terms.node_checks,
        "ServiceChecks": Some(service_checks).filter(|checks| !checks.is_empty()),
        "CreateIndex": created,
        "ModifyIndex": created,
    }
}

pub(crate) fn node((node, file): (&Node, &File), datacenter: &str) -> impl Serialize {
    object! {
        "ID": &node.id,
        "Node": &node.name,
        "Address": &node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": &node.tagged_addresses,
        "Meta": &node.meta,
        "CreateIndex": file.created,
        "ModifyIndex": file.modified,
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

/// The catalog shows a service with its `file`, and an agent without, but perhaps with a `hash`.
pub(crate) fn service(service: &Service, file: Option<&File>, hash: Option<&str>) -> impl Serialize {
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
        "ContentHash"?: hash,
        "Proxy"?: file.map(|_| no_proxy()),
        "Connect"?: file.map(|_| Empty {}),
        "CreateIndex"?: file.map(|file| file.created),
        "ModifyIndex"?: file.map(|file| file.modified),
    }
}

fn no_proxy() -> impl Serialize {
    object! { "MeshGateway": Empty {}, "Expose": Empty {} }
}

/// An instance and its node in one object.
pub(crate) fn service_node(
    Instance { service, file, .. }: &Instance,
    node: &Node,
    datacenter: &str,
) -> impl Serialize {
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
        "ServiceConnect": Empty {},
        "CreateIndex": file.created,
        "ModifyIndex": file.modified,
    }
}

/// A check with what it belongs to.
pub(crate) struct PlacedCheck<'a> {
    pub(crate) id: &'a str,
    pub(crate) check: &'a Check,
    node: &'a Node,
    service: Option<&'a Service>,
    file: &'a File,
}

impl<'a> PlacedCheck<'a> {
    pub(crate) fn of_node((node, file): (&'a Node, &'a File)) -> impl Iterator<Item = Self> {
        node.checks.iter().map(move |(id, check)| Self { id, check, node, service: None, file })
    }

    pub(crate) fn of_instance(instance: &'a Instance, node: &'a Node) -> impl Iterator<Item = Self> {
        instance.checks().map(move |(id, check)| Self {
            id,
            check,
            node,
            service: Some(&instance.service),
            file: &instance.file,
        })
    }
}

impl Serialize for PlacedCheck<'_> {
    fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let Self { id, check, node, service, file } = self;
        let probed = check.definition.as_ref().filter(|it| it.probe != Probe::Ttl);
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
            "Definition": Empty {},
            "CreateIndex": file.created,
            "ModifyIndex": file.modified,
        };
        fields.serialize(output)
    }
}
