//! The format of an election file: a line with the term, followed by the leader's value.

use bytes::{BufMut, Bytes, BytesMut};

/// Encodes the file contents that publish `value` for the leader of `term`.
pub fn encode(term: u64, value: &[u8]) -> Bytes {
    let mut contents = BytesMut::from(format!("term {term}\n").as_bytes());
    contents.put_slice(value);
    contents.freeze()
}

/// The term and the value; `None` if no leader wrote these contents.
pub fn parse(contents: &Bytes) -> Option<(u64, Bytes)> {
    let end = contents.iter().position(|byte| *byte == b'\n')?;
    let term = std::str::from_utf8(&contents[..end]).ok()?.strip_prefix("term ")?.parse().ok()?;
    Some((term, contents.slice(end + 1..)))
}
