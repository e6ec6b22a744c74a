//! Builds the Debian package. It needs dpkg and gzip, and no rights.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::tools::Tool;
use super::{output, version};

/// Files of the repository, and where the package has them.
const FILES: &[(&str, &str)] = &[
    ("packaging/systemd/bramah-agent.service", "usr/lib/systemd/system/bramah-agent.service"),
    ("packaging/systemd/bramah-proxy@.service", "usr/lib/systemd/system/bramah-proxy@.service"),
    ("packaging/systemd/bramah-proxy@.socket", "usr/lib/systemd/system/bramah-proxy@.socket"),
    ("packaging/systemd/bramah.service", "usr/lib/systemd/system/bramah.service"),
    ("packaging/debian/bramah.toml", "etc/bramah/bramah.toml"),
    ("packaging/debian/copyright", "usr/share/doc/bramah/copyright"),
    ("packaging/debian/postinst", "DEBIAN/postinst"),
    ("packaging/debian/prerm", "DEBIAN/prerm"),
    ("packaging/debian/postrm", "DEBIAN/postrm"),
];

/// Files that dpkg keeps as the administrator has changed them.
const CONFFILES: &str = "/etc/bramah/bramah.toml\n";

const PROGRAM: &str = "usr/bin/bramah";
const MAN_PAGES: &str = "usr/share/man/man1";
const NOTICES: &str = "usr/share/doc/bramah/third-party-licences";

/// Where each shell looks for completions.
const COMPLETIONS: &[(&str, &str)] = &[
    ("bash", "usr/share/bash-completion/completions/bramah"),
    ("fish", "usr/share/fish/vendor_completions.d/bramah.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_bramah"),
];

pub(super) fn tools() -> Vec<Tool> {
    ["dpkg", "dpkg-deb", "gzip"].map(Tool::program).into()
}

/// Builds the package in `folder`, with this program and the licences of what it contains. Returns the path.
pub(super) fn build(root: &Path, program: &Path, notices: &str, folder: &Path) -> Result<PathBuf> {
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = String::from_utf8(architecture).context("dpkg printed no text")?.trim().to_owned();
    // Debian sorts `1.0~rc` before `1.0`.
    let version = version(root)?.replace('-', "~");
    let contents = folder.join("contents");
    if contents.exists() {
        fs::remove_dir_all(&contents).with_context(|| format!("cannot remove {}", contents.display()))?;
    }
    collect(root, program, &contents)?;
    write(&contents.join(NOTICES), notices.as_bytes())?;
    let kibibytes = set_permissions(&contents)?.div_ceil(1024);

    let template = fs::read_to_string(root.join("packaging/debian/control"))?;
    let control = template
        .replace("${version}", &version)
        .replace("${architecture}", &architecture)
        .replace("${installed-size}", &kibibytes.to_string())
        .replace("${glibc}", &format!("2.{}", needed_glibc(&fs::read(program)?)));
    write(&contents.join("DEBIAN/control"), control.as_bytes())?;
    set_permissions(&contents)?;

    let package = folder.join(format!("bramah_{version}_{architecture}.deb"));
    output(Command::new("dpkg-deb").args(["--root-owner-group", "--build"]).arg(&contents).arg(&package))?;
    fs::remove_dir_all(&contents)?;
    Ok(package)
}

/// Copies the files, and lets the program write its completions and man pages.
fn collect(root: &Path, program: &Path, contents: &Path) -> Result<()> {
    for (from, to) in FILES {
        let bytes = fs::read(root.join(from)).with_context(|| format!("cannot read {from}"))?;
        write(&contents.join(to), &bytes)?;
    }
    write(&contents.join("DEBIAN/conffiles"), CONFFILES.as_bytes())?;
    let bytes = fs::read(program).with_context(|| format!("cannot read {}", program.display()))?;
    write(&contents.join(PROGRAM), &bytes)?;
    for (shell, to) in COMPLETIONS {
        write(&contents.join(to), &output(Command::new(program).args(["completions", shell]))?)?;
    }
    let pages = contents.join(MAN_PAGES);
    output(Command::new(program).arg("man-pages").arg(&pages))?;
    let mut gzip = Command::new("gzip");
    gzip.args(["-9", "--no-name"]);
    for page in fs::read_dir(&pages)? {
        gzip.arg(page?.path());
    }
    output(&mut gzip).map(drop)
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let folder = path.parent().context("a file is in a folder")?;
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(path, bytes));
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Sets the permissions of everything in the folder, whatever the umask was. Returns the size of all files in bytes.
fn set_permissions(folder: &Path) -> Result<u64> {
    fs::set_permissions(folder, Permissions::from_mode(0o755))?;
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            bytes += set_permissions(&entry.path())?;
            continue;
        }
        let name = entry.file_name();
        let is_program =
            folder.ends_with("usr/bin") || ["postinst", "prerm", "postrm"].iter().any(|one| name == *one);
        fs::set_permissions(entry.path(), Permissions::from_mode(if is_program { 0o755 } else { 0o644 }))?;
        bytes += entry.metadata()?.len();
    }
    Ok(bytes)
}

