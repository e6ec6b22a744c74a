//! Builds the jar of the Java client. Maven downloads the plugins and libraries that `pom.xml` names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::tools::Tool;
use super::{built, output, version};

pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new("Maven", "mvn", &["--version"]),
        Tool::new("a JDK 17 or newer", "javac", &["--release", "17", "--version"]),
    ]
}

/// Writes the jar into `folder`, and returns its path.
pub(super) fn build(root: &Path, folder: &Path) -> Result<PathBuf> {
    // Maven's usual output folder may still have classes whose sources are gone.
    let scratch = folder.join("maven");
    let mut maven = Command::new("mvn");
    maven.current_dir(root.join("clients/java")).arg(format!("-Doutput={}", scratch.display()));
    output(maven.args(["--batch-mode", "--quiet", "compile", "jar:jar"]))?;

    let name = format!("bramah-{}.jar", version(root)?);
    let jar = folder.join(&name);
    fs::rename(built(scratch.join(&name))?, &jar)?;
    fs::remove_dir_all(&scratch)?;
    Ok(jar)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::testing::{folder_for, printed};
    use crate::workspace;

    #[test]
    fn the_example_compiles_with_the_jar_alone() {
        let Some(folder) = folder_for("jar", tools()) else { return };
        let root = workspace::root().unwrap();
        let jar = build(&root, &folder).unwrap();
        assert_eq!(folder.read_dir().unwrap().count(), 1, "Maven's other files do not belong in a release");

        let example = root.join("clients/java/example/src/main/java/Visits.java");
        printed(Command::new("javac").arg("-cp").arg(jar).arg("-d").arg(&folder).arg(example));
    }
}
