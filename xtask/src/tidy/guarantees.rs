//! Checks that every guarantee that a comment or a test cites has a row in `docs/guarantees.md`, with tests
//! that exist.
//!
//! An id consists of a capital letter, a hyphen and a number, and follows the word `guarantee` or
//! `guarantees`, as in `guarantee G-1` or `guarantees G-1, S-6`. So other text, such as the name of an
//! encoding, is not mistaken for one.

use std::collections::BTreeSet;

use super::TextFile;

const DOCUMENT: &str = "docs/guarantees.md";

/// The words before an id.
const WORDS: &[&str] = &["guarantee", "guarantees"];

/// The words between two ids. The comment marks of the next line count as an empty word.
const BETWEEN: &[&str] = &["", "and", "to"];

/// A guarantee in the document.
struct Row<'a> {
    line: usize,
    id: &'a str,
    tests: Vec<&'a str>,
}

pub(super) fn problems(files: &[TextFile]) -> Vec<String> {
    let document = files.iter().find(|file| file.path == DOCUMENT).map_or("", |file| file.text.as_str());
    let rows = rows(document);
    let sources: Vec<&TextFile> = files.iter().filter(|file| file.path.ends_with(".rs")).collect();
    let mut cited = BTreeSet::new();
    let mut problems = Vec::new();
    for source in &sources {
        for (line, id) in citations(&source.text) {
            if !rows.iter().any(|row| row.id == id) {
                let place = format!("{}:{line}", source.path);
                problems
                    .push(format!("{place}: {DOCUMENT} has no row for {id}: describe the guarantee there"));
            }
            cited.insert(id);
        }
    }
    for Row { line, id, tests } in &rows {
        let mut found = |what: String| problems.push(format!("{DOCUMENT}:{line}: {what}"));
        if !cited.contains(id) {
            found(format!("nothing cites {id}: cite it in its tests, or remove the row"));
        }
        if tests.is_empty() {
            found(format!("{id} has no test: add one that fails without it"));
        }
        for test in tests.iter().filter(|test| !exists(test, &sources)) {
            found(format!("the test `{test}` does not exist: write `crate: modules::function`"));
        }
    }
    problems
}

fn rows(document: &str) -> Vec<Row<'_>> {
    let mut rows = Vec::new();
    for (number, line) in document.lines().enumerate() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        if let [_, id, _, tests, _] = cells[..]
            && is_id(id)
        {
            // Every second part is between backticks.
            let tests = tests.split('`').skip(1).step_by(2).collect();
            rows.push(Row { line: number + 1, id, tests });
        }
    }
    rows
}

/// The ids that a text cites, each with its line.
fn citations(text: &str) -> Vec<(usize, &str)> {
    let mut citations = Vec::new();
    let mut citing = false;
    for (number, line) in text.lines().enumerate() {
        for word in line.split_whitespace() {
            let word = word.trim_matches(|letter: char| !letter.is_ascii_alphanumeric());
            if citing && is_id(word) {
                citations.push((number + 1, word));
            } else {
                let begins = WORDS.iter().any(|begin| word.eq_ignore_ascii_case(begin));
                citing = begins || (citing && BETWEEN.contains(&word));
            }
        }
    }
    citations
}

fn is_id(word: &str) -> bool {
    let [b'A'..=b'Z', b'-', number @ ..] = word.as_bytes() else { return false };
    !number.is_empty() && number.iter().all(u8::is_ascii_digit)
}

/// Whether the crate has the function, in a file that matches the beginning of the test's path.
fn exists(test: &str, sources: &[&TextFile]) -> bool {
    let Some((package, path)) = test.split_once(": ") else { return false };
    let folder = format!("crates/{}/", package.strip_prefix("bramah-").unwrap_or(package));
    let function = format!("fn {}(", path.rsplit("::").next().unwrap_or(path));
    sources.iter().any(|source| {
        let modules = source.path.strip_prefix(&folder).and_then(modules);
        modules.is_some_and(|modules| path.split("::").take(modules.len()).eq(modules))
            && source.text.contains(&function)
    })
}

/// `log` and `tail` for `src/log/tail.rs`; empty for the root of a crate.
fn modules(file: &str) -> Option<Vec<&str>> {
    let inside = ["src/", "tests/it/", "tests/model/"].iter().find_map(|folder| file.strip_prefix(folder))?;
    let mut modules: Vec<&str> = inside.strip_suffix(".rs")?.split('/').collect();
    if matches!(modules.last(), Some(&("lib" | "main" | "mod"))) {
        modules.pop();
    }
    Some(modules)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "/// Guarantee G-1: it lasts.\nfn it_lasts() {}\n";
    const ROW: &str = "| G-1 | It lasts. | `bramah-cell: log::tail::tests::it_lasts` |\n";

    fn found(source: &str, document: &str) -> Vec<String> {
        let file = |path: &str, text: &str| TextFile { path: path.to_owned(), text: text.to_owned() };
        problems(&[file("crates/cell/src/log/tail.rs", source), file(DOCUMENT, document)])
    }

    #[test]
    fn what_is_cited_has_a_row() {
        assert_eq!(found(SOURCE, ROW), [""; 0]);
        let problems = found(&format!("{SOURCE}// As ever (guarantees G-1,\n// S-6).\n"), ROW);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].starts_with("crates/cell/src/log/tail.rs:4: "), "{problems:?}");
    }

    #[test]
    fn a_row_is_cited() {
        let problems = found("fn it_lasts() {}\n", &format!("# Guarantees\n{ROW}"));
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].starts_with("docs/guarantees.md:2: "), "{problems:?}");
    }

    #[test]
    fn a_row_has_tests_that_exist() {
        for (tests, what) in [
            ("", "none"),
            ("`bramah-cell: log::tail::tests::it_ends`", "another function"),
            ("`bramah-cell: log::head::tests::it_lasts`", "another module"),
            ("`bramah-machine: log::tail::tests::it_lasts`", "another crate"),
            ("`log::tail::tests::it_lasts`", "no crate"),
        ] {
            assert_eq!(found(SOURCE, &format!("| G-1 | It lasts. | {tests} |\n")).len(), 1, "{what}");
        }
    }

    #[test]
    fn a_file_is_in_modules() {
        assert_eq!(modules("tests/it/storage/mod.rs"), Some(vec!["storage"]));
        assert_eq!(modules("src/lib.rs"), Some(vec![]));
        assert_eq!(modules("build.rs"), None);
    }

    #[test]
    fn other_text_is_no_id() {
        assert!(citations("// In UTF-8, with a SHA-1, on an X-25.\n").is_empty());
        for word in ["UTF-8", "SHA-1", "G-", "G-1a", "g-1"] {
            assert!(citations(&format!("// guarantee {word}\n")).is_empty(), "{word}");
        }
    }
}
