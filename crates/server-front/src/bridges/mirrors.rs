//! What the HTTP API needs of mirrors, without depending on their crate.

use bramah_wire::mirrors::{MirrorList, MirrorStatus, Scope};
use bramah_wire::v1::Failure;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::identity::authenticator::Identity;

/// Shows the mirrors of this cell to their readers.
pub trait MirrorReader: Send + Sync {
    fn list<'a>(
        &'a self,
        caller: &'a Identity,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MirrorList, Failure>>;

    /// Waits until the mirror that contains `within` has a revision of its source.
    fn wait<'a>(
        &'a self,
        caller: &'a Identity,
        within: Scope,
        revision: u64,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MirrorStatus, Failure>>;
}
