//! Reads just enough Rust to find modules and paths, without comments, strings and tests.

use std::collections::BTreeSet;

/// A word, `::`, or any other character of the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    pub(super) line: usize,
}

/// A path such as `crate::a::B`. `use crate::a::{B, C as D}` has two of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Path<'a> {
    pub(super) segments: Vec<&'a str>,
    /// What the code calls it: `B` and `D`.
    pub(super) name: &'a str,
    pub(super) line: usize,
}

/// The tokens of a file. Items with `#[cfg(test)]` are left out.
pub(super) fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut all = Vec::new();
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let (length, is_code) = next_piece(rest);
        let (piece, after) = rest.split_at(length);
        if is_code {
            all.push(Token { text: piece, line });
        }
        line += piece.matches('\n').count();
        rest = after;
    }
    without_tests(&all)
}

/// The modules that a file declares, `mod a;`, in their order.
pub(super) fn modules<'a>(tokens: &[Token<'a>]) -> Vec<&'a str> {
    let declared = tokens.windows(3).filter(|three| three[0].text == "mod" && three[2].text == ";");
    declared.map(|three| three[1].text).collect()
}

/// The names of everything that a file defines.
pub(super) fn items<'a>(tokens: &[Token<'a>]) -> BTreeSet<&'a str> {
    const KEYWORDS: [&str; 8] = ["const", "enum", "fn", "static", "struct", "trait", "type", "union"];
    let defined = tokens.windows(2).filter(|two| KEYWORDS.contains(&two[0].text));
    defined.map(|two| two[1].text).collect()
}

/// What a file imports or exports by `use`.
pub(super) fn imports<'a>(tokens: &[Token<'a>]) -> Vec<Path<'a>> {
    let mut found = Vec::new();
    for (place, _) in tokens.iter().enumerate().filter(|(_, token)| token.text == "use") {
        read_paths(tokens, place + 1, &[], &mut found);
    }
    found
}

/// All paths that begin with `crate`, `super` or `self`.
pub(super) fn own_paths<'a>(tokens: &[Token<'a>]) -> Vec<Path<'a>> {
    let mut found = Vec::new();
    for (place, token) in tokens.iter().enumerate() {
        let begins = place == 0 || tokens[place - 1].text != "::";
        let leads_on = tokens.get(place + 1).is_some_and(|next| next.text == "::");
        if begins && leads_on && matches!(token.text, "crate" | "super" | "self") {
            read_paths(tokens, place, &[], &mut found);
        }
    }
    found
}

/// Reads the path that begins at `place`, or all paths of a group in braces. Returns the place after it.
fn read_paths<'a>(
    tokens: &[Token<'a>],
    mut place: usize,
    before: &[&'a str],
    found: &mut Vec<Path<'a>>,
) -> usize {
    let text = |place: usize| tokens.get(place).map_or("", |token| token.text);
    let mut segments = before.to_vec();
    while text(place) != "{" {
        let Some(Token { text: segment, line }) = tokens.get(place).copied() else { return place };
        // `a::{self}` is `a`.
        if segment != "self" || segments.is_empty() {
            segments.push(segment);
        }
        let goes_on = |next: &str| next == "{" || next == "*" || next.starts_with(is_word);
        if text(place + 1) == "::" && goes_on(text(place + 2)) {
            place += 2;
            continue;
        }
        let renamed = text(place + 1) == "as";
        let name = if renamed { text(place + 2) } else { segments.last().copied().unwrap_or_default() };
        found.push(Path { segments, name, line });
        return if renamed { place + 3 } else { place + 1 };
    }
    place += 1;
    while !matches!(text(place), "}" | "") {
        place = if text(place) == "," { place + 1 } else { read_paths(tokens, place, &segments, found) };
    }
    place + 1
}

/// The length of what the text begins with, and whether it is code.
fn next_piece(text: &str) -> (usize, bool) {
    if let Some(length) = comment(text).or_else(|| string(text)).or_else(|| character(text)) {
        return (length, false);
    }
    if text.starts_with("::") {
        return (2, true);
    }
    let word = text.find(|letter| !is_word(letter)).unwrap_or(text.len());
    if word > 0 {
        return (word, true);
    }
    let first = text.chars().next().unwrap_or(' ');
    (first.len_utf8(), !first.is_whitespace())
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn comment(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    text.starts_with("/*").then(|| text.find("*/").map_or(text.len(), |end| end + 2))
}

/// Any kind of string: `"…"`, `b"…"`, `r#"…"#`.
fn string(text: &str) -> Option<usize> {
    let body = text.trim_start_matches(['b', 'c', 'r']);
    let prefix = &text[..text.len() - body.len()];
    if prefix.ends_with('r') {
        let inside = body.trim_start_matches('#');
        let end = format!("\"{}", "#".repeat(body.len() - inside.len()));
        let inside = inside.strip_prefix('"')?;
        return Some(text.len() - inside.len() + inside.find(&end)? + end.len());
    }
    let inside = body.strip_prefix('"')?;
    let mut escaped = false;
    let end = inside.find(|letter| {
        let ends = letter == '"' && !escaped;
        escaped = letter == '\\' && !escaped;
        ends
    });
    Some(text.len() - inside.len() + end? + 1)
}

/// `'a'` or `'\n'`, but not the lifetime `'a`.
fn character(text: &str) -> Option<usize> {
    let inside = text.strip_prefix('\'')?;
    if inside.starts_with('\\') {
        return Some(inside.get(2..)?.find('\'')? + 4);
    }
    let first = inside.chars().next()?.len_utf8();
    inside[first..].starts_with('\'').then_some(first + 2)
}

/// Leaves out each item that follows `#[cfg(test)]`.
fn without_tests<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    const TEST: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];
    let mut kept = Vec::new();
    let mut place = 0;
    while place < tokens.len() {
        let next = tokens[place..].iter().map(|token| token.text);
        if next.take(TEST.len()).eq(TEST) {
            place = end_of_item(tokens, place);
        } else {
            kept.push(tokens[place]);
            place += 1;
        }
    }
    kept
}

