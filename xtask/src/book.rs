//! `cargo xtask docs`: builds the manual with mdBook.
//!
//! The pages link to files outside of `docs`, such as the READMEs of the clients. So the book is built from a copy that has the layout
//! of the repository, and all these links work in both.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::markdown::{self, SUMMARY};
use crate::suite::programs::new_folder;
use crate::{figures, no_more, tidy, workspace};

pub(crate) const NOT_INSTALLED: &str = "needs `mdbook` 0.5; `cargo install --locked mdbook` installs it";

pub(crate) fn run(arguments: lexopt::Parser) -> Result<ExitCode> {
    no_more(arguments)?;
    let root = workspace::root()?;
    figures::write(&root)?;
    let mut found = tidy::broken_links(&root)?;
    if found.is_empty() {
        found = problems(&root)?.context(NOT_INSTALLED)?;
    }
    found.iter().for_each(|problem| println!("{problem}"));
    if !found.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    println!("the manual is in {}", workspace::target(&root)?.join("book/index.html").display());
    Ok(ExitCode::SUCCESS)
}

/// Builds the book. `None` if mdBook is not installed.
pub(crate) fn problems(root: &Path) -> Result<Option<Vec<String>>> {
    let target = workspace::target(root)?;
    let source = target.join("book-source");
    let mut found = gather(root, &source)?;
    let built = match Command::new("mdbook")
        .arg("build")
        .arg(&source)
        .arg("--dest-dir")
        .arg(target.join("book"))
        .output()
    {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        built => built.context("cannot start mdbook")?,
    };
    // It only warns of text that it takes for HTML, and leaves that out.
    let log = String::from_utf8_lossy(&built.stderr);
    found.extend((!built.status.success() || log.contains("WARN")).then(|| log.into_owned()));
    Ok(Some(found))
}

/// Copies the chapters and all that they link to. Returns the links that cannot work in a book.
fn gather(root: &Path, source: &Path) -> Result<Vec<String>> {
    let summary = fs::read_to_string(root.join(SUMMARY))?;
    let pages = source.join("src");
    let copy = |file: &str| {
        fs::create_dir_all(pages.join(file).parent().unwrap_or(&pages))?;
        fs::copy(root.join(file), pages.join(file)).with_context(|| format!("cannot copy {file}"))
    };
    new_folder(source)?;
    let chapters = markdown::links(SUMMARY, &summary);
    let mut found = Vec::new();
    for chapter in &chapters {
        copy(&chapter.file)?;
        for link in markdown::links(&chapter.file, &fs::read_to_string(root.join(&chapter.file))?) {
            let is_unlisted = link.file.ends_with(".md") && chapters.iter().all(|it| it.file != link.file);
            if is_unlisted || root.join(&link.file).is_dir() {
                found.push(format!(
                    "{}:{}: {} is no file, or is a page that is not in {SUMMARY}",
                    chapter.file, link.line, link.file
                ));
            } else {
                copy(&link.file)?;
            }
        }
    }
    fs::write(pages.join("SUMMARY.md"), summary.replace("](", "](docs/").replace("docs/../", ""))?;
    fs::copy(root.join("docs/book.toml"), source.join("book.toml"))?;
    Ok(found)
}
