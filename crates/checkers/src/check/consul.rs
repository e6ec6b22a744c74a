//! Checks what the clients of Consul's API were told (guarantees U-1 to U-3). Times are in nanoseconds.

use std::collections::{BTreeMap, BTreeSet};

use super::Report;
use crate::history::Seconds;

/// What all clients have seen.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The attempts to replace the value of one key. Each writes its own place in this list.
    pub swaps: Vec<Swap>,
    /// The locks that were granted.
    pub holds: Vec<Hold>,
    /// The keys and instances, by their names.
    pub items: BTreeMap<String, Item>,
    /// The answers to queries for them.
    pub reads: Vec<Read>,
}

/// A read of a key, and a write with `cas` that depends on it.
#[derive(Clone, Copy, Debug)]
pub struct Swap {
    /// When the read was called.
    pub invoked: u64,
    /// The swap whose value it has read; `None` if the key did not exist.
    pub replaces: Option<usize>,
    /// When the write was answered, and whether with `true`.
    pub answer: Option<(u64, bool)>,
}

/// A time in which no other session may have a key.
#[derive(Clone, Debug)]
pub struct Hold {
    /// The key.
    pub key: String,
    /// The holder.
    pub session: String,
    /// When it learned that it has the key.
    pub from: u64,
    /// When it asked for the release, or else the earliest end of its session and its lock-delay.
    pub until: u64,
}

/// A key or an instance, which is added once and removed once at most.
#[derive(Clone, Debug, Default)]
pub struct Item {
    /// The query that lists it.
    pub query: String,
    /// When its addition was acknowledged.
    pub added: Option<u64>,
    /// When its removal was called, which is after that.
    pub removing: Option<u64>,
    /// When its removal was acknowledged.
    pub removed: Option<u64>,
}

/// The answer to a query.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// The query, without the options for waiting and for consistency.
    pub query: String,
    /// The address of the replica.
    pub replica: String,
    /// It must reflect all that was known before this time: its call, or with `stale` the start of its replica.
    pub current_at: u64,
    /// When it arrived.
    pub returned: u64,
    /// Its `X-Consul-Index`.
    pub index: u64,
    /// The names of its items.
    pub items: BTreeSet<String>,
}

/// The reports about swaps, holds and reads.
pub fn check(records: &Records) -> [Report; 3] {
    [check_swaps(&records.swaps), check_holds(&records.holds), check_reads(records)]
}

/// The swaps that were done must form one chain, and each read must find its end.
fn check_swaps(swaps: &[Swap]) -> Report {
    let mut report = Report::new("Consul swaps");
    let seen: BTreeSet<usize> = swaps.iter().filter_map(|swap| swap.replaces).collect();
    let mut successors = BTreeMap::new();
    for (place, swap) in swaps.iter().enumerate() {
        report.checked += 1;
        let name = || format!("the cas after the read at {} s", Seconds(swap.invoked));
        let said = swap.answer.map(|(_, is_done)| is_done);
        if said == Some(false) && seen.contains(&place) {
            report.anomaly(|| format!("{} was done, but answered with false", name()));
        }
        let is_done = said == Some(true) || seen.contains(&place);
        if is_done && successors.insert(swap.replaces, swap).is_some() {
            report.anomaly(|| format!("{} replaced the same value as another", name()));
        }
    }
    for swap in swaps {
        let replaced = successors.get(&swap.replaces).and_then(|successor| successor.answer);
        if let Some((at, _)) = replaced.filter(|(at, _)| *at < swap.invoked) {
            let read = Seconds(swap.invoked);
            let at = Seconds(at);
            report.anomaly(|| format!("a read at {read} s got a value that a cas had replaced by {at} s"));
        }
    }
    report
}

fn check_holds(holds: &[Hold]) -> Report {
    let mut report = Report::new("Consul locks");
    for (place, hold) in holds.iter().enumerate() {
        report.checked += 1;
        let overlaps = |it: &&Hold| it.key == hold.key && it.from.max(hold.from) < it.until.min(hold.until);
        if let Some(other) = holds[..place].iter().find(overlaps) {
            report
                .anomaly(|| format!("a key has two holders, or too short a lock-delay: {other:?}, {hold:?}"));
        }
    }
    report
}

fn check_reads(records: &Records) -> Report {
    let mut report = Report::new("Consul queries");
    for read in &records.reads {
        report.checked += 1;
        let mut others = records.reads.iter().filter(|other| other.query == read.query);
        let mut items = records.items.iter().filter(|(_, item)| item.query == read.query);
        let finding = others.find_map(|other| read.contradicts(other));
        if let Some(finding) = finding.or_else(|| items.find_map(|(name, item)| read.misstates(name, item))) {
            let Read { query, replica, returned, .. } = read;
            report.anomaly(|| format!("{query} from {replica} at {} s: {finding}", Seconds(*returned)));
        }
    }
    report
}

impl Read {
    fn contradicts(&self, other: &Read) -> Option<String> {
        let Read { index, items, .. } = self;
        if other.returned < self.current_at && other.index > *index {
            return Some(format!("the index fell from {} to {index}", other.index));
        }
        // Whoever waits with this index would miss the change.
        (other.index == *index && other.items != *items)
            .then(|| format!("the index {index} stands for both {items:?} and {:?}", other.items))
    }

    fn misstates(&self, name: &str, item: &Item) -> Option<String> {
        let is_known = |at: &u64| *at < self.current_at;
        if self.items.contains(name) {
            return item
                .removed
                .filter(is_known)
                .map(|at| format!("{name} was removed by {} s", Seconds(at)));
        }
        let added = item.added.filter(is_known).filter(|_| item.removing.is_none_or(|at| at > self.returned));
        added.map(|at| format!("{name} is missing, but was added by {} s", Seconds(at)))
    }
}
