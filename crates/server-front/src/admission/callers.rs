//! Counts the calls of the busiest callers in the last minute, in a table of fixed size.
//!
//! Each caller belongs to one bucket, where a new one takes the place of the quietest. So any number of occasional callers
//! only displace each other, and a count is never too high.

use std::cmp::Reverse;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::Duration;

use bramah_machine::Principal;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const BUCKETS: usize = 128;
const PER_BUCKET: usize = 8;
/// How many callers a replica reports.
const REPORTED: usize = 30;

/// Calls are forgotten in such steps.
pub const PERIOD: Duration = Duration::from_secs(10);
const PERIODS: usize = 6;

/// Who makes a call, and what for.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub principal: &'a Principal,
    /// The user of etcd's Auth.
    pub user: Option<&'a str>,
    pub address: IpAddr,
    pub protocol: &'static str,
    pub kind: &'static str,
}

/// The calls of one kind by one caller.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message, Serialize, Deserialize, JsonSchema)]
pub struct BusyCaller {
    /// The principal, or the user of etcd's Auth. It is empty for anonymous callers.
    #[prost(string, tag = "1")]
    pub principal: String,
    /// The IP address.
    #[prost(string, tag = "2")]
    pub address: String,
    /// `grpc`, `http`, `etcd` or `consul`.
    #[prost(string, tag = "3")]
    pub protocol: String,
    /// Such as `read`, `write` or `lock`.
    #[prost(string, tag = "4")]
    pub kind: String,
    /// In the last minute, including those that were refused.
    #[prost(uint64, tag = "5")]
    pub calls: u64,
}

struct Row {
    hash: u64,
    caller: BusyCaller,
    /// The present period comes first.
    by_period: [u64; PERIODS],
}

pub struct Callers([Mutex<Vec<Row>>; BUCKETS]);

impl Default for Callers {
    fn default() -> Self {
        Callers(std::array::from_fn(|_| Mutex::default()))
    }
}

impl Callers {
    pub fn count(&self, Source { principal, user, address, protocol, kind }: Source<'_>, calls: u64) {
        let name = user.unwrap_or(principal.name());
        let hash = foldhash::quality::FixedState::default().hash_one((name, address, protocol, kind));
        let mut bucket = self.0[hash as usize % BUCKETS].lock();
        let place = bucket.iter().position(|row| row.hash == hash).unwrap_or_else(|| {
            bucket.sort_by_key(|row| Reverse(row.caller.calls));
            bucket.truncate(PER_BUCKET - 1);
            let caller = BusyCaller {
                principal: name.to_owned(),
                address: address.to_canonical().to_string(),
                protocol: protocol.to_owned(),
                kind: kind.to_owned(),
                calls: 0,
            };
            bucket.push(Row { hash, caller, by_period: [0; PERIODS] });
            bucket.len() - 1
        });
        bucket[place].by_period[0] += calls;
        bucket[place].caller.calls += calls;
    }

    /// Forgets the oldest [`PERIOD`].
    pub fn begin_period(&self) {
        for bucket in &self.0 {
            bucket.lock().retain_mut(|row| {
                row.by_period.rotate_right(1);
                row.caller.calls -= std::mem::take(&mut row.by_period[0]);
                row.caller.calls > 0
            });
        }
    }

    pub fn busiest(&self) -> Vec<BusyCaller> {
        let mut found: Vec<BusyCaller> = Vec::new();
        for bucket in &self.0 {
            for Row { caller, .. } in &*bucket.lock() {
                let place = found.partition_point(|busier| busier.calls >= caller.calls);
                if place < REPORTED {
                    found.truncate(REPORTED - 1);
                    found.insert(place, caller.clone());
                }
            }
        }
        found
    }
}

/// Adds up what several replicas have counted. The busiest come first.
pub fn merged(mut all: Vec<BusyCaller>) -> Vec<BusyCaller> {
    all.sort();
    all.dedup_by(|next, sum| {
        let is_same = *sum == BusyCaller { calls: sum.calls, ..next.clone() };
        sum.calls += if is_same { next.calls } else { 0 };
        is_same
    });
    all.sort_by_key(|caller| Reverse(caller.calls));
    all.truncate(REPORTED);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowd_hides_no_busy_caller_and_a_minute_forgets_it() {
        let callers = Callers::default();
        let principal = &Principal::anonymous();
        let call = |host: u32| {
            callers.count(
                Source {
                    principal,
                    user: None,
                    address: host.to_be_bytes().into(),
                    protocol: "http",
                    kind: "read",
                },
                1,
            );
        };
        for host in 1..=20_000 {
            call(host);
            if host > 10_000 && host % 10 == 0 {
                call(0);
            }
        }
        let first = merged([callers.busiest(), callers.busiest()].concat()).remove(0);
        assert!(first.address == "0.0.0.0" && (1_980..=2_000).contains(&first.calls), "{first:?}");
        assert!(callers.0.iter().all(|bucket| bucket.lock().len() <= PER_BUCKET));
        for _ in 0..PERIODS {
            assert_eq!(callers.busiest().len(), REPORTED);
            callers.begin_period();
        }
        assert_eq!(callers.busiest(), []);
    }
}
