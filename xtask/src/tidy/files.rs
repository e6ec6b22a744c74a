//! Chooses and reads the files that the rules check.
//!
//! In a git checkout these are the tracked files, so that an editor's settings or a developer's notes fail no check.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::TextFile;

/// Folders that builds and `bramah dev` create. Without git, only their names tell them from sources.
const OUTPUT_FOLDERS: [&str; 3] = ["target", "node_modules", "bramah-dev"];

/// The hidden folders that contain sources. All others belong to editors and other tools.
const HIDDEN_SOURCES: [&str; 2] = [".cargo", ".ci"];

/// The text files of the repository, sorted by path.
pub(super) fn text_files(root: &Path) -> Result<Vec<TextFile>> {
    let paths = match tracked(root) {
        Some(paths) => paths,
        None => sources_below(root)?,
    };
    let mut files = Vec::new();
    for path in paths {
        files.extend(text_file(root, &path)?);
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    // During a merge, git lists a file with conflicts once for each side.
    files.dedup_by(|one, other| one.path == other.path);
    Ok(files)
}

/// The files in git's index, or `None` if git is missing or does not track these sources.
fn tracked(root: &Path) -> Option<Vec<PathBuf>> {
    let listed = git(root).args(["ls-files", "-z"]).output().ok().filter(|output| output.status.success())?;
    let names = String::from_utf8_lossy(&listed.stdout);
    let paths: Vec<PathBuf> = names.split_terminator('\0').map(|name| root.join(name)).collect();
    // The list is empty if the sources were unpacked inside another repository.
    (!paths.is_empty()).then_some(paths)
}

fn git(folder: &Path) -> Command {
    let mut git = Command::new("git");
    git.current_dir(folder);
    // A git hook inherits these variables, which would select its repository instead of that of `folder`.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git
}

fn sources_below(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            paths.push(entry.path());
        } else if is_source_folder(&entry.file_name().to_string_lossy()) {
            paths.extend(sources_below(&entry.path())?);
        }
    }
    // In a linked work tree, `.git` is a file with an absolute path.
    paths.retain(|path| !path.ends_with(".git"));
    Ok(paths)
}

fn is_source_folder(name: &str) -> bool {
    if name.starts_with('.') { HIDDEN_SOURCES.contains(&name) } else { !OUTPUT_FOLDERS.contains(&name) }
}

/// Reads a file. The result is `None` for a binary file, a symbolic link, or a tracked file that was deleted.
fn text_file(root: &Path, path: &Path) -> Result<Option<TextFile>> {
    if path.is_symlink() || !path.is_file() {
        return Ok(None);
    }
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let relative = path.strip_prefix(root).unwrap_or(path).to_string_lossy().replace('\\', "/");
    Ok(String::from_utf8(bytes).ok().map(|text| TextFile { path: relative, text }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::programs::new_folder;
    use crate::workspace;

    fn tree(name: &str, files: &[&str]) -> PathBuf {
        let root = workspace::target(&workspace::root().unwrap()).unwrap().join("tidy-for-tests").join(name);
        new_folder(&root).unwrap();
        for file in files {
            let path = root.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "text").unwrap();
        }
        root
    }

    fn checked(root: &Path) -> Vec<String> {
        text_files(root).unwrap().into_iter().map(|file| file.path).collect()
    }

    #[test]
    fn in_a_checkout_only_tracked_files_are_checked() {
        let root = tree("checkout", &["src/größe.rs", "deleted.rs", "notes.md", "unpacked/a.rs"]);
        if git(&root).arg("init").output().is_err() {
            return println!("LEFT OUT: git is not installed");
        }
        assert!(git(&root).args(["add", "src", "deleted.rs"]).status().unwrap().success());
        fs::remove_file(root.join("deleted.rs")).unwrap();

        assert_eq!(checked(&root), ["src/größe.rs"]);
        assert_eq!(checked(&root.join("unpacked")), ["a.rs"], "sources inside another repository");
    }

    #[test]
    fn without_git_all_but_the_folders_of_tools_is_checked() {
        // The invalid file `.git` makes git fail, even if this folder is inside a checkout.
        let root =
            tree("plain", &[".git", ".ci/run", ".idea/a.xml", "bramah-dev/a", "src/a.rs", "target/a.rs"]);
        assert_eq!(checked(&root), [".ci/run", "src/a.rs"]);
    }
}
