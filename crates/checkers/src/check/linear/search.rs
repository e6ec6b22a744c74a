//! The search for an order, by Wing and Gong (1993), with Lowe's memory (2017) and four optimizations.
//!
//! The search visits *positions*: which operations are in the order so far, and the resulting state. At a
//! position, an operation can come next if it was called before all missing ones returned, and if the state
//! gives its answer. A position without success is not visited again. In addition:
//!
//! 1. **An operation that is possible and changes nothing is used immediately,** without trying alternatives.
//!    In any order from here on, it can be moved to the front: the others see the same states as before, and
//!    nothing must come before it.
//! 2. **Optional operations are tried last,** because most were never done: directly before a required one,
//!    and few before many. Equal ones form a *class*, which only counts them. As they differ only in the
//!    times of their calls, the earliest can always come first.
//! 3. **A position is dominated** by one with the same state and the same required operations that has used
//!    no more of any class, or only more of classes that remaining ones can replace ([`Model::covers`]):
//!    whatever can follow the former can follow the latter. It is not visited if the latter failed.
//! 4. **A step that makes the state unreachable** for a required operation that could come next is not tried,
//!    if the model can tell ([`Model::within_reach`]): a revision, for example, never returns.
//!
//! Positions are compared completely, not by their hashes.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

use crate::history::{Answer, Call};

/// What a key would do without replicas, with one call at a time.
pub trait Model {
    /// Everything on which later answers depend.
    type State: Clone + Eq + Hash;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// The state after `call`; `None` if this state does not give `answer`. Without an answer, any is
    /// accepted.
    fn step(&self, state: &Self::State, call: &Call, answer: Option<&Answer>) -> Option<Self::State>;

    /// Whether some operations of this model can lead from `state` to one that gives `answer` to `call`.
    /// Always returning `true` is correct, but slow.
    fn within_reach(&self, state: &Self::State, call: &Call, answer: Option<&Answer>) -> bool {
        let _ = (state, call, answer);
        true
    }

    /// Whether `call` has the same effect in every state in which `conditional` has one. Always returning
    /// `false` is correct, but slow.
    fn covers(&self, call: &Call, conditional: &Call) -> bool {
        let _ = (call, conditional);
        false
    }

    /// The state as text.
    fn describe(&self, state: &Self::State) -> String;
}

/// How many optional operations of each class were used.
type Used = Box<[u32]>;

/// An operation, as the search needs it.
#[derive(Clone, Debug)]
pub struct Interval {
    /// When it was called.
    pub invoked: u64,
    /// When it returned. An operation comes before another if it returned *before* the other was called; at
    /// the same nanosecond, they overlap. `None`: it is optional, and may take effect at any time after its
    /// call.
    pub returned: Option<u64>,
    /// The call.
    pub call: Call,
    /// The answer; `None`: unknown.
    pub answer: Option<Answer>,
    /// Its number in an order.
    pub number: usize,
}

/// The search stopped, because it needs more steps than allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfSteps;

/// A search.
#[derive(Debug)]
pub struct Search<'a, M: Model> {
    model: &'a M,
    /// Required operations, by the time of their call.
    required: Vec<Required<'a>>,
    classes: Vec<Class<'a>>,
    steps_left: u64,
    /// Longer chains are not tried in this round.
    longest_chain: usize,
    skipped_chains: bool,
    here: Position<M::State>,
    order: Vec<Taken>,
    /// The visited positions: for each state and set of required operations, how many of each class were
    /// used.
    visited: HashMap<(Done, M::State), Vec<Used>>,
}

#[derive(Debug)]
struct Required<'a> {
    returned: u64,
    interval: &'a Interval,
}

/// Optional operations that are equal.
#[derive(Clone, Debug)]
struct Class<'a> {
    call: &'a Call,
    answer: Option<&'a Answer>,
    /// The time of each call, with its number, earliest first.
    members: Vec<(u64, usize)>,
    /// A class that can replace this one.
    covered_by: Option<usize>,
}

#[derive(Debug)]
struct Position<S> {
    done: Bits,
    used: Box<[u32]>,
    state: S,
}

#[derive(Clone, Copy, Debug)]
enum Taken {
    Required(usize),
    OfClass(usize),
}

/// A next step from a position: some optional operations, a required one, and the resulting state.
#[derive(Debug)]
struct Step<S> {
    chain: Chain,
    required: usize,
    state: S,
}

/// A sequence of classes, with one optional operation of each.
type Chain = Vec<usize>;

