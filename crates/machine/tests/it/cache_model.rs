//! The protocol of client caches as a small model, explored whole (guarantees C-1 to C-3; Chubby §2.7).
//!
//! One client caches one path. There are two leaders, of whom the first never learns that it was deposed; a network that
//! delays and loses messages; and a client whose clock is as slow as is allowed. Each rule of the product can be broken,
//! and then the checker must find a way to a stale read.

use stateright::{Checker, HasDiscoveries, Model, Property};

/// A lease at its leader, in ticks of the leader's clock.
const LEASE: u8 = 2;
/// What the client leaves out of it: its clock misses at most one tick in a lease.
const MARGIN: u8 = 1;
/// Messages under way in each direction.
const IN_FLIGHT: usize = 2;

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Broken {
    Nothing,
    /// A write is proposed as soon as the invalidation is sent.
    InvalidationNotAwaited,
    /// A path is registered while a write to it is under way.
    RegisteredDuringWrite,
    /// The client keeps an answer although the path was invalidated during the read.
    LateAnswerKept,
    /// The client accepts a message after one that was lost.
    GapIgnored,
    /// Any acknowledgement counts for the latest invalidation.
    AcknowledgementNotNumbered,
    /// The client counts a lease from when it hears of it.
    CountedFromReply,
    /// The client trusts the rate of its clock.
    NoMargin,
    /// The clock of the client stands still while its machine is suspended.
    SleepNotCounted,
    /// A leader grants a lease without proof that it still leads.
    UnprovenLease,
    /// A new leader does not wait for the caches that its predecessor allowed.
    CachesForgotten,
    /// A new leader registers paths before it has applied the entries of its predecessor.
    EntriesNotAwaited,
    /// A leader accepts the beginning of an epoch that was meant for another one.
    LeaderNotNamed,
    /// A leader accepts the beginning of an older epoch.
    EpochsNotOrdered,
    /// The client keeps what it has cached when it begins an epoch.
    KeptAcrossEpochs,
}

/// The path at the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Entry {
    #[default]
    Absent,
    Registering,
    Registered,
    /// The answer to a read is under way.
    Reading {
        stale: bool,
    },
    Cached {
        stale: bool,
    },
}

