//! HTTP/2 header compression (RFC 7541), as far as a gRPC client needs it.

use std::collections::VecDeque;

use anyhow::{Context, Result};

const FIRST_DYNAMIC: usize = 62;

/// A table has 4,096 bytes, and an entry takes at least 32.
const MOST_ENTRIES: usize = 128;

/// The Huffman code is canonical, so the symbols of each length define it. These have 5 to 15 bits.
const SYMBOLS: [&str; 11] = [
    "012aceiost",
    " %-./3456789=A_bdfghlmnpru",
    ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    "&*,;XZ",
    "",
    "!\"()?",
    "'+|",
    "#>",
    "\0$@[]~",
    "^}",
    "<`{",
];

/// Sends each header once, and then its index. The few short headers never fill the server's table.
#[derive(Default)]
pub(super) struct Encoder {
    values: Vec<&'static str>,
}

impl Encoder {
    pub(super) fn request(&mut self, path: &'static str, out: &mut Vec<u8>) {
        // `:method: POST` and `:scheme: http` of the static table.
        out.extend_from_slice(&[0x83, 0x86]);
        let headers = [
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        for (name, value) in headers {
            if let Some(age) = self.values.iter().rev().position(|sent| *sent == value) {
                out.push(0x80 | (FIRST_DYNAMIC + age) as u8);
                continue;
            }
            self.values.push(value);
            out.push(0x40);
            for text in [name, value] {
                out.push(text.len() as u8);
                out.extend_from_slice(text.as_bytes());
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Decoder {
    table: VecDeque<(String, String)>,
}

impl Decoder {
    /// Passes each name and value to `found`. Those of the static table are empty: gRPC's status is not there.
    pub(super) fn read(&mut self, mut block: &[u8], mut found: impl FnMut(&str, &str)) -> Result<()> {
        while let Some(&first) = block.first() {
            if first >= 0x80 {
                let (name, value) = self.entry(integer(&mut block, 0x7f)?)?;
                found(name, value);
            } else if first & 0xe0 == 0x20 {
                // A new table size does not change the index of any entry.
                integer(&mut block, 0x1f)?;
            } else {
                let is_kept = first >= 0x40;
                let name = match integer(&mut block, if is_kept { 0x3f } else { 0x0f })? {
                    0 => string(&mut block)?,
                    index => self.entry(index)?.0.to_owned(),
                };
                let value = string(&mut block)?;
                found(&name, &value);
                if is_kept {
                    self.table.push_front((name, value));
                    self.table.truncate(MOST_ENTRIES);
                }
            }
        }
        Ok(())
    }

    fn entry(&self, index: usize) -> Result<(&str, &str)> {
        let Some(age) = index.checked_sub(FIRST_DYNAMIC) else { return Ok(("", "")) };
        let (name, value) = self.table.get(age).context("a header has an unknown index")?;
        Ok((name, value))
    }
}

fn integer(block: &mut &[u8], mask: u8) -> Result<usize> {
    let prefix = block.split_off_first().context("a header is cut off")? & mask;
    let rest = if prefix == mask { super::protobuf::varint(block)? } else { 0 };
    Ok(usize::from(prefix).saturating_add(rest as usize))
}

fn string(block: &mut &[u8]) -> Result<String> {
    let is_coded = block.first().is_some_and(|first| *first >= 0x80);
    let length = integer(block, 0x7f)?;
    let bytes = block.split_off(..length).context("a header is cut off")?;
    Ok(if is_coded { huffman(bytes) } else { String::from_utf8_lossy(bytes).into_owned() })
}

/// Decodes up to the first symbol that [`SYMBOLS`] lacks.
fn huffman(bytes: &[u8]) -> String {
    let (mut text, mut rank, mut length) = (String::new(), 0, 0_usize);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1)) {
        (rank, length) = (2 * rank + usize::from(bit), length + 1);
        let Some(row) = length.checked_sub(5) else { continue };
        let Some(symbols) = SYMBOLS.get(row) else { break };
        match symbols.as_bytes().get(rank) {
            Some(&symbol) => {
                text.push(symbol.into());
                (rank, length) = (0, 0);
            }
            None => rank -= symbols.len(),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_codes_are_decoded() {
        assert_eq!(huffman(b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"), "www.example.com");
    }

    #[test]
    fn a_repeated_header_takes_one_byte() {
        let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
        for (path, is_repeated) in [("/a", false), ("/b", false), ("/a", true)] {
            let (mut block, mut headers) = (Vec::new(), Vec::new());
            encoder.request(path, &mut block);
            decoder.read(&block, |name, value| headers.push(format!("{name} {value}"))).unwrap();
            assert_eq!([&headers[2], &headers[5]], [&format!(":path {path}"), "te trailers"]);
            assert_eq!(block.len() == headers.len(), is_repeated);
        }
    }
}
