//! Parses the expression in a `filter`.

use regex_lite::{Regex, RegexBuilder};

const MAX_BYTES: usize = 16 << 10;
const MAX_DEPTH: usize = 32;
const MAX_COMPARISONS: usize = 256;
/// The memory for all compiled patterns of a filter. It also bounds the time of a match.
const MAX_PATTERN_BYTES: usize = 128 << 10;

type Parsed<T> = Result<T, String>;

pub(super) enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Comparison),
}

pub(super) struct Comparison {
    pub(super) selector: Vec<String>,
    pub(super) test: Test,
    /// As in `!=` or `not in`. In a list, it applies to each item.
    pub(super) is_negated: bool,
    /// Whether the selector ends in the key of a map, which may be absent. Any other field has at least its zero value.
    pub(super) is_of_map: bool,
}

pub(super) enum Test {
    Equals(String),
    Contains(String),
    IsEmpty,
    Matches(Regex),
}

/// `examine` refuses a selector, or tells whether it leads into a map.
pub(super) fn parse(text: &str, examine: &dyn Fn(&[String]) -> Parsed<bool>) -> Parsed<Expression> {
    if text.len() > MAX_BYTES {
        return Err(format!("it is longer than {MAX_BYTES} bytes"));
    }
    let pattern_bytes = MAX_PATTERN_BYTES / text.matches("matches").count().max(1);
    let mut parser = Parser { rest: text, comparisons: 0, pattern_bytes, examine };
    let whole = parser.any(0)?;
    if parser.rest.trim().is_empty() { Ok(whole) } else { Err(parser.expected("`and`, `or` or the end")) }
}

struct Parser<'a> {
    rest: &'a str,
    comparisons: usize,
    pattern_bytes: usize,
    examine: &'a dyn Fn(&[String]) -> Parsed<bool>,
}

/// Only the operator after it tells whether this is a selector or a value.
enum Operand {
    Quoted(String),
    Bare(Vec<String>),
}

fn is_of_word(letter: char) -> bool {
    letter.is_alphanumeric() || "_/".contains(letter)
}

impl Parser<'_> {
    /// Takes a symbol or a whole word, if it follows.
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let ends = |rest: &&str| !token.starts_with(is_of_word) || !rest.starts_with(is_of_word);
        self.rest.strip_prefix(token).filter(ends).map(|rest| self.rest = rest).is_some()
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.trim() {
            "" => format!("expected {what}, but it ends"),
            rest => format!("expected {what} before {:?}", &rest[..rest.floor_char_boundary(40)]),
        }
    }

    fn any(&mut self, depth: usize) -> Parsed<Expression> {
        let mut alternatives = vec![self.all(depth)?];
        while self.eat("or") {
            alternatives.push(self.all(depth)?);
        }
        Ok(Expression::Any(alternatives))
    }

    fn all(&mut self, depth: usize) -> Parsed<Expression> {
        let mut conditions = vec![self.single(depth)?];
        while self.eat("and") {
            conditions.push(self.single(depth)?);
        }
        Ok(Expression::All(conditions))
    }

    fn single(&mut self, depth: usize) -> Parsed<Expression> {
        if depth > MAX_DEPTH {
            return Err(format!("it is nested more than {MAX_DEPTH} times"));
        }
        if self.eat("not") {
            return Ok(Expression::Not(Box::new(self.single(depth + 1)?)));
        }
        if self.eat("(") {
            let inner = self.any(depth + 1)?;
            return if self.eat(")") { Ok(inner) } else { Err(self.expected("`)`")) };
        }
        self.comparisons += 1;
        if self.comparisons > MAX_COMPARISONS {
            return Err(format!("it has more than {MAX_COMPARISONS} comparisons"));
        }
        self.comparison().map(Expression::Compare)
    }

    fn comparison(&mut self) -> Parsed<Comparison> {
        let left = self.operand()?;
        let is = self.eat("is");
        let has_not = self.eat("not");
        let is_plain = !is && !has_not;
        let (selected, test, is_negated) = match () {
            () if is && self.eat("empty") => (left, Test::IsEmpty, has_not),
            () if is => return Err(self.expected("`empty`")),
            () if is_plain && self.eat("==") => (left, Test::Equals(self.operand()?.value()), false),
            () if is_plain && self.eat("!=") => (left, Test::Equals(self.operand()?.value()), true),
            () if self.eat("in") => (self.operand()?, Test::Contains(left.value()), has_not),
            () if self.eat("contains") => (left, Test::Contains(self.operand()?.value()), has_not),
            () if self.eat("matches") => {
                let pattern = self.operand()?.value();
                let built = RegexBuilder::new(&pattern).size_limit(self.pattern_bytes).build();
                (left, Test::Matches(built.map_err(|error| format!("{pattern:?}: {error}"))?), has_not)
            }
            () => return Err(self.expected("`==`, `!=`, `in`, `contains`, `matches` or `is empty`")),
        };
        let selector = selected.selector()?;
        Ok(Comparison { is_of_map: (self.examine)(&selector)?, selector, test, is_negated })
    }

    fn operand(&mut self) -> Parsed<Operand> {
        if let Some(text) = self.quoted()? {
            return Ok(Operand::Quoted(text));
        }
        let sign = if self.eat("-") { "-" } else { "" };
        let mut names = vec![sign.to_owned() + self.word()?];
        loop {
            if self.eat(".") {
                names.push(self.word()?.to_owned());
            } else if self.eat("[") {
                let key = self.quoted()?.filter(|_| self.eat("]"));
                names.push(key.ok_or_else(|| self.expected("a key in quotes, and `]`"))?);
            } else {
                return Ok(Operand::Bare(names));
            }
        }
    }

    fn word(&mut self) -> Parsed<&str> {
        let (word, rest) =
            self.rest.split_at(self.rest.find(|it| !is_of_word(it)).unwrap_or(self.rest.len()));
        if word.is_empty() {
            return Err(self.expected("a selector, or a value in quotes"));
        }
        self.rest = rest;
        Ok(word)
    }

    fn quoted(&mut self) -> Parsed<Option<String>> {
        if self.eat("`") {
            let (text, rest) = self.rest.split_once('`').ok_or("a closing ` is missing")?;
            self.rest = rest;
            return Ok(Some(text.to_owned()));
        }
        if !self.rest.starts_with('"') {
            return Ok(None);
        }
        let mut texts = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = texts.next().and_then(Result::ok);
        let text = text.ok_or("a string has no closing quote, or a backslash that is not doubled")?;
        self.rest = &self.rest[texts.byte_offset()..];
        Ok(Some(text))
    }
}

impl Operand {
    fn value(self) -> String {
        match self {
            Operand::Quoted(text) => text,
            Operand::Bare(names) => names.join("."),
        }
    }

    /// In quotes, a selector is a JSON pointer.
    fn selector(self) -> Parsed<Vec<String>> {
        match self {
            Operand::Bare(names) => Ok(names),
            Operand::Quoted(text) => match text.strip_prefix('/') {
                Some(pointer) => {
                    Ok(pointer.split('/').map(|it| it.replace("~1", "/").replace("~0", "~")).collect())
                }
                None => Err(format!("{text:?} is a value, where a selector belongs")),
            },
        }
    }
}
