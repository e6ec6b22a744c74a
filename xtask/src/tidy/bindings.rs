//! Finds statements that bind several values at once, such as `let (a, b) = (x, y);`. Tests may do that.

use super::TextFile;
use super::rust_code::{Token, tokens};

/// The examples of earlier releases are never edited.
const FROZEN: &str = "crates/released/";

pub(super) fn problems(file: &TextFile) -> Vec<String> {
    if file.path.starts_with(FROZEN) || file.path.contains("tests/") || file.path.ends_with("tests.rs") {
        return Vec::new();
    }
    let tokens = tokens(&file.text);
    let packed = (0..tokens.len()).filter(|place| is_packed(&tokens[*place..]));
    packed
        .map(|place| format!("{}:{}: write one `let` for each value", file.path, tokens[place].line))
        .collect()
}

/// `if let` and `let … else` match several values together, and do not end with the tuple.
fn is_packed(tokens: &[Token<'_>]) -> bool {
    let end = || {
        let mut rest = after_parentheses(after("let", tokens)?)?;
        if let Some(types) = after(":", rest) {
            rest = after_parentheses(types)?;
        }
        after(";", after_parentheses(after("=", rest)?)?)
    };
    end().is_some()
}

fn after<'a, 'b>(text: &str, tokens: &'a [Token<'b>]) -> Option<&'a [Token<'b>]> {
    tokens.split_first().filter(|(first, _)| first.text == text).map(|(_, rest)| rest)
}

fn after_parentheses<'a, 'b>(tokens: &'a [Token<'b>]) -> Option<&'a [Token<'b>]> {
    let inside = after("(", tokens)?;
    let mut depth = 1;
    let end = inside.iter().position(|token| {
        depth += i32::from(token.text == "(") - i32::from(token.text == ")");
        depth == 0
    })?;
    Some(&inside[end + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tuple_that_is_built_to_be_taken_apart_is_found() {
        let found = |text: &str| problems(&TextFile { path: "a.rs".to_owned(), text: text.to_owned() }).len();
        for packed in ["let (a, mut b) = (f(x), \")\");", "let (a, b): (u8, u8) = (1, 2);"] {
            assert_eq!(found(packed), 1, "{packed}");
        }
        let others = [
            "let (a, b) = f(x, y);",
            "let (a, b) = (x, y).into();",
            "if let (Some(a), Some(b)) = (x, y) {}",
            "let (Some(a), Some(b)) = (x, y) else { return };",
        ];
        for other in others {
            assert_eq!(found(other), 0, "{other}");
        }
    }
}
