//! Simulates machines in one thread with one clock. Each host has a runtime that runs the real code, and the
//! engine decides which one runs, and until when.
//!
//! It is a discrete event simulation with lookahead (Chandy and Misra, 1979). A message takes at least a
//! millisecond, so hosts cannot influence each other within a millisecond, and each can run through it alone.
//! The timers of a host are those of tokio with a paused clock, which the engine moves: faster or slower than
//! others (a clock that drifts), not at all and then a long way (a stopped process), or in bursts (an
//! overloaded machine). A crash drops the runtime with everything in it.

mod clock;
mod host;
pub mod network;

use std::sync::Arc;

pub use clock::{SystemClocks, now_ms, now_ns, system_clocks};
pub use host::{Host, Pace};
use network::Network;

/// The index of a host, in the order in which they were added.
pub type HostId = usize;

/// The machines and the network.
#[derive(Debug)]
pub struct Engine {
    hosts: Vec<Host>,
    network: Network,
    now_ms: u64,
    quantum_ms: u64,
}

impl Engine {
    /// Begins without hosts. All randomness in the network comes from `seed`. An idle host runs every
    /// `quantum_ms`.
    pub fn new(seed: u64, quantum_ms: u64) -> Self {
        Self { hosts: Vec::new(), network: Network::new(seed), now_ms: 0, quantum_ms: quantum_ms.max(1) }
    }

    /// Adds a running machine without a process.
    pub fn add_host(&mut self, name: &str) -> HostId {
        let id = self.hosts.len();
        self.hosts.push(Host::new(name, id));
        self.network.add_host(id);
        id
    }

    /// The network between the hosts.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// A host.
    pub fn host(&self, id: HostId) -> &Host {
        &self.hosts[id]
    }

    /// Simulated time since the beginning in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Starts a process on a host that has none. `main` runs until it completes or the host crashes.
    pub fn start(&mut self, id: HostId, main: impl Future<Output = ()> + Send + 'static) {
        self.network.process_started(id);
        self.hosts[id].start(self.now_ms, main);
    }

    /// Starts another task in a running process; does nothing if the host has no process.
    pub fn also(&mut self, id: HostId, work: impl Future<Output = ()> + Send + 'static) {
        self.hosts[id].also(work);
    }

    /// Kills the process of a host, like SIGKILL: the connections of its peers are reset.
    pub fn kill(&mut self, id: HostId) {
        self.network.process_died(id, true);
        self.hosts[id].crash();
    }

    /// Cuts the power of a host: its process ends, and its peers are not notified.
    pub fn cut_power(&mut self, id: HostId) {
        self.network.process_died(id, false);
        self.hosts[id].crash();
    }

    /// Changes how the time passes for the process of a host.
    pub fn set_pace(&mut self, id: HostId, pace: Pace) {
        let now = self.now_ms;
        self.hosts[id].set_pace(now, pace);
    }

    /// Lets a stopped process continue as after a suspension: its clock has missed the time since it last ran. Returns
    /// that time in milliseconds.
    pub fn wake(&mut self, id: HostId) -> u64 {
        self.hosts[id].wake(self.now_ms)
    }

    /// Changes the wall clock of a host, as an operator or a wrong time source would.
    pub fn move_wall_clock(&mut self, id: HostId, by_ms: i64) {
        self.hosts[id].move_wall_clock(by_ms);
    }

    /// Runs everything up to the time `until_ms`.
    pub fn run_until(&mut self, until_ms: u64) {
        while self.now_ms < until_ms {
            self.step(until_ms);
        }
    }

    /// Runs to the next time at which something is due, but at most to `limit_ms`.
    pub fn step(&mut self, limit_ms: u64) {
        let due_hosts = self.hosts.iter().filter_map(|host| host.due_ms(self.quantum_ms)).min();
        let due = self.network.next_due_ms().into_iter().chain(due_hosts).min().unwrap_or(limit_ms);
        self.now_ms = due.clamp(self.now_ms, limit_ms);
        clock::set_between(self.now_ms);
        if self.now_ms >= limit_ms {
            return;
        }
        let reached = self.network.hosts_reached_by(self.now_ms);
        for id in 0..self.hosts.len() {
            let host = &mut self.hosts[id];
            let is_reached = reached & (1 << id) != 0;
            let is_due = host.due_ms(self.quantum_ms).is_some_and(|due| due <= self.now_ms);
            if is_reached && !host.holds_still(self.now_ms) {
                // Timers that fired before must not see what arrives now.
                host.run_to(self.now_ms);
            }
            if is_reached {
                self.network.deliver(id, self.now_ms);
            }
            if is_reached || is_due {
                host.run_to(self.now_ms + 1);
            }
        }
        self.now_ms += 1;
    }

    /// Two runs have this number in common only if the same packets arrived in the same order at the same
    /// times.
    pub fn fingerprint(&self) -> u64 {
        self.network.fingerprint()
    }

    /// The network for the processes of a host.
    pub fn transport(&self, id: HostId) -> Arc<dyn bramah_wire::transport::Transport> {
        self.network.transport(id)
    }
}
