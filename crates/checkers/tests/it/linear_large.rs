//! Linearizability at the size of a storm: how long it takes, and that one wrong answer among a million is found.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Instant;

use bramah_checkers::check::linear::{self, STEPS};
use bramah_checkers::history::{Answer, Call, History, Operation, Outcome, Refusal};

use crate::story::*;

/// A key whose clients each ask one thing after another, and whose answers are those of one order.
struct Key {
    name: String,
    clients: u32,
    counter: bool,
    /// Of a thousand operations, so many have no known outcome; half of them are done, up to a second late.
    unknown: u64,
}

/// An operation that is about to be done, ordered by the moment of that.
type Pending = Reverse<(u64, u64)>;

impl Key {
    fn operations(&self, count: usize, seed: u64) -> Vec<Operation> {
        let mut random = Random(seed);
        let mut pending: BinaryHeap<Pending> = BinaryHeap::new();
        let mut asked: BTreeMap<u64, Operation> = BTreeMap::new();
        let mut seen = vec![0; self.clients as usize];
        let mut held = Held::default();
        let mut told = Vec::with_capacity(count);
        let mut next = 0;
        let mut ask =
            |client: u32, free: u64, seen: &[u64], random: &mut Random, asked: &mut BTreeMap<_, _>| {
                let invoked = free + 1 + random.below(2_000_000);
                let call = self.call(next, seen[client as usize], random);
                let (key, outcome) = (self.name.as_str().into(), unknown());
                let operation = Operation { client, key, invoked, returned: None, call, outcome };
                asked.insert(next, operation);
                next += 1;
                Reverse((invoked + random.below(1_000_000), next - 1))
            };
        for client in 0..self.clients {
            pending.push(ask(client, 0, &seen, &mut random, &mut asked));
        }
        while told.len() < count {
            let Reverse((moment, id)) = pending.pop().expect("each client asks for ever");
            let mut operation = asked.remove(&id).expect("it was asked");
            let client = operation.client;
            let late = operation.returned.is_some();
            if late {
                // A client gave up on it long ago, and it is done now.
                held.answer(&operation.call);
                continue;
            }
            let returned = moment + random.below(1_000_000);
            operation.returned = Some(returned);
            if random.below(1000) < self.unknown {
                if random.below(2) == 0 {
                    asked.insert(id, operation.clone());
                    pending.push(Reverse((moment + random.below(1_000_000_000), id)));
                }
            } else {
                let told = held.answer(&operation.call);
                seen[client as usize] = held.file.as_ref().map_or(0, |file| file.1);
                operation.outcome = Outcome::Answered(told);
            }
            told.push(operation);
            pending.push(ask(client, returned, &seen, &mut random, &mut asked));
        }
        told
    }

    fn call(&self, id: u64, seen: u64, random: &mut Random) -> Call {
        let contents = format!("v{id}");
        match (self.counter, random.below(100)) {
            (true, 0..70) => Call::Add { delta: 1 },
            (true, _) => Call::Read,
            (false, 0..40) => Call::Get,
            (false, 40..65) => Call::set(contents.as_str()),
            (false, 65..90) => Call::set_if(contents.as_str(), seen),
            (false, 90..95) => Call::create(contents.as_str()),
            (false, _) => Call::Delete { if_generation: None },
        }
    }
}

#[derive(Default)]
struct Held {
    /// Contents, generation, revision.
    file: Option<(String, u64, u64)>,
    value: Option<i64>,
    revision: u64,
}

impl Held {
    fn answer(&mut self, call: &Call) -> Answer {
        let now = self.file.as_ref().map_or(0, |file| file.1);
        // Other keys change in between.
        self.revision += 3;
        let revision = self.revision;
        match call {
            Call::Add { delta } => {
                Answer::Value { value: *self.value.insert(self.value.unwrap_or(0) + delta) }
            }
            Call::Read => {
                self.value.map_or(Answer::Refused(Refusal::NotFound), |value| Answer::Value { value })
            }
            Call::Set { if_generation, .. } if if_generation.is_some_and(|wanted| wanted != now) => {
                Answer::Refused(Refusal::GenerationDiffers { current: Some(now) })
            }
            Call::Set { contents, .. } => {
                let text = contents.to_string().trim_matches('"').to_owned();
                self.file = Some((text, now + 1, revision));
                Answer::Written { generation: now + 1, revision, created: now == 0 }
            }
            Call::Get | Call::Delete { .. } if now == 0 => Answer::Refused(Refusal::NotFound),
            Call::Get => {
                let (contents, generation, revision) = self.file.clone().expect("it has a generation");
                Answer::Contents { contents: contents.as_str().into(), generation, revision }
            }
            Call::Delete { .. } => {
                self.file = None;
                Answer::Deleted { revision }
            }
        }
    }
}

