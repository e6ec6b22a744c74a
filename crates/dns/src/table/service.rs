//! The encoded records of one service. Each record is encoded once, whatever names lead to it.
//! A tag therefore costs about 40 bytes for each instance that has it, and no copy of its records.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use crate::name::{self, LONGEST_LABEL};
use crate::order::Shares;
use crate::query::{CLASS_IN, kind};
use crate::settings::NoneHealthy;
use crate::view::{Instance, Service};
use crate::zone::Zone;

/// Maximum number of instances of a service in answers: the first ones by id.
pub(crate) const MAX_INSTANCES: usize = 16_384;
/// Maximum number of tags of an instance: the first ones by name.
pub(crate) const MAX_TAGS: usize = 64;
/// Maximum number of addresses of an instance.
pub(crate) const MAX_ADDRESSES: usize = 8;
/// Maximum size of the metadata of an instance in bytes, including the length of each string.
pub(crate) const MAX_METADATA_BYTES: usize = 4096;
/// Maximum length of one string in a TXT record in bytes.
const MAX_STRING_BYTES: usize = 255;

/// Size of a record before its data, if the owner is a pointer: owner, type, class, TTL, length.
pub(crate) const RECORD_HEAD: usize = 12;
/// Offset of the target in an SRV record: the header, priority, weight and port.
pub(crate) const TO_TARGET: usize = RECORD_HEAD + 6;

/// The position of a record in the encoded data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordRange {
    start: u32,
    length: u16,
    /// Size of the addresses for the additional section, which follow the record.
    pub(crate) extras: u16,
}

/// The records of one type that answer one question.
#[derive(Debug)]
pub(crate) struct Records {
    pub(crate) ranges: Box<[RecordRange]>,
    pub(crate) shares: Shares,
}

/// All records of one name.
#[derive(Debug)]
pub(crate) struct Set {
    pub(crate) a: Records,
    pub(crate) aaaa: Records,
    pub(crate) srv: Records,
    pub(crate) txt: Records,
}

/// The names and records of a service.
#[derive(Debug)]
pub(crate) struct EncodedService {
    bytes: Box<[u8]>,
    pub(crate) own: Set,
    pub(crate) tags: HashMap<Box<[u8]>, Set>,
    pub(crate) instances: HashMap<Box<[u8]>, Set>,
    /// Number of instances, tags and strings that are missing in answers, because of a limit or because DNS
    /// cannot represent them.
    pub(crate) left_out: usize,
}

/// The encoded records of one instance.
struct EncodedInstance {
    label: Box<[u8]>,
    addresses: Vec<(IpAddr, RecordRange)>,
    srv: Option<RecordRange>,
    txt: Option<RecordRange>,
    weight: u16,
    healthy: bool,
}

impl EncodedService {
    pub(crate) fn new(label: &str, service: &Service, zone: &Zone) -> EncodedService {
        let mut encoder = Encoder { bytes: Vec::new(), left_out: 0, ttl: zone.ttl, zone, service: label };
        let mut encoded = Vec::new();
        let mut by_tag: HashMap<Box<[u8]>, Vec<usize>> = HashMap::new();
        for (id, instance) in service.instances.iter().take(MAX_INSTANCES) {
            encoder.tags(instance).for_each(|tag| by_tag.entry(tag).or_default().push(encoded.len()));
            encoded.push(encoder.instance(id, instance));
        }
        encoder.left_out += service.instances.len().saturating_sub(MAX_INSTANCES);
        let all = (0..encoded.len()).collect::<Vec<_>>();
        let one = |at: usize| (encoded[at].label.clone(), encoder.set(&encoded, &[at]));
        EncodedService {
            own: encoder.set(&encoded, &answered(&encoded, &all, zone.none_healthy)),
            // If two ids have the same label, the first one gets it.
            instances: all.iter().rev().map(|&at| one(at)).collect(),
            tags: by_tag
                .iter()
                .map(|(tag, members)| {
                    // A tag often names a role, such as primary, which an instance that has failed no longer has.
                    (tag.clone(), encoder.set(&encoded, &answered(&encoded, members, NoneHealthy::Nothing)))
                })
                .collect(),
            left_out: encoder.left_out,
            bytes: encoder.bytes.into(),
        }
    }