/// The next steps from a position, which are computed when they are needed.
#[derive(Debug)]
struct NextSteps<S> {
    /// The steps that were computed and not tried yet.
    found: VecDeque<Step<S>>,
    /// An operation that was called after this time cannot be next.
    frontier: u64,
    /// Required operations that may be next.
    candidates: Vec<usize>,
    /// Chains that can be extended by each class, short ones first.
    chains: VecDeque<(Chain, S)>,
    /// The chains by their resulting states.
    leading_to: HashMap<S, Vec<Chain>>,
}

/// A position from which a step was tried.
#[derive(Debug)]
struct Branch<S> {
    state: S,
    length: usize,
    next_steps: NextSteps<S>,
}

impl<'a, M: Model> Search<'a, M> {
    /// For these operations, in any order.
    pub fn new(model: &'a M, intervals: &'a [Interval]) -> Self {
        let required = required(intervals);
        let classes = classes(model, intervals);
        let here = Position {
            done: Bits::new(required.len()),
            used: vec![0; classes.len()].into(),
            state: model.initial(),
        };
        Self {
            model,
            required,
            classes,
            steps_left: 0,
            longest_chain: 0,
            skipped_chains: false,
            here,
            order: Vec::new(),
            visited: HashMap::new(),
        }
    }

    /// An order, by the numbers of its operations; `None`: there is none.
    ///
    /// # Errors
    /// [`OutOfSteps`] if neither is certain after `steps` calls of the model and comparisons of positions.
    pub fn run(mut self, steps: u64) -> Result<Option<Vec<usize>>, OutOfSteps> {
        // Most orders need only one such operation at a position. A wrong decision far back is found sooner
        // if longer chains, of which there are far more, are tried in a later round. Only a round that left
        // nothing out proves that there is no order.
        for longest in [1, 2, 4] {
            self.begin(longest, steps / 8);
            match self.search_once() {
                Ok(None) if self.skipped_chains => {}
                Err(OutOfSteps) => {}
                found => return found,
            }
        }
        self.begin(usize::MAX, steps);
        self.search_once()
    }

    fn begin(&mut self, longest_chain: usize, steps: u64) {
        self.undo(0);
        self.here.state = self.model.initial();
        self.visited.clear();
        (self.longest_chain, self.skipped_chains, self.steps_left) = (longest_chain, false, steps);
    }

    fn search_once(&mut self) -> Result<Option<Vec<usize>>, OutOfSteps> {
        let mut branches: Vec<Branch<M::State>> = Vec::new();
        loop {
            let Some(mut next_steps) = self.find_next_steps()? else { return Ok(Some(self.numbers())) };
            let next_step = loop {
                if let Some(next_step) = self.take_next_step(&mut next_steps)? {
                    break next_step;
                }
                let Some(back) = branches.pop() else { return Ok(None) };
                self.undo(back.length);
                self.here.state = back.state;
                next_steps = back.next_steps;
            };
            let before = std::mem::replace(&mut self.here.state, next_step.state);
            branches.push(Branch { state: before, length: self.order.len(), next_steps });
            next_step.chain.into_iter().for_each(|class| self.take(Taken::OfClass(class)));
            self.take(Taken::Required(next_step.required));
        }
    }

    /// Uses operations that change nothing, and finds the next steps; `None` if all required operations are
    /// in the order.
    fn find_next_steps(&mut self) -> Result<Option<NextSteps<M::State>>, OutOfSteps> {
        let mut next_steps = NextSteps {
            found: VecDeque::new(),
            frontier: u64::MAX,
            candidates: Vec::new(),
            chains: VecDeque::new(),
            leading_to: HashMap::new(),
        };
        let mut next = self.here.done.first_missing(0);
        while next < self.required.len() && self.required[next].interval.invoked <= next_steps.frontier {
            let Interval { call, answer, .. } = self.required[next].interval;
            self.steps_left = self.steps_left.checked_sub(1).ok_or(OutOfSteps)?;
            let state = self.model.step(&self.here.state, call, answer.as_ref());
            if state.as_ref() == Some(&self.here.state) {
                self.take(Taken::Required(next));
            } else {
                next_steps.frontier = next_steps.frontier.min(self.required[next].returned);
                next_steps.candidates.push(next);
                next_steps.found.extend(state.map(|state| Step {
                    chain: Chain::new(),
                    required: next,
                    state,
                }));
            }
            next = self.here.done.first_missing(next + 1);
        }
        if next_steps.candidates.is_empty() {
            return Ok(None);
        }
        if self.was_visited(&next_steps)? {
            next_steps.found.clear();
        } else if !self.classes.is_empty() {
            next_steps.chains.push_back((Chain::new(), self.here.state.clone()));
            next_steps.leading_to.insert(self.here.state.clone(), vec![Chain::new()]);
        }
        Ok(Some(next_steps))
    }

