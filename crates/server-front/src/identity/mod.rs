//! Who a caller is, and for how long. gRPC, HTTP and etcd's protocol all ask [`authenticator`].
//!
//! `bramah-server` exports types of the first four modules, so the lints for a public API apply to them.

#[warn(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod certificates;
#[warn(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod authority;
#[warn(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod principals;
#[warn(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs)]
pub mod revocation;
pub mod token_keys;
pub mod etcd_tokens;
pub mod expiring;
pub mod authenticator;

use std::time::Duration;

use sha2::{Digest, Sha256};

/// How often a replica looks for revoked tokens, and for keys that were added or removed.
const CHECK_REVOKED: Duration = Duration::from_secs(1);

/// A short text by which people can tell keys apart.
pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    Sha256::digest(bytes)[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}
