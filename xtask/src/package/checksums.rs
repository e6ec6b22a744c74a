//! Writes the checksums of the packages in a folder, for `sha256sum --check`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::output;
use super::tools::Tool;

const FILE: &str = "SHA256SUMS";

pub(super) fn tools() -> Vec<Tool> {
    vec![Tool::program("sha256sum")]
}

/// Lists every file in `folder` with its checksum, and returns the path of the list.
pub(super) fn write(folder: &Path) -> Result<PathBuf> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name() != FILE {
            names.push(entry.file_name());
        }
    }
    names.sort();
    // The names are relative, so that the list holds wherever the files are downloaded to.
    let checksums = output(Command::new("sha256sum").current_dir(folder).args(names))?;
    let list = folder.join(FILE);
    fs::write(&list, checksums).with_context(|| format!("cannot write {}", list.display()))?;
    Ok(list)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::testing::{folder_for, printed};

    #[test]
    fn the_list_covers_every_package_but_not_itself() {
        let Some(folder) = folder_for("checksums", tools()) else { return };
        for name in ["b.whl", "a.tar.gz"] {
            fs::write(folder.join(name), name).unwrap();
            write(&folder).unwrap();
        }
        let checked = printed(
            Command::new("sha256sum").current_dir(&folder).env("LC_ALL", "C").args(["--check", FILE]),
        );
        assert_eq!(checked, "a.tar.gz: OK\nb.whl: OK\n");
    }
}
