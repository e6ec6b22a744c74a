//! The keys of a replica for tokens. Several are valid at once, so that a key can be replaced while tokens of the
//! old one are still in use.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bramah_machine::Principal;
use parking_lot::Mutex;

use super::CHECK_REVOKED;
use super::principals::{KeyFileError, TokenError, TokenKey};

/// More are a mistake, and each costs time with every wrong token.
const MAX_KEYS: usize = 16;

/// The key in a file, and those in a folder, which may change while the replica runs.
#[derive(Debug, Default)]
pub struct TokenKeys {
    own: Option<TokenKey>,
    folder: Option<PathBuf>,
    /// Those in the folder.
    further: Mutex<Arc<[TokenKey]>>,
}

impl TokenKeys {
    /// Reads the keys.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn read(file: Option<&Path>, folder: Option<&Path>) -> Result<TokenKeys, KeyFileError> {
        let own = file.map(TokenKey::read).transpose()?;
        let further = folder.map(read_folder).transpose()?.unwrap_or_default();
        Ok(TokenKeys { own, folder: folder.map(Path::to_owned), further: Mutex::new(further.into()) })
    }

    /// This key alone, or none.
    #[cfg(test)]
    pub fn of(own: Option<TokenKey>) -> TokenKeys {
        TokenKeys { own, ..TokenKeys::default() }
    }

    /// Whether this replica verifies tokens.
    pub(crate) fn is_configured(&self) -> bool {
        self.own.is_some() || self.folder.is_some()
    }

    /// The principal of a token, and the one of the keys that has signed it. See [`TokenKey::verify`].
    pub fn verify(&self, token: &str, now: u64) -> Result<(Principal, TokenKey), TokenError> {
        let further = self.of_folder();
        let mut refused = TokenError::NoKey;
        for key in self.own.iter().chain(further.iter()) {
            match key.verify(token, now) {
                Err(TokenError::WrongKey) => refused = TokenError::WrongKey,
                verified => return verified.map(|principal| (principal, key.clone())),
            }
        }
        Err(refused)
    }

    /// Whether tokens of this key are still accepted.
    pub fn contains(&self, key: &TokenKey) -> bool {
        self.own.as_ref() == Some(key) || self.further.lock().contains(key)
    }

    pub(crate) fn of_file(&self) -> Option<&TokenKey> {
        self.own.as_ref()
    }

    /// The keys in the folder. They are the same pointer until they change.
    pub(crate) fn of_folder(&self) -> Arc<[TokenKey]> {
        Arc::clone(&self.further.lock())
    }

    /// Reads the folder again and again, so that keys can be added and removed. Returns at once if there is none.
    pub async fn follow(self: Arc<Self>) {
        let mut told = String::new();
        while let Some(folder) = self.folder.clone() {
            tokio::time::sleep(CHECK_REVOKED).await;
            let Ok(read) = tokio::task::spawn_blocking(move || read_folder(&folder)).await else { return };
            match read {
                Ok(keys) => {
                    told.clear();
                    self.replace(keys);
                }
                Err(error) if told != error.to_string() => {
                    told = error.to_string();
                    tracing::warn!(%error, "the token keys cannot be read; keeping the previous ones");
                }
                Err(_) => {}
            }
        }
    }

    fn replace(&self, keys: Vec<TokenKey>) {
        let mut further = self.further.lock();
        if **further != *keys {
            tracing::info!(keys = keys.len(), "using the new token keys");
            *further = keys.into();
        }
    }
}

/// The keys in a folder, one in each file. Hidden files are left out.
fn read_folder(folder: &Path) -> Result<Vec<TokenKey>, KeyFileError> {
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
    files.iter().map(|file| TokenKey::read(file)).collect()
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
        let following = tokio::spawn(Arc::clone(&keys).follow());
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
