//! Tests of the lock state, without a connection: only requests, answers and reported states.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const HANDLE: u64 = 7;

fn lock_state() -> LockState {
    LockState::new(1, HANDLE, "/l".into(), 5)
}

fn state(place: v1::handle_state::Place, lock_generation: u64, shared: bool) -> v1::HandleState {
    v1::HandleState { handle: HANDLE, place: place.into(), lock_generation, shared, ..Default::default() }
}

fn holding(generation: u64) -> v1::HandleState {
    state(v1::handle_state::Place::Holding, generation, false)
}

fn waiting() -> v1::HandleState {
    state(v1::handle_state::Place::Waiting, 0, false)
}

fn idle() -> v1::HandleState {
    state(v1::handle_state::Place::Apart, 0, false)
}

fn acquire() -> Op {
    Op::Acquire(v1::Acquire { handle: HANDLE, shared: false, wait: true })
}

fn answer(lock_state: &LockState, request: Op, state: v1::HandleState) -> Option<Op> {
    let outcome = Outcome::Lock(v1::LockState { state: Some(state), waiters: 0 });
    lock_state.answered(&v1::Operation { operation: Some(request) }, &Ok(outcome))
}

fn refuse(lock_state: &LockState, request: Op, error: Error) -> Option<Op> {
    lock_state.answered(&v1::Operation { operation: Some(request) }, &Err(error))
}

fn cancel() -> Op {
    Op::CancelAcquire(v1::CancelAcquire { handle: HANDLE })
}

fn release() -> Op {
    Op::Release(v1::Release { handle: HANDLE })
}

/// A handle that has requested the lock.
fn requested(shared: bool) -> LockState {
    let lock_state = lock_state();
    lock_state.add_waiter(shared).unwrap();
    assert!(matches!(lock_state.next_step(shared), NextStep::Request(_)));
    lock_state.request_queued(&v1::Operation { operation: Some(acquire()) });
    lock_state
}

/// A handle that has held the lock once and released it.
fn released(generation: u64, shared: bool) -> LockState {
    let lock_state = requested(shared);
    let held = state(v1::handle_state::Place::Holding, generation, shared);
    assert_eq!(answer(&lock_state, acquire(), held), None);
    assert!(lock_state.take_lock().is_some());
    assert_eq!(lock_state.begin_release(), Some(release()));
    lock_state.answered(&v1::Operation { operation: Some(release()) }, &Ok(Outcome::Done(v1::Done {})));
    assert_eq!(lock_state.now().phase, LockPhase::Idle);
    lock_state
}

/// Guarantee L-1: the cell grants the lock in its answer, or reports it later.
#[test]
fn a_lock_is_granted_by_answer_or_by_report() {
    let lock_state = requested(false);
    assert_eq!(lock_state.next_step(false), NextStep::Wait, "asked once");
    assert_eq!(answer(&lock_state, acquire(), waiting()), None);
    assert_eq!(lock_state.reported(holding(3)), None);
    assert_eq!(lock_state.next_step(false), NextStep::Held(3));
    assert!(lock_state.take_lock().is_some());
    assert!(matches!(lock_state.add_waiter(true), Err(Error::LockInUse { .. })));
    lock_state.add_waiter(false).unwrap();
    assert_eq!(lock_state.next_step(false), NextStep::Held(3), "asked again it is the same lock");
}

/// The report that the lock was granted may arrive before the answer that the handle waits.
#[test]
fn the_report_may_come_before_the_answer() {
    let lock_state = requested(false);
    assert_eq!(lock_state.reported(holding(3)), None);
    assert_eq!(answer(&lock_state, acquire(), waiting()), None);
    assert_eq!(lock_state.next_step(false), NextStep::Held(3));
}

/// An outdated report does not count: the handle has released that lock since.
#[test]
fn an_outdated_report_grants_no_lock() {
    let lock_state = released(3, false);
    lock_state.add_waiter(false).unwrap();
    assert!(matches!(lock_state.next_step(false), NextStep::Request(_)));
    assert_eq!(lock_state.reported(holding(2)), None);
    assert_eq!(lock_state.next_step(false), NextStep::Wait);
    assert_eq!(answer(&lock_state, acquire(), waiting()), None);
    assert_eq!(lock_state.reported(holding(2)), None);
    assert_eq!(lock_state.now().phase, LockPhase::Waiting);
    assert_eq!(lock_state.reported(holding(4)), None);
    assert_eq!(lock_state.next_step(false), NextStep::Held(4));
}