    /// Whether this position, or one that dominates it, was visited before; if not, records it.
    fn was_visited(&mut self, next_steps: &NextSteps<M::State>) -> Result<bool, OutOfSteps> {
        // With a single next step, recording the position of the next choice is sufficient.
        if self.classes.is_empty() && next_steps.found.len() < 2 {
            return Ok(false);
        }
        let key = (self.here.done.key(), self.here.state.clone());
        let used = &self.here.used;
        let classes = &self.classes;
        let entries = self.visited.entry(key).or_default();
        self.steps_left = self.steps_left.checked_sub(entries.len() as u64).ok_or(OutOfSteps)?;
        if entries.iter().any(|entry| dominates(classes, entry, used)) {
            return Ok(true);
        }
        entries.retain(|entry| !dominates(classes, used, entry));
        entries.push(used.clone());
        Ok(false)
    }

    fn take_next_step(
        &mut self,
        next_steps: &mut NextSteps<M::State>,
    ) -> Result<Option<Step<M::State>>, OutOfSteps> {
        loop {
            while let Some(next_step) = next_steps.found.pop_front() {
                if self.leaves_all_within_reach(&next_step.state, next_steps, Some(next_step.required)) {
                    return Ok(Some(next_step));
                }
            }
            let Some((chain, state)) = next_steps.chains.pop_front() else { return Ok(None) };
            if chain.len() >= self.longest_chain {
                self.skipped_chains = true;
                continue;
            }
            for class in 0..self.classes.len() {
                if self.has_unused(class, &chain, next_steps.frontier) {
                    self.extend_chain(&chain, &state, class, next_steps)?;
                }
            }
        }
    }

    /// Whether an operation of a class may follow a chain.
    fn has_unused(&self, class: usize, chain: &[usize], frontier: u64) -> bool {
        let used = self.here.used[class] as usize + count(chain, class);
        self.classes[class].members.get(used).is_some_and(|(invoked, _)| *invoked <= frontier)
    }

    /// Finds the steps that begin with a chain and one more operation.
    fn extend_chain(
        &mut self,
        chain: &[usize],
        before: &M::State,
        class: usize,
        next_steps: &mut NextSteps<M::State>,
    ) -> Result<(), OutOfSteps> {
        let Class { call, answer, .. } = self.classes[class];
        let Some(state) = self.step(before, call, answer)?.filter(|state| state != before) else {
            return Ok(());
        };
        let chain = [chain, &[class]].concat();
        let known = next_steps.leading_to.get(&state).map_or(0, Vec::len) as u64;
        self.steps_left = self.steps_left.checked_sub(known).ok_or(OutOfSteps)?;
        if !self.leaves_all_within_reach(&state, next_steps, None) || !is_shortest(&chain, &state, next_steps)
        {
            return Ok(());
        }
        for candidate in 0..next_steps.candidates.len() {
            let required = next_steps.candidates[candidate];
            let Interval { call, answer, .. } = self.required[required].interval;
            let after = self.step(&state, call, answer.as_ref())?;
            next_steps.found.extend(after.map(|state| Step { chain: chain.clone(), required, state }));
        }
        next_steps.chains.push_back((chain, state));
        Ok(())
    }

    fn leaves_all_within_reach(
        &self,
        state: &M::State,
        next_steps: &NextSteps<M::State>,
        taken: Option<usize>,
    ) -> bool {
        next_steps.candidates.iter().filter(|candidate| Some(**candidate) != taken).all(|candidate| {
            let interval = self.required[*candidate].interval;
            self.model.within_reach(state, &interval.call, interval.answer.as_ref())
        })
    }

    fn step(
        &mut self,
        state: &M::State,
        call: &Call,
        answer: Option<&Answer>,
    ) -> Result<Option<M::State>, OutOfSteps> {
        self.steps_left = self.steps_left.checked_sub(1).ok_or(OutOfSteps)?;
        Ok(self.model.step(state, call, answer))
    }

    fn take(&mut self, taken: Taken) {
        match taken {
            Taken::Required(next) => self.here.done.insert(next),
            Taken::OfClass(class) => self.here.used[class] += 1,
        }
        self.order.push(taken);
    }

    fn undo(&mut self, length: usize) {
        for taken in self.order.drain(length..) {
            match taken {
                Taken::Required(next) => self.here.done.remove(next),
                Taken::OfClass(class) => self.here.used[class] -= 1,
            }
        }
    }

    fn numbers(&self) -> Vec<usize> {
        let mut used = vec![0; self.classes.len()];
        let number = |taken: &Taken| match *taken {
            Taken::Required(next) => self.required[next].interval.number,
            Taken::OfClass(class) => {
                used[class] += 1;
                self.classes[class].members[used[class] - 1].1
            }
        };
        self.order.iter().map(number).collect()
    }
}

