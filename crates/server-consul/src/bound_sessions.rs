//! Finds the sessions whose node or check may have failed, without going through all of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bramah_consul::names;
use bramah_machine::internal::consul::{Sessions, Uuid};
use imbl::OrdSet;

use crate::catalog::Catalog;

/// Stands for the node itself among the ids of checks, which are never empty.
const NODE: &str = "";

/// The sessions by what they depend on, as of one table and one catalog.
#[derive(Clone, Default)]
pub(crate) struct BoundSessions {
    pub(crate) sessions: Sessions,
    pub(crate) catalog: Arc<Catalog>,
    /// Each has a host, a check and a session.
    bonds: OrdSet<(Arc<str>, String, Uuid)>,
}

impl BoundSessions {
    /// Follows a newer table and catalog. Returns the sessions that are new, or whose node or check has changed.
    pub(crate) fn update(&mut self, sessions: Sessions, catalog: Arc<Catalog>) -> BTreeSet<Uuid> {
        let mut suspects = BTreeSet::new();
        for (id, session, is_new) in sessions.changes_since(&self.sessions) {
            let host: Arc<str> = names::of_node(&session.terms.node).into();
            for check in session.terms.checks().map(String::as_str).chain([NODE]) {
                let bond = (Arc::clone(&host), check.to_owned(), id);
                if is_new {
                    self.bonds.insert(bond)
                } else {
                    self.bonds.remove(&bond)
                };
            }
            suspects.extend(is_new.then_some(id));
        }
        for change in catalog.changes_since(&self.catalog).take_while(|_| !self.bonds.is_empty()) {
            for check in change.checks().map(String::as_str).chain(change.is_of_node().then_some(NODE)) {
                let bond = |byte| (Arc::clone(&change.name), check.to_owned(), Uuid([byte; 16]));
                suspects.extend(self.bonds.range(bond(0)..=bond(u8::MAX)).map(|(.., id)| *id));
            }
        }
        self.sessions = sessions;
        self.catalog = catalog;
        suspects
    }
}
