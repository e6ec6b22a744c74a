//! Who a caller is, and for how long. gRPC, HTTP and etcd's protocol all ask [`authenticator`].

pub(crate) mod certificates;
pub(crate) mod authority;
pub(crate) mod principals;
pub(crate) mod revocation;
pub(crate) mod token_keys;
pub(crate) mod etcd_tokens;
pub(crate) mod authenticator;

use std::time::Duration;

/// How often a replica looks for revoked tokens, and for keys that were added or removed.
const CHECK_REVOKED: Duration = Duration::from_secs(1);
