//! Counts sessions, handles and kept answers towards the capacity, from cell version 6 on (guarantee G-16).
//!
//! Each of them has a fixed limit too, but those limits together exceed the memory of a small replica.

use super::State;
use crate::tree::quota::Claim;

/// This much is part of the memory that a replica reserves beside its data.
const FREE_BYTES: u64 = 48 << 20;
/// About how much memory a session or a handle takes without its names and answers.
const ENTRY_BYTES: u64 = 320;
/// This many sessions are always allowed, so that an operator can open one.
pub(crate) const LEAST_SESSIONS: usize = 10_000;

impl State {
    /// Called before each command, so the result need not be stored.
    pub(crate) fn count_bookkeeping(&mut self) {
        let entries = (self.sessions.sessions.len() + self.handles.table.len()) as u64;
        let answers = self.sessions.bytes + self.keys.owners.all() + self.nonces.owners.all();
        let bytes = entries * ENTRY_BYTES + self.sessions.names + answers;
        self.tree.quotas.bookkeeping =
            if self.rules.counts_bookkeeping() { bytes.saturating_sub(FREE_BYTES) } else { 0 };
    }

    /// Whether each owner gets only its guaranteed share of sessions, handles and kept answers.
    pub(crate) fn is_crowded(&self) -> bool {
        self.exceeds(Claim::Data)
    }

    /// Whether even those shares have used up their reserve. Many sessions together could otherwise take any amount.
    pub(crate) fn is_overcrowded(&self) -> bool {
        self.exceeds(Claim::Coordination)
    }

    fn exceeds(&self, claim: Claim) -> bool {
        let quotas = &self.tree.quotas;
        quotas.bookkeeping > 0
            && quotas
                .capacity
                .is_some_and(|most| quotas.memory_bytes() + quotas.bookkeeping > claim.limit(most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Delete, Request, Txn, TxnOperation};
    use crate::results::outcome::Refusal;
    use crate::sessions::session::Identity;
    use crate::testing::{Cell, delete, increment, key, numbered, open_node, set};

    #[test]
    fn bookkeeping_and_data_share_the_capacity() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        cell.run(set("/f", "")).unwrap();
        let Cell { mut state, moment, .. } = cell;
        state.set_capacity(Some(16 << 20));
        state.sessions.names += FREE_BYTES + (16 << 20);
        let mut apply =
            |identity, command| state.apply(Request { identity, command }, moment, &mut Vec::new());
        assert!(matches!(apply(Identity::Anonymous, set("/g", "")), Err(Refusal::QuotaExceeded { .. })));
        let handles =
            (1..100).take_while(|it| apply(numbered(session, *it, it - 1), open_node("/f", None)).is_ok());
        assert_eq!(handles.count() as u64, crate::sessions::handle::HANDLES_SHARE);
        let is_kept = |outcome| !matches!(outcome, Err(Refusal::TooManyKeys { .. }));
        let keys =
            (0..9_000).take_while(|it| is_kept(apply(key(&it.to_string()), increment("/f", 1)))).count();
        assert!((100..1_000).contains(&keys), "{keys}");
        apply(numbered(session, 200, 199), delete("/f")).unwrap();
        state.sessions.names -= FREE_BYTES;
        state
            .apply(Request { identity: key("later"), command: set("/g", "") }, moment, &mut Vec::new())
            .unwrap();
    }

    #[test]
    fn the_shares_of_sessions_end_with_the_reserve() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        cell.run(set("/f", "")).unwrap();
        let Cell { mut state, moment, .. } = cell;
        state.set_capacity(Some(1 << 20));
        state.sessions.names += FREE_BYTES + (2 << 20);
        let mut apply = |number, confirmed, command| {
            state.apply(
                Request { identity: numbered(session, number, confirmed), command },
                moment,
                &mut Vec::new(),
            )
        };
        assert!(matches!(apply(1, 0, open_node("/f", None)), Err(Refusal::TooManyHandles { .. })));
        let one = TxnOperation::Delete(Delete { path: crate::testing::path("/f"), if_generation: None });
        let large = Command::Txn(Txn { guards: Vec::new(), then: vec![one; 100], otherwise: Vec::new() });
        assert!(matches!(apply(1, 0, large), Err(Refusal::TooManyAnswers { .. })));
        apply(2, 0, delete("/f")).unwrap();
        assert!(matches!(apply(3, 0, delete("/f")), Err(Refusal::TooManyUnconfirmed { .. })));
        assert!(matches!(apply(1, 0, delete("/f")), Err(Refusal::NotFound { .. })));
        assert!(matches!(apply(3, 2, delete("/f")), Err(Refusal::NotFound { .. })));
    }
}
