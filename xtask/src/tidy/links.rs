//! Checks the links of all pages, and the pages that code, alerts and messages name as `docs/PAGE.md`.

use std::path::Path;

use super::TextFile;
use crate::markdown::{self, Link, SUMMARY};

/// The tests of these tools name pages that do not exist, and the programs of releases are frozen.
const UNCHECKED: [&str; 3] = ["xtask/src/tidy/", "xtask/src/markdown.rs", "crates/released/"];

pub(super) fn problems(root: &Path, files: &[TextFile]) -> Vec<String> {
    let text_of = |path: &str| files.iter().find(|file| file.path == path).map(|file| file.text.as_str());
    let mut problems = Vec::new();
    for TextFile { path, text } in
        files.iter().filter(|file| !UNCHECKED.iter().any(|it| file.path.starts_with(it)))
    {
        let links = if path.ends_with(".md") { markdown::links(path, text) } else { mentions(text) };
        for Link { line, file, anchor } in links {
            match text_of(&file) {
                None if !root.join(&file).exists() => {
                    problems.push(format!("{path}:{line}: there is no {file}"))
                }
                Some(page) if !anchor.is_empty() && !markdown::anchors(page).contains(&anchor) => {
                    problems.push(format!("{path}:{line}: {file} has no heading for #{anchor}"));
                }
                _ => {}
            }
        }
    }
    let chapters = markdown::links(SUMMARY, text_of(SUMMARY).unwrap_or_default());
    let is_page = |path: &str| path.starts_with("docs/") && path.ends_with(".md") && path != SUMMARY;
    let missing =
        files.iter().filter(|it| is_page(&it.path) && chapters.iter().all(|link| link.file != it.path));
    problems.extend(missing.map(|file| format!("{}:1: add this page to {SUMMARY}", file.path)));
    problems
}

fn mentions(text: &str) -> Vec<Link> {
    let word = |rest: &str| {
        String::from_iter(
            rest.chars().take_while(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || *it == '-'),
        )
    };
    let mut links = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        for rest in text.split("docs/").skip(1) {
            let name = word(rest);
            if let Some(rest) = rest[name.len()..].strip_prefix(".md") {
                let anchor = rest.strip_prefix('#').map(word).unwrap_or_default();
                links.push(Link { line, file: format!("docs/{name}.md"), anchor });
            }
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_headings_and_chapters_are_found() {
        let files = [
            (SUMMARY, "- [A](a.md)"),
            ("docs/a.md", "# One\n[x](b.md#two) [y](#one) [z](c.md)"),
            ("docs/b.md", "# Three"),
            ("alerts.yml", "see docs/a.md#one and docs/a.md#two."),
        ];
        let files = files.map(|(path, text)| TextFile { path: path.into(), text: text.into() });
        assert_eq!(
            problems(Path::new("/nonexistent"), &files),
            [
                "docs/a.md:2: docs/b.md has no heading for #two",
                "docs/a.md:2: there is no docs/c.md",
                "alerts.yml:1: docs/a.md has no heading for #two",
                "docs/b.md:1: add this page to docs/SUMMARY.md",
            ]
        );
    }
}
