//! While a healthy majority exists, the cell serves through it, and replicas that cannot follow a leader name none.
//!
//! The faults are given as [`Conditions`]. Each change of these begins a new period, in which the cell has some time to
//! adapt. Replicas are identified by their index.

use std::collections::{BTreeMap, BTreeSet};

use super::Report;

/// What the faults leave of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It runs, and its disk works.
    Well,
    /// It runs, but its disk hangs or it has lost its data.
    Impaired,
    /// It is down or paused.
    Stopped,
}

/// What the faults leave of the link between two replicas, in its worse direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The cell must be able to use it.
    Good,
    /// The cell may or may not be able to use it.
    Impaired,
    /// Nothing passes.
    Cut,
}

/// The state of the voters and their links at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// All voters.
    pub voters: BTreeMap<usize, Health>,
    /// The links, with the lower index first. Those that are missing are good.
    pub links: BTreeMap<(usize, usize), Reach>,
}

/// What the storm saw at one time.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The time in milliseconds.
    pub at_ms: u64,
    /// The faults.
    pub conditions: Conditions,
    /// The leader that each replica names, if any.
    pub leaders: BTreeMap<usize, usize>,
}

/// A write or a linearizable read that succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    /// The replica that was asked.
    pub replica: usize,
    /// Whether it was a write.
    pub is_write: bool,
    /// When it was called.
    pub invoked_ms: u64,
    /// When it was answered.
    pub returned_ms: u64,
}

/// The time limits, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// After a change of the conditions, the cell may take this long to elect a leader.
    pub adapt_ms: u64,
    /// The same while a replica or link is impaired, which takes longer to recognise than a failure.
    pub adapt_impaired_ms: u64,
    /// From then on, each stretch of this length must have a write and a read through each replica of a majority.
    pub window_ms: u64,
    /// After a change of the conditions, a replica may take this long to give up a leader that it cannot follow.
    pub give_up_ms: u64,
}

impl Bounds {
    /// How long these conditions must last until the first window is over.
    pub fn first_check_ms(&self, conditions: &Conditions) -> u64 {
        self.window_ms + if conditions.is_impaired() { self.adapt_impaired_ms } else { self.adapt_ms }
    }
}

impl Conditions {
    /// A majority of the voters that are all well and all have good links to each other, if there is one.
    pub fn healthy_majority(&self) -> Option<Vec<usize>> {
        let well: Vec<usize> = self.voters.keys().copied().filter(|it| self.is_well(*it)).collect();
        let subset = |bits: u32| -> Vec<usize> {
            well.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1).map(|(_, it)| *it).collect()
        };
        let is_connected = |set: &Vec<usize>| {
            set.iter().all(|one| set.iter().all(|other| self.reach(*one, *other) == Reach::Good))
        };
        (0..1 << well.len()).map(subset).filter(|set| self.is_majority(set.len())).find(is_connected)
    }

    /// Whether these replicas contain a majority around one of them. In a cell of five, a leader that reaches two
    /// followers serves as well as any other, even if these do not reach each other.
    fn is_served_by(&self, serving: &BTreeSet<usize>) -> bool {
        let around = |hub: usize| serving.iter().filter(|it| self.reach(hub, **it) == Reach::Good).count();
        serving.iter().any(|hub| self.is_majority(around(*hub)))
    }

    /// Whether `replica` might get answers from `leader`, and `leader` from a majority.
    fn may_follow(&self, replica: usize, leader: usize) -> bool {
        let hears = |other: usize| self.runs(other) && self.reach(leader, other) != Reach::Cut;
        self.runs(leader)
            && hears(replica)
            && self.is_majority(self.voters.keys().filter(|it| hears(**it)).count())
    }

    fn is_impaired(&self) -> bool {
        self.voters.values().any(|it| *it == Health::Impaired)
            || self.links.values().any(|it| *it == Reach::Impaired)
    }

    fn reach(&self, one: usize, other: usize) -> Reach {
        self.links.get(&(one.min(other), one.max(other))).copied().unwrap_or(Reach::Good)
    }

    fn is_well(&self, replica: usize) -> bool {
        self.voters.get(&replica) == Some(&Health::Well)
    }

    fn runs(&self, replica: usize) -> bool {
        self.voters.get(&replica).is_some_and(|health| *health != Health::Stopped)
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.voters.len() / 2
    }
}

/// Checks samples in the order of their times. Reports the first finding of each kind in each period, and counts the
/// windows in which service was due.
pub fn check(samples: &[Sample], served: &[Served], bounds: Bounds) -> Report {
    let mut report = Report::new("a healthy majority serves");
    for period in samples.chunk_by(|one, next| one.conditions == next.conditions) {
        check_service(&mut report, period, served, bounds);
        check_leaders(&mut report, period, bounds);
    }
    report
}

fn check_service(report: &mut Report, period: &[Sample], served: &[Served], bounds: Bounds) {
    let Sample { at_ms: began_ms, conditions, .. } = &period[0];
    let Some(majority) = conditions.healthy_majority() else { return };
    let first_ms = began_ms + bounds.first_check_ms(conditions);
    for until_ms in period.iter().map(|it| it.at_ms).filter(|at| *at >= first_ms) {
        report.checked += 1;
        let from_ms = until_ms - bounds.window_ms;
        let within = served.iter().filter(|call| call.invoked_ms >= from_ms && call.returned_ms <= until_ms);
        let kinds: BTreeSet<(usize, bool)> = within.map(|call| (call.replica, call.is_write)).collect();
        let has_both =
            |replica: &usize| kinds.contains(&(*replica, true)) && kinds.contains(&(*replica, false));
        let serving = conditions.voters.keys().copied().filter(has_both).collect();
        if !conditions.is_served_by(&serving) {
            return report.anomaly(|| {
                format!(
                    "replicas {:?} are a healthy majority since {began_ms} ms, but from {from_ms} to {until_ms} ms only \
                     replicas {:?} served a write and a read",
                    numbers(majority),
                    numbers(serving)
                )
            });
        }
    }
}

fn check_leaders(report: &mut Report, period: &[Sample], bounds: Bounds) {
    let Sample { at_ms: began_ms, conditions, .. } = &period[0];
    let is_wrong = |(replica, leader): &(&usize, &usize)| {
        conditions.runs(**replica) && !conditions.may_follow(**replica, **leader)
    };
    let mut late = period.iter().filter(|sample| sample.at_ms >= began_ms + bounds.give_up_ms);
    let found = late.find_map(|sample| Some((sample.at_ms, sample.leaders.iter().find(is_wrong)?)));
    if let Some((at_ms, (replica, leader))) = found {
        report.anomaly(|| {
            format!(
                "at {at_ms} ms replica {} names replica {} as the leader, which is cut off from it or from every \
                 majority since {began_ms} ms",
                replica + 1,
                leader + 1
            )
        });
    }
}

fn numbers(replicas: impl IntoIterator<Item = usize>) -> Vec<usize> {
    replicas.into_iter().map(|replica| replica + 1).collect()
}
