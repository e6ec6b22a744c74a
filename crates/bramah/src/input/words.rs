//! Splits a text into words, which may be quoted.

use std::borrow::Cow;

/// The words of a text. A word with blanks must have quotes, `'…'` or `"…"`. Within the latter, `\"` means a
/// quote, and `\\` a backslash.
#[derive(Debug)]
pub struct Words<'text> {
    /// The text after the blank that follows the last word; `None` if there was no such blank.
    rest: Option<&'text str>,
}

impl<'text> Words<'text> {
    /// Begins with this text.
    pub fn of(text: &'text str) -> Self {
        Self { rest: Some(text) }
    }

    /// The next word; `None` at the end.
    pub fn word(&mut self) -> Result<Option<Cow<'text, str>>, String> {
        let text = self.rest.unwrap_or_default().trim_start();
        let (word, after) = match text.chars().next() {
            None => return Ok(None),
            Some(quote @ ('"' | '\'')) => {
                let (word, after) = quoted(&text[1..], quote)
                    .ok_or_else(|| format!("the closing quote {quote} is missing"))?;
                if !after.is_empty() && !after.starts_with(char::is_whitespace) {
                    return Err(format!("a space is missing after the closing quote {quote}"));
                }
                (word, after)
            }
            Some(_) => {
                let end = text.find(char::is_whitespace).unwrap_or(text.len());
                (Cow::Borrowed(&text[..end]), &text[end..])
            }
        };
        let blank = after.chars().next();
        self.rest = blank.map(|blank| &after[blank.len_utf8()..]);
        Ok(Some(word))
    }

    /// The rest of the text, unchanged; `None` if not even a blank follows the last word.
    pub fn rest(&mut self) -> Option<&'text str> {
        self.rest.take()
    }
}

/// Splits a text at the closing quote.
fn quoted(text: &str, quote: char) -> Option<(Cow<'_, str>, &str)> {
    if quote == '\'' {
        let (word, after) = text.split_once(quote)?;
        return Some((word.into(), after));
    }
    let mut word = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '"' => return Some((word.into(), chars.as_str())),
            '\\' if chars.as_str().starts_with(['"', '\\']) => word.extend(chars.next()),
            char => word.push(char),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Result<Vec<String>, String> {
        let (mut words, mut found) = (Words::of(text), Vec::new());
        while let Some(word) = words.word()? {
            found.push(word.into_owned());
        }
        Ok(found)
    }

    #[test]
    fn a_word_with_blanks_stands_in_quotes() {
        for text in ["set '/a b' c", " set \"/a b\"  c ", "'set'\t'/a b' \"c\""] {
            assert_eq!(all(text), Ok(vec!["set".into(), "/a b".into(), "c".into()]), "{text}");
        }
        assert_eq!(all(r#""/a \"b\" \\ \c" /it's"#), Ok(vec![r#"/a "b" \ \c"#.into(), "/it's".into()]));
        assert_eq!(all(""), Ok(Vec::new()));
        assert!(all("'/a b").is_err_and(|error| error.contains("closing quote")));
        assert!(all("'/a b'c").is_err_and(|error| error.contains("a space is missing")));
    }

    #[test]
    fn the_rest_is_taken_as_it_is() {
        for (text, rest) in [("'/a'  b 'c' ", Some(" b 'c' ")), ("/a ", Some("")), ("/a", None)] {
            let mut words = Words::of(text);
            assert_eq!(words.word(), Ok(Some("/a".into())));
            assert_eq!(words.rest(), rest, "{text:?}");
        }
    }
}
