//! Reads version 1 of HCL, which Consul's files have, and JSON, which is a part of it. The libraries for HCL know only version 2,
//! and refuse the commas and quoted names that are common in these files.

use serde_json::{Map, Value};

const MAX_DEPTH: usize = 32;

type Parsed<T> = Result<T, String>;

/// Repeated blocks become a list. An error begins with the number of its line.
pub(crate) fn parse(text: &str) -> Parsed<Value> {
    let mut parser = Parser { rest: text };
    let whole = if parser.eat("{") { parser.fields("}", 0) } else { parser.fields("", 0) };
    let whole =
        whole.and_then(
            |whole| if parser.eat("") { Ok(whole) } else { Err(parser.expected("the end of the file")) },
        );
    whole.map_err(|why| {
        format!("line {}: {why}", 1 + text[..text.len() - parser.rest.len()].matches('\n').count())
    })
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Skips blanks and comments, and takes a token if it follows. The empty token is the end of the text.
    fn eat(&mut self, token: &str) -> bool {
        loop {
            self.rest = self.rest.trim_start();
            self.rest = match self.rest.as_bytes() {
                [b'#', ..] | [b'/', b'/', ..] => self.rest.split_once(['\n', '\r']).unwrap_or_default().1,
                [b'/', b'*', ..] if self.rest.contains("*/") => {
                    self.rest.split_once("*/").unwrap_or_default().1
                }
                _ if token.is_empty() => return self.rest.is_empty(),
                _ => return self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some(),
            };
        }
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.chars().next() {
            Some(found) => format!("expected {what}, but found {found:?}"),
            None => format!("expected {what}, but the file ends"),
        }
    }

    fn word(&mut self) -> &'a str {
        let is_part = |letter: char| letter.is_alphanumeric() || "_-.+".contains(letter);
        let (word, rest) =
            self.rest.split_at(self.rest.find(|letter| !is_part(letter)).unwrap_or(self.rest.len()));
        self.rest = rest;
        word
    }

    /// The rest of a string whose quote was taken.
    fn string(&mut self) -> Parsed<String> {
        let mut is_escaped = false;
        let end = self.rest.find(|letter| {
            let ends = letter == '\n' || (letter == '"' && !is_escaped);
            is_escaped = letter == '\\' && !is_escaped;
            ends
        });
        let (quoted, rest) = self.rest.split_at(end.map_or(self.rest.len(), |end| end + 1));
        let text = serde_json::from_str(&format!("\"{}", quoted.replace('\t', "\\t")));
        let text = text.map_err(|_| "a string has no closing quote, or a backslash that is not doubled")?;
        self.rest = rest;
        Ok(text)
    }

    fn name(&mut self) -> Parsed<String> {
        match self.eat("\"") {
            true => self.string(),
            false => Some(self.word().to_owned())
                .filter(|it| !it.is_empty())
                .ok_or_else(|| self.expected("a name, or a closing brace")),
        }
    }

    fn fields(&mut self, end: &str, depth: usize) -> Parsed<Value> {
        let mut fields = Map::new();
        while !self.eat(end) {
            let name = self.name()?;
            let value = self.assigned(depth + 1)?;
            let items = |value| if let Value::Array(items) = value { items } else { vec![value] };
            let value = match fields.remove(&name) {
                Some(earlier @ (Value::Object(_) | Value::Array(_))) => {
                    [items(earlier), items(value)].concat().into()
                }
                _ => value,
            };
            fields.insert(name, value);
            self.eat(",");
        }
        Ok(fields.into())
    }

    /// What follows a name: a value, a block, or the label of a block.
    fn assigned(&mut self, depth: usize) -> Parsed<Value> {
        if self.eat("=") || self.eat(":") || self.rest.starts_with('{') || depth > MAX_DEPTH {
            return self.value(depth);
        }
        let label = self.name().map_err(|_| self.expected("`=` or a block"))?;
        if self.eat("=") {
            return Err(format!("`=` is missing somewhere before `{label}`"));
        }
        Ok(Map::from_iter([(label, self.assigned(depth + 1)?)]).into())
    }

    fn value(&mut self, depth: usize) -> Parsed<Value> {
        match () {
            () if depth > MAX_DEPTH => Err("it is nested too deeply".to_owned()),
            () if self.eat("{") => self.fields("}", depth),
            () if self.eat("\"") => self.string().map(Value::from),
            () if self.eat("<<") => self.here_document(),
            () if self.eat("[") => {
                let mut items = Vec::new();
                while !self.eat("]") {
                    items.push(self.value(depth + 1)?);
                    self.eat(",");
                }
                Ok(items.into())
            }
            () => {
                let wrong = self.expected("a value, such as a number or a text in straight double quotes");
                serde_json::from_str(self.word()).map_err(|_| wrong)
            }
        }
    }

    fn here_document(&mut self) -> Parsed<Value> {
        let is_indented = self.eat("-");
        let marker = self.word();
        let mut lines = Vec::<&str>::new();
        loop {
            self.rest =
                self.rest.split_once('\n').ok_or_else(|| format!("the line `{marker}` is missing"))?.1;
            let line = self.rest.lines().next().unwrap_or_default();
            if line.trim() == marker {
                self.rest = &self.rest[line.len()..];
                let indent = if is_indented { &line[..line.len() - line.trim_start().len()] } else { "" };
                return Ok(String::from_iter(
                    lines.iter().flat_map(|it| [it.strip_prefix(indent).unwrap_or(it), "\n"]),
                )
                .into());
            }
            lines.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_syntaxes_give_the_same() {
        let hcl = "# one\r\nservice { name = \"a\\\"#\", port = 80 }\r\nservice = { /* two */ meta { \"x-y\" = true }\n tags = [\"b\",]\n\
                   notes = <<-END\n  text\n  END\n}\nlabelled \"c\" {}";
        let second = json!({ "meta": { "x-y": true }, "tags": ["b"], "notes": "text\n" });
        let expected =
            json!({ "service": [{ "name": "a\"#", "port": 80 }, second], "labelled": { "c": {} } });
        assert_eq!([parse(hcl), parse(&format!("{expected:#}"))], [Ok(expected.clone()), Ok(expected)]);
        assert!(parse("service {\n name = web }").unwrap_err().starts_with("line 2: expected a value"));
    }

    #[test]
    fn fuzz_hcl() {
        bramah_fuzz::fuzz!("hcl", |bytes| {
            if let Err(why) = parse(&String::from_utf8_lossy(bytes)) {
                assert!(why.starts_with("line "));
            }
        });
    }
}
