//! The language of `bramah txn`: each text contains one guard or operation.

use bramah_client::{Comparison, Sequencer};

use crate::input::{self, Words};

/// A condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Guard {
    Exists(String),
    Absent(String),
    Generation(String, u64),
    Held(Sequencer),
    Counter(String, Comparison, i64),
}

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Set { path: String, contents: String, parents: bool },
    MakeDirectory { path: String, parents: bool },
    Remove(String),
    RemoveTree(String),
    Increment(String, i64),
    Reset(String, i64),
}

/// The rest after the first word.
struct Arguments<'text>(Words<'text>);

impl<'text> Arguments<'text> {
    fn next(&mut self, what: &str) -> Result<String, String> {
        self.0.word()?.map(Into::into).ok_or_else(|| format!("{what} is missing"))
    }

    fn path(&mut self) -> Result<String, String> {
        input::node(&self.next("the path")?)
    }

    /// A path, and whether to create missing directories. No path begins like a flag.
    fn path_to_make(&mut self) -> Result<(String, bool), String> {
        match self.next("the path")?.as_str() {
            "-p" | "--parents" => Ok((self.path()?, true)),
            path => Ok((input::node(path)?, false)),
        }
    }

    fn number<N: std::str::FromStr>(&mut self, what: &str) -> Result<N, String> {
        let word = self.next(what)?;
        word.parse().map_err(|_| format!("{word:?} is not a number, and {what} must be one"))
    }

    /// The rest of the text, unchanged.
    fn contents(&mut self) -> Result<String, String> {
        match self.0.rest() {
            Some("") => {
                Err("the contents are missing; for an empty file, remove the space before them".into())
            }
            rest => Ok(rest.unwrap_or_default().to_owned()),
        }
    }

    /// A sequencer usually comes from a variable without suitable quotes, so blanks belong to it.
    fn sequencer(&mut self) -> Result<Sequencer, String> {
        let text = input::bare(self.0.rest().unwrap_or_default());
        if text.is_empty() {
            return Err("the sequencer is missing".into());
        }
        text.parse().map_err(|error: bramah_client::InvalidSequencer| error.to_string())
    }

    fn end(&mut self) -> Result<(), String> {
        match self.0.rest().unwrap_or_default().trim() {
            "" => Ok(()),
            rest => {
                let rest = input::shortened(rest);
                Err(format!("{rest:?} is unexpected; put a path that contains spaces in quotes"))
            }
        }
    }
}

pub(crate) fn guard(text: &str) -> Result<Guard, String> {
    parse(text, "a guard", |verb, arguments| {
        Ok(Some(match verb {
            "exists" => Guard::Exists(arguments.path()?),
            "absent" => Guard::Absent(arguments.path()?),
            "generation" => Guard::Generation(arguments.path()?, arguments.number("the generation")?),
            "held" => Guard::Held(arguments.sequencer()?),
            "counter" => {
                Guard::Counter(arguments.path()?, comparison(arguments)?, arguments.number("the value")?)
            }
            _ => return Ok(None),
        }))
    })
}

fn comparison(arguments: &mut Arguments<'_>) -> Result<Comparison, String> {
    Ok(match arguments.next("the comparison")?.as_str() {
        "<" => Comparison::Less,
        "<=" => Comparison::AtMost,
        "=" | "==" => Comparison::Equal,
        "!=" => Comparison::NotEqual,
        ">=" => Comparison::AtLeast,
        ">" => Comparison::Greater,
        other => return Err(format!("{other:?} is not a comparison; use one of < <= = != >= >")),
    })
}

pub(crate) fn operation(text: &str) -> Result<Operation, String> {
    parse(text, "an operation", |verb, arguments| {
        Ok(Some(match verb {
            "set" => {
                let (path, parents) = arguments.path_to_make()?;
                Operation::Set { path, contents: arguments.contents()?, parents }
            }
            "mkdir" => {
                let (path, parents) = arguments.path_to_make()?;
                Operation::MakeDirectory { path, parents }
            }
            "rm" => Operation::Remove(arguments.path()?),
            "rm-tree" => Operation::RemoveTree(arguments.path()?),
            "incr" => Operation::Increment(arguments.path()?, arguments.number("the number to add")?),
            "reset" => Operation::Reset(arguments.path()?, arguments.number("the value")?),
            _ => return Ok(None),
        }))
    })
}

/// The first word decides how to parse the rest.
fn parse<T>(
    text: &str,
    what: &str,
    read: impl FnOnce(&str, &mut Arguments<'_>) -> Result<Option<T>, String>,
) -> Result<T, String> {
    let mut arguments = Arguments(Words::of(text));
    let found = arguments.next("the first word").and_then(|verb| {
        read(&verb.to_ascii_lowercase(), &mut arguments)?
            .ok_or_else(|| format!("{verb:?} is unknown; see `bramah txn --help`"))
    });
    let found = found.and_then(|found| arguments.end().map(|()| found));
    found.map_err(|why| format!("{:?} is not {what}: {why}", input::shortened(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_are_read() {
        let held = |text: &str| text.parse().map(Guard::Held).expect("a sequencer");
        assert_eq!(guard("exists /a"), Ok(Guard::Exists("/a".into())));
        assert_eq!(guard("absent  /a "), Ok(Guard::Absent("/a".into())));
        assert_eq!(guard("generation /a 3"), Ok(Guard::Generation("/a".into(), 3)));
        assert_eq!(guard("held /a#x1.2"), Ok(held("/a#x1.2")));
        assert_eq!(guard("counter /n >= -3"), Ok(Guard::Counter("/n".into(), Comparison::AtLeast, -3)));
        for (text, why) in [
            ("", "first word is missing"),
            ("exist /a", "--help"),
            ("exists", "path is missing"),
            ("exists /a /b", "is unexpected; put a path that contains spaces in quotes"),
            ("exists a", "write it in full"),
            ("held", "sequencer is missing"),
            ("held /a", "is not a sequencer"),
            ("generation /a three", "is not a number"),
            ("counter /n ~ 3", "is not a comparison"),
        ] {
            let error = guard(text).expect_err(text);
            assert!(error.contains(why) && error.contains("is not a guard"), "{error}");
        }
        for text in ["held /a b#x1.2", "held '/a b#x1.2'", "held \"/a b#x1.2\" "] {
            assert_eq!(guard(text), Ok(held("/a b#x1.2")), "{text}");
        }
    }

    #[test]
    fn operations_are_read() {
        let set = |path: &str, contents: &str| {
            Ok(Operation::Set { path: path.into(), contents: contents.into(), parents: false })
        };
        assert_eq!(operation("set /a  b c "), set("/a", " b c "));
        assert_eq!(operation("set /a"), set("/a", ""));
        assert_eq!(operation("set '/a b' 'c'"), set("/a b", "'c'"));
        assert_eq!(operation("mkdir /a"), Ok(Operation::MakeDirectory { path: "/a".into(), parents: false }));
        assert_eq!(
            operation("mkdir --parents /a/b"),
            Ok(Operation::MakeDirectory { path: "/a/b".into(), parents: true })
        );
        assert_eq!(operation("rm-tree \"/a b\""), Ok(Operation::RemoveTree("/a b".into())));
        assert_eq!(operation("incr /n -1"), Ok(Operation::Increment("/n".into(), -1)));
        assert!(operation("incr /n").is_err_and(|error| error.contains("the number to add is missing")));
    }

    /// `set /a $VARIABLE` of one without a value.
    #[test]
    fn contents_that_are_missing_empty_no_file() {
        assert!(operation("set /a ").is_err_and(|error| error.contains("the contents are missing")));
    }
}
