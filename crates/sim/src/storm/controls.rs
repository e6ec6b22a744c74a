//! What faults can do with the machines of a storm, and learn about them.

use std::hash::Hasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bramah_cell::{Cell, Change};
use bramah_machine::NEWEST_VERSION;
use rand::RngExt;
use rand::rngs::StdRng;
use twox_hash::XxHash3_64;

use super::replica::{CLIENTS_PORT, ONLY_CELL, Slot, StartSettings};
use super::restores::Restores;
use super::timeline::Kind;
use super::{LONGEST_CHANGE_MS, Replica, StartMode, Storm, disk, make};
use crate::engine::network::Network;
use crate::engine::{HostId, Pace};

/// Maximum error of a new machine's wall clock: a day.
const WALL_OFF_MS: i64 = 86_400_000;

impl Storm {
    /// Simulated time since the beginning in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.engine.now_ms()
    }

    /// The source of randomness.
    pub fn random(&mut self) -> &mut StdRng {
        &mut self.random
    }

    /// The network.
    pub fn network(&self) -> Network {
        self.engine.network().clone()
    }

    /// The number of replicas.
    pub fn replica_count(&self) -> usize {
        self.replicas.len()
    }

    /// The disk of a replica.
    pub fn disk(&mut self, replica: usize) -> &mut disk::HostDisk {
        &mut self.replicas[replica].disk
    }

    /// The machine of a replica.
    pub fn host_of(&self, replica: usize) -> HostId {
        self.replicas[replica].host
    }

    /// Whether the process of a replica is running.
    pub fn is_up(&self, replica: usize) -> bool {
        self.engine.host(self.replicas[replica].host).is_up()
    }

    /// A random running replica.
    pub fn any_up(&mut self) -> Option<usize> {
        let up: Vec<usize> = (0..self.replicas.len()).filter(|replica| self.is_up(*replica)).collect();
        (!up.is_empty()).then(|| up[self.random.random_range(0..up.len())])
    }

    /// The leader in its own view, or another running replica: faults of the leader reveal most.
    pub fn leader_or_any(&mut self) -> Option<usize> {
        let cell = if self.cells.len() == 1 { ONLY_CELL } else { self.any_cell() };
        let leader = self.leader_of(cell);
        if leader.is_some() && self.random.random_ratio(2, 3) { leader } else { self.any_up() }
    }

    /// The leader in its own view.
    pub fn leader(&self) -> Option<usize> {
        self.leader_of(ONLY_CELL)
    }

    fn leader_of(&self, cell: &str) -> Option<usize> {
        self.replicas.iter().position(|replica| {
            replica.cell_name == cell && replica.cell().is_some_and(|cell| cell.leadership().borrow().here)
        })
    }

    /// Whether the cell uses the newest version.
    pub(super) fn has_newest_version(&self) -> bool {
        let mut cells = self.replicas.iter().filter_map(Replica::cell);
        cells.any(|cell| cell.status().version == NEWEST_VERSION)
    }

    /// A random member that does not lead.
    pub(super) fn any_follower(&mut self) -> Option<usize> {
        let leader = self.leader();
        let members = self.members().map(|replica| replica.number as usize - 1);
        let followers: Vec<usize> = members.filter(|member| Some(*member) != leader).collect();
        (!followers.is_empty()).then(|| followers[self.random.random_range(0..followers.len())])
    }

    /// A random replica, running or not.
    pub fn any_replica(&mut self) -> usize {
        self.random.random_range(0..self.replicas.len())
    }

    /// The machines of two random replicas.
    pub fn two_replicas(&mut self) -> Option<(HostId, HostId)> {
        let one = self.any_replica();
        let other = (one + self.random.random_range(1..self.replicas.len())) % self.replicas.len();
        Some((self.replicas[one].host, self.replicas[other].host))
    }

    /// All machines, including those of applications.
    pub fn hosts(&self) -> Vec<HostId> {
        self.replicas.iter().map(|replica| replica.host).chain(self.applications.iter().copied()).collect()
    }

    /// Two random machines.
    pub fn two_hosts(&mut self) -> (HostId, HostId) {
        let hosts = self.hosts();
        let one = self.random.random_range(0..hosts.len());
        let other = (one + self.random.random_range(1..hosts.len())) % hosts.len();
        (hosts[one], hosts[other])
    }

    /// The machine of a random application.
    pub fn any_application(&mut self) -> HostId {
        self.applications[self.random.random_range(0..self.applications.len())]
    }

    /// The machines of the other replicas.
    pub fn other_hosts(&self, replica: usize) -> Vec<HostId> {
        self.replicas.iter().map(|it| it.host).filter(|host| *host != self.replicas[replica].host).collect()
    }

    /// Blocks these links for some time.
    pub fn block(&mut self, fault: &'static str, links: Vec<(HostId, HostId)>, lasts_ms: u64) {
        let set = |storm: &Storm, links: &[(HostId, HostId)], blocked: bool| {
            for (from, to) in links {
                storm.network().set_link(*from, *to, |link| link.block(blocked));
            }
        };
        let before = self.network().counts().blocked;
        set(self, &links, true);
        self.later(lasts_ms, move |storm| {
            set(storm, &links, false);
            let blocked = storm.network().counts().blocked > before;
            storm.fired_if(fault, blocked);
        });
    }

    /// Blocks all links between a machine and the replicas, or ends that.
    pub(super) fn cut_off(&mut self, host: HostId, begins: bool) {
        for (from, to) in self.links_to_replicas(host, true) {
            self.network().set_link(from, to, |link| link.block(begins));
        }
    }

    /// Makes a leader hand over leadership.
    pub fn hand_over(&mut self, replica: usize) {
        if let Some(cell) = self.replicas[replica].cell() {
            self.engine.also(self.replicas[replica].host, async move { cell.hand_over().await });
        }
    }

    /// Stops a replica as SIGTERM does, and restarts it when it has ended.
    pub fn stop(&mut self, replica: usize) {
        let stop = self.replicas[replica].slot.lock().stop.take();
        let _ = stop.map(|stop| stop.send(()));
    }

    /// Changes how the time passes for the process of a replica.
    pub fn set_pace(&mut self, replica: usize, pace: Pace) {
        let host = self.replicas[replica].host;
        if self.engine.host(host).is_up() {
            self.engine.set_pace(host, pace);
        }
    }

    /// The same for some time, unless something else changes it before.
    pub fn pace_for(&mut self, replica: usize, pace: Pace, lasts_ms: u64) {
        self.set_pace(replica, pace);
        let host = self.replicas[replica].host;
        let change = self.engine.host(host).pace_changes();
        self.later(lasts_ms, move |storm| {
            if storm.engine.host(host).pace_changes() == change {
                storm.set_pace(replica, Pace::Rate(1.0));
            }
        });
    }

    /// Changes the wall clock of a replica.
    pub fn jump_wall_clock(&mut self, replica: usize, by_ms: i64) {
        self.engine.move_wall_clock(self.replicas[replica].host, by_ms);
    }

    /// Starts the process of a replica.
    pub fn start(&mut self, replica: usize, mode: StartMode) {
        if self.replicas[replica].starts == 0 {
            // The clocks of all machines differ, because a cell reads the wall clock when it starts.
            let off = self.random.random_range(-WALL_OFF_MS..=WALL_OFF_MS);
            self.jump_wall_clock(replica, off);
        }
        let of_cell = self.replicas.iter().filter(|it| it.cell_name == self.replicas[replica].cell_name);
        let initial_members =
            of_cell.clone().filter(|it| !it.joins || it.is_listed).map(Replica::member).collect();
        let others = of_cell.filter(|it| it.number != self.replicas[replica].number && !it.retired);
        let peers = others.map(|it| it.member().1.peer_address).collect();
        let backups = self.restores.as_ref().map(Restores::schedule);
        let serves_consul = self.uses_consul();
        let settings =
            StartSettings { initial_members, peers, key_file: self.key.path(), backups, serves_consul };
        self.replicas[replica].disk.set_sync(self.sync_ms);
        let host = self.replicas[replica].host;
        let transport = self.engine.transport(host);
        let watch = self.watch.clone();
        let main = self.replicas[replica].main(settings, mode, transport, watch);
        self.engine.start(host, main);
        self.timeline.note(Some(self.replicas[replica].number), Kind::Started, "started");
        if serves_consul {
            self.read_stale_from(replica);
        }
    }

    pub(super) fn start_if_down(&mut self, replica: usize) {
        if !self.is_up(replica) && !self.replicas[replica].retired {
            self.start(replica, StartMode::Again);
        }
    }

    /// Kills the process of a replica, like SIGKILL.
    pub fn kill(&mut self, replica: usize) {
        if self.is_up(replica) {
            self.replicas[replica].disk.kill();
            self.engine.kill(self.replicas[replica].host);
            *self.replicas[replica].slot.lock() = Slot::default();
            self.timeline.note(Some(self.replicas[replica].number), Kind::Ended, "killed");
        }
    }

    /// Cuts the power of a replica's machine: unsynced data is lost, kept or torn.
    pub fn cut_power(&mut self, replica: usize) {
        if self.is_up(replica) {
            self.lose_power(replica, "between two steps");
        }
    }

    pub(super) fn lose_power(&mut self, replica: usize, step: &str) {
        self.engine.cut_power(self.replicas[replica].host);
        *self.replicas[replica].slot.lock() = Slot::default();
        let lost = self.replicas[replica].disk.lose_power(&mut self.random);
        for (name, times) in [("lost writes", lost.lost), ("torn write", lost.torn)] {
            if times > 0 {
                self.fired(name);
            }
        }
        let what =
            format!("power cut {step}: {} sectors lost, {} torn, {} kept", lost.lost, lost.torn, lost.kept);
        self.timeline.note(Some(self.replicas[replica].number), Kind::Ended, &what);
    }

    /// A replica that continues after its disk failed to store durable data makes promises without a basis.
    pub(super) fn report_ignored_failure(&mut self, replica: usize) {
        let runs = matches!(self.engine.host(self.replicas[replica].host).pace(), Pace::Rate(_));
        if let Some(what) = self.replicas[replica].disk.ignored_failure(self.now_ms(), runs) {
            self.watch
                .report(format!("replica {} continues, although this had failed: \"{what}\"", replica + 1));
        }
    }

    /// Two runs have this number in common only if packets arrived at the same times, the same bytes were
    /// written, and clients got the same answers.
    pub(super) fn fingerprint(&self, history: &bramah_checkers::history::History) -> u64 {
        let mut all = XxHash3_64::with_seed(self.engine.fingerprint());
        self.replicas.iter().for_each(|replica| all.write_u64(replica.disk.fingerprint()));
        all.write(format!("{history:?}").as_bytes());
        all.finish()
    }

    /// Restarts a replica after some time, if it is down then.
    pub fn restart_later(&mut self, replica: usize, after_ms: u64) {
        self.later(after_ms, move |storm| storm.start_if_down(replica));
    }

    /// How long a replica is down. Half of them are restarted before the others notice, as by a supervisor.
    pub fn time_away(&mut self) -> u64 {
        if self.random.random_bool(0.5) {
            self.random.random_range(5..120)
        } else {
            self.random.random_range(120..4_000)
        }
    }

    /// Does something after this many milliseconds, at the latest when the storm is over.
    pub fn later(&mut self, after_ms: u64, work: impl FnOnce(&mut Storm) + 'static) {
        self.serial += 1;
        self.later.insert((self.engine.now_ms() + after_ms, self.serial), Box::new(work));
    }

    /// Does a trial once, when all faults are over and the cell has recovered. Returns `false` if it is
    /// already planned.
    pub fn afterwards(&mut self, fault: &'static str, trial: fn(&mut Storm, &'static str)) -> bool {
        self.trials.insert(fault, trial).is_none()
    }

    /// Records that a fault had an effect.
    pub fn fired(&mut self, fault: &'static str) {
        *self.fired.entry(fault).or_default() += 1;
    }

    /// The same, if it really had one.
    pub fn fired_if(&mut self, fault: &'static str, really: bool) {
        if really {
            self.fired(fault);
        }
    }

    /// Whether a change of the members is under way.
    pub fn changes_members(&self) -> bool {
        let under_way =
            |(until, done): &(u64, Arc<AtomicBool>)| self.now_ms() < *until && !done.load(Ordering::Relaxed);
        self.changing.as_ref().is_some_and(under_way)
    }

    /// The ids of the voters; those of the initial members, if no replica knows more.
    pub fn voters(&self) -> Vec<u64> {
        let votes = self.newest_members().into_iter().filter(|(_, votes)| *votes).map(|(id, _)| id);
        let voters: Vec<u64> = votes.collect();
        if voters.is_empty() { (1..=self.plan.replicas).collect() } else { voters }
    }

    /// The same as indexes of replicas.
    pub(super) fn voter_indexes(&self) -> Vec<usize> {
        self.voters().into_iter().map(|id| id as usize - 1).collect()
    }

    /// Starts a replica that waits to be added to the cell.
    pub fn new_replica(&mut self) -> (u64, bramah_cell::Member) {
        let number = self.replicas.len() as u64 + 1;
        let host = self.engine.add_host(&format!("replica {number}"));
        let seed = self.random.random();
        let mut replica = Replica::new(host, number, seed, &self.plan);
        replica.joins = true;
        let member = replica.member();
        self.replicas.push(replica);
        self.start(self.replicas.len() - 1, StartMode::Again);
        member
    }

    /// The machines and cells of the running members. Nobody else knows the leader: a replica that waits to
    /// be added could not even have itself added.
    pub fn running_members(&self) -> Vec<(HostId, Cell)> {
        self.members().filter_map(|member| Some((member.host, member.cell()?))).collect()
    }

    /// Makes these changes of the members, one after the other, through any running member. There must be
    /// one.
    pub fn change_members(&mut self, changes: Vec<Change>) {
        let mut running = self.running_members();
        let (asked, cell) = running.swap_remove(self.random.random_range(0..running.len()));
        for change in &changes {
            match change {
                Change::Remove { ids } => self.leaving.extend(ids),
                Change::Replace { old, .. } => drop(self.leaving.insert(*old)),
                _ => {}
            }
        }
        let done = Arc::new(AtomicBool::new(false));
        let made = Arc::new(AtomicBool::new(false));
        self.changing = Some((self.now_ms() + LONGEST_CHANGE_MS, Arc::clone(&done)));
        let ended = Arc::clone(&done);
        let succeeded = Arc::clone(&made);
        self.engine.also(asked, async move {
            succeeded.store(make(&cell, changes).await, Ordering::Relaxed);
            ended.store(true, Ordering::Relaxed);
        });
        self.later(LONGEST_CHANGE_MS, move |storm| {
            storm.fired_if("members change", made.load(Ordering::Relaxed))
        });
    }

    /// Kills the process of an application, and starts another one.
    pub fn replace_application(&mut self) {
        let number = self.random.random_range(0..self.plan.applications);
        self.engine.kill(self.applications[number as usize]);
        self.start_application(number);
    }

    /// Records that a copy of old data has arrived at a port. Therefore a command that was certainly refused may be
    /// done after all: neither the client nor the cell can know that the network makes copies.
    pub fn was_replayed(&mut self, port: u16) {
        self.replayed_until = self.now_ms() * 1_000_000;
        self.journal.note_replay(self.replayed_until, port == CLIENTS_PORT);
    }

    /// Whether the data of one replica may be destroyed: only if it is a member, because the cell repairs
    /// nobody else, and only while all others have theirs without any damage, known or unknown, and everybody
    /// sees them as a majority without it.
    pub fn may_damage(&mut self, replica: usize) -> bool {
        let is_whole = |other: &Replica| {
            !other.disk.is_damaged() && other.cell().is_some_and(|cell| cell.status().trouble.is_empty())
        };
        let mut others =
            self.replicas.iter().enumerate().filter(|(other, it)| *other != replica && !it.retired);
        let number = self.replicas[replica].number;
        let sets = self.replicas.iter().filter_map(Replica::cell).flat_map(|cell| cell.status().voter_sets);
        let is_spared = sets.into_iter().all(|voters| !voters.contains(&number) || voters.len() > 2);
        let is_member = self.members().any(|member| member.number == number);
        is_member && is_spared && others.all(|(_, other)| is_whole(other))
    }
}
