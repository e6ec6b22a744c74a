//! As much of HPACK (RFC 7541) as it takes to replace the field `:authority` in a block of headers.

use std::ops::Range;

use http::uri::Authority;

/// The index of `:authority` in the static table.
const AUTHORITY: usize = 1;

/// The lengths of the Huffman codes for the printable ASCII characters, as digits in base 36. The code is canonical, so
/// the lengths define it. Only one other character, the zero byte, has a code that comes before one of these.
const CODE_LENGTHS: &[u8; 95] =
    b"6aacd68baa8b8666555666666678f6cad67777777777777777777777878djde6f56565666577666567655677777fbed";

/// The block with a valid authority in place of an invalid one. `None`: there is nothing to replace.
///
/// The new value is as long as the old one, so the dynamic tables of both sides keep the same size.
pub(super) fn with_valid_authority(block: &[u8]) -> Option<Vec<u8>> {
    let (field, value_at, length) = invalid_authority(block)?;
    let mut new = block[..value_at].to_vec();
    let is_indexed = block[field.start] & 0xc0 == 0x40;
    match length {
        0 if is_indexed => return None,
        0 => new.truncate(field.start),
        _ => {
            put_length(length, &mut new);
            new.resize(new.len() + length, b'x');
        }
    }
    new.extend_from_slice(&block[field.end..]);
    Some(new)
}

/// The field, where its value begins, and how long that is when decoded.
fn invalid_authority(block: &[u8]) -> Option<(Range<usize>, usize, usize)> {
    let mut rest = block;
    loop {
        let place = |rest: &[u8]| block.len() - rest.len();
        let start = place(rest);
        let bits = match rest.first()? {
            0x80.. => match integer(&mut rest, 7)? {
                AUTHORITY => return Some((start..place(rest), start, 0)),
                _ => continue,
            },
            0x40.. => 6,
            0x20.. => {
                integer(&mut rest, 5)?;
                continue;
            }
            _ => 4,
        };
        let is_authority = match integer(&mut rest, bits)? {
            0 => string(&mut rest)?.is_some_and(|name| name == b":authority"),
            index => index == AUTHORITY,
        };
        let value_at = place(rest);
        let value = string(&mut rest)?;
        if is_authority {
            let value = value.filter(|value| Authority::try_from(&value[..]).is_err())?;
            return Some((start..place(rest), value_at, value.len()));
        }
    }
}

fn integer(rest: &mut &[u8], bits: u32) -> Option<usize> {
    let most = (1 << bits) - 1;
    let mut value = usize::from(*rest.split_off_first()?) & most;
    if value < most {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = *rest.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn put_length(length: usize, output: &mut Vec<u8>) {
    let Some(mut rest) = length.checked_sub(0x7f) else { return output.push(length as u8) };
    output.push(0x7f);
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

/// The inner `None`: the string is not printable.
fn string(rest: &mut &[u8]) -> Option<Option<Vec<u8>>> {
    let is_coded = *rest.first()? >= 0x80;
    let length = integer(rest, 7)?;
    let bytes = rest.split_off(..length)?;
    Some(if is_coded { huffman(bytes) } else { Some(bytes.to_vec()) })
}

fn huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    let length_of = |digit: &u8| char::from(*digit).to_digit(36).unwrap_or(0);
    let mut symbols: Vec<(u32, u8)> =
        CODE_LENGTHS.iter().map(length_of).zip(b' '..).chain([(13, 0)]).collect();
    symbols.sort_unstable();
    let mut text = Vec::new();
    // The bits so far, the first code of their length, and the symbols that have at least this length.
    let mut code = 0;
    let mut first = 0;
    let mut length = 0;
    let mut longer = &symbols[..];
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| usize::from(byte >> shift & 1))) {
        code = code << 1 | bit;
        length += 1;
        let (same, rest) = longer.split_at(longer.partition_point(|(bits, _)| *bits == length));
        if let Some((_, symbol)) = same.get(code - first) {
            text.push(*symbol);
            (code, first, length, longer) = (0, 0, 0, &symbols[..]);
        } else if rest.is_empty() {
            return None;
        } else {
            (first, longer) = ((first + same.len()) << 1, rest);
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use bramah_fuzz::fuzz;

    use super::*;

    #[test]
    fn the_examples_of_the_standard_are_decoded() {
        let coded = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(huffman(&coded).expect("it is printable"), b"www.example.com");
        assert_eq!(with_valid_authority(&[&[0x82, 0x86, 0x41, 0x8c], &coded[..]].concat()), None);
    }

    #[test]
    fn an_invalid_authority_is_replaced_by_one_of_its_length() {
        let replaced = |block: &[u8]| with_valid_authority(block).expect("it is invalid");
        // `#[a]`, as Go's client encodes it.
        assert_eq!(
            replaced(&[0x83, 0x41, 0x86, 0xff, 0xaf, 0xfd, 0x8f, 0xff, 0x9f, 0x86]),
            b"\x83\x41\x04xxxx\x86"
        );
        assert_eq!(replaced(b"\x40\x0a:authority\x03a/b\x86"), b"\x40\x0a:authority\x03xxx\x86");
        assert_eq!([replaced(b"\x83\x01\x00\x86"), replaced(b"\x83\x81\x86")], [b"\x83\x86"; 2]);
        let long = |filler| [&[0x41, 0x7f, 0xad, 0x01][..], &[filler; 300]].concat();
        assert_eq!(replaced(&long(b'/')), long(b'x'));
    }

    #[test]
    fn header_blocks() {
        fuzz!("header_blocks", |bytes| {
            // No code has fewer than five bits.
            assert!(with_valid_authority(bytes).is_none_or(|new| new.len() <= 2 * bytes.len()));
        });
    }
}
