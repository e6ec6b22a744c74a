//! Writes and reads protobuf in place, without allocating or copying.

use anyhow::{Context, Result, bail};

/// Appends the fields of a message. Their numbers are below 16.
pub(super) struct Message<'a>(pub(super) &'a mut Vec<u8>);

impl Message<'_> {
    pub(super) fn number(self, field: u8, mut value: u64) -> Self {
        self.0.push(field << 3);
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }

    pub(super) fn bytes(self, field: u8, bytes: &[u8]) -> Self {
        self.nested(field, |inner| inner.raw(bytes))
    }

    pub(super) fn raw(self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// The length always takes three bytes, so that it can be filled in afterwards. That allows 2 MiB.
    pub(super) fn nested(self, field: u8, write: impl FnOnce(Self) -> Self) -> Self {
        let start = self.0.len() + 4;
        let message = write(self.raw(&[(field << 3) | 2, 0, 0, 0]));
        let length = message.0.len() - start;
        message.0[start - 3..start].copy_from_slice(&[
            length as u8 | 0x80,
            (length >> 7) as u8 | 0x80,
            (length >> 14) as u8,
        ]);
        message
    }
}

/// A field has either a number or bytes.
#[derive(Default)]
pub(super) struct Field<'a> {
    pub(super) id: u64,
    pub(super) number: u64,
    pub(super) bytes: &'a [u8],
}

/// Takes the first field from a message.
pub(super) fn next<'a>(message: &mut &'a [u8]) -> Result<Option<Field<'a>>> {
    if message.is_empty() {
        return Ok(None);
    }
    let (tag, number) = (varint(message)?, varint(message)?);
    let bytes = match tag & 7 {
        0 => &[],
        2 => message.split_off(..number as usize).context("a field is cut off")?,
        other => bail!("etcd's messages have no fields of wire type {other}"),
    };
    Ok(Some(Field { id: tag >> 3, number, bytes }))
}

/// The field at this path through nested messages, or an empty one.
pub(super) fn find<'a>(mut message: &'a [u8], path: &[u64]) -> Result<Field<'a>> {
    while let Some(field) = next(&mut message)? {
        if field.id == path[0] {
            return if path.len() == 1 { Ok(field) } else { find(field.bytes, &path[1..]) };
        }
    }
    Ok(Field::default())
}

pub(super) fn varint(bytes: &mut &[u8]) -> Result<u64> {
    let (mut value, mut shift) = (0, 0);
    while let [byte, rest @ ..] = *bytes
        && shift < 64
    {
        *bytes = rest;
        value |= u64::from(*byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Ok(value);
        }
        shift += 7;
    }
    bail!("a number is cut off or too long")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_are_found() {
        let mut bytes = Vec::new();
        Message(&mut bytes)
            .number(1, 300)
            .nested(2, |inner| inner.bytes(1, &[7; 20_000]).number(3, u64::MAX));
        assert_eq!(bytes[..3], [0x08, 0xac, 0x02]);
        assert_eq!(find(&bytes, &[2, 1]).unwrap().bytes, [7; 20_000]);
        assert_eq!(find(&bytes, &[2, 3]).unwrap().number, u64::MAX);
        assert_eq!(find(&bytes, &[4, 1]).unwrap().number, 0);
        assert!(find(&bytes[..100], &[2]).is_err());
    }
}
