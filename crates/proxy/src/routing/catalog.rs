//! What a proxy is told: its routes, and the instances of their backends.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bramah_routes::{Backend, Table};

use crate::upstream::directory::Listed;

/// Unchanged parts are shared with the previous catalog.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) table: Arc<Table>,
    pub(crate) lists: HashMap<Backend, Arc<Listed>>,
}

impl PartialEq for Catalog {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(backend, list): (&Backend, &Arc<Listed>)| {
            other.lists.get(backend).is_some_and(|it| Arc::ptr_eq(it, list))
        };
        Arc::ptr_eq(&self.table, &other.table) && self.lists.iter().all(is_same)
    }
}

/// How well the source of the catalogs works.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    pub(crate) stale_seconds: AtomicU64,
    pub(crate) is_table_invalid: AtomicBool,
    pub(crate) is_state_failing: AtomicBool,
}

impl Condition {
    pub(crate) fn stale_seconds(&self) -> u64 {
        self.stale_seconds.load(Relaxed)
    }
}
