//! Writes files with keys and settings.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// The permissions of a secret, and of another file.
pub(crate) const SECRET: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

/// Never overwrites a file.
pub(crate) fn create(path: &Path, mode: u32, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(contents.as_ref())?;
    file.sync_all()
}

/// A program that uses the file finds the old contents or the new ones.
pub(crate) fn replace_secret(file: &Path, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Only its owner can read a temporary file.
    let mut made = tempfile::NamedTempFile::new_in(folder)?;
    made.write_all(contents.as_ref())?;
    keep_readers(file, made.as_file())?;
    made.as_file().sync_all()?;
    made.persist(file)?;
    Ok(())
}

/// Gives a new file the user and the group of the one that it replaces: the replica may run as another user than the one
/// who renews its certificate. Nobody else can read a key.
fn keep_readers(previous: &Path, made: &File) -> io::Result<()> {
    let Ok(previous) = std::fs::metadata(previous) else { return Ok(()) };
    match fchown(made, Some(previous.uid()), Some(previous.gid())) {
        Ok(()) => made.set_permissions(Permissions::from_mode(previous.mode() & 0o640)),
        // Only root can give files away.
        Err(_) => Ok(()),
    }
}