/// The path at a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Holding {
    #[default]
    None,
    Registered,
    /// Writes wait for the acknowledgement, or for so many ticks.
    Invalidated(u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Write {
    #[default]
    None,
    Held,
    Proposed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    holding: Holding,
    write: Write,
    /// Ticks left of the lease that it granted.
    lease: u8,
    /// Ticks for which the client may still use what the previous leader allowed.
    inherited: u8,
    /// It has seen the beginning of the client's present epoch.
    knows_epoch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Begin,
    Register,
    Evict,
    Renew,
    /// Whether it is for the latest invalidation.
    Acknowledge(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Reply {
    Registered(bool),
    Lease,
    /// Whether it is the latest invalidation.
    Invalidate(bool),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// The index of the newest leader.
    newest: usize,
    leaders: [Leader; 2],
    /// The leader of the client's epoch.
    chosen: usize,
    entry: Entry,
    /// Ticks left of the lease, by the client's clock.
    lease: u8,
    /// Ticks since the client asked for a lease, by its clock.
    asked: Option<u8>,
    /// Ticks until the client's clock may miss one again.
    steady: u8,
    /// The messages of the present epoch, in their order.
    requests: Vec<Request>,
    replies: Vec<Reply>,
    /// A reply was lost, so the numbers of the following ones do not fit.
    gap: bool,
    /// The beginning of an earlier epoch is still under way to this leader.
    late_begin: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Tick { client_misses: bool },
    BeginEpoch(usize),
    Send(Request),
    Read,
    Answer,
    RequestArrives,
    RequestIsLost,
    ReplyArrives,
    ReplyIsLost,
    LateBeginArrives(usize),
    Write(usize),
    Propose(usize),
    Commit(usize),
    Elect,
}

struct Cell(Broken);

impl State {
    fn tick(&mut self, client_misses: bool) {
        for leader in &mut self.leaders {
            leader.lease = leader.lease.saturating_sub(1);
            leader.inherited = leader.inherited.saturating_sub(1);
            leader.holding = match leader.holding {
                Holding::Invalidated(0 | 1) => Holding::None,
                Holding::Invalidated(left) => Holding::Invalidated(left - 1),
                other => other,
            };
        }
        if client_misses {
            self.steady = LEASE - 1;
        } else {
            self.steady = self.steady.saturating_sub(1);
            self.lease = self.lease.saturating_sub(1);
            self.asked = self.asked.map(|age| LEASE.min(age + 1));
        }
    }

    fn begin_epoch(&mut self, leader: usize, broken: Broken) {
        if self.requests.contains(&Request::Begin) {
            self.late_begin = Some(self.chosen);
        }
        if broken != Broken::KeptAcrossEpochs {
            self.entry = Entry::Absent;
        }
        self.leaders.iter_mut().for_each(|leader| leader.knows_epoch = false);
        (self.chosen, self.lease, self.asked, self.gap) = (leader, 0, None, false);
        (self.requests, self.replies) = (vec![Request::Begin], Vec::new());
    }

    /// A message for which there is no room is lost.
    fn reply(&mut self, from: usize, reply: Reply, broken: Broken) {
        if !self.leaders[from].knows_epoch || self.gap {
            return;
        }
        match self.replies.len() < IN_FLIGHT {
            true => self.replies.push(reply),
            false => self.gap = broken != Broken::GapIgnored,
        }
    }

    fn at_leader(&mut self, request: Request, broken: Broken) {
        let (at, is_newest) = (self.chosen, self.chosen == self.newest);
        let leader = &mut self.leaders[at];
        match request {
            Request::Begin => {
                (leader.holding, leader.inherited, leader.lease) = (Holding::None, 0, 0);
                leader.knows_epoch = true;
            }
            _ if !leader.knows_epoch => {}
            Request::Register => {
                let is_quiet = leader.write == Write::None || broken == Broken::RegisteredDuringWrite;
                let granted = is_quiet && !matches!(leader.holding, Holding::Invalidated(_));
                if granted {
                    leader.holding = Holding::Registered;
                }
                self.reply(at, Reply::Registered(granted), broken);
            }
            Request::Evict if leader.holding == Holding::Registered => leader.holding = Holding::None,
            Request::Renew if is_newest || broken == Broken::UnprovenLease => {
                leader.lease = LEASE;
                self.reply(at, Reply::Lease, broken);
            }
            Request::Acknowledge(latest) if matches!(leader.holding, Holding::Invalidated(_)) => {
                if latest || broken == Broken::AcknowledgementNotNumbered {
                    leader.holding = Holding::None;
                }
            }
            Request::Evict | Request::Renew | Request::Acknowledge(_) => {}
        }
    }

    fn at_client(&mut self, reply: Reply, broken: Broken) {
        match reply {
            Reply::Registered(granted) if self.entry == Entry::Registering => {
                self.entry = if granted { Entry::Registered } else { Entry::Absent };
            }
            Reply::Registered(_) => {}
            Reply::Lease => {
                let age = self.asked.take().unwrap_or(LEASE);
                let age = if broken == Broken::CountedFromReply { 0 } else { age };
                let margin = if broken == Broken::NoMargin { 0 } else { MARGIN };
                self.lease = self.lease.max((LEASE - margin).saturating_sub(age));
            }
            Reply::Invalidate(latest) => {
                match self.entry {
                    // The invalidation concerns an earlier registration.
                    Entry::Registering => {}
                    Entry::Reading { .. } if broken == Broken::LateAnswerKept => {}
                    _ => self.entry = Entry::Absent,
                }
                if self.requests.len() < IN_FLIGHT {
                    self.requests.push(Request::Acknowledge(latest));
                }
            }
        }
    }

    fn write(&mut self, at: usize, broken: Broken) {
        let leader = &mut self.leaders[at];
        leader.write = Write::Held;
        if leader.holding != Holding::Registered {
            return;
        }
        leader.holding = if leader.lease > 0 { Holding::Invalidated(leader.lease) } else { Holding::None };
        if leader.knows_epoch {
            for request in self.requests.iter_mut().filter(|it| **it == Request::Acknowledge(true)) {
                *request = Request::Acknowledge(false);
            }
            for reply in self.replies.iter_mut().filter(|it| **it == Reply::Invalidate(true)) {
                *reply = Reply::Invalidate(false);
            }
        }
        self.reply(at, Reply::Invalidate(true), broken);
    }

    fn may_propose(&self, at: usize, broken: Broken) -> bool {
        let Leader { holding, write, inherited, .. } = self.leaders[at];
        let is_dropped = holding == Holding::None || broken == Broken::InvalidationNotAwaited;
        write == Write::Held && is_dropped && inherited == 0
    }

    /// Forgets what can make no difference any more, so that there are fewer states.
    fn simplify(&mut self) {
        if self.lease == 0 && self.asked.is_none() {
            self.steady = 0;
        }
        if self.chosen == 1 {
            self.leaders[0] = Leader { write: self.leaders[0].write, ..Leader::default() };
        }
    }

    fn is_hit(&self) -> bool {
        self.lease > 0 && matches!(self.entry, Entry::Cached { .. })
    }
}

impl Model for Cell {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let broken = self.0;
        let mut offer = |is_possible: bool, action| actions.extend(is_possible.then_some(action));
        offer(true, Action::Tick { client_misses: false });
        offer(state.steady == 0 || broken == Broken::SleepNotCounted, Action::Tick { client_misses: true });
        let has_room = state.requests.len() < IN_FLIGHT;
        offer(has_room && state.entry == Entry::Absent, Action::Send(Request::Register));
        offer(has_room && matches!(state.entry, Entry::Cached { .. }), Action::Send(Request::Evict));
        offer(has_room && state.asked.is_none(), Action::Send(Request::Renew));
        offer(state.entry == Entry::Registered, Action::Read);
        offer(matches!(state.entry, Entry::Reading { .. }), Action::Answer);
        offer(!state.requests.is_empty(), Action::RequestArrives);
        offer(!state.requests.is_empty(), Action::RequestIsLost);
        offer(!state.replies.is_empty(), Action::ReplyArrives);
        offer(!state.replies.is_empty(), Action::ReplyIsLost);
        offer(state.newest == 0, Action::Elect);
        for at in 0..=state.newest {
            let (leader, leads) = (state.leaders[at], at == state.newest);
            offer(true, Action::BeginEpoch(at));
            let is_meant = state.late_begin.is_some_and(|to| to == at || broken == Broken::LeaderNotNamed);
            offer(is_meant, Action::LateBeginArrives(at));
            // A deposed leader can only make the client drop the path, as the client may do anyway.
            offer(leads && leader.write == Write::None, Action::Write(at));
            offer(leads && state.may_propose(at, broken), Action::Propose(at));
            let may_commit = leads || broken == Broken::EntriesNotAwaited;
            offer(may_commit && leader.write == Write::Proposed, Action::Commit(at));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, broken) = (last.clone(), self.0);
        match action {
            Action::Tick { client_misses } => state.tick(client_misses),
            Action::BeginEpoch(leader) => state.begin_epoch(leader, broken),
            Action::Send(request) => {
                match request {
                    Request::Register => state.entry = Entry::Registering,
                    Request::Evict => state.entry = Entry::Absent,
                    _ => state.asked = Some(0),
                }
                state.requests.push(request);
            }
            // The read itself is linearizable (guarantee G-2).
            Action::Read => state.entry = Entry::Reading { stale: false },
            Action::Answer => {
                state.entry = Entry::Cached { stale: state.entry == Entry::Reading { stale: true } }
            }
            Action::RequestArrives => {
                let request = state.requests.remove(0);
                state.at_leader(request, broken);
            }
            Action::RequestIsLost => drop(state.requests.remove(0)),
            Action::ReplyArrives => {
                let reply = state.replies.remove(0);
                state.at_client(reply, broken);
            }
            Action::ReplyIsLost if broken == Broken::GapIgnored => drop(state.replies.remove(0)),
            Action::ReplyIsLost => (state.replies, state.gap) = (Vec::new(), true),
            Action::LateBeginArrives(at) => {
                let leader = &mut state.leaders[at];
                if !leader.knows_epoch || broken == Broken::EpochsNotOrdered {
                    (leader.holding, leader.inherited, leader.lease) = (Holding::None, 0, 0);
                }
                state.late_begin = None;
            }
            Action::Write(at) => state.write(at, broken),
            Action::Propose(at) => state.leaders[at].write = Write::Proposed,
            Action::Commit(at) => {
                state.leaders[at].write = Write::None;
                if let Entry::Reading { stale } | Entry::Cached { stale } = &mut state.entry {
                    *stale = true;
                }
            }
            Action::Elect => {
                state.newest = 1;
                state.leaders[1].inherited = if broken == Broken::CachesForgotten { 0 } else { LEASE };
                if broken != Broken::EntriesNotAwaited {
                    state.leaders[0].write = Write::None;
                }
            }
        }
        state.simplify();
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Cell>> {
        vec![
            Property::always(NEVER_STALE, |_, state: &State| {
                !(state.is_hit() && state.entry == Entry::Cached { stale: true })
            }),
            Property::sometimes("a write waits while the client reads its cache", |_, state: &State| {
                state.is_hit() && state.leaders[0].write == Write::Held
            }),
            Property::sometimes("the client reads its cache under a deposed leader", |_, state: &State| {
                state.is_hit() && state.chosen < state.newest && state.leaders[1].write == Write::Held
            }),
            Property::sometimes("a write has passed a silent client", |_, state: &State| {
                state.entry == Entry::Cached { stale: true }
            }),
            Property::sometimes("the client reads its cache under the new leader", |_, state: &State| {
                state.is_hit() && state.chosen == 1
            }),
        ]
    }
}

const NEVER_STALE: &str = "a cached read shows every committed write (C-2)";

/// Guarantees C-1, C-2, C-3: in every order of events.
#[test]
fn no_cached_read_is_stale() {
    let checked = Cell(Broken::Nothing).checker().spawn_bfs().join();
    checked.assert_properties();
    assert!(checked.is_done());
    println!("{} states, {} steps deep", checked.unique_state_count(), checked.max_depth());
    assert!(checked.unique_state_count() > 10_000, "it explored next to nothing");
}

/// Each rule is needed: without it the checker finds a stale read.
#[test]
fn no_rule_can_be_left_out() {
    for broken in [
        Broken::InvalidationNotAwaited,
        Broken::RegisteredDuringWrite,
        Broken::LateAnswerKept,
        Broken::GapIgnored,
        Broken::AcknowledgementNotNumbered,
        Broken::CountedFromReply,
        Broken::NoMargin,
        Broken::SleepNotCounted,
        Broken::UnprovenLease,
        Broken::CachesForgotten,
        Broken::EntriesNotAwaited,
        Broken::LeaderNotNamed,
        Broken::EpochsNotOrdered,
        Broken::KeptAcrossEpochs,
    ] {
        let wanted = HasDiscoveries::AllOf([NEVER_STALE].into());
        let checked = Cell(broken).checker().finish_when(wanted).spawn_dfs().join();
        assert!(checked.discovery(NEVER_STALE).is_some(), "no read is stale without the rule {broken:?}");
    }
}
