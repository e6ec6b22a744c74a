//! Keeps the policy of a replica a pure function of its view. Clippy can ban calls only in a whole crate.

use super::TextFile;

const POLICY: &str = "crates/cell/src/policy/";

const BANNED: &[&str] = &[
    "openraft::",
    "tokio",
    "async ",
    "Instant",
    "SystemTime",
    "Mutex",
    "RwLock",
    "Atomic",
    "rand::",
    "tracing::",
    "std::fs",
    "std::io",
    "std::thread",
    "crate::storage",
    "crate::raft",
];

pub(super) fn problems(file: &TextFile) -> Vec<String> {
    if !file.path.starts_with(POLICY) || !file.path.ends_with(".rs") || file.path.ends_with("/tests.rs") {
        return Vec::new();
    }
    let found = (1..).zip(file.text.lines()).filter_map(|(number, line): (usize, &str)| {
        let word = BANNED.iter().find(|word| line.contains(**word))?.trim();
        Some(format!(
            "{}:{number}: the policy must not use {word}: measure it in `vitals`, and add it to the view",
            file.path
        ))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_found_only_in_the_policy() {
        let found = |path: &str| {
            problems(&TextFile { path: path.to_owned(), text: "\nlet now = Instant::now();".to_owned() })
        };
        assert!(
            found("crates/cell/src/policy/leader.rs")[0]
                .contains("leader.rs:2: the policy must not use Instant")
        );
        assert_eq!(found("crates/cell/src/vitals/mod.rs"), [""; 0]);
    }
}
