//! Works out which entries a log consists of, from what several replicas still know of theirs.
//!
//! A log id names the same entry after the same predecessors in every log that has it (Raft §5.3). The id of the last entry
//! therefore determines the whole log, and any replica can say what came before an entry, or supply its contents.

use openraft::type_config::alias::CommittedLeaderIdOf;
use serde::{Deserialize, Serialize};

use super::record::LogId;
use crate::consensus::TypeConfig;

/// Consecutive entries of one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) leader: CommittedLeaderIdOf<TypeConfig>,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// Spans of one log, in their order. Entries between them may be unknown.
pub(crate) type Run = Vec<Span>;

impl Span {
    pub(crate) fn of(id: LogId) -> Span {
        Span { leader: id.leader_id, first: id.index, last: id.index }
    }

    pub(crate) fn last_id(&self) -> LogId {
        LogId { leader_id: self.leader, index: self.last }
    }

    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        (self.first..=self.last).contains(&index).then_some(LogId { leader_id: self.leader, index })
    }
}

/// The log that ends with `last`, as far back as the runs tell without a hole.
pub(crate) fn trace(last: LogId, runs: &[Run]) -> Run {
    let mut log = Run::new();
    let mut next = Some(last);
    while let Some(LogId { leader_id: leader, index: last }) = next {
        // A leader's entries are consecutive, whichever log they were found in.
        let own = runs.iter().flatten().filter(|span| span.leader == leader);
        let first = own.map(|span| span.first).fold(last, u64::min);
        log.push(Span { leader, first, last });
        let mut pairs = runs.iter().flat_map(|run| run.iter().zip(run.iter().skip(1)));
        let link = pairs.find(|(before, after)| {
            after.leader == leader && before.leader < leader && Some(before.last) == first.checked_sub(1)
        });
        next = link.map(|(before, _)| before.last_id());
    }
    log.reverse();
    log
}

#[cfg(test)]
mod tests {
    use super::super::record::leader_id;
    use super::*;

    fn run(spans: &[(u64, u64, u64)]) -> Run {
        spans.iter().map(|&(term, first, last)| Span { leader: leader_id(term, 1), first, last }).collect()
    }

    #[test]
    fn a_log_is_traced_through_the_runs_of_others_and_never_through_a_replaced_entry() {
        let last = LogId { leader_id: leader_id(3, 1), index: 20 };
        let mut runs = vec![run(&[(1, 1, 9)]), run(&[(3, 15, 20)]), run(&[(1, 4, 9), (2, 10, 14)])];
        assert_eq!(trace(last, &runs), run(&[(3, 15, 20)]), "entry 14 of term 2 may have been replaced");
        runs.push(run(&[(3, 12, 13)]));
        assert_eq!(trace(last, &runs), run(&[(3, 12, 20)]));
        runs.push(run(&[(2, 11, 11), (3, 13, 13)]));
        assert_eq!(trace(last, &runs), run(&[(1, 1, 9), (2, 10, 11), (3, 12, 20)]));
    }
}
