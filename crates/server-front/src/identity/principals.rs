//! Identifies callers (guarantee A-2): by a token that is signed with the key of the cell, or as anonymous.
//!
//! A token is `base64url(body ‖ mac)` without padding. The body contains the version, 1, in one byte; the
//! time of expiry in seconds since 1970 in 8 bytes, big-endian, or 0 for none; and the name of the principal.
//! Version 2 has a generation in 8 bytes before the name. A token of version 1 has the generation 0.
//! The MAC is HMAC-SHA256 (RFC 2104) of a label and the body.

use std::fmt;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bramah_machine::Principal;
use bramah_wire::limits::MAX_TOKEN_BYTES;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use thiserror::Error;

/// Minimum length of a token key in bytes.
pub const MIN_TOKEN_KEY_BYTES: usize = 32;
/// Maximum length of a key in bytes: a longer file contains something else.
const MAX_KEY_BYTES: u64 = 4_096;

/// Distinguishes the MACs of tokens from others that are made with the same key.
const LABEL: &[u8] = b"bramah token\0";
const VERSION: u8 = 1;
const GENERATION_VERSION: u8 = 2;
const HEAD_BYTES: usize = 1 + 8;
const MAC_BYTES: usize = 32;

/// The key that signs a cell's tokens. Anyone who has it can act as any principal.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenKey(Arc<[u8]>);

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey")
    }
}

/// Why a token is not valid, or cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum TokenError {
    /// The text is not a well-formed token.
    #[error("the token is damaged or has an unknown version: {0}; create a new one")]
    Malformed(&'static str),
    /// The token was signed with a different key, or was modified.
    #[error(
        "the token was not signed with the key of this cell, or was modified; create one with the cell's \
         key file"
    )]
    WrongKey,
    /// The token has expired.
    #[error("the token of {principal} expired {ago_s} s ago; create a new one")]
    Expired {
        /// Its principal.
        principal: Principal,
        /// How long ago it expired, in seconds.
        ago_s: u64,
    },
    /// This replica has no token key.
    #[error(
        "this replica has no token key, so it cannot verify the token; start the replica with \
         `token_key_file`, or send no token"
    )]
    NoKey,
    /// The name is not a valid principal name.
    #[error("{0}")]
    Name(String),
    /// The key is too short.
    #[error("a token key must have at least {MIN_TOKEN_KEY_BYTES} random bytes, but this one has {0}")]
    ShortKey(usize),
    /// The token was revoked.
    #[error("the token of {principal} was revoked; ask for a new one")]
    Revoked {
        /// Its principal.
        principal: Principal,
    },
}

/// Why a key file cannot be used.
#[derive(Debug, Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("the key file {path} cannot be read: {error}")]
    Unreadable {
        /// The file.
        path: String,
        /// The error.
        error: std::io::Error,
    },
    /// Other users can read or write the file.
    #[error(
        "other users can access the key file {path} (mode {mode:o}); run `chmod 600 {path}`, and create a new key if somebody may have read it"
    )]
    Open {
        /// The file.
        path: String,
        /// Its permissions.
        mode: u32,
    },
    /// The file does not contain a key.
    #[error("the key file {path} does not contain a key: {error}")]
    NoKey {
        /// The file.
        path: String,
        /// What is wrong.
        error: TokenError,
    },
    /// The file is too large to be a key.
    #[error("the key file {path} is larger than {MAX_KEY_BYTES} bytes; is it the right file?")]
    TooLong {
        /// The file.
        path: String,
    },
}

impl TokenKey {
    /// Creates a key from at least [`MIN_TOKEN_KEY_BYTES`] random bytes.
    ///
    /// # Errors
    /// If there are fewer bytes.
    pub fn new(bytes: &[u8]) -> Result<TokenKey, TokenError> {
        match bytes.len() >= MIN_TOKEN_KEY_BYTES {
            true => Ok(TokenKey(Arc::from(bytes))),
            false => Err(TokenError::ShortKey(bytes.len())),
        }
    }

