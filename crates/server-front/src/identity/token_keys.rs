//! The keys of a replica for tokens. Several are valid at once, so that a key can be replaced while tokens of the
//! old one are still in use.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bramah_cell::disk::{self, Disk};
use bramah_machine::Principal;
use parking_lot::Mutex;

use super::CHECK_REVOKED;
use super::principals::{KeyFileError, TokenError, TokenKey};

/// More are a mistake, and each costs time with every wrong token.
const MAX_KEYS: usize = 16;

/// The key in a file, and those in a folder. Both may change while the replica runs (guarantee A-7).
#[derive(Debug, Default)]
pub struct TokenKeys {
    file: Option<PathBuf>,
    folder: Option<PathBuf>,
    current: Mutex<Arc<Keys>>,
}

/// What the files gave when they were last read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) of_file: Option<TokenKey>,
    pub(crate) of_folder: BTreeMap<PathBuf, TokenKey>,
    /// Why files that exist cannot be used.
    problems: Vec<String>,
}

impl Keys {
    fn all(&self) -> impl Iterator<Item = &TokenKey> {
        self.of_file.iter().chain(self.of_folder.values())
    }
}

impl TokenKeys {
    /// Reads the keys.
    ///
    /// # Errors
    /// If a file cannot be used. The file or the folder may be missing if the other has a key, as after a rotation.
    pub fn read(file: Option<&Path>, folder: Option<&Path>) -> Result<TokenKeys, KeyFileError> {
        let mut this = TokenKeys {
            file: file.map(Path::to_owned),
            folder: folder.map(Path::to_owned),
            ..Self::default()
        };
        let (keys, errors) = this.read_files();
        let has_key = keys.all().next().is_some();
        for error in errors {
            if !is_missing(&error) || !has_key {
                return Err(error);
            }
            tracing::info!(%error, "starting with the other token keys");
        }
        *this.current.get_mut() = Arc::new(keys);
        Ok(this)
    }

    /// This key alone, or none.
    #[cfg(test)]
    pub fn of(of_file: Option<TokenKey>) -> TokenKeys {
        let file = of_file.as_ref().map(|_| PathBuf::new());
        TokenKeys { file, folder: None, current: Mutex::new(Arc::new(Keys { of_file, ..Keys::default() })) }
    }

    /// Whether this replica verifies tokens.
    pub(crate) fn is_configured(&self) -> bool {
        self.file.is_some() || self.folder.is_some()
    }

    /// The principal of a token, and the one of the keys that has signed it. See [`TokenKey::verify`].
    pub fn verify(&self, token: &str, now: u64) -> Result<(Principal, TokenKey), TokenError> {
        let mut refused = TokenError::NoKey;
        for key in self.current().all() {
            match key.verify(token, now) {
                Err(TokenError::WrongKey) => refused = TokenError::WrongKey,
                verified => return verified.map(|principal| (principal, key.clone())),
            }
        }
        Err(refused)
    }

    /// Whether tokens of this key are still accepted.
    pub fn contains(&self, key: &TokenKey) -> bool {
        self.current.lock().all().any(|known| known == key)
    }

    pub(crate) fn current(&self) -> Arc<Keys> {
        Arc::clone(&self.current.lock())
    }

    /// What an operator must mend.
    pub fn warnings(&self) -> Vec<String> {
        let keys = self.current();
        let unusable =
            keys.problems.iter().map(|why| format!("{why}; a key that was read from there stays valid"));
        let is_keyless = self.is_configured() && keys.all().next().is_none();
        let keyless =
            "it has no token key, and so refuses all tokens: put one into `token_key_file` or `token_keys`";
        unusable.chain(is_keyless.then(|| keyless.to_owned())).collect()
    }

    /// Reads the files again and again, so that keys can be added, replaced and removed. Returns at once if there are none.
    /// The `disk` decides where that runs, because a thread would make a simulation unrepeatable.
    pub async fn follow(self: Arc<Self>, disk: Arc<dyn Disk>) {
        while self.is_configured() {
            tokio::time::sleep(CHECK_REVOKED).await;
            let this = Arc::clone(&self);
            let read = move || {
                this.read_again();
                Ok(())
            };
            let Ok(()) = disk::run(&disk, read).await else { return };
        }
    }

    fn read_again(&self) {
        let (keys, _) = self.read_files();
        if keys != *self.current() {
            tracing::info!(keys = keys.all().count(), "using the new token keys");
            *self.current.lock() = Arc::new(keys);
            self.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        }
    }

    /// A missing file has no key. One that cannot be used keeps its present key, because a wrong mode must not lock all
    /// callers out.
    fn read_files(&self) -> (Keys, Vec<KeyFileError>) {
        let before = self.current();
        let mut errors = Vec::new();
        let files = self.folder.as_deref().map_or(Ok(Vec::new()), files_in).unwrap_or_else(|error| {
            errors.push(error);
            before.of_folder.keys().cloned().collect()
        });
        let mut read = |file: &Path, present: Option<&TokenKey>| {
            TokenKey::read(file).map(Some).unwrap_or_else(|error| {
                let kept = present.filter(|_| !is_missing(&error)).cloned();
                errors.push(error);
                kept
            })
        };
        // The folder comes first, so that a key which is just being moved from there to the file is found in one of them.
        let of_folder = files
            .into_iter()
            .filter_map(|file| read(&file, before.of_folder.get(&file)).map(|key| (file, key)));
        let of_folder = of_folder.collect();
        let of_file = self.file.as_deref().and_then(|file| read(file, before.of_file.as_ref()));
        let problems = errors.iter().filter(|error| !is_missing(error)).map(ToString::to_string).collect();
        (Keys { of_file, of_folder, problems }, errors)
    }
}

