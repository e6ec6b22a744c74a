//! Counts requests by their kind and outcome, and measures how long they take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_metrics::{Histogram, Kind, MetricsText};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome as Reply;
use tokio::time::Instant;

use super::text::Metrics;

/// What a request is about. There are few kinds, because each has its own histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Read,
    List,
    Write,
    Counter,
    Transaction,
    Handle,
    Lock,
    Administration,
    KeepAlive,
    Unknown,
}

impl RequestKind {
    /// All kinds in their order, with their names.
    const ALL: [(RequestKind, &'static str); 10] = [
        (RequestKind::Read, "read"),
        (RequestKind::List, "list"),
        (RequestKind::Write, "write"),
        (RequestKind::Counter, "counter"),
        (RequestKind::Transaction, "transaction"),
        (RequestKind::Handle, "handle"),
        (RequestKind::Lock, "lock"),
        (RequestKind::Administration, "administration"),
        (RequestKind::KeepAlive, "keep_alive"),
        (RequestKind::Unknown, "unknown"),
    ];

    pub fn name(self) -> &'static str {
        RequestKind::ALL[self as usize].1
    }

    /// The kind of an operation. It is unknown if the client is newer than this program.
    pub fn of(operation: Option<&v1::Operation>) -> RequestKind {
        let Some(operation) = operation.and_then(|operation| operation.operation.as_ref()) else {
            return RequestKind::Unknown;
        };
        match operation {
            Operation::GetContents(_)
            | Operation::GetStat(_)
            | Operation::GetCounter(_)
            | Operation::ReadOnHandle(_)
            | Operation::CheckSequencer(_) => RequestKind::Read,
            Operation::ReadDirectory(_)
            | Operation::ListLocks(_)
            | Operation::ListSessions(_)
            | Operation::GetQuota(_) => RequestKind::List,
            Operation::SetContents(_)
            | Operation::CreateDirectory(_)
            | Operation::Delete(_)
            | Operation::DeleteTree(_)
            | Operation::OnHandle(_) => RequestKind::Write,
            Operation::Increment(_) | Operation::ResetCounter(_) => RequestKind::Counter,
            Operation::Txn(_) => RequestKind::Transaction,
            Operation::OpenNode(_) | Operation::CloseHandles(_) | Operation::SetSequencer(_) => {
                RequestKind::Handle
            }
            Operation::Acquire(_) | Operation::CancelAcquire(_) | Operation::Release(_) => RequestKind::Lock,
            Operation::SetAcl(_) | Operation::SetQuota(_) | Operation::DeclareCache(_) => {
                RequestKind::Administration
            }
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    Ok,
    /// The request itself, or the data, does not allow it.
    Refused,
    Overloaded,
    /// No leader, or the replica is stopping.
    Unavailable,
    Deadline,
    /// This should not happen.
    Error,
}

impl RequestOutcome {
    /// All outcomes in their order, with their names.
    const ALL: [(RequestOutcome, &'static str); 6] = [
        (RequestOutcome::Ok, "ok"),
        (RequestOutcome::Refused, "refused"),
        (RequestOutcome::Overloaded, "overloaded"),
        (RequestOutcome::Unavailable, "unavailable"),
        (RequestOutcome::Deadline, "deadline"),
        (RequestOutcome::Error, "error"),
    ];

    /// Whether the cell did not get to the request itself.
    fn is_unanswered(self) -> bool {
        !matches!(self, RequestOutcome::Ok | RequestOutcome::Refused)
    }

    fn of(outcome: &v1::Outcome) -> RequestOutcome {
        match &outcome.outcome {
            Some(Reply::Failure(failure)) => RequestOutcome::of_failure(failure),
            _ => RequestOutcome::Ok,
        }
    }

    pub fn of_result<T>(result: &Result<T, v1::Failure>) -> RequestOutcome {
        result.as_ref().err().map_or(RequestOutcome::Ok, RequestOutcome::of_failure)
    }

    fn of_failure(failure: &v1::Failure) -> RequestOutcome {
        match failure.code() {
            Code::Overloaded | Code::NoSpace => RequestOutcome::Overloaded,
            Code::Unavailable => RequestOutcome::Unavailable,
            Code::DeadlineExceeded => RequestOutcome::Deadline,
            Code::Internal | Code::Unspecified => RequestOutcome::Error,
            _ => RequestOutcome::Refused,
        }
    }
}

/// The requests of all clients of this replica.
#[derive(Debug, Default)]
pub struct RequestCounts {
    /// By kind and outcome.
    counts: [[AtomicU64; RequestOutcome::ALL.len()]; RequestKind::ALL.len()],
    /// By kind.
    durations: [Histogram; RequestKind::ALL.len()],
    /// How many blocking queries of Consul's API wait now.
    pub blocking_queries: AtomicU64,
}

impl RequestCounts {
    /// Counts a request that took this long.
    pub fn count(&self, kind: RequestKind, outcome: RequestOutcome, took: Duration) {
        self.counts[kind as usize][outcome as usize].fetch_add(1, Relaxed);
        self.durations[kind as usize].record(took);
    }

    /// What the status of the replica says about them, without KeepAlives.
    pub fn traffic(&self) -> v1::Traffic {
        let mut traffic = v1::Traffic::default();
        for (kind, _) in RequestKind::ALL {
            let durations = match kind {
                RequestKind::KeepAlive | RequestKind::Unknown => continue,
                RequestKind::Read | RequestKind::List => &mut traffic.reads,
                _ => &mut traffic.writes,
            };
            self.durations[kind as usize].values().add_to(durations);
            let unanswered = RequestOutcome::ALL.into_iter().filter(|(outcome, _)| outcome.is_unanswered());
            let count = |(outcome, _): (RequestOutcome, &str)| {
                self.counts[kind as usize][outcome as usize].load(Relaxed)
            };
            traffic.failed += unanswered.map(count).sum::<u64>();
        }
        traffic
    }

    /// Writes all kinds and outcomes, also those that did not occur: otherwise the first failure would not show
    /// as an increase.
    pub(super) fn write(&self, text: &mut MetricsText) {
        let mut requests = text.counter("requests_total", "Number of client requests by kind and outcome");
        for (kind, kind_name) in RequestKind::ALL {
            for (outcome, outcome_name) in RequestOutcome::ALL {
                let count = self.counts[kind as usize][outcome as usize].load(Relaxed);
                requests.sample(&[("kind", kind_name), ("outcome", outcome_name)], count);
            }
        }
        let help = "Time from the arrival of a request until its response is ready";
        let mut histogram = text.metric("request_duration_seconds", Kind::Histogram, help);
        for (kind, kind_name) in RequestKind::ALL {
            histogram.durations(&[("kind", kind_name)], &self.durations[kind as usize].values());
        }
    }
}

/// The arrival of one message with requests.
#[derive(Clone, Debug)]
pub struct Arrival {
    counts: Arc<RequestCounts>,
    at: Instant,
}

impl Arrival {
    pub fn now(counts: &Arc<RequestCounts>) -> Arrival {
        Arrival { counts: Arc::clone(counts), at: Instant::now() }
    }

    /// The time since then.
    pub fn elapsed(&self) -> Duration {
        self.at.elapsed()
    }

    /// Counts a request of the message, whose answer was ready after this time.
    pub fn count(&self, kind: RequestKind, outcome: &v1::Outcome, took: Duration) {
        self.counts.count(kind, RequestOutcome::of(outcome), took);
    }

    /// Counts a request of the message that was answered now, and not by a [`v1::Outcome`].
    pub fn count_now(&self, kind: RequestKind, outcome: RequestOutcome) {
        self.counts.count(kind, outcome, self.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position of each name is that of its variant, by which requests are counted.
    #[test]
    fn names_belong_to_their_variants() {
        assert!(RequestKind::ALL.iter().enumerate().all(|(place, (kind, _))| *kind as usize == place));
        assert!(
            RequestOutcome::ALL.iter().enumerate().all(|(place, (outcome, _))| *outcome as usize == place)
        );
    }

    #[test]
    fn requests_are_counted_by_kind_and_outcome() {
        let counts = Arc::new(RequestCounts::default());
        let arrival = Arrival::now(&counts);
        let failure = |code: Code| v1::Outcome {
            outcome: Some(Reply::Failure(v1::Failure { code: code.into(), ..v1::Failure::default() })),
        };
        let get = Operation::GetStat(v1::GetStat::default());
        let kind = RequestKind::of(Some(&v1::Operation { operation: Some(get) }));
        arrival.count(kind, &failure(Code::NotFound), Duration::from_millis(2));
        arrival.count(kind, &failure(Code::Unavailable), Duration::from_secs(3));
        arrival.count(RequestKind::of(None), &v1::Outcome::default(), Duration::ZERO);
        counts.count(RequestKind::KeepAlive, RequestOutcome::Unavailable, Duration::ZERO);
        let traffic = counts.traffic();
        assert_eq!((traffic.reads.iter().sum::<u64>(), traffic.writes, traffic.failed), (2, vec![], 1));
        let mut text = MetricsText::new("");
        counts.write(&mut text);
        let text = text.finish();
        for line in [
            "requests_total{kind=\"read\",outcome=\"refused\"} 1",
            "requests_total{kind=\"read\",outcome=\"unavailable\"} 1",
            "requests_total{kind=\"write\",outcome=\"ok\"} 0",
            "requests_total{kind=\"unknown\",outcome=\"ok\"} 1",
            "request_duration_seconds_bucket{kind=\"read\",le=\"0.0025\"} 1",
            "request_duration_seconds_count{kind=\"read\"} 2",
            "request_duration_seconds_sum{kind=\"read\"} 3.002",
        ] {
            assert!(text.lines().any(|written| written == line), "{line} is not in\n{text}");
        }
    }
}
