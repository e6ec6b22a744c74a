//! A cell with another name runs at the address of a dead replica (guarantee S-9).

use bramah_machine::State;
use rand::RngExt;

use crate::engine::HostId;
use crate::storm::holders::Way;
use crate::storm::replica::StartSettings;
use crate::storm::watch::Watch;
use crate::storm::{CONVERGENCE_LIMIT_MS, Replica, StartMode, Storm};

/// For how long clients reach only the foreign cell. Their sessions survive the first, and not the second, which is longer
/// than a lease and the grace period.
const SHORT_MS: u64 = 2_500;
const LONG_MS: u64 = 60_000;
/// The time in which they return to their own cell.
const RETURN_MS: u64 = 6_000;

impl Storm {
    /// No client may open a session in the foreign cell, or believe what it says about a session.
    pub fn give_address_to_foreign_cell(&mut self, fault: &'static str) -> Option<String> {
        let dead = self.leader_or_any()?;
        let holders = [Way::ANY, Way::Proxy].map(|way| {
            let lock = format!("/lock-of-{}", self.incarnations);
            (way, self.start_holder(&lock, way, 0))
        });
        self.wait_until(CONVERGENCE_LIMIT_MS, |_| holders.iter().all(|(_, holder)| holder.has_acquired()));
        self.kill(dead);
        let foreign = self.start_foreign_cell(dead);
        let leads = |_: &Storm| foreign.cell().is_some_and(|cell| cell.leadership().borrow().here);
        let has_started = self.wait_until(CONVERGENCE_LIMIT_MS, leads);
        self.run_for(RETURN_MS);

        let mut hosts: Vec<HostId> = holders.iter().map(|(_, holder)| holder.host).collect();
        hosts.extend(self.subscribers.iter().map(|subscriber| subscriber.host));
        let mut is_untouched = self.leave_only(&foreign, &hosts, SHORT_MS);
        for (way, holder) in &holders {
            let tenure = holder.tenure();
            if !holder.has_acquired() || tenure.lost_ms.is_some() {
                self.watch
                    .report(format!("a client ({way:?}) lost its lock beside a foreign cell: {tenure:?}"));
            }
        }
        self.change_files("beside a foreign cell");
        is_untouched = is_untouched && self.leave_only(&foreign, &hosts, LONG_MS);
        if !is_untouched {
            self.watch
                .report(format!("a client opened a session in the foreign cell at replica {}", dead + 1));
        }
        self.expect_true_copies("after it has reached only a foreign cell");

        holders.iter().for_each(|(_, holder)| self.engine.kill(holder.host));
        self.engine.kill(foreign.host);
        self.start(dead, StartMode::Again);
        self.wait_for_recovery("after a foreign cell");
        self.fired_if(fault, has_started);
        Some(format!("another cell had the address of replica {}", dead + 1))
    }

    /// Starts a cell of one replica on the machine of a dead one, with its own disk.
    fn start_foreign_cell(&mut self, dead: usize) -> Replica {
        let Replica { host, number, .. } = self.replicas[dead];
        let mut foreign = Replica::new(host, number, self.random.random(), &self.plan);
        foreign.cell_name = "foreign";
        let settings = StartSettings {
            initial_members: vec![foreign.member()],
            peers: Vec::new(),
            key_file: self.key.path(),
            backups: None,
            serves_consul: false,
        };
        let main = foreign.main(settings, StartMode::Again, self.engine.transport(host), Watch::default());
        self.engine.start(host, main);
        foreign
    }

    /// For some time, these machines reach only the foreign cell. Returns whether it has got no session.
    fn leave_only(&mut self, foreign: &Replica, hosts: &[HostId], lasts_ms: u64) -> bool {
        let links = hosts.iter().flat_map(|host| self.links_to_replicas(*host, false));
        let links: Vec<_> = links.filter(|(_, replica)| *replica != foreign.host).collect();
        for (host, replica) in &links {
            self.network().set_link(*host, *replica, |link| link.refuses = true);
            self.network().reset(*host, *replica);
        }
        self.later(lasts_ms, |storm| storm.network().heal());
        let has_session = |_: &Storm| foreign.cell().is_some_and(|cell| cell.read(State::session_count) > 0);
        !self.wait_until(lasts_ms + RETURN_MS, has_session)
    }
}