    /// The record in wire format. Its owner is a pointer to the name in the question.
    pub(crate) fn record(&self, range: RecordRange) -> &[u8] {
        &self.bytes[range.start as usize..][..usize::from(range.length)]
    }

    /// The addresses for the additional section, whose owners are still to be filled in.
    pub(crate) fn extras(&self, range: RecordRange) -> &[u8] {
        let start = range.start as usize + usize::from(range.length);
        let mut end = start;
        for _ in 0..range.extras {
            end += RECORD_HEAD + usize::from(self.bytes[end + RECORD_HEAD - 1]);
        }
        &self.bytes[start..end]
    }
}

struct Encoder<'a> {
    bytes: Vec<u8>,
    left_out: usize,
    ttl: u32,
    zone: &'a Zone,
    service: &'a str,
}

impl Encoder<'_> {
    /// The labels of the tags, without those that are invalid.
    fn tags(&mut self, instance: &Instance) -> impl Iterator<Item = Box<[u8]>> + use<> {
        let small = instance.tags.iter().map(|tag| tag.to_ascii_lowercase());
        let labels: BTreeSet<_> = small.filter(|tag| name::is_label(tag)).collect();
        let used = labels.len().min(MAX_TAGS);
        self.left_out += instance.tags.len() - used;
        labels.into_iter().take(used).map(|tag| tag.into_bytes().into())
    }

    fn instance(&mut self, id: &str, instance: &Instance) -> EncodedInstance {
        let label = name::label_of_id(id);
        let used = &instance.addresses[..instance.addresses.len().min(MAX_ADDRESSES)];
        self.left_out += instance.addresses.len() - used.len();
        let addresses = used.iter().map(|&address| (address, self.address(address))).collect();
        EncodedInstance {
            addresses,
            srv: (!used.is_empty()).then(|| self.service_record(&label, instance, used)),
            txt: self.text(instance),
            weight: instance.weight,
            healthy: instance.healthy,
            label: label.as_bytes().into(),
        }
    }

    fn address(&mut self, address: IpAddr) -> RecordRange {
        let start = self.bytes.len();
        push_address(&mut self.bytes, 0xc00c, self.ttl, address);
        self.range_from(start)
    }

    /// Encodes an SRV record (RFC 2782) with an uncompressed target, followed by the addresses of the target.
    fn service_record(&mut self, label: &str, instance: &Instance, addresses: &[IpAddr]) -> RecordRange {
        let start = self.bytes.len();
        let mut target = Vec::with_capacity(4 * LONGEST_LABEL);
        for part in [label, "instance", self.service, "service"] {
            name::push_label(&mut target, part);
        }
        target.extend_from_slice(&self.zone.wire);
        push_head(&mut self.bytes, 0xc00c, kind::SRV, self.ttl, 6 + target.len());
        for word in [0, instance.weight, instance.port] {
            self.bytes.extend_from_slice(&word.to_be_bytes());
        }
        self.bytes.extend_from_slice(&target);
        let range = self.range_from(start);
        let extras = distinct(addresses);
        extras.iter().for_each(|&address| push_address(&mut self.bytes, 0, self.ttl, address));
        RecordRange { extras: extras.len() as u16, ..range }
    }

    /// Encodes a TXT record with a string `key=value` for each item of the metadata (RFC 1464).
    fn text(&mut self, instance: &Instance) -> Option<RecordRange> {
        let mut strings = Vec::new();
        for (key, value) in &instance.metadata {
            let length = key.len() + 1 + value.len();
            if length > MAX_STRING_BYTES || strings.len() + 1 + length > MAX_METADATA_BYTES {
                self.left_out += 1;
                continue;
            }
            strings.push(length as u8);
            strings.extend_from_slice(key.as_bytes());
            strings.push(b'=');
            strings.extend_from_slice(value.as_bytes());
        }
        let start = self.bytes.len();
        (!strings.is_empty()).then(|| {
            push_head(&mut self.bytes, 0xc00c, kind::TXT, self.ttl, strings.len());
            self.bytes.extend_from_slice(&strings);
            self.range_from(start)
        })
    }

    fn range_from(&self, start: usize) -> RecordRange {
        RecordRange { start: start as u32, length: (self.bytes.len() - start) as u16, extras: 0 }
    }

    fn set(&self, encoded: &[EncodedInstance], members: &[usize]) -> Set {
        let members = || members.iter().map(|&at| &encoded[at]);
        let addresses = |v6: bool| {
            let all = members()
                .flat_map(|of| of.addresses.iter().map(|&(address, range)| (address, range, of.weight)));
            self.records(
                all.filter(move |(address, ..)| address.is_ipv6() == v6)
                    .map(|(_, range, weight)| (range, weight)),
            )
        };
        Set {
            a: addresses(false),
            aaaa: addresses(true),
            srv: self.records(members().filter_map(|of| Some((of.srv?, of.weight)))),
            txt: self.records(members().filter_map(|of| Some((of.txt?, of.weight)))),
        }
    }

    /// Removes duplicates, because a set must not contain a record twice (RFC 2181 §5), and adds up their
    /// weights.
    fn records(&self, all: impl Iterator<Item = (RecordRange, u16)>) -> Records {
        let mut places: HashMap<&[u8], usize> = HashMap::new();
        let mut distinct: Vec<(RecordRange, u32)> = Vec::new();
        for (range, weight) in all {
            let bytes = &self.bytes[range.start as usize..][..usize::from(range.length)];
            let place = *places.entry(bytes).or_insert(distinct.len());
            match distinct.get_mut(place) {
                Some((_, sum)) => *sum = sum.saturating_add(u32::from(weight)),
                None => distinct.push((range, u32::from(weight))),
            }
        }
        Records {
            ranges: distinct.iter().map(|&(range, _)| range).collect(),
            // The order begins at a random record after each change. If it always began at the same one,
            // frequent changes would prefer it.
            shares: Shares::new(distinct.iter().map(|&(_, weight)| weight), rand::random()),
        }
    }
}

