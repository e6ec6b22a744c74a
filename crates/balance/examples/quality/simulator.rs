//! Simulates instances with queues and callers with balancers, in simulated time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use bramah_balance::{
    Balancer, Call, Instance, Outcome, PickContext, PickError, RandomSource, Settings, Time,
};
use hdrhistogram::Histogram;

/// Mean service time at an instance without trouble.
const SERVICE: Duration = Duration::from_millis(10);
/// A failing instance fails after this time, whatever its queue.
const FAILS_AFTER: Duration = Duration::from_micros(100);
/// A slow instance, and a new cold one, takes this many times as long.
const SLOWER: f64 = 10.0;
/// A cold instance is as fast as the others after this time.
const WARM_AFTER: Duration = Duration::from_secs(30);
/// Longer latencies count as this one.
const HOUR_US: u64 = 3_600_000_000;
/// A queue with this much work at the end counts as growing.
const LONG_QUEUE: Duration = Duration::from_secs(5);

/// What is wrong with the last tenth of the instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Nothing.
    None,
    /// They are ten times slower.
    Slow,
    /// Each call fails immediately.
    Failing,
    /// They are added when measuring begins, ten times slower, and become as fast as the others within half a
    /// minute.
    Cold,
}

/// One simulation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) instances: usize,
    /// The number of callers. Each sees only its own calls.
    pub(crate) callers: usize,
    pub(crate) trouble: Trouble,
    /// The rate of calls, as a fraction of what all instances could do without trouble.
    pub(crate) load: f64,
    /// When measuring begins.
    pub(crate) from: Duration,
    /// When measuring ends.
    pub(crate) to: Duration,
}

/// The measured values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    /// p50, p99 and p99.9 of answers, in units of the mean service time.
    pub(crate) latency: [f64; 3],
    /// The fraction of all calls that went to instances with trouble.
    pub(crate) share: f64,
    /// Whether a queue keeps growing.
    pub(crate) grows: bool,
}

struct World {
    run: Run,
    random: RandomSource,
    balancers: Vec<Balancer>,
    /// When each instance has finished its queue.
    free_at: Vec<Time>,
    ends: BinaryHeap<Reverse<End>>,
    latencies: Histogram<u64>,
    calls: u64,
    troubled: u64,
}

#[derive(Debug)]
struct End {
    at: Time,
    number: u64,
    call: Call,
    outcome: Outcome,
}

impl Run {
    /// Each caller has the same settings, but its own seed.
    pub(crate) fn measure(
        self,
        seed: u64,
        settings: impl Fn(u64) -> Settings,
    ) -> Result<Measured, PickError> {
        let random = RandomSource::seeded(seed);
        let balancers: Vec<Balancer> =
            (0..self.callers).map(|_| Balancer::new(settings(random.next()), Time::ZERO)).collect();
        let mut world = World {
            run: self,
            random,
            balancers,
            free_at: vec![Time::ZERO; self.instances],
            ends: BinaryHeap::new(),
            latencies: Histogram::new_with_bounds(1, HOUR_US, 3).expect("these bounds are allowed"),
            calls: 0,
            troubled: 0,
        };
        world.go()?;
        Ok(world.measured())
    }

    /// Instances from this number on have trouble.
    fn first_troubled(self) -> usize {
        if self.trouble == Trouble::None { self.instances } else { self.instances - self.instances / 10 }
    }
}

impl World {
    fn go(&mut self) -> Result<(), PickError> {
        let at_first =
            if self.run.trouble == Trouble::Cold { self.run.first_troubled() } else { self.run.instances };
        self.update(Time::ZERO, at_first);
        let from = Time::ZERO + self.run.from;
        let to = Time::ZERO + self.run.to;
        let pause = SERVICE.as_secs_f64() / (self.run.instances as f64 * self.run.load);
        let mut now = Time::ZERO;
        let mut joined = false;
        for number in 0.. {
            now = now + Duration::from_secs_f64(self.exponential(pause));
            if now >= to {
                break;
            }
            if now >= from && !joined {
                joined = true;
                self.update(from, self.run.instances);
            }
            self.end_until(now);
            self.call(now, number, now >= from)?;
        }
        Ok(())
    }

    fn update(&self, now: Time, count: usize) {
        for balancer in &self.balancers {
            balancer.update(now, (0..count).map(|number| Instance::new(format!("{number:04}"))));
        }
    }

    fn call(&mut self, now: Time, number: u64, counts: bool) -> Result<(), PickError> {
        let caller = self.random.below(self.balancers.len() as u64) as usize;
        let key = Some(self.random.next());
        let call = self.balancers[caller].pick(&PickContext { key, ..PickContext::at(now) })?;
        let instance: usize = call.id().parse().expect("instances are numbers");
        let troubled = instance >= self.run.first_troubled();
        let fails = troubled && self.run.trouble == Trouble::Failing;
        let at = if fails { now + FAILS_AFTER } else { self.serve(instance, troubled, now) };
        if counts {
            self.calls += 1;
            self.troubled += u64::from(troubled);
            if !fails {
                self.latencies.saturating_record(at.since(now).as_micros() as u64);
            }
        }
        let outcome = if fails { Outcome::Failure } else { Outcome::Success };
        self.ends.push(Reverse(End { at, number, call, outcome }));
        Ok(())
    }

    /// Serves one call at a time, in the order of arrival.
    fn serve(&mut self, instance: usize, troubled: bool, now: Time) -> Time {
        let slower = match self.run.trouble {
            Trouble::Slow if troubled => SLOWER,
            Trouble::Cold if troubled => {
                let warm = now.since(Time::ZERO + self.run.from).as_secs_f64() / WARM_AFTER.as_secs_f64();
                SLOWER - (SLOWER - 1.0) * warm.min(1.0)
            }
            _ => 1.0,
        };
        let service = Duration::from_secs_f64(self.exponential(SERVICE.as_secs_f64() * slower));
        self.free_at[instance] = self.free_at[instance].max(now) + service;
        self.free_at[instance]
    }

    fn end_until(&mut self, now: Time) {
        while self.ends.peek().is_some_and(|Reverse(end)| end.at <= now) {
            if let Some(Reverse(end)) = self.ends.pop() {
                end.call.end(end.at, end.outcome);
            }
        }
    }

    fn exponential(&self, mean: f64) -> f64 {
        -(1.0 - self.random.fraction()).ln() * mean
    }

    fn measured(&self) -> Measured {
        let unit = SERVICE.as_micros() as f64;
        let end = Time::ZERO + self.run.to;
        Measured {
            latency: [0.5, 0.99, 0.999].map(|part| self.latencies.value_at_quantile(part) as f64 / unit),
            share: self.troubled as f64 / self.calls.max(1) as f64,
            grows: self.free_at.iter().any(|free_at| free_at.since(end) > LONG_QUEUE),
        }
    }
}

impl PartialEq for End {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for End {}

impl PartialOrd for End {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for End {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}