fn is_missing(error: &KeyFileError) -> bool {
    matches!(error, KeyFileError::Unreadable { error, .. } if error.kind() == io::ErrorKind::NotFound)
}

/// Hidden files are left out.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>, KeyFileError> {
    let unreadable = |error| KeyFileError::Unreadable { path: folder.display().to_string(), error };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            files.push(entry.path());
        }
        if files.len() > MAX_KEYS {
            return Err(unreadable(io::Error::other(format!("it contains more than {MAX_KEYS} keys"))));
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use super::*;

    fn write(folder: &Path, name: &str, byte: u8) -> TokenKey {
        let file = folder.join(name);
        std::fs::write(&file, [byte; 32]).expect("written");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).expect("it is mine");
        TokenKey::read(&file).expect("a key")
    }

    /// Guarantee A-7: tokens of all keys are valid, until a key is removed.
    #[tokio::test(start_paused = true)]
    async fn a_key_is_replaced_while_its_tokens_are_in_use() {
        let folder = tempfile::tempdir().expect("a folder");
        let old = write(folder.path(), "2025", 1);
        let keys = Arc::new(TokenKeys::read(None, Some(folder.path())).expect("good keys"));
        let following = tokio::spawn(Arc::clone(&keys).follow(Arc::new(bramah_cell::disk::RealDisk)));
        let new = write(folder.path(), "2026", 2);
        let token = |key: &TokenKey| key.create("ann", None).expect("a name");
        assert!(keys.verify(&token(&old), 0).is_ok());
        assert_eq!(keys.verify(&token(&new), 0), Err(TokenError::WrongKey), "it has not been read yet");

        let until = async |accepted: &TokenKey, refused: Option<&TokenKey>| {
            let is_so = || {
                keys.verify(&token(accepted), 0).is_ok()
                    && refused.is_none_or(|key| keys.verify(&token(key), 0) == Err(TokenError::WrongKey))
            };
            tokio::time::timeout(Duration::from_secs(600), async {
                while !is_so() {
                    tokio::time::sleep(CHECK_REVOKED).await;
                }
            })
            .await
            .expect("the folder is read again");
        };
        until(&new, None).await;
        assert!(keys.verify(&token(&old), 0).is_ok(), "both are valid");
        std::fs::remove_file(folder.path().join("2025")).expect("removed");
        until(&new, Some(&old)).await;
        following.abort();
    }

    /// Guarantee A-7.
    #[test]
    fn the_key_of_the_file_ends_when_it_is_replaced_or_removed() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("cell.key");
        let old = write(folder.path(), "cell.key", 1);
        let keys = TokenKeys::read(Some(&file), None).expect("a good key");
        let new = write(folder.path(), "cell.key", 2);
        keys.read_again();
        assert!(!keys.contains(&old) && keys.contains(&new) && keys.warnings().is_empty());
        std::fs::remove_file(&file).expect("removed");
        keys.read_again();
        assert!(!keys.contains(&new) && keys.warnings()[0].contains("no token key"));
    }

    #[test]
    fn a_file_that_cannot_be_used_keeps_its_own_key_and_no_other() {
        let folder = tempfile::tempdir().expect("a folder");
        let [kept, removed] =
            [("kept", 1), ("removed", 2)].map(|(name, byte)| write(folder.path(), name, byte));
        let keys = TokenKeys::read(None, Some(folder.path())).expect("good keys");
        std::fs::write(folder.path().join("kept"), "").expect("written");
        std::fs::remove_file(folder.path().join("removed")).expect("removed");
        keys.read_again();
        assert!(keys.contains(&kept) && !keys.contains(&removed));
        assert!(keys.warnings()[0].contains("kept does not contain a key"));
    }

    #[test]
    fn a_replica_starts_without_the_file_or_the_folder_only_if_the_other_has_a_key() {
        let folder = tempfile::tempdir().expect("a folder");
        let missing = folder.path().join("missing");
        assert!(TokenKeys::read(Some(&missing), Some(folder.path())).is_err());
        write(folder.path(), "key", 1);
        assert!(TokenKeys::read(Some(&missing), Some(folder.path())).is_ok());
        assert!(TokenKeys::read(Some(&folder.path().join("key")), Some(&missing)).is_ok());
    }

    #[test]
    fn without_keys_every_token_is_refused() {
        let token = TokenKey::new(&[1; 32]).and_then(|key| key.create("ann", None)).expect("a token");
        let none = TokenKeys::default();
        assert!(!none.is_configured());
        assert_eq!(none.verify(&token, 0), Err(TokenError::NoKey));
        let folder = tempfile::tempdir().expect("a folder");
        let empty = TokenKeys::read(None, Some(folder.path())).expect("no keys");
        assert!(empty.is_configured(), "a folder that will have keys means that callers are distinguished");
    }
}
