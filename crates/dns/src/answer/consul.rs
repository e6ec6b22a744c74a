//! Answers in the zone `consul`. As in Consul, none may be cached.

use rand::RngExt;

use super::{MAX_POINTER_OFFSET, Message, Responder};
use crate::consul::{ConsulNames, Endpoint, Found, Host, ZONE};
use crate::name::LONGEST_NAME;
use crate::query::{HEADER, Query, code, flag, kind};
use crate::table::Table;
use crate::table::service::{RECORD_HEAD, TO_TARGET};

/// A pointer to the name in the question.
const QUESTION: u16 = 0xc00c;

impl Responder {
    /// The name has this many `labels` before the zone.
    pub(super) fn fill_for_consul(
        &mut self,
        message: &mut Message<'_>,
        table: &Table,
        query: &Query<'_>,
        names: &ConsulNames,
        labels: usize,
    ) {
        message.flags |= flag::AUTHORITATIVE;
        message.zone_pointer = 0xc000 | (HEADER + query.name.wire().len() - ZONE.len()) as u16;
        match names.find(&query.name, labels, &mut [0; LONGEST_NAME]) {
            None => message.code = code::NAME_ERROR,
            Some(Found::Empty) if labels == 0 && query.kind == kind::SOA => {
                message.answers += u16::from(message.push_soa(table, 0));
            }
            Some(Found::Empty) => {}
            Some(Found::Address(address)) => message.hosts([&Host::Address(address)].into_iter(), query.kind),
            Some(Found::Node(host)) => message.hosts([host].into_iter(), query.kind),
            Some(Found::Service { endpoints, tag }) => {
                let tagged = endpoints.iter().map(|it| &**it).filter(|it| it.has(tag));
                let count = tagged.clone().count();
                let rotated = tagged.cycle().skip(self.random.random_range(0..count)).take(count);
                match query.kind {
                    kind::SRV => message.targets(rotated),
                    asked => message.hosts(rotated.map(|it| &it.host), asked),
                }
            }
        }
        if message.answers == 0 {
            message.authority += u16::from(message.push_soa(table, 0));
        }
        self.counts.truncated += u64::from(message.truncated);
    }
}

impl Message<'_> {
    /// Adds each address once. A host name must be alone in an answer, so it counts only if there is no address.
    fn hosts<'a>(&mut self, hosts: impl Iterator<Item = &'a Host>, asked: u16) {
        let (mut first, mut last, mut alias) = (None, None, None);
        for host in hosts {
            match host {
                Host::Name(name) => alias = Some(name),
                Host::Address(address) if self.truncated || [first, last].contains(&Some(address)) => {}
                Host::Address(address) => {
                    (first, last) = (first.or(Some(address)), Some(address));
                    if [kind::ANY, if address.is_ipv4() { kind::A } else { kind::AAAA }].contains(&asked) {
                        self.truncated = !self.push_address(QUESTION, 0, *address);
                        self.answers += u16::from(!self.truncated);
                    }
                }
            }
        }
        if let (None, Some(name)) = (first, alias) {
            self.record(kind::CNAME, &[name.wire()]);
        }
    }

    /// Adds SRV records, and then the addresses of their targets, as far as they fit.
    fn targets<'a>(&mut self, endpoints: impl Iterator<Item = &'a Endpoint> + Clone) {
        let mut at = self.at;
        for Endpoint { target, port, weight, .. } in endpoints.clone() {
            self.record(kind::SRV, &[&[0, 1], &weight.to_be_bytes(), &port.to_be_bytes(), target.wire()]);
            if self.truncated {
                return;
            }
        }
        for Endpoint { target, host, .. } in endpoints {
            at += TO_TARGET;
            if let (Host::Address(address), ..=MAX_POINTER_OFFSET) = (host, at) {
                self.additional += u16::from(self.push_address(0xc000 | at as u16, 0, *address));
            }
            at += target.wire().len();
        }
    }

    fn record(&mut self, kind: u16, data: &[&[u8]]) {
        let length = data.iter().map(|part| part.len()).sum();
        self.truncated = RECORD_HEAD + length > self.limit - self.at;
        if !self.truncated
            && self.push_head(QUESTION, kind, 0, length)
            && data.iter().all(|part| self.push(part))
        {
            self.answers += 1;
        }
    }
}
