//! Parses what people type: values, addresses, names, paths and files, whatever their quotes, case, encoding
//! and line ends. Ambiguous input is refused, and each error says why, and what to write instead.

mod amount;
mod address;
mod level;
mod moment;
mod node;
mod path;
mod principal;
mod text;
mod words;

pub use address::{
    MemberAddresses, address, addresses, is_dialable, member, members, plain_address, socket_address,
    socket_addresses,
};
pub use amount::{bytes, choice, duration, number, seconds, switch};
pub use level::log_filter;
pub use moment::{history, is_relative, moment, time};
pub use node::node;
pub use path::{path, path_in_settings};
pub use principal::principal;
pub use text::{look_alike, not_toml, read_at_most, text};
pub use words::Words;

/// The quotes that programs and word processors put around a value.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Removes what files of variables, editors and web pages leave around a value: blanks, invisible characters,
/// and a pair of quotes.
pub fn bare(text: &str) -> &str {
    let text = text.trim_matches(is_blank);
    let quoted = QUOTES.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close));
    match quoted {
        // Otherwise, the quotes belong to the first and the last of several items.
        Some(inner) if !inner.contains(['"', '\'']) => inner.trim_matches(is_blank),
        _ => text,
    }
}

fn is_blank(char: char) -> bool {
    char.is_whitespace() || matches!(char, '\u{feff}' | '\u{200b}')
}

/// Shortens a text for a message.
pub fn shortened(text: &str) -> String {
    const SHOWN: usize = 80;
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Splits a list at commas, semicolons or blanks, but not at blanks beside `=`.
pub fn items(text: &str) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for part in bare(text).split([',', ';']) {
        let before = items.len();
        let mut goes_on = false;
        for word in part.split_whitespace() {
            match items[before..].last_mut() {
                Some(item) if goes_on || word.starts_with('=') => item.push_str(word),
                _ => items.push(word.to_owned()),
            }
            goes_on = word.ends_with('=');
        }
    }
    items.iter().map(|item| bare(item)).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_bare_of_what_stands_around_it() {
        for text in ["a b", " a b\r\n", "\"a b\"", "'a b'", "“a b”", " ' a b ' ", "\u{feff}a b\u{a0}"] {
            assert_eq!(bare(text), "a b", "{text:?}");
        }
        for text in ["", "\"", "\"a", "a'b", "\"a\",\"b\"", "'a\""] {
            assert_eq!(bare(text), text);
        }
        assert_eq!(bare("\"\""), "");
    }

    #[test]
    fn messages_have_the_beginning_of_a_long_text() {
        assert_eq!(shortened("größer"), "größer");
        assert_eq!(shortened(&"ö".repeat(81)), format!("{}…", "ö".repeat(80)));
    }

    #[test]
    fn a_list_has_anything_between_its_items() {
        for text in ["a,b", " a , b ,", "a;b", "a b", "a\r\nb\r\n", "\"a, b\"", "\"a\",\"b\"", "'a' 'b'"] {
            assert_eq!(items(text), ["a", "b"], "{text:?}");
        }
        assert_eq!(items("1 = a, 2= b 3 =c"), ["1=a", "2=b", "3=c"]);
        assert_eq!(items("a,=b"), ["a", "=b"]);
        assert!(items(" ,; ").is_empty());
    }
}
