//! Builds the wheel of the Python client. pip downloads the build backend that `pyproject.toml` names.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::tools::Tool;
use super::{built, output, version};

pub(super) fn tools() -> Vec<Tool> {
    let probe = "import pip, sys; sys.exit(sys.version_info < (3, 11))";
    vec![Tool::new("Python 3.11 or newer, with pip", "python3", &["-c", probe])]
}

/// Writes the wheel into `folder`, and returns its path.
pub(super) fn build(root: &Path, folder: &Path) -> Result<PathBuf> {
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "wheel", "--disable-pip-version-check", "--no-deps", "--wheel-dir"]).arg(folder);
    output(pip.arg(root.join("clients/python")))?;
    built(folder.join(format!("bramah-{}-py3-none-any.whl", version(root)?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::testing::{folder_for, printed};
    use crate::workspace;

    #[test]
    fn the_wheel_has_the_client_and_comes_alone() {
        let Some(folder) = folder_for("wheel", tools()) else { return };
        let wheel = build(&workspace::root().unwrap(), &folder).unwrap();

        let listed = printed(Command::new("python3").args(["-m", "zipfile", "--list"]).arg(wheel));
        for file in ["bramah/__init__.py", "bramah/py.typed", "bramah/_core/lock.py"] {
            assert!(listed.contains(file), "{file} is not in {listed}");
        }
        assert_eq!(folder.read_dir().unwrap().count(), 1, "dependencies do not belong in a release");
    }
}
