//! The options with which a handle can be opened. `command/open_options.rs` applies them.

use std::num::NonZeroU32;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// An option of an opening. A new one goes last, because the order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OpenOption {
    /// Also acquire the lock if it is free.
    Acquire {
        /// Whether to share it.
        shared: bool,
    },
    /// The directories that are created for an ephemeral node are ephemeral too.
    EphemeralParents,
    /// While the handle is open, at most so many handles share the lock.
    Permits(NonZeroU32),
    /// Which user of the session the handle is for.
    Owner(Arc<str>),
}

impl OpenOption {
    /// An opening has no more options than there are variants.
    pub(crate) const KINDS: usize = 4;

    /// Whether the lock is to be shared, if it is to be acquired.
    pub fn acquires(&self) -> Option<bool> {
        if let OpenOption::Acquire { shared } = self { Some(*shared) } else { None }
    }
}