/// A shared lock may be granted again in the generation that the handle released. When that is unclear the client
/// asks the cell.
#[test]
fn an_unclear_report_makes_the_client_ask() {
    let again = Op::Acquire(v1::Acquire { handle: HANDLE, shared: true, wait: true });
    let reported = state(v1::handle_state::Place::Holding, 3, true);
    for before_the_answer in [true, false] {
        let lock_state = released(3, true);
        lock_state.add_waiter(true).unwrap();
        assert!(matches!(lock_state.next_step(true), NextStep::Request(_)));
        let follow_up = if before_the_answer {
            assert_eq!(lock_state.reported(reported), None);
            answer(&lock_state, acquire(), waiting())
        } else {
            assert_eq!(answer(&lock_state, acquire(), waiting()), None);
            lock_state.reported(reported)
        };
        assert_eq!(follow_up, Some(again.clone()));
        assert_eq!(lock_state.next_step(true), NextStep::Wait);
        assert_eq!(answer(&lock_state, again.clone(), reported), None);
        assert_eq!(lock_state.next_step(true), NextStep::Held(3));
    }
}

/// Guarantee H-4: a caller that gives up leaves the queue, and a lock that was granted in the meantime is released.
#[test]
fn an_unwanted_lock_is_released() {
    let lock_state = requested(false);
    answer(&lock_state, acquire(), waiting());
    assert_eq!(lock_state.remove_waiter(), Some(cancel()));
    assert_eq!(lock_state.reported(holding(3)), None, "the answer to the cancelling says it too");
    assert_eq!(answer(&lock_state, cancel(), holding(3)), Some(release()));
    assert_eq!(answer(&lock_state, release(), idle()), None);
    assert_eq!(lock_state.now().phase, LockPhase::Idle);

    let lock_state = requested(false);
    assert_eq!(lock_state.remove_waiter(), None, "there is no answer yet");
    assert_eq!(answer(&lock_state, acquire(), holding(1)), Some(release()));
    let lock_state = requested(false);
    lock_state.remove_waiter();
    assert_eq!(answer(&lock_state, acquire(), waiting()), Some(cancel()));
    let lock_state = requested(false);
    lock_state.reported(holding(1));
    assert_eq!(lock_state.remove_waiter(), Some(release()), "it was told, and nobody has taken it");
    let lock_state = requested(false);
    let lost = Error::Internal { message: "?".into(), may_have_been_done: true };
    assert_eq!(refuse(&lock_state, acquire(), lost), Some(cancel()), "it may stand in the queue");
}

/// A caller that comes while another one's wait is being cancelled waits for the cancellation, and then asks.
#[test]
fn a_caller_may_come_while_another_leaves() {
    let lock_state = requested(false);
    answer(&lock_state, acquire(), waiting());
    lock_state.remove_waiter();
    lock_state.add_waiter(false).unwrap();
    assert_eq!(lock_state.next_step(false), NextStep::Wait);
    assert_eq!(answer(&lock_state, cancel(), idle()), None);
    assert!(matches!(lock_state.next_step(false), NextStep::Request(_)));

    let lock_state = requested(false);
    answer(&lock_state, acquire(), waiting());
    lock_state.remove_waiter();
    lock_state.add_waiter(false).unwrap();
    assert_eq!(answer(&lock_state, cancel(), holding(3)), None, "then it is for the one who came");
    assert_eq!(lock_state.next_step(false), NextStep::Held(3));
}

/// Two callers wait through one handle: when one gives up, the other still gets the lock.
#[test]
fn two_callers_may_wait_through_one_handle() {
    let lock_state = requested(false);
    lock_state.add_waiter(false).unwrap();
    assert_eq!(lock_state.remove_waiter(), None);
    assert_eq!(answer(&lock_state, acquire(), holding(1)), None);
    assert_eq!(lock_state.next_step(false), NextStep::Held(1));
    assert!(matches!(lock_state.add_waiter(true), Err(Error::LockInUse { .. })));
}

