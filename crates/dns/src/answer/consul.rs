//! Answers in the zone `consul`.

use rand::RngExt;

use super::{MAX_POINTER_OFFSET, Message, Responder};
use crate::consul::{Asker, ConsulNames, Endpoint, Found, Host, ZONE, labels_before_zone};
use crate::name::{LONGEST_NAME, Name};
use crate::query::{HEADER, Query, code, flag, kind};
use crate::table::Table;
use crate::table::service::{RECORD_HEAD, TO_TARGET};

/// A pointer to the name in the question.
const QUESTION: u16 = 0xc00c;
/// How many host names in the zone are followed for one answer. They may form a loop.
const MAX_ALIASES: usize = 3;

/// The name whose records are being added.
#[derive(Clone, Copy)]
struct Owner {
    pointer: u16,
    ttl: u32,
}

impl Responder {
    /// Returns whether the answer ends with a host name of another domain, whose address only a resolver knows.
    pub(super) fn fill_for_consul(
        &mut self,
        message: &mut Message<'_>,
        table: &Table,
        query: &Query<'_>,
        names: &ConsulNames,
        asker: Asker<'_>,
    ) -> bool {
        message.flags |= flag::AUTHORITATIVE;
        message.zone_pointer = 0xc000 | (HEADER + query.name.wire().len() - ZONE.len()) as u16;
        let wants_address = matches!(query.kind, kind::A | kind::AAAA);
        let mut name = query.name.wire();
        let mut pointer = QUESTION;
        let mut alias;
        for _ in 0..=MAX_ALIASES {
            let Some(labels) = labels_before_zone(name) else { return wants_address };
            let buffer = &mut [0; LONGEST_NAME];
            let owner = |service| Owner { pointer, ttl: (asker.ttl)(service) };
            let next = match names.find(name, labels, asker, buffer) {
                None if message.answers == 0 => {
                    message.code = code::NAME_ERROR;
                    None
                }
                Some(Found::Empty) if labels == 0 && query.kind == kind::SOA => {
                    message.answers += u16::from(message.push_soa(table, 0));
                    None
                }
                None | Some(Found::Empty) => None,
                Some(Found::Address(address)) => {
                    message.hosts(owner(None), [&Host::Address(address)].into_iter(), query.kind)
                }
                Some(Found::Node(host)) => message.hosts(owner(None), [host].into_iter(), query.kind),
                Some(Found::Service { name, endpoints, tag }) => {
                    let chosen = endpoints.iter().map(|it| &**it).filter(|it| asker.gets(it, tag));
                    let count = chosen.clone().count();
                    let rotated = chosen.cycle().skip(self.random.random_range(0..count)).take(count);
                    if query.kind == kind::SRV {
                        message.targets(owner(Some(name)), rotated);
                        None
                    } else {
                        message.hosts(owner(Some(name)), rotated.map(|it| &it.host), query.kind)
                    }
                }
            };
            let Some(next) = next.filter(|_| wants_address && !message.truncated) else { break };
            alias = next;
            name = alias.wire();
            pointer = 0xc000 | (message.at - name.len()) as u16;
        }
        if message.answers == 0 {
            message.authority += u16::from(message.push_soa(table, 0));
        }
        self.counts.truncated += u64::from(message.truncated);
        false
    }
}

/// The bytes of a name, which outlive the lookup that has found it, without an allocation.
struct Alias([u8; LONGEST_NAME], usize);

impl Alias {
    fn of(name: &Name) -> Alias {
        let mut bytes = [0; LONGEST_NAME];
        bytes[..name.wire().len()].copy_from_slice(name.wire());
        Alias(bytes, name.wire().len())
    }

    fn wire(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

impl Message<'_> {
    /// Adds each address once. A host name must be alone at its owner, so it counts only if there is no address. It is returned then.
    fn hosts<'a>(
        &mut self,
        owner: Owner,
        hosts: impl Iterator<Item = &'a Host>,
        asked: u16,
    ) -> Option<Alias> {
        let mut first = None;
        let mut last = None;
        let mut alias = None;
        for host in hosts {
            match host {
                Host::Name(name) => alias = Some(name),
                Host::Address(address) if self.truncated || [first, last].contains(&Some(address)) => {}
                Host::Address(address) => {
                    first = first.or(Some(address));
                    last = Some(address);
                    if [kind::ANY, if address.is_ipv4() { kind::A } else { kind::AAAA }].contains(&asked) {
                        self.truncated = !self.push_address(owner.pointer, owner.ttl, *address);
                        self.answers += u16::from(!self.truncated);
                    }
                }
            }
        }
        let name = alias.filter(|_| first.is_none())?;
        self.record(owner, kind::CNAME, &[name.wire()]);
        Some(Alias::of(name))
    }

    /// Adds SRV records, and then the addresses of their targets, as far as they fit.
    fn targets<'a>(&mut self, owner: Owner, endpoints: impl Iterator<Item = &'a Endpoint> + Clone) {
        let mut at = self.at;
        for Endpoint { target, port, weight, .. } in endpoints.clone() {
            self.record(
                owner,
                kind::SRV,
                &[&[0, 1], &weight.to_be_bytes(), &port.to_be_bytes(), target.wire()],
            );
            if self.truncated {
                return;
            }
        }
        for Endpoint { target, host, .. } in endpoints {
            at += TO_TARGET;
            if let (Host::Address(address), ..=MAX_POINTER_OFFSET) = (host, at) {
                self.additional += u16::from(self.push_address(0xc000 | at as u16, owner.ttl, *address));
            }
            at += target.wire().len();
        }
    }

    fn record(&mut self, owner: Owner, kind: u16, data: &[&[u8]]) {
        let length = data.iter().map(|part| part.len()).sum();
        self.truncated = RECORD_HEAD + length > self.limit - self.at;
        if !self.truncated
            && self.push_head(owner.pointer, kind, owner.ttl, length)
            && data.iter().all(|part| self.push(part))
        {
            self.answers += 1;
        }
    }
}
