//! When a vote may be given without a write. `votes` applies these rules, and the model of docs/raft.md checks them.

use super::control::Vote;

/// What the log knows of its votes.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "only in `internal`")]
pub struct Votes {
    /// The latest vote that this replica has given.
    pub given: Option<Vote>,
    /// The disk has this vote or a later one. It is never below the given one.
    pub on_disk: Option<Vote>,
}

impl Votes {
    /// Whether the disk has this vote or a later one. That a leader was elected needs no sync, because a
    /// replica that restarts waits to hear from a leader in any case.
    pub fn is_prepared(&self, vote: &Vote) -> bool {
        let order = |vote: &Vote| (vote.leader_id.term, vote.leader_id.node_id);
        self.on_disk.is_some_and(|on_disk| order(&on_disk) >= order(vote))
    }

    /// Gives the vote if that needs no write, and returns whether it has.
    pub fn give_if_prepared(&mut self, vote: &Vote) -> bool {
        let is_prepared = self.is_prepared(vote);
        if is_prepared {
            self.given = Some(*vote);
        }
        is_prepared
    }

    /// Returns the vote that may now replace the one on disk. A later vote no longer counts as prepared, so it is written
    /// again before it is given.
    pub fn begin_settling(&mut self) -> Option<Vote> {
        self.on_disk = self.given;
        self.given
    }
}
