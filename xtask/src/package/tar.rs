//! Builds archives with a statically linked binary, which runs on any Linux distribution.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::{LIMIT, output, version};
use crate::processes::Process;
use crate::workspace;

/// Files of the repository that each archive contains.
const FILES: [&str; 5] = [
    "LICENSE",
    "packaging/debian/bramah.toml",
    "packaging/systemd/bramah-agent.service",
    "packaging/systemd/bramah-proxy@.service",
    "packaging/systemd/bramah.service",
];

const CHECKSUMS: &str = "SHA256SUMS";

const GLIBC_NOTICE: &str = "\
This binary is statically linked with the GNU C Library, which is licensed under the GNU Lesser General Public License,
version 2.1 or later. Its source code and licence are at https://www.gnu.org/software/libc/. To link Bramah with another
version of the library, run `cargo xtask package tar` in Bramah's source code.

";

/// Compiles the binary for `architecture`, and returns its path.
pub(super) fn compile(root: &Path, architecture: &str) -> Result<PathBuf> {
    let mut cargo = workspace::cargo(root, &["rustc", "--release", "--locked", "--package", "bramah"]);
    let mut folder = workspace::target(root)?;
    // Without `--target`, cargo reuses the libraries of an ordinary release build.
    if architecture != env::consts::ARCH {
        let target = format!("{architecture}-unknown-linux-gnu");
        let linker = format!("{architecture}-linux-gnu-gcc");
        output(Command::new(&linker).arg("--version"))?;
        cargo.args(["--target", &target, "--config", &format!("target.{target}.linker='{linker}'")]);
        folder.push(target);
    }
    cargo.args(["--bin", "bramah", "--", "-C", "target-feature=+crt-static"]);
    if !Process::spawn(cargo)?.wait(LIMIT)? {
        bail!("bramah does not build for {architecture} (see above)");
    }
    Ok(folder.join("release/bramah"))
}

/// Writes the archive into `folder`, updates the checksums of all archives there, and returns the archive's path.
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
    write_checksums(folder)?;
    Ok(folder.join(archive))
}

fn write_checksums(folder: &Path) -> Result<()> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let mut archives = names.collect::<Result<Vec<_>>>()?;
    archives.retain(|name| name.to_string_lossy().ends_with(".tar.gz"));
    archives.sort();
    let checksums = output(Command::new("sha256sum").current_dir(folder).args(archives))?;
    Ok(fs::write(folder.join(CHECKSUMS), checksums)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_archive_has_the_binary_and_a_checksum() {
        let root = workspace::root().unwrap();
        let program = root.join("xtask/src/package/program_for_tests.sh");
        let folder = workspace::target(&root).unwrap().join("tar-for-tests");
        let _ = fs::remove_dir_all(&folder);
        build(&root, &program, "x86_64", "notices", &folder).unwrap();
        let archive = build(&root, &program, "aarch64", "notices", &folder).unwrap();

        let text = |command: &mut Command| String::from_utf8(output(command).unwrap()).unwrap();
        let listed = text(Command::new("tar").arg("-tvf").arg(archive));
        let binary = listed.lines().find(|line| line.ends_with("-linux-aarch64/bramah")).expect(&listed);
        assert!(binary.starts_with("-rwxr-xr-x 0/0"), "{binary}");
        assert!(listed.contains("/LICENSE") && listed.contains("/third-party-licences"), "{listed}");
        assert!(listed.contains("/bramah-agent.service"), "{listed}");
        let checked = text(Command::new("sha256sum").current_dir(&folder).args(["--check", CHECKSUMS]));
        assert_eq!(checked.lines().count(), 2, "{checked}");
    }
}
