//! Writes the files of the state folder.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces a file at once, because two proxies may share it. Only its owner can read it.
pub(crate) fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let partial = path.with_extension(format!("{}.partial", std::process::id()));
    let created = File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial);
    let written = created.and_then(|mut file| file.write_all(contents).and_then(|()| file.sync_all()));
    written.and_then(|()| fs::rename(&partial, path)).inspect_err(|_| _ = fs::remove_file(&partial))
}
