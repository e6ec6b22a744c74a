//! The departures from Raft as one small model, explored whole (guarantees G-1, G-2, G-21). docs/raft.md describes it.
//!
//! This is a program of its own, so that it can be optimised without the other tests.

mod rules;
mod state;
mod steps;

use std::io::{Write, stdout};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model, Property};

use self::rules::{Part, Set};
use self::state::{Bound, Content, State};
use self::steps::{Bug, Rules, Step};

const NOTHING_LOST: &str = "no acknowledged entry is replaced (G-1)";
const NOTHING_STALE: &str = "no leader answers a read with an index before an acknowledged entry (G-2)";

struct Cell {
    rules: Rules,
    bound: Bound,
}

impl Model for Cell {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::first(self.bound)]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.rules.possible(state, steps);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        self.rules.take(&mut next, step);
        Some(next)
    }

    /// Those that hold only sometimes show that the bound lets each mechanism act.
    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(NOTHING_LOST, |_, state: &State| !state.has_lost_entry),
            Property::always(NOTHING_STALE, |cell: &Cell, state: &State| {
                state.leaders().all(|(id, leader, lead)| {
                    !state.is_stale(lead) || !cell.rules.answers_read(id, leader, lead)
                })
            }),
            Property::sometimes("a follower confirms a deposed leader", |_, state: &State| {
                state.leaders().any(|(.., lead)| lead.confirmed != Set::default())
            }),
        ];
        if self.bound.prepared_votes > 0 {
            properties.push(Property::sometimes("a vote on disk is lowered", |_, state: &State| {
                state
                    .replicas
                    .iter()
                    .any(|replica| replica.settling.is_some_and(|lower| lower < replica.folder.vote))
            }));
        }
        if self.bound.changes > 0 {
            properties.push(Property::sometimes(
                "a new leader inherits a joint change",
                |_, state: &State| {
                    state.leaders().any(|(_, leader, _)| {
                        leader
                            .all_voters()
                            .next()
                            .is_some_and(|(voters, by)| voters.is_joint() && by != leader.votes.given)
                    })
                },
            ));
        }
        if self.bound.replacements > 0 {
            properties.push(Property::sometimes("a readmitted replica leads", |_, state: &State| {
                state.leaders().any(|(id, leader, _)| {
                    leader.part == Part::Full
                        && leader.log().iter().any(|entry| entry.content == Content::Admission(id))
                })
            }));
        }
        if self.bound.rejoins > 0 && self.bound.demotions > 0 && self.bound.partial_logs > 0 {
            properties.push(Property::sometimes(
                "a learner's log names it as the only voter",
                |_, state: &State| {
                    (0..).zip(&state.replicas).any(|(id, replica)| replica.voters().new == Set::of([id]))
                },
            ));
        }
        properties
    }
}

const NONE: Bound = Bound {
    elections: 0,
    writes: 0,
    prepared_votes: 0,
    crashes: 0,
    changes: 0,
    demotions: 0,
    replacements: 0,
    rejoins: 0,
    partial_logs: 0,
};
const ELECTION: Bound = Bound { elections: 1, writes: 1, ..NONE };

/// The founder is demoted, loses its folder, and gets only a part of the log.
const REJOIN: Bound = Bound { elections: 1, demotions: 1, rejoins: 1, partial_logs: 1, ..NONE };

const SMALL: &[Bound] = &[
    Bound { elections: 2, writes: 1, prepared_votes: 1, crashes: 1, ..NONE },
    Bound { elections: 2, changes: 1, ..NONE },
    Bound { elections: 1, prepared_votes: 1, crashes: 1, changes: 1, ..NONE },
    Bound { elections: 1, replacements: 1, partial_logs: 1, ..NONE },
    Bound { crashes: 1, ..REJOIN },
    Bound { elections: 1, changes: 1, rejoins: 1, ..NONE },
];

/// For `cargo xtask test --full`.
const LARGE: &[Bound] = &[
    Bound { elections: 3, writes: 1, prepared_votes: 2, crashes: 2, ..NONE },
    Bound { elections: 2, replacements: 1, partial_logs: 1, ..NONE },
    Bound { elections: 2, prepared_votes: 1, crashes: 1, changes: 1, ..NONE },
    Bound { elections: 2, ..REJOIN },
    Bound { changes: 1, ..REJOIN },
    // Prepared votes, reads, a change of the voters and a readmission act together.
    Bound { elections: 1, prepared_votes: 1, crashes: 1, changes: 1, replacements: 1, ..NONE },
];

/// Waits for a checker, and shows its progress, because `cargo xtask test` stops a program that stays silent.
fn finish<C: Checker<Cell>>(mut checker: C) -> C {
    let workers = checker.handles();
    let (sender, ended) = mpsc::channel();
    thread::spawn(move || sender.send(workers.into_iter().all(|worker| worker.join().is_ok())));
    loop {
        match ended.recv_timeout(Duration::from_secs(60)) {
            Ok(true) => return checker,
            // The test harness would hold back the output of `println!`.
            Err(RecvTimeoutError::Timeout) => {
                _ = writeln!(stdout(), "the model is at {} states", checker.unique_state_count())
            }
            _ => panic!("a thread of the checker has panicked"),
        }
    }
}

/// Guarantees G-1, G-2, G-21: in every order of events.
#[test]
fn the_departures_from_raft_are_safe() {
    let is_full = std::env::var_os("BRAMAH_FULL_TESTS").is_some();
    for &bound in if is_full { LARGE } else { SMALL } {
        let began = Instant::now();
        let checker = Cell { rules: Rules(None), bound }.checker();
        let checked = finish(checker.finish_when(HasDiscoveries::AnyFailures).threads(2).spawn_dfs());
        checked.assert_properties();
        println!("{bound:?}: {} states in {:.0?}", checked.unique_state_count(), began.elapsed());
    }
}

#[test]
fn a_bug_in_each_departure_is_found() {
    for (bug, bound, property) in [
        (Bug::VoteIgnoresLog, ELECTION, NOTHING_LOST),
        (Bug::DeposedLeaderRead, ELECTION, NOTHING_STALE),
        (Bug::ForgottenVote, Bound { crashes: 1, ..ELECTION }, NOTHING_LOST),
        (Bug::SettledVoteStaysPrepared, Bound { crashes: 1, prepared_votes: 1, ..ELECTION }, NOTHING_LOST),
        (Bug::MinorityConfirmsRead, ELECTION, NOTHING_STALE),
        (Bug::OutdatedVotersConfirmRead, Bound { changes: 1, ..ELECTION }, NOTHING_STALE),
        (Bug::EmptiedReplicaVotes, Bound { replacements: 1, ..ELECTION }, NOTHING_LOST),
        (
            Bug::ReadmittedFollowsAnyLeader,
            Bound { elections: 1, changes: 1, replacements: 1, ..NONE },
            NOTHING_STALE,
        ),
        (Bug::EarlierFolderVotes, Bound { elections: 1, replacements: 1, ..NONE }, NOTHING_STALE),
        (Bug::FolderRecordedLate, Bound { elections: 1, replacements: 1, ..NONE }, NOTHING_LOST),
        (Bug::PartialLogVotes, REJOIN, NOTHING_LOST),
    ] {
        let checker = Cell { rules: Rules(Some(bug)), bound }.checker();
        let checked = checker.finish_when(HasDiscoveries::AllOf([property].into())).spawn_bfs().join();
        let path = checked
            .discovery(property)
            .unwrap_or_else(|| panic!("with {bug:?}, it still holds that {property}"));
        println!("{bug:?}: {:?}", path.into_actions());
    }
}
