//! Tells other tasks that a kind of work is under way.

use std::sync::Arc;

/// Each piece of work holds a reference.
#[derive(Debug, Default)]
pub(crate) struct Activity(Arc<()>);

impl Activity {
    /// The work is under way until the result is dropped.
    #[must_use]
    pub(crate) fn begin(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    pub(crate) fn is_under_way(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}
