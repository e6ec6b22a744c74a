//! Completes an answer that ends with a host name of another domain. Stub resolvers and dnsmasq need the address in the same answer.

use std::ops::Range;

use crate::consul::labels_before_zone;
use crate::query::{HEADER, Query, code, flag, kind};

/// An answer of the zone `consul` whose last record is such a name.
pub(crate) struct Dangling<'a> {
    answer: &'a [u8],
    /// Where the name is in it. The zone writes it without compression.
    target: Range<usize>,
}

struct Record {
    kind: u16,
    ttl: u32,
    data: Range<usize>,
}

fn word(message: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?))
}

fn after_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

/// The answer section of a successful response with one question.
fn answers(message: &[u8]) -> Option<Vec<Record>> {
    word(message, 2).filter(|flags| flags & 0xf == code::NO_ERROR)?;
    let mut at = after_name(message, HEADER)? + 4;
    let mut records = Vec::new();
    for _ in 0..word(message, 6)? {
        let head = after_name(message, at)?;
        let data = head + 10..head + 10 + usize::from(word(message, head + 8)?);
        at = Some(data.end).filter(|end| *end <= message.len())?;
        let ttl = u32::from_be_bytes(*message[head + 4..].first_chunk()?);
        records.push(Record { kind: word(message, head)?, ttl, data });
    }
    Some(records)
}

impl<'a> Dangling<'a> {
    pub(crate) fn of(answer: &'a [u8], query: &Query<'_>) -> Option<Self> {
        let last = answers(answer)?.pop().filter(|last| last.kind == kind::CNAME)?;
        let is_foreign = labels_before_zone(&answer[last.data.clone()]).is_none();
        (is_foreign && matches!(query.kind, kind::A | kind::AAAA))
            .then_some(Dangling { answer, target: last.data })
    }

    /// The question for a resolver.
    pub(crate) fn question(&self, asked: u16) -> Vec<u8> {
        [&self.answer[self.target.clone()], &asked.to_be_bytes(), &[0, 1]].concat()
    }

    /// Adds the addresses from the answer of a resolver, as far as the answer then has at most `room` bytes. They are given
    /// to the host name itself, also if that is an alias again.
    pub(crate) fn completed(&self, resolved: &[u8], asked: u16, room: usize) -> Vec<u8> {
        let (records, rest) = self.answer.split_at(self.target.end);
        let mut message = records.to_vec();
        let mut count = word(records, 6).unwrap_or_default();
        let length = if asked == kind::A { 4 } else { 16 };
        for Record { ttl, data, .. } in answers(resolved).into_iter().flatten().filter(|it| it.kind == asked)
        {
            if data.len() != length || message.len() + 12 + length + rest.len() > room {
                break;
            }
            message
                .extend([0xc000 | self.target.start as u16, asked, 1].map(u16::to_be_bytes).as_flattened());
            message.extend(ttl.to_be_bytes());
            message.extend((length as u16).to_be_bytes());
            message.extend(&resolved[data]);
            count = count.saturating_add(1);
        }
        message[6..8].copy_from_slice(&count.to_be_bytes());
        // The client then asks again over TCP, and so does this server.
        message[2] |= resolved.get(2).map_or(0, |flags| flags & (flag::TRUNCATED >> 8) as u8);
        message.extend(rest);
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\0\0\0\x01\0\0\0\0\0\0\x06consul\0\0\x01\0\x01";
    const ALIAS: &[u8] =
        b"id\x84\0\0\x01\0\x01\0\0\0\0\x06consul\0\0\x01\0\x01\xc0\x0c\0\x05\0\x01\0\0\0\0\0\x04\x02db\0";

    #[test]
    fn fuzz_resolved() {
        bramah_fuzz::fuzz!("resolved", |bytes| {
            let query = crate::query::parse(QUERY).unwrap();
            let completed = Dangling::of(ALIAS, &query).unwrap().completed(bytes, kind::A, 512);
            assert!(completed.len() <= 512 && hickory_proto::op::Message::from_vec(&completed).is_ok());
            if let Some(dangling) = Dangling::of(bytes, &query) {
                dangling.completed(bytes, kind::A, 512);
            }
        });
    }
}
