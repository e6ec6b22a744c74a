//! A machine: a runtime, a clock, and the speed of its process.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use super::HostId;
use super::clock::{self, SystemClocks, TurnClock};

/// How the time passes for a process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// Its clock runs at this many seconds per second.
    Rate(f64),
    /// It does not run, but its clock does (SIGSTOP, or the migration of a virtual machine).
    Stopped,
    /// It only runs for a moment after each interval of this many milliseconds, because its machine is
    /// overloaded.
    Bursts(u64),
}

/// A machine.
#[derive(Debug)]
pub struct Host {
    name: String,
    id: HostId,
    process: Option<Process>,
    pace: Pace,
    pace_changes: u64,
    wall_off_ms: i64,
}

#[derive(Debug)]
struct Process {
    runtime: Runtime,
    /// In simulated time.
    started_ms: u64,
    /// On the clock of the process: its beginning, and its present time.
    base: Instant,
    local_ns: f64,
    /// In simulated time.
    ran_to_ms: u64,
}

impl Host {
    pub(super) fn new(name: &str, id: HostId) -> Self {
        Self {
            name: name.to_owned(),
            id,
            process: None,
            pace: Pace::Rate(1.0),
            pace_changes: 0,
            wall_off_ms: 0,
        }
    }

    /// The name for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The id of the machine.
    pub fn id(&self) -> HostId {
        self.id
    }

    /// Whether a process is running.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// How the time passes for its process.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// How many times the pace has changed, so that a fault can see whether the present pace is its own.
    pub fn pace_changes(&self) -> u64 {
        self.pace_changes
    }

    pub(super) fn start(&mut self, now_ms: u64, main: impl Future<Output = ()> + Send + 'static) {
        assert!(self.process.is_none(), "{} already runs a process", self.name);
        clock::set_between(now_ms);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O needs nothing that could be missing");
        let base = runtime.block_on(async { Instant::now() });
        runtime.spawn(main);
        self.process = Some(Process { runtime, started_ms: now_ms, base, local_ns: 0.0, ran_to_ms: now_ms });
    }

    /// Changes its wall clock.
    pub(super) fn move_wall_clock(&mut self, by_ms: i64) {
        self.wall_off_ms += by_ms;
    }

    pub(super) fn also(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(work);
        }
    }

    pub(super) fn crash(&mut self) {
        self.process = None;
        self.pace = Pace::Rate(1.0);
        self.pace_changes += 1;
    }

    pub(super) fn set_pace(&mut self, now_ms: u64, pace: Pace) {
        if let Some(process) = &mut self.process {
            process.catch_up(now_ms, self.pace, self.wall_off_ms);
        }
        self.pace = pace;
        self.pace_changes += 1;
    }

    pub(super) fn wake(&mut self, now_ms: u64) -> u64 {
        let slept_ms = self.process.as_mut().map_or(0, |process| {
            let slept_ms = now_ms.saturating_sub(process.ran_to_ms);
            process.ran_to_ms += slept_ms;
            slept_ms
        });
        self.set_pace(now_ms, Pace::Rate(1.0));
        slept_ms
    }

    /// When it must run next, even if it receives nothing.
    pub(super) fn due_ms(&self, quantum_ms: u64) -> Option<u64> {
        let ran_to = self.process.as_ref()?.ran_to_ms;
        match self.pace {
            Pace::Rate(_) => Some(ran_to + quantum_ms - 1),
            Pace::Bursts(every) => Some(ran_to + every.max(1)),
            Pace::Stopped => None,
        }
    }

    /// Whether it does not react at this time to what it receives.
    pub(super) fn holds_still(&self, now_ms: u64) -> bool {
        match (self.pace, &self.process) {
            (Pace::Rate(_), Some(_)) => false,
            (Pace::Bursts(every), Some(process)) => now_ms < process.ran_to_ms + every,
            _ => true,
        }
    }

    /// Runs the process until this time, as far as its pace allows.
    pub(super) fn run_to(&mut self, until_ms: u64) {
        let pace = self.pace;
        let wall_off_ms = self.wall_off_ms;
        let Some(process) = &mut self.process else { return };
        match pace {
            Pace::Rate(rate) => process.run_to(until_ms, rate, wall_off_ms),
            Pace::Bursts(every) if process.ran_to_ms + every < until_ms => {
                process.catch_up(until_ms - 1, pace, wall_off_ms);
                process.run_to(until_ms, 1.0, wall_off_ms);
            }
            Pace::Bursts(_) | Pace::Stopped => {}
        }
    }
}

impl Process {
    fn run_to(&mut self, until_ms: u64, rate: f64, wall_off_ms: i64) {
        if until_ms <= self.ran_to_ms {
            return;
        }
        let turn = self.turn(self.ran_to_ms, until_ms, rate, wall_off_ms);
        self.local_ns += (until_ms - self.ran_to_ms) as f64 * 1e6 * rate;
        let target = self.base + Duration::from_nanos(self.local_ns as u64);
        clock::set(Some(turn));
        self.runtime.block_on(async { tokio::time::sleep_until(target).await });
        clock::set(None);
        self.ran_to_ms = until_ms;
    }

    /// Lets the time pass in which it could not run, so that its timers are late.
    fn catch_up(&mut self, now_ms: u64, pace: Pace, wall_off_ms: i64) {
        if now_ms <= self.ran_to_ms || matches!(pace, Pace::Rate(_)) {
            return;
        }
        let missed = Duration::from_millis(now_ms - self.ran_to_ms);
        self.local_ns += missed.as_nanos() as f64;
        clock::set(Some(self.turn(now_ms, now_ms, 1.0, wall_off_ms)));
        self.runtime.block_on(async { tokio::time::advance(missed).await });
        clock::set(None);
        self.ran_to_ms = now_ms;
    }

    fn turn(&self, began_ms: u64, until_ms: u64, rate: f64, wall_off_ms: i64) -> TurnClock {
        let local_ns = self.local_ns as u64;
        let local_began = self.base + Duration::from_nanos(local_ns);
        let system = SystemClocks::at(self.started_ms * 1_000_000 + local_ns, wall_off_ms);
        TurnClock { began_ms, until_ms, local_began, rate, system }
    }
}
