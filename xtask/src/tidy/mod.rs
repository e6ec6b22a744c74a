//! `cargo xtask tidy`: checks rules of this repository that no compiler knows.

mod dependencies;
mod formats;
mod guarantees;
mod links;
mod rust_code;
mod modules;
mod published;
mod purity;
mod snippets;
mod sources;
mod words;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};

use crate::{figures, no_more, workspace};

/// Folders that are not checked. In a work tree, `.git` is a file.
const SKIPPED: &[&str] =
    &["node_modules", ".git", "target", ".venv", ".mypy_cache", ".pytest_cache", ".ruff_cache"];

/// Generated Rust code, which is not checked.
const GENERATED: &str = "/src/generated/";

pub(crate) fn run(arguments: lexopt::Parser) -> Result<ExitCode> {
    no_more(arguments)?;
    let problems = problems(&workspace::root()?)?;
    for problem in &problems {
        println!("{problem}");
    }
    println!("tidy: {} problems", problems.len());
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A text file of the repository.
#[derive(Debug)]
struct TextFile {
    /// The path from the root, with `/`.
    path: String,
    text: String,
}

/// All violations, in the form `path:line: what is wrong, and what to do`.
pub(crate) fn problems(root: &Path) -> Result<Vec<String>> {
    let files = text_files(root)?;
    let mut problems = Vec::new();
    for file in &files {
        problems.extend(words::problems(file));
        problems.extend(purity::problems(file));
        if file.path.ends_with(".rs") && !file.path.contains(GENERATED) {
            problems.extend(sources::problems(file));
        }
    }
    problems.extend(dependencies::problems(&files)?);
    problems.extend(published::problems(&files)?);
    problems.extend(modules::problems(&files));
    problems.extend(formats::problems(&files));
    problems.extend(guarantees::problems(&files));
    problems.extend(links::problems(root, &files));
    problems.extend(figures::problems(root)?);
    problems.extend(snippets::problems(&files));
    problems.extend(sources::unused_allowances(&files));
    Ok(problems)
}

/// Only the links that lead nowhere.
pub(crate) fn broken_links(root: &Path) -> Result<Vec<String>> {
    Ok(links::problems(root, &text_files(root)?))
}

fn text_files(root: &Path) -> Result<Vec<TextFile>> {
    let mut folders = vec![root.to_path_buf()];
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))?;
        for entry in entries {
            let entry = entry?;
            let kind = entry.file_type()?;
            if SKIPPED.iter().any(|skipped| entry.file_name() == *skipped) {
                continue;
            }
            if kind.is_dir() {
                folders.push(entry.path());
            } else if kind.is_file() {
                files.extend(text_file(root, entry.path())?);
            }
        }
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

/// `None` for a file that is not text.
fn text_file(root: &Path, path: PathBuf) -> Result<Option<TextFile>> {
    let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let relative = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().replace('\\', "/");
    Ok(String::from_utf8(bytes).ok().map(|text| TextFile { path: relative, text }))
}