/// If the caller that was to ask gives up before its request is queued, another one asks.
#[test]
fn a_request_that_was_never_queued_is_made_by_another_caller() {
    let ask = |lock_state: &LockState| match lock_state.next_step(false) {
        NextStep::Request(request) => request,
        step => panic!("{step:?}"),
    };
    let lock_state = lock_state();
    lock_state.add_waiter(false).unwrap();
    lock_state.add_waiter(false).unwrap();
    let first = ask(&lock_state);
    lock_state.withdraw_request(first);
    lock_state.remove_waiter();
    let second = ask(&lock_state);
    lock_state.withdraw_request(first);
    assert_eq!(lock_state.next_step(false), NextStep::Wait, "only its own is taken back");
    lock_state.request_queued(&v1::Operation { operation: Some(acquire()) });
    lock_state.withdraw_request(second);
    assert_eq!(lock_state.next_step(false), NextStep::Wait, "it was put");
}

fn shared_holding(generation: u64) -> v1::HandleState {
    state(v1::handle_state::Place::Holding, generation, true)
}

/// Guarantee L-2: a shared lock granted to a caller that has given up is not passed to one that wants it exclusively.
#[test]
fn a_shared_lock_is_never_taken_for_an_exclusive_one() {
    // The other mode was requested, and there is no answer yet.
    let lock_state = requested(true);
    assert_eq!(lock_state.remove_waiter(), None);
    lock_state.add_waiter(false).unwrap();
    assert!(matches!(lock_state.add_waiter(true), Err(Error::LockInUse { .. })));
    assert_eq!(lock_state.next_step(false), NextStep::Wait);
    assert_eq!(answer(&lock_state, acquire(), shared_holding(3)), Some(release()));
    assert_eq!(lock_state.next_step(false), NextStep::Wait);
    assert_eq!(lock_state.take_lock(), None);
    assert_eq!(answer(&lock_state, release(), idle()), None);
    assert!(matches!(lock_state.next_step(false), NextStep::Request(_)));
    assert_eq!(answer(&lock_state, acquire(), holding(4)), None);
    assert_eq!((lock_state.next_step(false), lock_state.take_lock()), (NextStep::Held(4), Some((4, false))));

    // The wait in the other mode is being cancelled.
    let lock_state = requested(true);
    answer(&lock_state, acquire(), state(v1::handle_state::Place::Waiting, 0, true));
    assert_eq!(lock_state.remove_waiter(), Some(cancel()));
    lock_state.add_waiter(false).unwrap();
    assert!(matches!(lock_state.add_waiter(true), Err(Error::LockInUse { .. })), "one mode at a time");
    assert_eq!(answer(&lock_state, cancel(), shared_holding(3)), Some(release()));
    assert_eq!((lock_state.next_step(false), lock_state.take_lock()), (NextStep::Wait, None));

    // The cell reports the lock in the other mode while it is being requested.
    let lock_state = requested(true);
    lock_state.remove_waiter();
    lock_state.add_waiter(false).unwrap();
    assert_eq!(lock_state.reported(shared_holding(3)), Some(release()));
    assert_eq!((lock_state.next_step(false), lock_state.take_lock()), (NextStep::Wait, None));
}

/// Guarantees S-6, L-6: an answer that the cell stored before a connection broke may be outdated.
#[test]
fn a_stored_answer_may_be_outdated() {
    for stored in [holding(3), waiting()] {
        let lock_state = requested(false);
        lock_state.reconnected();
        assert_eq!(answer(&lock_state, acquire(), stored), Some(acquire()), "asked anew, once");
        assert_eq!(lock_state.next_step(false), NextStep::Wait);
        assert_eq!(answer(&lock_state, acquire(), holding(5)), None);
        assert_eq!(lock_state.next_step(false), NextStep::Held(5));

        let lock_state = requested(false);
        lock_state.remove_waiter();
        lock_state.reconnected();
        assert_eq!(answer(&lock_state, acquire(), stored), Some(cancel()), "nobody wants it");
        assert_eq!(answer(&lock_state, cancel(), holding(5)), Some(release()));
    }
    let lock_state = requested(false);
    answer(&lock_state, acquire(), waiting());
    lock_state.remove_waiter();
    lock_state.add_waiter(false).unwrap();
    lock_state.reconnected();
    assert_eq!(answer(&lock_state, cancel(), holding(3)), Some(cancel()));
    assert_eq!(lock_state.next_step(false), NextStep::Wait);
    assert_eq!(answer(&lock_state, cancel(), idle()), None);
    assert!(matches!(lock_state.next_step(false), NextStep::Request(_)));

    let confirmed = requested(false);
    confirmed.reconnected();
    confirmed.reported(holding(4));
    assert_eq!(answer(&confirmed, acquire(), waiting()), None, "the new connection has said it");
    assert_eq!(confirmed.next_step(false), NextStep::Held(4));
}