    /// Reads a key file. The entire contents of the file are the key.
    ///
    /// # Errors
    /// If the file cannot be read, if other users can read or write it, or if it does not contain a key.
    pub fn read(file: &Path) -> Result<TokenKey, KeyFileError> {
        let path = file.display().to_string();
        let unreadable = |error| KeyFileError::Unreadable { path: path.clone(), error };
        let opened = std::fs::File::open(file).map_err(unreadable)?;
        let metadata = opened.metadata().map_err(unreadable)?;
        let mode = metadata.mode() & 0o7777;
        if !is_private(mode, metadata.uid(), rustix::process::geteuid().as_raw()) {
            return Err(KeyFileError::Open { path, mode });
        }
        let mut bytes = Vec::new();
        opened.take(MAX_KEY_BYTES + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 > MAX_KEY_BYTES {
            return Err(KeyFileError::TooLong { path });
        }
        TokenKey::new(&bytes).map_err(|error| KeyFileError::NoKey { path, error })
    }

    /// Creates a token for a principal that is valid until `expires`, in seconds since 1970. With `None`, the token is
    /// valid for as long as the key is.
    ///
    /// # Errors
    /// If the name is not a valid principal name.
    pub fn create(&self, principal: &str, expires: Option<u64>) -> Result<String, TokenError> {
        self.create_of_generation(principal, expires, 0)
    }

    /// Creates a token for a principal whose earlier tokens were revoked by its name. The revocation tells the
    /// generation. Replicas of releases before 0.1.2 accept only the generation 0.
    ///
    /// # Errors
    /// If the name is not a valid principal name.
    pub fn create_of_generation(
        &self,
        principal: &str,
        expires: Option<u64>,
        generation: u64,
    ) -> Result<String, TokenError> {
        Ok(self.token_of(&named(principal)?, expires.unwrap_or(0), generation))
    }

    /// Tells keys apart without revealing them. No token has an empty body.
    pub(crate) fn fingerprint(&self) -> String {
        super::fingerprint(&self.mac(&[]).finalize().into_bytes())
    }

    /// Creates a superuser token, which bypasses all ACLs and is valid until `expires`, in seconds since 1970. An
    /// operator needs it if an ACL has locked everybody out. Replicas of the first release reject it.
    pub fn create_superuser(&self, expires: u64) -> String {
        // 0 would mean for ever.
        self.token_of(&Principal::superuser(), expires.max(1), 0)
    }

    fn token_of(&self, principal: &Principal, expires: u64, generation: u64) -> String {
        let name = principal.name().as_bytes();
        self.signed(&match generation {
            0 => [&[VERSION], &expires.to_be_bytes()[..], name].concat(),
            _ => {
                [&[GENERATION_VERSION], &expires.to_be_bytes()[..], &generation.to_be_bytes(), name].concat()
            }
        })
    }

    pub(crate) fn signed(&self, body: &[u8]) -> String {
        let mac = self.mac(body).finalize().into_bytes();
        URL_SAFE_NO_PAD.encode([body, &mac].concat())
    }

    /// Verifies a token at the time `now`, in seconds since 1970, and returns its principal.
    ///
    /// # Errors
    /// If the token is damaged, was signed with a different key, or has expired.
    pub fn verify(&self, token: &str, now: u64) -> Result<Principal, TokenError> {
        let bytes = decode(token)?;
        let (body, mac) = bytes.split_at(bytes.len() - MAC_BYTES);
        // The comparison takes constant time, and nothing in the body is used before it.
        self.mac(body).verify_slice(mac).map_err(|_| TokenError::WrongKey)?;
        let Claims { expires, name, .. } = Claims::of(&bytes)?;
        let name = std::str::from_utf8(name).map_err(|_| TokenError::Malformed("its name is not text"))?;
        let superuser = Principal::superuser();
        let principal = if name == superuser.name() { superuser } else { named(name)? };
        match expires != 0 && expires <= now {
            true => Err(TokenError::Expired { principal, ago_s: now - expires }),
            false => Ok(principal),
        }
    }

    fn mac(&self, body: &[u8]) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length");
        mac.chain_update(LABEL).chain_update(body)
    }
}

pub(super) fn decode(token: &str) -> Result<Vec<u8>, TokenError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(TokenError::Malformed("it has more than 1,024 bytes"));
    }
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| TokenError::Malformed("it is not base64url"))?;
    match bytes.len() > HEAD_BYTES + MAC_BYTES {
        true => Ok(bytes),
        false => Err(TokenError::Malformed("it is too short")),
    }
}

/// What a token says of itself. Nobody has verified this.
pub(super) struct Claims<'a> {
    /// 0: never.
    pub(super) expires: u64,
    pub(super) generation: u64,
    pub(super) name: &'a [u8],
}

impl Claims<'_> {
    /// Takes the result of [`decode`].
    pub(super) fn of(token: &[u8]) -> Result<Claims<'_>, TokenError> {
        let (expires, rest) = split_number(&token[1..token.len() - MAC_BYTES])?;
        let (generation, name) = match token[0] {
            VERSION => (0, rest),
            // Each token has one form, so version 2 never has the generation 0.
            GENERATION_VERSION if !rest.starts_with(&[0; 8]) => split_number(rest)?,
            _ => return Err(TokenError::Malformed("it has another version")),
        };
        Ok(Claims { expires, generation, name })
    }
}

fn split_number(bytes: &[u8]) -> Result<(u64, &[u8]), TokenError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(TokenError::Malformed("it is too short"))?;
    Ok((u64::from_be_bytes(*number), rest))
}

fn named(name: &str) -> Result<Principal, TokenError> {
    Principal::named(name).map_err(|refusal| TokenError::Name(refusal.to_string()))
}