fn end_of_item(tokens: &[Token<'_>], begin: usize) -> usize {
    let mut depth = 0;
    for (place, token) in tokens.iter().enumerate().skip(begin) {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            // The item was the last one in a block.
            ")" | "]" | "}" if depth == 0 => return place,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if depth == 0 && matches!(token.text, "}" | ";") {
            return place + 1;
        }
    }
    tokens.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<&str> {
        tokens(text).iter().map(|token| token.text).collect()
    }

    #[test]
    fn comments_strings_and_tests_are_no_code() {
        assert_eq!(words("a // b \"\n/* c */ d"), ["a", "d"]);
        assert_eq!(
            words(r##"a("b\"c", br#"d"e"#, r"\", 'f', '\'', b'"') crate"##).concat(),
            "a(,,,,,b)crate"
        );
        assert_eq!(words("&'a b<'_>").concat(), "&'ab<'_>");
        assert_eq!(words("#[cfg(test)]\nmod tests { fn a() {} }\nb"), ["b"]);
        assert_eq!(words("#[cfg(test)] mod a; #[cfg(test)] #[b] fn c(d: [u8; 2]) { e } f"), ["f"]);
        assert_eq!(tokens("\"\n\"\na")[0].line, 3);
    }

    #[test]
    fn paths_are_found_with_their_names() {
        let text = "use crate::a::{self, b::{C as D, E}, F};\nlet g = crate::h::i::<super::J>(x::self::k);";
        let tokens = tokens(text);
        let found = own_paths(&tokens);
        let shown: Vec<_> =
            found.iter().map(|path| (path.segments.join("::"), path.name, path.line)).collect();
        let expected = [
            ("crate::a", "a", 1),
            ("crate::a::b::C", "D", 1),
            ("crate::a::b::E", "E", 1),
            ("crate::a::F", "F", 1),
            ("crate::h::i", "i", 2),
            ("super::J", "J", 2),
        ];
        assert_eq!(shown, expected.map(|(path, name, line)| (path.to_owned(), name, line)));
        assert_eq!(imports(&tokens).len(), 4);
    }

    #[test]
    fn items_are_found_by_their_keywords() {
        let found = items(&tokens("pub struct A;\nconst fn b() { let c = 1; }\nimpl A { const D: u8 = 1; }"));
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["A", "D", "b", "fn"]);
    }

    #[test]
    fn modules_are_found_in_their_order() {
        assert_eq!(
            modules(&tokens("pub(crate) mod b;\nmod a;\nmod c { }\n#[cfg(test)]\nmod d;")),
            ["b", "a"]
        );
    }
}
