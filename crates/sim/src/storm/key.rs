//! The key that signs tokens in the cell. The server reads it from the real disk, like the released program.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use bramah_server::TokenKey;

const BYTES: [u8; 32] = *b"known to whoever runs the storm.";

/// Clones share the file, which is removed with the last of them.
#[derive(Clone)]
pub(super) struct Key(Arc<File>);

struct File(PathBuf);

impl Drop for File {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Key {
    /// Writes the file with a name that no other storm uses.
    pub(super) fn make(seed: u64) -> Self {
        let path = std::env::temp_dir().join(format!("bramah-storm-{}-{seed}.key", std::process::id()));
        let opened = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        let written = opened.and_then(|mut file| file.write_all(&BYTES));
        written.unwrap_or_else(|error| panic!("{} cannot be written: {error}", path.display()));
        Self(Arc::new(File(path)))
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.0.clone()
    }

    /// A token for this principal that expires at this second of a replica's clock.
    pub(super) fn token_until(&self, principal: &str, expires: u64) -> String {
        TokenKey::new(&BYTES).and_then(|key| key.create(principal, Some(expires))).expect("a key and a name")
    }

    /// A token for this principal that does not expire.
    pub(super) fn token(&self, principal: &str) -> String {
        TokenKey::new(&BYTES).and_then(|key| key.create(principal, None)).expect("a key and a name")
    }
}
