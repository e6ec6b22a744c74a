//! Builds archives with a statically linked binary, which runs on any Linux distribution.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::tools::Tool;
use super::{output, version};

/// Files of the repository that each archive contains.
const FILES: [&str; 6] = [
    "LICENSE",
    "packaging/debian/bramah.toml",
    "packaging/systemd/bramah-agent.service",
    "packaging/systemd/bramah-proxy@.service",
    "packaging/systemd/bramah-proxy@.socket",
    "packaging/systemd/bramah.service",
];

const GLIBC_NOTICE: &str = "\
This binary is statically linked with the GNU C Library, which is licensed under the GNU Lesser General Public License,
version 2.1 or later. Its source code and licence are at https://www.gnu.org/software/libc/. To link Bramah with another
version of the library, run `cargo xtask package tar` in Bramah's source code.

";

/// The tools for [`build`].
pub(super) fn tools() -> Vec<Tool> {
    vec![
        Tool::new("GNU tar", "tar", &["--version"]).if_output(|version| version.contains("GNU tar")),
        Tool::program("gzip"),
    ]
}

/// Writes the archive into `folder`, and returns its path.
pub(super) fn build(
    root: &Path,
    program: &Path,
    architecture: &str,
    notices: &str,
    folder: &Path,
) -> Result<PathBuf> {
    let name = format!("bramah-{}-linux-{architecture}", version(root)?);
    let contents = folder.join(&name);
    fs::create_dir_all(&contents).with_context(|| format!("cannot create {}", contents.display()))?;
    fs::copy(program, contents.join("bramah"))
        .with_context(|| format!("cannot copy {}", program.display()))?;
    for file in FILES {
        let file_name = file.rsplit('/').next().unwrap_or(file);
        fs::copy(root.join(file), contents.join(file_name)).with_context(|| format!("cannot copy {file}"))?;
    }
    fs::write(contents.join("third-party-licences"), [GLIBC_NOTICE, notices].concat())?;

    let archive = format!("{name}.tar.gz");
    // The archive says nothing about the user and the umask of the build.
    let neutral = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+rw,go=rX"];
    output(Command::new("tar").current_dir(folder).args(neutral).args(["-czf", &archive, &name]))?;
    fs::remove_dir_all(&contents)?;
    Ok(folder.join(archive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::testing::{folder_for, printed};
    use crate::workspace;

    #[test]
    fn an_archive_has_the_binary_the_licences_and_the_units() {
        let Some(folder) = folder_for("tar", tools()) else { return };
        let root = workspace::root().unwrap();
        let program = root.join("xtask/src/package/program_for_tests.sh");
        let archive = build(&root, &program, "aarch64", "notices", &folder).unwrap();

        let listed = printed(Command::new("tar").arg("-tvf").arg(archive));
        let binary = listed.lines().find(|line| line.ends_with("-linux-aarch64/bramah")).expect(&listed);
        assert!(binary.starts_with("-rwxr-xr-x 0/0"), "{binary}");
        assert!(listed.contains("/LICENSE") && listed.contains("/third-party-licences"), "{listed}");
        assert!(listed.contains("/bramah-agent.service"), "{listed}");
    }
}
