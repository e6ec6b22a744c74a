//! Checks sessions: none expires before the last lease that its client got has run out, and none continues
//! for longer than a limit after that (guarantee S-8; Chubby §2.8).

use std::collections::BTreeMap;

use super::Report;
use crate::history::Seconds;

/// An event in the life of a session. All records use the clock of the checker, which is not that of any
/// host, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// The id of the session.
    pub session: u64,
    /// When the client, or an observer of the cell, saw it.
    pub at: u64,
    /// The event.
    pub event: Event,
}

/// Events in the life of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The client can rely on the session until then: the lease is counted from the time when it *asked* for
    /// it.
    Granted {
        /// The end of the lease.
        until: u64,
    },
    /// The cell ended the session because its lease ran out.
    Expired,
    /// The client ended the session.
    Closed,
}

/// The limits.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// How much faster the clock of a server may run than that of a client, in millionths. For the client, a
    /// lease of that server may end early by this fraction of its length.
    pub drift_ppm: u64,
    /// How long after its last lease a session may still exist, in nanoseconds. A change of leader gives
    /// every session its full lease again (guarantee S-8), so this must include the leases and elections that
    /// faults can add.
    pub bound: u64,
    /// The end of the records in nanoseconds: sessions were not observed after that.
    pub observed_until: u64,
}

/// Checks the sessions in these records, which may be in any order.
pub fn check(records: &[Record], rules: Rules) -> Report {
    check_lives(Report::new("sessions live as long as promised"), "session", records, rules)
}

/// The same for the leases of the keyspace, each of which is recorded like a session.
pub fn check_leases(records: &[Record], rules: Rules) -> Report {
    check_lives(Report::new("leases live as long as promised"), "the keyspace's lease", records, rules)
}

fn check_lives(mut report: Report, kind: &str, records: &[Record], rules: Rules) -> Report {
    let mut sessions: BTreeMap<u64, Session> = BTreeMap::new();
    for record in records {
        report.checked += 1;
        sessions.entry(record.session).or_default().add(record);
    }
    for (id, session) in sessions {
        if let Some(finding) = session.early(rules).or_else(|| session.late(rules)) {
            report.anomaly(|| format!("{kind} {id} {finding}"));
        }
    }
    report
}

/// The records of one session.
#[derive(Default)]
struct Session {
    /// When each lease was seen, and when it ends.
    leases: Vec<(u64, u64)>,
    expired: Option<u64>,
    ended: Option<u64>,
}

impl Session {
    fn add(&mut self, record: &Record) {
        let earliest = |known: Option<u64>| Some(known.map_or(record.at, |known| known.min(record.at)));
        match record.event {
            Event::Granted { until } => return self.leases.push((record.at, until)),
            Event::Expired => self.expired = earliest(self.expired),
            Event::Closed => {}
        }
        self.ended = earliest(self.ended);
    }

    /// Finds a lease that was valid, or was granted, when the session had already expired.
    fn early(&self, rules: Rules) -> Option<String> {
        let expired = self.expired?;
        let drift = |(at, until): (u64, u64)| {
            let part = u128::from(until.saturating_sub(at)) * u128::from(rules.drift_ppm) / 1_000_000;
            u64::try_from(part).unwrap_or(u64::MAX)
        };
        let broken = |lease: &&(u64, u64)| expired.saturating_add(drift(**lease)) < lease.1;
        let (at, until) = self.leases.iter().filter(broken).max_by_key(|lease| lease.1)?;
        Some(format!(
            "expired at {} s, {} s before the end of the lease until {} s that its client got at {} s",
            Seconds(expired),
            Seconds(until - expired),
            Seconds(*until),
            Seconds(*at)
        ))
    }

    fn late(&self, rules: Rules) -> Option<String> {
        let last = self.leases.iter().map(|(_, until)| *until).max()?;
        let latest = last.saturating_add(rules.bound);
        let lease = format!("its last lease ran out at {} s", Seconds(last));
        match self.ended {
            Some(ended) if ended > latest => {
                Some(format!("ended only at {} s, although {lease}", Seconds(ended)))
            }
            None if rules.observed_until > latest => {
                Some(format!("has not ended by {} s, although {lease}", Seconds(rules.observed_until)))
            }
            _ => None,
        }
    }
}