/// Whether everything is still possible after using `one` of the classes that is possible after using
/// `other`.
fn dominates(classes: &[Class<'_>], one: &[u32], other: &[u32]) -> bool {
    let mut spare: Vec<i64> =
        one.iter().zip(other).map(|(one, other)| i64::from(*other) - i64::from(*one)).collect();
    for class in 0..classes.len() {
        if spare[class] < 0 {
            // Both are at the same position, so the second can also use from here on what the first has used.
            let Some(stand_in) = classes[class].covered_by else { return false };
            spare[stand_in] += spare[class];
            if spare[stand_in] < 0 {
                return false;
            }
        }
    }
    true
}

/// Whether no part of a chain leads to the same state; if so, records it.
fn is_shortest<S: Clone + Eq + Hash>(chain: &[usize], state: &S, next_steps: &mut NextSteps<S>) -> bool {
    let is_part = |known: &Chain| known.iter().all(|class| count(known, *class) <= count(chain, *class));
    let known = next_steps.leading_to.entry(state.clone()).or_default();
    let shortest = !known.iter().any(is_part);
    if shortest {
        known.push(chain.to_vec());
    }
    shortest
}

fn count(chain: &[usize], class: usize) -> usize {
    chain.iter().filter(|other| **other == class).count()
}

fn required(intervals: &[Interval]) -> Vec<Required<'_>> {
    let required =
        intervals.iter().filter_map(|interval| Some(Required { returned: interval.returned?, interval }));
    let mut required: Vec<Required<'_>> = required.collect();
    required.sort_by_key(|required| required.interval.invoked);
    required
}

fn classes<'a, M: Model>(model: &M, intervals: &'a [Interval]) -> Vec<Class<'a>> {
    // In the order of first appearance, because the order of a hash map would make two runs differ.
    let mut places: HashMap<(&Call, Option<&Answer>), usize> = HashMap::new();
    let mut classes: Vec<Class<'_>> = Vec::new();
    for interval in intervals.iter().filter(|interval| interval.returned.is_none()) {
        let call = &interval.call;
        let answer = interval.answer.as_ref();
        let place = *places.entry((call, answer)).or_insert(classes.len());
        if place == classes.len() {
            classes.push(Class { call, answer, members: Vec::new(), covered_by: None });
        }
        classes[place].members.push((interval.invoked, interval.number));
    }
    let covers = |one: &Class<'_>, other: &Class<'_>| {
        one.answer.is_none() && other.answer.is_none() && model.covers(one.call, other.call)
    };
    // Classes that can replace others are tried after them, so that they remain available for longer.
    let (mut classes, general): (Vec<_>, Vec<_>) =
        classes.iter().cloned().partition(|class| classes.iter().any(|other| covers(other, class)));
    classes.extend(general);
    for class in 0..classes.len() {
        classes[class].covered_by = classes.iter().position(|other| covers(other, &classes[class]));
        classes[class].members.sort_unstable();
    }
    classes
}

/// A set of small numbers.
#[derive(Debug)]
struct Bits {
    words: Vec<u64>,
    /// All words before this one are full.
    full: usize,
    /// All words from this one on are empty.
    end: usize,
}

/// A set, as its words from the first that is not full to the last that is not empty. These are few, because
/// operations are done roughly in the order of their calls.
type Done = (usize, Box<[u64]>);

impl Bits {
    fn new(length: usize) -> Self {
        Self { words: vec![0; length / 64 + 1], full: 0, end: 0 }
    }

    fn insert(&mut self, bit: usize) {
        self.words[bit / 64] |= 1 << (bit % 64);
        self.end = self.end.max(bit / 64 + 1);
        // The last word always has space for one more bit, so it is never full.
        while self.words[self.full] == u64::MAX {
            self.full += 1;
        }
    }

    fn remove(&mut self, bit: usize) {
        self.words[bit / 64] &= !(1 << (bit % 64));
        self.full = self.full.min(bit / 64);
    }

    /// The smallest number from `from` on that is not in the set.
    fn first_missing(&self, from: usize) -> usize {
        let from = from.max(self.full * 64);
        let mut word = from / 64;
        let mut missing = self.words.get(word).map_or(0, |bits| !bits & (u64::MAX << (from % 64)));
        while missing == 0 && word + 1 < self.words.len() {
            word += 1;
            missing = !self.words[word];
        }
        word * 64 + missing.trailing_zeros() as usize
    }

    fn key(&mut self) -> Done {
        while self.end > self.full && self.words[self.end - 1] == 0 {
            self.end -= 1;
        }
        (self.full, self.words[self.full..self.end.max(self.full)].into())
    }
}
