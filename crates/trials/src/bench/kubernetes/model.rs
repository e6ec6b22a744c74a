//! What Kubernetes stores, and when it writes it.

use std::time::Duration;

use super::plan::Plan;

pub(super) const API_SERVERS: usize = 3;
pub(super) const PAGE_KEYS: u64 = 10_000;
pub(super) const COUNT_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Events share a lease until it has this many, or this age.
pub(super) const EVENTS_PER_LEASE: u64 = 1_000;
pub(super) const LEASE_REUSE: Duration = Duration::from_secs(60);

const HEARTBEAT_MS: u64 = 10_000;
const NODE_STATUS_MS: u64 = 300_000;
const LEASE_BYTES: u64 = 600;
const EVENT_BYTES: u64 = 600;

/// When a new pod is written: it is created, bound to a node, and reported as running.
const NEW_POD_MS: [u64; 3] = [0, 500, 2_000];

/// When the pod that it replaces gets its grace period, when that is set to zero, and when the pod is deleted.
const OLD_POD_MS: [u64; 2] = [3_000, 4_900];
const DELETION_MS: u64 = 5_000;
const EVENTS_PER_POD: u64 = 3;
pub(super) const READS_PER_POD: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Lease,
    Node,
    Pod,
    Event,
}

impl Kind {
    pub(super) const ALL: [Kind; 4] = [Kind::Lease, Kind::Node, Kind::Pod, Kind::Event];

    /// An API server has no cache of events.
    pub(super) const WATCHED: [Kind; 3] = [Kind::Lease, Kind::Node, Kind::Pod];

    pub(super) fn prefix(self) -> &'static str {
        match self {
            Kind::Lease => "/registry/leases/",
            Kind::Node => "/registry/minions/",
            Kind::Pod => "/registry/pods/",
            Kind::Event => "/registry/events/",
        }
    }

    /// The first key after those with the prefix.
    pub(super) fn end(self) -> Vec<u8> {
        format!("{}0", self.prefix().trim_end_matches('/')).into_bytes()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) number: u64,
}

impl Object {
    /// Replaces `key`. Names are scattered, so that consecutive writes do not go to neighbouring keys.
    pub(super) fn key(self, key: &mut Vec<u8>) {
        let name = mix(self.number);
        let digit = |place: u32| b"0123456789abcdef"[(name >> (4 * place)) as usize & 15];
        key.clear();
        key.extend_from_slice(self.kind.prefix().as_bytes());
        match self.kind {
            Kind::Lease => key.extend_from_slice(b"kube-node-lease/node-"),
            Kind::Node => key.extend_from_slice(b"node-"),
            Kind::Pod | Kind::Event => {
                key.extend_from_slice(b"namespace-");
                key.extend((14..16).map(digit));
                key.extend_from_slice(b"/workload-");
            }
        }
        key.extend((0..16).map(digit));
    }

    pub(super) fn value_bytes(self, plan: &Plan) -> usize {
        let (least, most) = plan.pod_bytes;
        (match self.kind {
            Kind::Lease => LEASE_BYTES,
            Kind::Node => plan.node_bytes,
            Kind::Pod => least + mix(self.number) % (most - least + 1),
            Kind::Event => EVENT_BYTES,
        }) as usize
    }
}

/// Scrambles a number. Different numbers have different results (SplitMix64).
pub(super) fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The objects that exist before the run.
pub(super) fn population(plan: &Plan) -> impl Iterator<Item = Object> {
    let counts = [(Kind::Node, plan.nodes), (Kind::Lease, plan.nodes), (Kind::Pod, plan.pods)];
    counts.into_iter().flat_map(|(kind, count)| (0..count).map(move |number| Object { kind, number }))
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) object: Object,
    pub(super) deletes: bool,
    pub(super) due: Duration,
}

/// Evenly spaced writes to consecutive objects: `count` in each period.
#[derive(Clone, Copy)]
struct Series {
    kind: Kind,
    first: u64,
    /// After how many objects it begins again.
    cycle: u64,
    count: u64,
    period_ms: u64,
    delay_ms: u64,
    deletes: bool,
    taken: u64,
}

impl Series {
    fn due_ms(&self) -> u64 {
        (self.taken * self.period_ms).checked_div(self.count).map_or(u64::MAX, |ms| self.delay_ms + ms)
    }
}

/// All writes of a run, in the order of their times, which do not depend on any response.
pub(super) struct Schedule {
    start: Duration,
    series: Vec<Series>,
}

impl Schedule {
    pub(super) fn new(plan: &Plan, start: Duration) -> Self {
        let pods = Series {
            kind: Kind::Pod,
            first: 0,
            cycle: u64::MAX,
            count: plan.churn,
            period_ms: 1_000,
            delay_ms: 0,
            deletes: false,
            taken: 0,
        };
        let nodes = Series { cycle: plan.nodes, count: plan.nodes, ..pods };
        let mut series = vec![
            Series { kind: Kind::Lease, period_ms: HEARTBEAT_MS, ..nodes },
            Series { kind: Kind::Node, period_ms: NODE_STATUS_MS, ..nodes },
            Series { kind: Kind::Event, count: EVENTS_PER_POD * plan.churn, ..pods },
            Series { delay_ms: DELETION_MS, deletes: true, ..pods },
        ];
        series.extend(NEW_POD_MS.map(|delay_ms| Series { first: plan.pods, delay_ms, ..pods }));
        series.extend(OLD_POD_MS.map(|delay_ms| Series { delay_ms, ..pods }));
        Schedule { start, series }
    }

    /// The next write, if it is due.
    pub(super) fn take(&mut self, now: Duration) -> Option<Write> {
        let series = self.series.iter_mut().min_by_key(|series| series.due_ms())?;
        let due = self.start + Duration::from_millis(series.due_ms());
        (due <= now).then(|| {
            let object = Object { kind: series.kind, number: series.first + series.taken % series.cycle };
            series.taken += 1;
            Write { object, deletes: series.deletes, due }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn five_minutes(churn: u64) -> Vec<Write> {
        let mut schedule =
            Schedule::new(&Plan { nodes: 30, pods: 1, churn, ..Plan::default() }, Duration::ZERO);
        std::iter::from_fn(|| schedule.take(Duration::from_millis(299_999))).collect()
    }

    #[test]
    fn a_node_renews_its_lease_thirty_times_for_each_status() {
        let writes = five_minutes(0);
        let count = |kind| writes.iter().filter(|write| write.object == Object { kind, number: 29 }).count();
        assert_eq!(Kind::ALL.map(count), [30, 1, 0, 0]);
    }

    #[test]
    fn the_deletion_is_the_last_write_of_a_pod() {
        let writes = five_minutes(7);
        assert!(writes.is_sorted_by_key(|write| write.due));
        let life = writes.iter().filter(|write| write.object == Object { kind: Kind::Pod, number: 9 });
        assert_eq!(
            Vec::from_iter(life.map(|write| write.deletes)),
            [false, false, false, false, false, true]
        );
    }
}
