//! Keeps comparisons of the cell version out of the state machine, which must ask for a rule by its name.

use super::TextFile;
use super::rust_code::{Token, tokens};

const MACHINE: &str = "crates/machine/src/";

/// These name the rules, keep the behaviour of old versions, and choose a format.
const MAY_COMPARE: [&str; 3] = ["rules.rs", "compat/", "encoding/"];

pub(super) fn problems(file: &TextFile) -> Vec<String> {
    let Some(name) = file.path.strip_prefix(MACHINE).filter(|name| name.ends_with(".rs")) else {
        return Vec::new();
    };
    if name.contains("tests") || MAY_COMPARE.iter().any(|allowed| name.starts_with(allowed)) {
        return Vec::new();
    }
    let tokens = tokens(&file.text);
    let comparisons = (0..tokens.len()).filter(|place| is_compared(&tokens, *place));
    let advice = "this compares a cell version: give the rule a name in rules.rs, and ask for that";
    comparisons.map(|place| format!("{}:{}: {advice}", file.path, tokens[place].line)).collect()
}

/// Whether the token is a version that an operator, or a range in a pattern, follows.
fn is_compared(tokens: &[Token<'_>], place: usize) -> bool {
    let name = tokens[place].text;
    if name != "version" && !name.ends_with("_VERSION") {
        return false;
    }
    let following = String::from_iter(tokens[place + 1..].iter().take(4).map(|token| token.text));
    let following = following.strip_prefix("()").unwrap_or(&following);
    let preceding = String::from_iter(tokens[place.saturating_sub(2)..place].iter().map(|token| token.text));
    // The keys of etcd have versions too, so only a constant counts on the right of an operator.
    let is_right_side = name != "version" && [">=", "<=", "==", "!="].contains(&preceding.as_str());
    is_right_side || ["<", ">", "==", "!=", ".."].iter().any(|operator| following.starts_with(operator))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_are_found_outside_the_rules() {
        let found = |name: &str, text: &str| {
            problems(&TextFile { path: format!("{MACHINE}{name}"), text: text.to_owned() }).len()
        };
        for code in ["state.version() >= 2", "version < 7", "LAPSE_VERSION.. => 1", "to >= LAPSE_VERSION"] {
            assert_eq!(found("state/locks.rs", code), 1, "{code}");
            assert_eq!(found("compat/version_6/mod.rs", code), 0, "{code}");
        }
        for code in ["Some(version) => 1", "version => 1", "let version = self.version();", "// version < 7"]
        {
            assert_eq!(found("state/locks.rs", code), 0, "{code}");
        }
    }
}
