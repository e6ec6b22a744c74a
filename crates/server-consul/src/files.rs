//! How nodes and services are stored in the registry (docs/formats.md).
//!
//! The file of an instance has the fields that Bramah's clients read, and an object `consul` with what was registered. The
//! definitions of checks are in the file's attachment, because their headers may be secret.

use std::collections::BTreeMap;

use bramah_consul::names;
use bramah_consul::problem::{Kind, Result};
use bramah_consul::records::{Checks, Definition, Health, MAX_OUTPUT_BYTES, Node, Service, worst};
use bramah_machine::Path;
use bramah_machine::internal::consul::NODES;
use bramah_wire::registry::{self, MAX_INSTANCE_BYTES, MAX_TAGS, ROOT};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The limit for the file of a node, and for an attachment.
const MAX_BYTES: usize = 64 << 10;
/// A registration must leave this much room for later statuses, addresses and maintenance.
pub(crate) const RESERVE_BYTES: usize = 1 << 10;

/// The contents and the attachment of a file.
pub(crate) type Encoded = (Bytes, Bytes);

#[derive(Serialize, Deserialize)]
pub(crate) struct InstanceFile {
    #[serde(flatten)]
    pub(crate) native: registry::Instance,
    pub(crate) consul: Registered,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Registered {
    pub(crate) node: String,
    pub(crate) service: Service,
}

/// The fields of an instance that also depend on its node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Derived {
    pub(crate) address: String,
    pub(crate) health: Health,
    pub(crate) weight: u32,
}

impl Derived {
    pub(crate) fn of(node: &Node, service: &Service) -> Derived {
        let checks = || node.checks.values().chain(service.checks.values());
        let health = worst(checks());
        let address = if service.address.is_empty() { &node.address } else { &service.address };
        let weight =
            if checks().any(|check| check.is_maintenance) { 0 } else { service.weights.at(health).into() };
        Derived { address: address.trim_matches(['[', ']', '.']).to_lowercase(), health, weight }
    }
}

/// Both names come from [`names`], or from the tree.
pub(crate) fn path(directory: &str, name: &str) -> Path {
    Path::parse(&format!("{ROOT}/{directory}/{name}")).expect("these names are valid")
}

/// The directory of a service, whose name comes from [`names`].
pub(crate) fn directory(name: &str) -> Path {
    Path::parse(&format!("{ROOT}/{name}")).expect("this name is valid")
}

pub(crate) fn node_path(name: &str) -> Path {
    path(NODES, &names::of_node(name))
}

pub(crate) fn encode_node(mut node: Node) -> Result<Encoded> {
    let encoded = detach(&mut node.checks)
        .and_then(|attachment| Ok((fit(&mut node, |node| &mut node.checks, MAX_BYTES)?, attachment)));
    encoded.map_err(|problem| {
        problem.kind.because(format_args!(
            "the node {:?} with the checks that belong to no service: {}",
            node.name, problem.text
        ))
    })
}

pub(crate) fn encode_instance(node: &Node, mut service: Service, reserve: usize) -> Result<(Path, Encoded)> {
    let Derived { address, health, weight } = Derived::of(node, &service);
    let bare = registry::Instance { health, weight, ..registry::Instance::new(address, service.port) };
    // Bramah's clients skip a name with a dot in front, such as that of an instance without a port.
    let dot = if bare.validate().is_ok() { "" } else { "." };
    let path = path(
        &names::of_service(&service.name),
        &format!("{dot}{}", names::of_instance(&node.name, &service.id)),
    );
    let is_valid = |pair: &(String, String)| {
        registry::Instance { metadata: [pair.clone()].into(), ..bare.clone() }.validate().is_ok()
    };
    let native = registry::Instance {
        tags: service
            .tags
            .iter()
            .filter(|tag| registry::valid_tag(tag).is_ok())
            .take(MAX_TAGS)
            .cloned()
            .collect(),
        metadata: service.meta.clone().into_iter().filter(is_valid).collect(),
        ..bare.clone()
    };
    let attachment = detach(&mut service.checks)?;
    let encode = |native| {
        let mut file =
            InstanceFile { native, consul: Registered { node: node.name.clone(), service: service.clone() } };
        fit(&mut file, |file| &mut file.consul.service.checks, MAX_INSTANCE_BYTES - reserve)
    };
    Ok((path, (encode(native).or_else(|_| encode(bare))?, attachment)))
}

/// Encodes a value, and cuts the output of its checks until it fits.
fn fit<T: Serialize>(value: &mut T, checks: impl Fn(&mut T) -> &mut Checks, limit: usize) -> Result<Bytes> {
    let mut most = MAX_OUTPUT_BYTES;
    loop {
        checks(value)
            .values_mut()
            .for_each(|check| check.output.truncate(check.output.floor_char_boundary(most)));
        match within(value, limit) {
            Err(_) if most > 0 => most /= 4,
            encoded => return encoded,
        }
    }
}

fn within(value: &impl Serialize, limit: usize) -> Result<Bytes> {
    match serde_json::to_vec(value).expect("all keys are texts") {
        encoded if encoded.len() <= limit => Ok(encoded.into()),
        encoded => Err(Kind::TooLarge.because(format_args!(
            "the registration is too large: it takes {} of at most {limit} bytes; use fewer tags, metadata or checks",
            encoded.len()
        ))),
    }
}

fn detach(checks: &mut Checks) -> Result<Bytes> {
    within(
        &BTreeMap::from_iter(
            checks.iter_mut().filter_map(|(id, check)| Some((id, check.definition.take()?))),
        ),
        MAX_BYTES,
    )
}

/// Replaces whatever definitions the file itself had, because anybody who may write it could have put them there.
pub(crate) fn attach(checks: &mut Checks, attachment: &[u8]) {
    let mut definitions: BTreeMap<String, Box<Definition>> =
        serde_json::from_slice(attachment).unwrap_or_default();
    checks.iter_mut().for_each(|(id, check)| check.definition = definitions.remove(id));
}

#[cfg(test)]
mod released;

#[cfg(test)]
mod tests {
    use bramah_consul::records::Check;

    use super::*;

    #[test]
    fn released_clients_read_the_file_whatever_was_registered() {
        let node = Node { name: "a".into(), address: "Host.Example.".into(), ..Node::default() };
        let check =
            Check { output: "é".repeat(9_000), definition: Some(Box::default()), ..Check::default() };
        let service = Service {
            name: "My_Svc".into(),
            port: 80,
            tags: vec!["good".into(), " blank".into()],
            meta: [("text".into(), "two\nlines".into())].into(),
            checks: (0..20).map(|id| (id.to_string(), check.clone())).collect(),
            ..Service::default()
        };
        let (path, (contents, _)) = encode_instance(&node, service.clone(), 0).unwrap();
        let read = registry::Instance::decode(&contents).unwrap();
        assert!(
            registry::of_path(path.as_str()).is_some()
                && !String::from_utf8_lossy(&contents).contains("definition")
        );
        assert_eq!(
            (&*read.address, read.tags, read.metadata.len()),
            ("host.example", vec!["good".to_owned()], 0)
        );
        let (path, _) = encode_instance(&node, Service { port: 0, ..service }, 0).unwrap();
        assert_eq!(registry::of_path(path.as_str()), None);
    }
}
