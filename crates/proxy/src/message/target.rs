//! Percent-encoding for targets that lack it (RFC 3986 §2.1). Browsers and `curl` send some bytes unencoded, and most
//! servers accept them. hyper's parser does not, so they are encoded before it reads them.

use std::fmt::Write;

/// Whether this piece of a request line has such bytes. UTF-8 is left as it is.
pub(crate) fn is_unencoded(piece: &[u8]) -> bool {
    // Without an early exit, the compiler checks many bytes with one instruction.
    piece.iter().fold(false, |found, byte| found | is_excluded(*byte)) || !piece.is_ascii() && !is_utf8(piece)
}

fn is_excluded(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`')
}

/// Whether the piece is UTF-8. It may begin or end within a character.
fn is_utf8(piece: &[u8]) -> bool {
    let begun = piece.iter().take(3).take_while(|byte| (0x80..0xc0).contains(*byte)).count();
    match str::from_utf8(&piece[begun..]) {
        Ok(_) => true,
        Err(error) => error.error_len().is_none(),
    }
}

/// The piece with these bytes encoded. If it `begins` the line, a method stands before its first space, and stays as it
/// is.
pub(crate) fn encoded(piece: &[u8], begins: bool) -> Vec<u8> {
    let target = if begins { piece.iter().position(|byte| *byte == b' ').unwrap_or(piece.len()) } else { 0 };
    let is_text = is_utf8(piece);
    let mut encoded = String::new();
    let mut bytes = piece[..target].to_vec();
    for byte in &piece[target..] {
        if is_excluded(*byte) || !is_text && !byte.is_ascii() {
            encoded.clear();
            // Writing to a string can't fail.
            let _ = write!(encoded, "%{byte:02X}");
            bytes.extend_from_slice(encoded.as_bytes());
        } else {
            bytes.push(*byte);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_must_be_encoded_is() {
        for (piece, begins, wanted) in [
            (&b"GET /q?a={b=\"c\"} HTTP/1.1\r\n"[..], true, &b"GET /q?a={b=%22c%22} HTTP/1.1\r\n"[..]),
            (b"GET /caf\xe9 HTTP/1.1\r\n", true, b"GET /caf%E9 HTTP/1.1\r\n"),
            (b"G\"T /<`> HTTP/1.1\r\n", true, b"G\"T /%3C%60%3E HTTP/1.1\r\n"),
            (b"\"b HTTP/1.1\r\n", false, b"%22b HTTP/1.1\r\n"),
        ] {
            assert!(is_unencoded(piece));
            assert_eq!(encoded(piece, begins), wanted);
        }
        let line = "GET /ü?a=b|c HTTP/1.1\r\n".as_bytes();
        for cut in 0..line.len() {
            let (one, other) = line.split_at(cut);
            assert!(!is_unencoded(one) && !is_unencoded(other), "cut at {cut}");
        }
    }
}
