//! Tells a replica that is down from a link that is down, and names the links that are bad.

use std::collections::{BTreeMap, BTreeSet};

use super::problem::{Problem, Severity};
use super::replicas::{Replica, Reply, newest};
use crate::v1::PeerLink;

/// The mean round-trip time from which a link is slow. It is well above the 300 ms that the default timeouts
/// support, so that jitter does not make the notice come and go.
const SLOW_ROUND_TRIP_US: u64 = 500_000;

const CHECK_NETWORK: &str = "check the peer address, and the firewalls and routes between these machines";

/// What is known about whether a member runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// It answered.
    Answers,
    /// It did not answer, but another replica has a working link to it.
    Linked,
    /// Its peer port is unreachable for every replica that reported on it.
    Down,
    /// It did not answer at its client address, and no replica reported on it. Older versions report no links.
    Unknown,
}

/// A link and the replica that reported it.
type Report<'a> = (u64, &'a PeerLink);

/// The links that the replicas reported.
pub(super) struct Links<'a> {
    replicas: &'a [Replica],
    /// The member that asked the others over the peer port; `None` if a client asked.
    pub(super) observer: Option<u64>,
    /// The reports by the replica that is called.
    inbound: BTreeMap<u64, Vec<Report<'a>>>,
}

impl<'a> Links<'a> {
    pub(super) fn new(replicas: &'a [Replica], observer: Option<u64>) -> Self {
        let statuses = || replicas.iter().filter_map(Replica::status);
        let mut inbound: BTreeMap<u64, Vec<Report<'a>>> = BTreeMap::new();
        if let Some(newest) = newest(statuses()) {
            // A replica that lags may still call a member that was removed.
            let is_member =
                |link: &&PeerLink| newest.members.iter().any(|member| member.replica == link.replica);
            for status in statuses().filter(|status| status.cell_id == newest.cell_id) {
                for link in status.links.iter().filter(is_member) {
                    inbound.entry(link.replica).or_default().push((status.replica, link));
                }
            }
        }
        Self { replicas, observer, inbound }
    }

    pub(super) fn presence(&self, member: u64) -> Presence {
        let asked = || self.replicas.iter().filter(|replica| replica.number == Some(member));
        if asked().any(|replica| !matches!(replica.reply, Reply::Failed(_))) {
            Presence::Answers
        } else if self.to(member).iter().any(|(_, link)| link.up) {
            Presence::Linked
        } else if !self.to(member).is_empty() || (self.observer.is_some() && asked().next().is_some()) {
            Presence::Down
        } else {
            Presence::Unknown
        }
    }

    /// The one problem of a replica that did not answer. If it is down, that includes the links to it.
    pub(super) fn silence(&self, replica: &Replica) -> Option<Problem> {
        let Reply::Failed(error) = &replica.reply else { return None };
        let name =
            replica.number.map_or_else(|| replica.address.clone(), |number| format!("replica {number}"));
        let what = match error.lines().next() {
            Some(error) => format!("{name} does not answer: {error}"),
            None => format!("{name} does not answer"),
        };
        let advice = "start it again, or check its network: it catches up by itself";
        let mut problem = Problem::new(Severity::Degraded, what, advice).about(replica.number);
        let Some(number) = replica.number else { return Some(problem) };
        if self.presence(number) != Presence::Linked {
            problem.detail = self.failures(number).join("; ");
            return Some(problem);
        }
        // The observer's broken link is a problem of its own, and explains the silence.
        if self.observer.and_then(|observer| self.link(observer, number)).is_some_and(|link| !link.up) {
            return None;
        }
        let linked = self.to(number).iter().filter(|(_, link)| link.up);
        problem.detail = format!("its peer port is still reachable from {}", names(linked));
        problem.advice = match self.observer {
            Some(_) => "if this persists, check the load on its machine",
            None => "if this persists, check its client address and the network between it and this machine",
        };
        Some(problem)
    }

