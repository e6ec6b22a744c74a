//! Text files from any editor.

use std::io::Read;

/// Some editors write this in front of a text.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads to the end. Returns `None` if there is more than `limit`, without reading all of it.
pub fn read_at_most(reader: impl Read, limit: u64) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    reader.take(limit + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= limit).then_some(bytes))
}

/// Decodes a text file in UTF-8 or UTF-16 with any line ends, and replaces these with `\n`.
pub fn text(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err("it is in UTF-32; save it as UTF-8".to_owned())
        }
        // Without a byte order mark, one of the two bytes of each ASCII letter is 0, which occurs in no other
        // text.
        [0xff, 0xfe, ..] | [1..=127, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=127, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => utf_8(bytes),
    }?;
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// In other encodings, the meaning of a byte depends on the country. Guessing would lead to wrong names.
fn utf_8(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        let line = bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} has the byte 0x{:02x}, which is not UTF-8; save the file as UTF-8", bytes[at])
    })?;
    Ok(text.to_owned())
}

fn utf_16(bytes: &[u8], decode: fn([u8; 2]) -> u16) -> Result<String, String> {
    let pairs = bytes.chunks_exact(2);
    let is_whole = pairs.remainder().is_empty();
    let text: Result<String, _> = char::decode_utf16(pairs.map(|pair| decode([pair[0], pair[1]]))).collect();
    text.ok().filter(|_| is_whole).ok_or_else(|| "its UTF-16 is damaged; save it as UTF-8".to_owned())
}

/// Says why a line that somebody has pasted is not TOML, if the cause is a frequent one.
pub fn not_toml(line: &str) -> Option<String> {
    match line.trim_start().starts_with("```") {
        true => Some("``` is Markdown; remove this line".into()),
        false => look_alike(line),
    }
}

/// Finds a character outside quotes and comments that looks like another one, and says what to write.
pub fn look_alike(line: &str) -> Option<String> {
    let mut quote = None;
    for char in line.chars() {
        match quote {
            Some(open) if char == open => quote = None,
            Some(_) => {}
            None if matches!(char, '"' | '\'') => quote = Some(char),
            None if char == '#' => return None,
            None => {
                if let Some((name, instead)) = looks_like(char) {
                    return Some(format!(
                        "this line contains {name} (U+{:04X}); write {instead}",
                        u32::from(char)
                    ));
                }
            }
        }
    }
    None
}

fn looks_like(char: char) -> Option<(&'static str, &'static str)> {
    Some(match char {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", "an ordinary one"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | BYTE_ORDER_MARK => {
            ("an invisible character", "the line again")
        }
        '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '«' | '»' => {
            ("a typographic quotation mark", "\"")
        }
        '‐'..='―' | '−' => ("a typographic dash", "-"),
        '＝' => ("a full-width equals sign", "="),
        _ if char.is_whitespace() && !char.is_ascii() => ("an unusual space", "an ordinary one"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_in_any_encoding() {
        let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
        let plain = "größe = 1\nb = 2\n";
        for written in [plain.to_owned(), plain.replace('\n', "\r\n"), plain.replace('\n', "\r")] {
            let marked = format!("{BYTE_ORDER_MARK}{written}");
            assert_eq!(text(written.as_bytes()).as_deref(), Ok(plain));
            assert_eq!(text(marked.as_bytes()).as_deref(), Ok(plain));
            for one in [&written, &marked] {
                let little: Vec<u8> = units(one).into_iter().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = units(one).into_iter().flat_map(u16::to_be_bytes).collect();
                assert_eq!(text(&little).as_deref(), Ok(plain));
                assert_eq!(text(&big).as_deref(), Ok(plain));
            }
        }
        assert_eq!(text(b"").as_deref(), Ok(""));
        for (wrong, why) in [
            (&b"a\nb\xe9c"[..], "line 2 has the byte 0xe9"),
            (b"\xff\xfea\0b", "damaged"),
            (b"\xff\xfe\0\xd8", "damaged"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(
                text(wrong).is_err_and(|error| error.contains(why) && error.contains("as UTF-8")),
                "{why}"
            );
        }
    }

    #[test]
    fn a_long_input_is_refused_without_reading_all_of_it() {
        assert_eq!(read_at_most(&b"abc"[..], 3).expect("bytes").as_deref(), Some(&b"abc"[..]));
        assert_eq!(read_at_most(std::io::repeat(b'x'), 3).expect("bytes"), None);
    }

    #[test]
    fn characters_that_look_like_others_are_named() {
        let found = |line: &str| look_alike(line).unwrap_or_default();
        assert!(found("a\u{a0}= 1").contains("a non-breaking space (U+00A0)"));
        assert!(found("a = “b”").contains("(U+201C); write \""));
        assert!(found("a = 'b'\u{200b}").contains("invisible"));
        for fine in ["a = \"\u{a0}“\" # \u{a0}", "é = 1", ""] {
            assert_eq!(look_alike(fine), None);
        }
    }
}