/// The oldest glibc 2 that has all functions which the program needs. It names their versions, such as `GLIBC_2.34`.
fn needed_glibc(program: &[u8]) -> u32 {
    const MARK: &[u8] = b"GLIBC_2.";
    let places = program.windows(MARK.len()).enumerate().filter(|(_, window)| *window == MARK);
    let versions = places.map(|(place, _)| {
        // At most three digits, because other text may follow.
        let digits = program[place + MARK.len()..].iter().take(3).take_while(|byte| byte.is_ascii_digit());
        digits.fold(0, |number, digit| number * 10 + u32::from(digit - b'0'))
    });
    // Rust needs at least 2.17.
    versions.fold(17, u32::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::testing::folder_for;
    use crate::workspace;

    #[test]
    fn the_package_has_each_file_at_its_place() {
        let Some(folder) = folder_for("debian", tools()) else { return };
        let root = workspace::root().unwrap();
        let program = root.join("xtask/src/package/program_for_tests.sh");
        let package = build(&root, &program, "notices", &folder).unwrap();
        assert_eq!(folder.read_dir().unwrap().count(), 1, "the unpacked files do not belong in a release");

        let listed = output(Command::new("dpkg-deb").arg("--contents").arg(&package)).unwrap();
        let listed = String::from_utf8(listed).unwrap();
        // Permissions, owner, size, date, time, path.
        let columns = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let mut files: Vec<_> = columns
            .filter(|columns| !columns[5].ends_with('/'))
            .map(|columns| [columns[5], columns[0], columns[1]])
            .collect();
        files.sort();
        let file = |path| [path, "-rw-r--r--", "root/root"];
        let expected = [
            file("./etc/bramah/bramah.toml"),
            ["./usr/bin/bramah", "-rwxr-xr-x", "root/root"],
            file("./usr/lib/systemd/system/bramah-agent.service"),
            file("./usr/lib/systemd/system/bramah-proxy@.service"),
            file("./usr/lib/systemd/system/bramah-proxy@.socket"),
            file("./usr/lib/systemd/system/bramah.service"),
            file("./usr/share/bash-completion/completions/bramah"),
            file("./usr/share/doc/bramah/copyright"),
            file("./usr/share/doc/bramah/third-party-licences"),
            file("./usr/share/fish/vendor_completions.d/bramah.fish"),
            file("./usr/share/man/man1/bramah.1.gz"),
            file("./usr/share/zsh/vendor-completions/_bramah"),
        ];
        assert_eq!(files, expected);

        let field = |name: &str| {
            let field = output(Command::new("dpkg-deb").arg("--field").arg(&package).arg(name)).unwrap();
            String::from_utf8(field).unwrap().trim().to_owned()
        };
        assert_eq!(field("Version"), version(&root).unwrap().replace('-', "~"));
        assert_eq!(field("Depends"), "adduser, libc6 (>= 2.17), libgcc-s1");
        assert_eq!(field("Recommends"), "ca-certificates", "object stores are reached by TLS");
        // dpkg would overwrite settings that are not listed.
        let settings = files
            .iter()
            .filter_map(|[path, ..]| path.strip_prefix('.'))
            .filter(|path| path.starts_with("/etc/"));
        assert_eq!(settings.collect::<Vec<_>>(), CONFFILES.lines().collect::<Vec<_>>());
    }

    #[test]
    fn the_newest_version_of_glibc_counts() {
        assert_eq!(needed_glibc(b"GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.28\0"), 34);
        assert_eq!(needed_glibc(b"..GLIBC_2."), 17);
    }
}