/// SplitMix64 (Steele, Lea and Flood, 2014): the same history for a seed, everywhere and for ever.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }
}

fn history(keys: u64, each: usize, clients: u32, unknown: u64) -> History {
    let keys =
        (0..keys).map(|key| (key, Key { name: format!("/{key}"), clients, counter: key % 2 == 0, unknown }));
    History { operations: keys.flat_map(|(seed, key)| key.operations(each, seed)).collect() }
}

#[test]
fn many_keys_with_a_thousand_operations_each() {
    // Keys are checked one by one, so more of them only repeat the test.
    let keys = if crate::linear_exhaustive::is_full() { 1000 } else { 100 };
    for (clients, unknown) in [(8, 0), (8, 10), (64, 0), (64, 10)] {
        let history = history(keys, 1000, clients, unknown);
        let start = Instant::now();
        let report = linear::check(&history, STEPS);
        let spent = start.elapsed();
        println!("{clients} clients a key, {unknown} ‰ unknown: {} operations in {spent:?}", report.checked);
        assert!(report.is_clean() && report.checked == keys * 1000, "{report}");
    }
}

/// Long histories of few keys with an unknown outcome in fifty, and shorter ones with one in ten and one in five.
#[test]
fn many_unknown_outcomes() {
    for (keys, each, clients, unknown) in [(10, 10_000, 32, 20), (100, 1000, 16, 100), (100, 1000, 16, 200)] {
        let history = history(keys, each, clients, unknown);
        let start = Instant::now();
        let report = linear::check(&history, STEPS);
        println!(
            "{keys} keys, {clients} clients a key, {unknown} ‰ unknown: {} operations in {:?}, {} undecided",
            report.checked,
            start.elapsed(),
            report.undecided.len()
        );
        assert!(report.is_clean(), "{report}");
    }
}

#[test]
fn one_wrong_answer_in_a_hundred_thousand_is_found() {
    let right = history(100, 1000, 16, 5);
    for (seed, bend) in [bend_value as fn(&mut Outcome) -> bool, bend_generation].into_iter().enumerate() {
        let mut history = right.clone();
        let mut from = 50_000 + seed * 1000;
        while !bend(&mut history.operations[from].outcome) {
            from += 1;
        }
        let report = linear::check(&history, STEPS);
        assert!(report.undecided.is_empty() && report.anomalies.len() == 1, "{report}");
        let culprit = history.operations[from].to_string();
        println!("{}", report.anomalies[0]);
        assert!(report.anomalies[0].contains(&culprit), "{culprit} is not in {report}");
    }
}

/// Unknown outcomes make wrong answers harder to refute, but seldom too hard: of fifty, each on a key with one unknown
/// outcome in twenty, none may be taken for right, and few may stay undecided.
#[test]
fn wrong_answers_among_unknown_outcomes() {
    let mut wrong = history(50, 400, 16, 50);
    let mut bent: Vec<_> = Vec::new();
    for (place, operation) in wrong.operations.iter_mut().enumerate() {
        let of_key = place / 400;
        if place % 400 >= 250
            && bent.len() == of_key
            && (bend_value(&mut operation.outcome) || bend_generation(&mut operation.outcome))
        {
            bent.push(operation.to_string());
        }
    }
    let start = Instant::now();
    let report = linear::check(&wrong, 1_000_000);
    let refuted = report.anomalies.len() as u64 + report.undescribed;
    println!(
        "{refuted} of {} wrong answers refuted, {} undecided, in {:?}",
        bent.len(),
        report.undecided.len(),
        start.elapsed()
    );
    assert_eq!((bent.len(), refuted + report.undecided.len() as u64), (50, 50), "{report}");
    assert!(refuted >= 45, "{report}");
}

fn bend_value(outcome: &mut Outcome) -> bool {
    let Outcome::Answered(Answer::Value { value }) = outcome else { return false };
    *value += 40;
    true
}

fn bend_generation(outcome: &mut Outcome) -> bool {
    let Outcome::Answered(Answer::Contents { generation, .. }) = outcome else { return false };
    *generation += 1;
    true
}