    /// The problems of links to replicas that run.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for &target in self.inbound.keys().filter(|target| self.presence(**target) != Presence::Down) {
            let mut add = |severity, texts: Vec<String>, advice| {
                let problem = |what| Problem::new(severity, what, advice).about(Some(target));
                problems.extend(texts.into_iter().map(problem));
            };
            add(Severity::Degraded, self.failures(target), CHECK_NETWORK);
            let advice =
                "check DNS: the link works with the last good address, but a restart needs a look-up";
            add(Severity::Notice, self.lookup_failures(target), advice);
            let advice =
                "writes and fail-overs that use this link are slow: check it for congestion and packet loss";
            add(Severity::Notice, self.slow_links(target), advice);
        }
        problems
    }

    fn to(&self, target: u64) -> &[Report<'a>] {
        self.inbound.get(&target).map_or(&[], Vec::as_slice)
    }

    fn link(&self, from: u64, target: u64) -> Option<&'a PeerLink> {
        self.to(target).iter().find(|(source, _)| *source == from).map(|(_, link)| *link)
    }

    /// One sentence for each cause for which links to `target` are down.
    fn failures(&self, target: u64) -> Vec<String> {
        let mut by_cause: BTreeMap<_, Vec<Report<'a>>> = BTreeMap::new();
        for &(source, link) in self.to(target).iter().filter(|(_, link)| !link.up) {
            let is_one_way = self.link(target, source).is_some_and(|back| back.up);
            by_cause.entry((&link.address, &link.problem, is_one_way)).or_default().push((source, link));
        }
        let mut sentences = Vec::new();
        for ((address, cause, is_one_way), reports) in by_cause {
            let sources = names(reports.iter());
            let time = duration(reports.iter().map(|(_, link)| link.since_ms).min().unwrap_or(0));
            let direction = if is_one_way { "; the opposite direction works" } else { "" };
            sentences.push(format!(
                "{sources} cannot reach replica {target} at {address}: {cause}, for {time}{direction}"
            ));
        }
        sentences
    }

    /// One sentence for each look-up problem of links to `target` that are still up.
    fn lookup_failures(&self, target: u64) -> Vec<String> {
        let mut by_cause: BTreeMap<_, Vec<Report<'a>>> = BTreeMap::new();
        for &(source, link) in self.to(target) {
            if link.up && !link.lookup_problem.is_empty() {
                by_cause.entry(&link.lookup_problem).or_default().push((source, link));
            }
        }
        let mut sentences = Vec::new();
        for (cause, reports) in by_cause {
            let sources = names(reports.iter());
            sentences.push(format!("{sources} cannot resolve the name of replica {target}: {cause}"));
        }
        sentences
    }

    /// One sentence for each slow link to `target`. A round trip uses both directions, so a pair is named once.
    fn slow_links(&self, target: u64) -> Vec<String> {
        let is_slow = |link: &PeerLink| {
            link.up && (link.round_trip_us() >= SLOW_ROUND_TRIP_US || link.stall_percent > 0)
        };
        let mut sentences = Vec::new();
        for &(source, link) in self.to(target).iter().filter(|(_, link)| is_slow(link)) {
            if source > target && self.link(target, source).is_some_and(is_slow) {
                continue;
            }
            let usual = link.round_trip_us() / 1_000;
            let slowest = usual.max(link.slowest_round_trip_us / 1_000);
            let stalls = match link.stall_percent {
                0 => String::new(),
                percent => format!("; {percent} % of the round trips stall, which suggests packet loss"),
            };
            sentences.push(format!(
                "the link from replica {source} to replica {target} at {} is slow: a round trip takes {usual} ms, \
                 and took up to {slowest} ms in the last minute{stalls}",
                link.address
            ));
        }
        sentences
    }
}

/// The replicas that made these reports, such as "replicas 1, 2 and 4".
fn names<'a>(reports: impl Iterator<Item = &'a Report<'a>>) -> String {
    let numbers: BTreeSet<u64> = reports.map(|(source, _)| *source).collect();
    let mut numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    let last = numbers.pop().unwrap_or_default();
    if numbers.is_empty() {
        format!("replica {last}")
    } else {
        format!("replicas {} and {last}", numbers.join(", "))
    }
}

fn duration(milliseconds: u64) -> String {
    match milliseconds / 1_000 {
        0 => "less than 1 s".to_owned(),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}
