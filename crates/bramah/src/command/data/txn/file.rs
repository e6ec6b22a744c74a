//! A transaction in a file, with one guard or operation on each line.

use super::Lists;
use super::language::{Operation, guard, operation};
use crate::input;

/// Parses a transaction; `name` is for errors.
pub(super) fn read(text: &str, name: &str) -> Result<Lists, String> {
    let mut lists = Lists::default();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if !line.is_empty() && !line.starts_with('#') {
            take(&mut lists, line).map_err(|why| format!("{name}:{}: {why}", index + 1))?;
        }
    }
    Ok(lists)
}

fn take(lists: &mut Lists, line: &str) -> Result<(), String> {
    let (list, text) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    match list.to_ascii_lowercase().as_str() {
        "if" => lists.guards.push(guard(text)?),
        "then" => lists.then.push(without_last_blanks(text)?),
        "else" => lists.otherwise.push(without_last_blanks(text)?),
        _ => {
            return Err(format!(
                "{:?} does not begin with `if`, `then` or `else`; put one of them before it",
                input::shortened(line)
            ));
        }
    }
    Ok(())
}

/// Users do not see blanks at the end of a line. In the place of the contents, they mean that these are
/// missing.
fn without_last_blanks(text: &str) -> Result<Operation, String> {
    let trimmed = text.trim_end();
    match operation(trimmed)? {
        Operation::Set { contents, .. } if contents.is_empty() && trimmed != text => {
            operation(&format!("{trimmed} "))
        }
        read => Ok(read),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_guard_or_an_operation() {
        let text = "# one step\n\nif absent /a\n  THEN set '/a b' c d \nthen\tmkdir /d\nelse rm /a\n";
        let lists = read(text, "f").expect("it is good");
        let set = Operation::Set { path: "/a b".into(), contents: "c d".into(), parents: false };
        assert_eq!((lists.guards.len(), &lists.then[0], lists.then.len()), (1, &set, 2));
        assert_eq!(lists.otherwise, [Operation::Remove("/a".into())]);
        for (text, why) in [
            ("\nset /a b", "f:2: \"set /a b\" does not begin with `if`, `then` or `else`"),
            ("then frob /a", "f:1: \"frob /a\" is not an operation"),
            ("then set /a ", "the contents are missing"),
            ("if", "first word is missing"),
        ] {
            let error = read(text, "f").map(|_| ()).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
    }
}