/// The indexes of the instances to answer together: those that are healthy and not being drained, or if there are none, what
/// `none_healthy` chooses.
fn answered(encoded: &[EncodedInstance], members: &[usize], none_healthy: NoneHealthy) -> Vec<usize> {
    let chosen = |from: &[usize], wanted: fn(&EncodedInstance) -> bool| -> Vec<usize> {
        from.iter().copied().filter(|&at| wanted(&encoded[at])).collect()
    };
    let answers_all = none_healthy == NoneHealthy::All;
    let staying = chosen(members, |of| of.weight > 0);
    let staying = if staying.is_empty() && answers_all { members.to_vec() } else { staying };
    let healthy = chosen(&staying, |of| of.healthy);
    if healthy.is_empty() && answers_all { staying } else { healthy }
}

fn distinct(addresses: &[IpAddr]) -> Vec<IpAddr> {
    let mut distinct = Vec::with_capacity(addresses.len());
    for address in addresses {
        if !distinct.contains(address) {
            distinct.push(*address);
        }
    }
    distinct
}

fn push_head(bytes: &mut Vec<u8>, owner: u16, kind: u16, ttl: u32, length: usize) {
    bytes.extend_from_slice(&owner.to_be_bytes());
    bytes.extend_from_slice(&kind.to_be_bytes());
    bytes.extend_from_slice(&CLASS_IN.to_be_bytes());
    bytes.extend_from_slice(&ttl.to_be_bytes());
    bytes.extend_from_slice(&(length as u16).to_be_bytes());
}

pub(crate) fn push_address(bytes: &mut Vec<u8>, owner: u16, ttl: u32, address: IpAddr) {
    match address {
        IpAddr::V4(address) => {
            push_head(bytes, owner, kind::A, ttl, 4);
            bytes.extend_from_slice(&address.octets());
        }
        IpAddr::V6(address) => {
            push_head(bytes, owner, kind::AAAA, ttl, 16);
            bytes.extend_from_slice(&address.octets());
        }
    }
}
