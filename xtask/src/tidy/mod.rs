//! `cargo xtask tidy`: checks rules of this repository that no compiler knows.

mod files;
mod dependencies;
mod formats;
mod guarantees;
mod links;
mod rust_code;
mod modules;
mod published;
mod purity;
mod versions;
mod bindings;
mod snippets;
mod sources;
mod home_folders;

use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;

use self::files::text_files;
use crate::{figures, no_more, workspace};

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
        problems.extend(home_folders::problems(file));
        problems.extend(purity::problems(file));
        problems.extend(versions::problems(file));
        if file.path.ends_with(".rs") && !file.path.contains(GENERATED) {
            problems.extend(sources::problems(file));
            problems.extend(bindings::problems(file));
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
