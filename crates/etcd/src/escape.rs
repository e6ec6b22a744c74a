//! Escapes keys and values, which are arbitrary bytes, as text that is safe to print on a terminal, and parses that
//! text.

use std::fmt::Write;

/// Escapes bytes as a single line, which [`parse`] turns back into the same bytes.
pub fn key(bytes: &[u8]) -> String {
    escape(bytes, |char| char == '\\' || is_harmful(char))
}

/// Escapes bytes for display, but keeps line breaks, tabs and backslashes.
pub fn value(bytes: &[u8]) -> String {
    escape(bytes, |char| is_harmful(char) && !matches!(char, '\n' | '\t'))
}

/// Control characters, and those that change the direction of the text or end its line.
fn is_harmful(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(bytes: &[u8], is_escaped: impl Fn(char) -> bool) -> String {
    let hex =
        |text: &mut String, bytes: &[u8]| bytes.iter().for_each(|byte| _ = write!(text, "\\x{byte:02x}"));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                _ if !is_escaped(char) => text.push(char),
                '\\' => text.push_str("\\\\"),
                _ => hex(&mut text, char.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text
}

/// Decodes the escapes `\xNN` and `\\`. Any other backslash is taken literally.
pub fn parse(mut text: &[u8]) -> Vec<u8> {
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let mut bytes = Vec::new();
    while let Some(first) = text.first() {
        let (byte, length) = match text {
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'x', high, low, ..] => {
                digit(high).zip(digit(low)).map_or((*first, 1), |(high, low)| ((high * 16 + low) as u8, 4))
            }
            _ => (*first, 1),
        };
        bytes.push(byte);
        text = &text[length..];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_can_be_printed_and_typed_in_again() {
        assert_eq!(key("/ä\\x41\n\u{1b}\u{9b}".as_bytes()), r"/ä\\x41\x0a\x1b\xc2\x9b");
        for pair in (0..=u16::MAX).map(u16::to_be_bytes) {
            let text = key(&pair);
            assert!(!text.contains(char::is_control) && parse(text.as_bytes()) == pair, "{text}");
        }
        assert_eq!(parse(br"a\b\xg0\x4"), br"a\b\xg0\x4");
        assert_eq!(value(b"a\\\n\x1b[2J\xff"), "a\\\n\\x1b[2J\\xff");
    }
}