/// Whether a key file with these permissions may be used by `user`. The group of a file that belongs to root may read it:
/// root has chosen this group for the program, as Kubernetes does for secrets, and nobody else can change the file.
fn is_private(mode: u32, owner: u32, user: u32) -> bool {
    let allowed = if owner == 0 && user != 0 { 0o740 } else { 0o700 };
    mode & 0o777 & !allowed == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_can_let_a_group_read_a_key() {
        for (mode, owner, user, is_good) in [
            (0o600, 65532, 65532, true),
            (0o640, 65532, 65532, false),
            (0o440, 0, 65532, true),
            (0o460, 0, 65532, false),
            (0o444, 0, 65532, false),
            (0o640, 0, 0, false),
        ] {
            assert_eq!(is_private(mode, owner, user), is_good, "{mode:o} of {owner} for {user}");
        }
    }

    fn key(byte: u8) -> TokenKey {
        TokenKey::new(&[byte; 32]).expect("long enough")
    }

    /// Guarantee A-2: a token proves who its bearer is, to those with the key, until its time is over.
    #[test]
    fn a_token_names_its_principal() {
        let token = key(1).create("ann", None).expect("a name");
        assert_eq!(key(1).verify(&token, u64::MAX).expect("no end").name(), "ann");
        let token = key(1).create("ann", Some(1_000)).expect("a name");
        assert_eq!(key(1).verify(&token, 999).expect("not yet over").name(), "ann");
        let expired = TokenError::Expired { principal: named("ann").expect("a name"), ago_s: 0 };
        assert_eq!(key(1).verify(&token, 1_000), Err(expired));
        assert_eq!(key(2).verify(&token, 999), Err(TokenError::WrongKey));
        let longest = "x".repeat(bramah_machine::MAX_PRINCIPAL_BYTES);
        let token = key(1).create(&longest, Some(u64::MAX)).expect("a name");
        assert_eq!(key(1).verify(&token, 0).expect("it fits").name(), longest);
    }

    /// Guarantee A-2: whatever is changed in a token, it is good no more.
    #[test]
    fn a_changed_token_is_refused() {
        let token = key(1).create("ann", Some(1_000)).expect("a name");
        let bytes = URL_SAFE_NO_PAD.decode(&token).expect("base64");
        for place in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[place / 8] ^= 1 << (place % 8);
            assert_eq!(key(1).verify(&URL_SAFE_NO_PAD.encode(changed), 0), Err(TokenError::WrongKey));
        }
        for length in 0..token.len() {
            assert!(key(1).verify(&token[..length], 0).is_err(), "cut to {length}");
        }
        for none in ["", "ann", "~~~~", &format!("{token}="), &"A".repeat(5_000)] {
            assert!(matches!(key(1).verify(none, 0), Err(TokenError::Malformed(_))), "{none}");
        }
    }

    /// Only the key makes somebody the superuser, and only for a time: no name does.
    #[test]
    fn a_superuser_s_token_ends() {
        let token = key(1).create_superuser(1_000);
        assert!(key(1).verify(&token, 999).expect("not yet over").is_superuser());
        assert!(matches!(key(1).verify(&token, 1_000), Err(TokenError::Expired { .. })));
        assert!(matches!(key(1).verify(&key(1).create_superuser(0), 1_000), Err(TokenError::Expired { .. })));
        assert_eq!(key(2).verify(&token, 999), Err(TokenError::WrongKey));
        let named = key(1).create("superuser", None).expect("a name like others");
        assert!(!key(1).verify(&named, 0).expect("no end").is_superuser());
        assert!(key(1).create(Principal::superuser().name(), None).is_err());
    }

    /// The form is fixed: tokens outlive versions.
    #[test]
    fn a_token_looks_as_it_always_did() {
        let token = key(1).create("ann", Some(1_893_456_000)).expect("a name");
        assert_eq!(token, "AQAAAABw29iAYW5ubBM9fg2IECStA9Ir2ssy9ah2jkKHjVzr0GRX55Rp37A");
    }

    #[test]
    fn names_that_no_acl_can_list_get_no_token() {
        for name in ["", "*", "#x", " ann", "a\nb", &"x".repeat(257)] {
            assert!(matches!(key(1).create(name, None), Err(TokenError::Name(_))), "{name:?}");
        }
    }

    #[test]
    fn a_key_file_must_be_its_owners_alone() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("key");
        let write = |bytes: usize, mode: u32| {
            std::fs::write(&file, vec![7; bytes]).expect("it is written");
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).expect("it is mine");
            TokenKey::read(&file)
        };
        assert!(matches!(TokenKey::read(&file), Err(KeyFileError::Unreadable { .. })));
        for mode in [0o640, 0o604, 0o620, 0o601] {
            assert!(matches!(write(32, mode), Err(KeyFileError::Open { .. })), "{mode:o}");
        }
        let error = write(31, 0o600).expect_err("too short");
        assert!(error.to_string().contains("at least 32 random bytes"), "{error}");
        assert!(matches!(write(4_097, 0o600), Err(KeyFileError::TooLong { .. })));
        assert!(write(32, 0o400).is_ok() && write(4_096, 0o600).is_ok());
    }
}
