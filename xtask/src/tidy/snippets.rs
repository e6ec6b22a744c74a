//! Checks that the Go and Python in the guides is part of the clients' tests or examples, and so compiles and runs.

use super::TextFile;

/// The name of each language in Markdown, and its file extension.
const LANGUAGES: [(&str, &str); 2] = [("go", ".go"), ("python", ".py")];

/// A test runs the programs on this page as they are.
const RUN_DIRECTLY: &str = "docs/http-examples.md";

pub(super) fn problems(files: &[TextFile]) -> Vec<String> {
    let is_guide = |path: &str| path == "README.md" || (path.starts_with("docs/") && path != RUN_DIRECTLY);
    let mut problems = Vec::new();
    for (language, extension) in LANGUAGES {
        let sources =
            files.iter().filter(|file| file.path.starts_with("clients/") && file.path.ends_with(extension));
        let sources = Vec::from_iter(sources.map(|file| Vec::from_iter(file.text.lines())));
        for guide in files.iter().filter(|file| is_guide(&file.path)) {
            for (line, block) in blocks(&guide.text, language) {
                if !sources.iter().any(|source| contains(source, &block)) {
                    problems.push(format!(
                        "{}:{line}: no file in clients/{language} has this code: copy it from a test there",
                        guide.path
                    ));
                }
            }
        }
    }
    problems
}

/// The fenced blocks in a language, each with its line number.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<(usize, Vec<&'a str>)> {
    let starts = (1..).zip(page.lines()).filter(|(_, line)| line.strip_prefix("```") == Some(language));
    starts
        .map(|(start, _)| (start, page.lines().skip(start).take_while(|line| *line != "```").collect()))
        .collect()
}

/// The source may indent the whole block further.
fn contains(source: &[&str], block: &[&str]) -> bool {
    let Some(first) = block.first() else { return false };
    source.windows(block.len()).any(|lines| {
        let indent = lines[0].strip_suffix(first).filter(|indent| indent.trim().is_empty());
        indent.is_some_and(|indent| {
            lines.iter().map(|line| line.strip_prefix(indent).unwrap_or(line)).eq(block.iter().copied())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_must_match_its_source_apart_from_a_common_indent() {
        let check = |code: &str| {
            problems(&[
                TextFile { path: "docs/a.md".into(), text: format!("Text\n```python\n{code}\n```\n") },
                TextFile {
                    path: "clients/python/a.py".into(),
                    text: "def f():\n  with a:\n\n    b()\n".into(),
                },
            ])
        };
        assert!(check("with a:\n\n  b()").is_empty());
        for wrong in ["with a:\n\n  c()", "with a:\n\nb()", "a:"] {
            assert!(check(wrong)[0].starts_with("docs/a.md:2: "), "{wrong}");
        }
    }
}