/// If the cell reports a lock or a wait that nobody wants, the client ends it, unless the report is outdated.
#[test]
fn an_unexpected_lock_is_released() {
    assert_eq!(lock_state().reported(waiting()), Some(cancel()));
    assert_eq!(lock_state().reported(holding(1)), Some(release()));
    assert_eq!(released(3, false).reported(holding(3)), None);
    let ended = lock_state();
    ended.end(Ended::Revoked, LostReason::HandleClosed);
    assert_eq!(ended.reported(waiting()), None);
}

/// Guarantee L-6: on a new connection the cell reports which locks are held, and the client asks about the others.
#[test]
fn a_new_connection_confirms_each_lock() {
    let get_sequencer = Op::ReadOnHandle(v1::ReadOnHandle {
        handle: HANDLE,
        verb: Some(v1::read_on_handle::Verb::Sequencer(v1::GetSequencer {})),
    });
    let held = || {
        let lock_state = requested(false);
        answer(&lock_state, acquire(), holding(3));
        assert!(lock_state.take_lock().is_some());
        lock_state.reconnected();
        lock_state
    };
    let confirmed = held();
    confirmed.reported(holding(3));
    assert_eq!(confirmed.verify(), None);
    let confirmed = held();
    assert_eq!(confirmed.verify(), Some(get_sequencer.clone()));
    let sequencer = Outcome::Sequencer(v1::Sequencer::default());
    confirmed.answered(&v1::Operation { operation: Some(get_sequencer.clone()) }, &Ok(sequencer));
    assert_eq!(confirmed.verify(), None, "it was said");
    let lost = held();
    assert_eq!(lost.verify(), Some(get_sequencer.clone()));
    let error = Error::NodeDeleted { message: "gone".into() };
    assert_eq!(refuse(&lost, get_sequencer.clone(), error), Some(lost.release()), "guarantee L-8");
    assert_eq!(lost.now().lost, Some(LostReason::NodeDeleted));
    let unknown = held();
    unknown.verify();
    refuse(&unknown, get_sequencer, Error::closed(false));
    assert_eq!(unknown.next_step(false), NextStep::Held(3), "no answer says nothing");

    let waiter = requested(false);
    answer(&waiter, acquire(), waiting());
    waiter.reconnected();
    assert_eq!(waiter.verify(), Some(acquire()));
    assert_eq!(waiter.remove_waiter(), None);
    assert_eq!(answer(&waiter, acquire(), waiting()), Some(cancel()), "and nothing is left behind");
}

/// Guarantees A-3, H-3, H-6: a handle that has ended stays so, and keeps the first reason.
#[test]
fn an_ended_handle_stays_ended() {
    for (place, reason) in [
        (v1::handle_state::Place::Closed, LostReason::HandleClosed),
        (v1::handle_state::Place::Lost, LostReason::NodeDeleted),
    ] {
        let lock_state = requested(false);
        answer(&lock_state, acquire(), holding(3));
        lock_state.take_lock();
        lock_state.reported(state(place, 0, false));
        assert_eq!(lock_state.now().lost, Some(reason.clone()));
        lock_state.end(Ended::SessionExpired("over".into()), LostReason::SessionExpired);
        assert_eq!(lock_state.now().lost, Some(reason));
        assert!(!matches!(lock_state.check(), Ok(()) | Err(Error::SessionExpired { .. })));
    }
    let never = lock_state();
    never.end(Ended::NodeDeleted, LostReason::NodeDeleted);
    assert_eq!(never.now().lost, None, "it held nothing");
}

/// Simulates the cell's lock, and all messages on their way.
struct Bench {
    lock_state: LockState,
    /// The true state of the handle's lock in the cell, and its mode.
    actual: LockPhase,
    shared: bool,
    generation: u64,
    /// Requests that the cell has not executed yet; answers that have not arrived; reports that have not arrived.
    requests: VecDeque<Op>,
    answers: VecDeque<(Op, v1::HandleState)>,
    reported: VecDeque<v1::HandleState>,
    /// The mode in which a caller waits for the lock, and the mode in which one holds it.
    wanted: Option<bool>,
    held_mode: Option<bool>,
}

impl Bench {
    fn new() -> Self {
        let (requests, answers, reported) = Default::default();
        let (actual, generation, shared) = (LockPhase::Idle, 0, false);
        Self {
            lock_state: lock_state(),
            actual,
            shared,
            generation,
            requests,
            answers,
            reported,
            wanted: None,
            held_mode: None,
        }
    }

