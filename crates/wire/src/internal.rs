//! What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.

#[cfg(feature = "probes")]
pub use crate::probes::{ProbeError, probe_grpc, probe_http};
use crate::v1::failure::{Code, Reason};
use crate::v1::{Failure, OpenSession};

/// Whether this refusal to resume a session could come from an older replica of another cell, which ignores the name in
/// `open`. It counts only after the replica has been asked for its cell (guarantee S-9).
pub fn may_be_foreign(open: &OpenSession, refusal: &Failure) -> bool {
    open.session != 0
        && matches!(refusal.code(), Code::SessionExpired | Code::Unauthenticated)
        && refusal.reason() != Reason::SessionRevoked
}