    fn place(&self) -> v1::HandleState {
        let (place, generation) = match self.actual {
            LockPhase::Waiting => (v1::handle_state::Place::Waiting, 0),
            LockPhase::Holding { generation } => (v1::handle_state::Place::Holding, generation),
            _ => (v1::handle_state::Place::Apart, 0),
        };
        state(place, generation, self.shared)
    }

    fn grant(&mut self) {
        if self.actual == LockPhase::Waiting {
            self.generation += 1;
            self.actual = LockPhase::Holding { generation: self.generation };
            self.reported.push_back(self.place());
        }
    }

    fn perform(&mut self) {
        let Some(operation) = self.requests.pop_front() else { return };
        match (&operation, self.actual) {
            (Op::Acquire(acquire), LockPhase::Idle) => {
                (self.actual, self.shared) = (LockPhase::Waiting, acquire.shared);
            }
            (Op::Acquire(acquire), _) => assert_eq!(acquire.shared, self.shared, "the cell refuses it"),
            (Op::CancelAcquire(_), LockPhase::Waiting) | (Op::Release(_), LockPhase::Holding { .. }) => {
                self.actual = LockPhase::Idle;
            }
            _ => {}
        }
        self.answers.push_back((operation, self.place()));
    }

    /// On a new connection the cell reports the current state, and repeats earlier answers.
    fn reconnect(&mut self) {
        self.lock_state.reconnected();
        self.reported = VecDeque::from([self.place()]);
    }

    /// A caller that wants the lock takes its next step.
    fn step(&mut self, shared: bool) -> Option<Op> {
        match self.lock_state.next_step(shared) {
            NextStep::Request(_) => {
                return Some(Op::Acquire(v1::Acquire { handle: HANDLE, shared, wait: true }));
            }
            NextStep::Held(_) => {
                let (_, mode) = self.lock_state.take_lock().expect("nobody else is there");
                assert_eq!(mode, shared);
                (self.held_mode, self.wanted) = (Some(shared), None);
            }
            NextStep::Wait => {}
        }
        None
    }

    fn event(&mut self, random: &mut StdRng, stops: bool) -> Option<Op> {
        match (random.random_range(0..9), self.wanted) {
            (0, None) if self.held_mode.is_none() && !stops => {
                let mode = random.random();
                self.lock_state.add_waiter(mode).unwrap();
                self.wanted = Some(mode);
            }
            (1, Some(mode)) if !stops => return self.step(mode),
            (2, Some(_)) if stops || random.random_bool(0.3) => {
                self.wanted = None;
                return self.lock_state.remove_waiter();
            }
            (3, _) if stops || random.random_bool(0.5) => {
                self.held_mode.take()?;
                return self.lock_state.begin_release();
            }
            (4, _) => self.perform(),
            (5, _) => self.grant(),
            (6, _) => {
                let (request, state) = self.answers.pop_front()?;
                return answer(&self.lock_state, request, state);
            }
            (7, _) => return self.reported.pop_front().and_then(|state| self.lock_state.reported(state)),
            (8, _) if !stops && random.random_bool(0.1) => self.reconnect(),
            _ => {}
        }
        None
    }
}

/// Guarantees H-4, L-2: for any order of answers, reports and requests, in both modes: a caller that believes it
/// holds the lock does hold it in that mode, and in the end the handle neither holds nor waits for a lock that nobody
/// wants.
#[test]
fn the_client_never_believes_wrongly_that_it_holds_the_lock() {
    for seed in 0..3000 {
        let (mut random, mut bench) = (StdRng::seed_from_u64(seed), Bench::new());
        for round in 0..600 {
            if let Some(operation) = bench.event(&mut random, round > 200) {
                bench.lock_state.request_queued(&v1::Operation { operation: Some(operation.clone()) });
                bench.requests.push_back(operation);
            }
            if let Some(mode) = bench.held_mode {
                assert!(
                    matches!(bench.actual, LockPhase::Holding { .. }),
                    "seed {seed}: believes to hold it"
                );
                assert_eq!(mode, bench.shared, "seed {seed}");
            }
        }
        assert_eq!(
            (bench.actual, bench.lock_state.now().phase),
            (LockPhase::Idle, LockPhase::Idle),
            "seed {seed}"
        );
    }
}
