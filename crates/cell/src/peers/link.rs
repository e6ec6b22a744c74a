//! The link to one member, as the rest of the cell sees it: its connections, its state and its round trips.
//! [`keeper`](super::keeper) keeps it connected.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::SetCapacity;
use bramah_wire::v1::IntroduceReply;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::connection::{Failure, Local, Probed, Target};
use super::round_trips::RoundTrips;
use crate::consensus::ReplicaId;
use crate::memory::Memory;
use crate::policy::Peer;

/// How long a call waits for a link that is down, in case it is about to come up.
const CONNECT_WAIT: Duration = Duration::from_millis(500);

/// A snapshot that does not advance for this long on a lossy link is not expected to arrive.
const SNAPSHOT_STALL: Duration = Duration::from_secs(10);

/// The connections of a link. They are separate so that large messages never delay urgent ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Probes, heartbeats and votes, which are all small.
    Control,
    /// Entries and snapshots from a leader, or forwarded writes to it.
    Data,
    /// Read indexes, leases, the messages of caches, and occasional calls. These never wait behind megabytes of
    /// writes (guarantee S-2).
    Sessions,
}

/// The state of this replica's link to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkStatus {
    /// The other member.
    pub replica: ReplicaId,
    /// Its peer address.
    pub address: String,
    /// Why the link is down, or cannot carry entries; `None` while it works.
    pub problem: Option<String>,
    /// Why the latest look-up of the host name gave no address. The link uses the last good address meanwhile.
    pub lookup_problem: Option<String>,
    /// How long the link has been up, or down.
    pub since: Duration,
    /// The mean round-trip time of the last seconds; `None` if there was no answer.
    pub round_trip: Option<Duration>,
    /// The fastest of these round trips, which a busy machine does not prolong.
    pub fastest_round_trip: Option<Duration>,
    /// The slowest round trip of the last minute.
    pub slowest_round_trip: Duration,
    /// How often the link has come up.
    pub connects: u64,
    /// The share of the recent round trips that stalled, as after a lost packet; 0 if it is insignificant.
    pub stall_percent: u32,
}

/// An interruption of a link.
#[derive(Clone, Debug)]
struct Down {
    since: Instant,
    /// The link was up before, and the same port refuses connections now.
    refused: bool,
    problem: String,
    /// The answer of whoever is at the address in place of the member.
    stranger: Option<Status>,
}

struct State {
    address: String,
    channels: [Option<Channel>; 3],
    /// Since when the link is up, or why it is not.
    up: Result<Instant, Down>,
    /// Small packets reach the member, and large ones do not.
    drops_large_packets: bool,
    connects: u64,
    /// See [`Probed::checked_folder`].
    checked_folder: u64,
}

/// The link to one member.
pub(crate) struct Link {
    pub(super) local: Arc<Local>,
    pub(crate) member: ReplicaId,
    state: watch::Sender<State>,
    round_trips: Mutex<RoundTrips>,
    /// The latest answer to a probe, and when it came.
    condition: Mutex<(Arc<IntroduceReply>, Option<Instant>)>,
    /// The checksum of the latest snapshot for the member, the highest offset that was sent, and when.
    snapshot_progress: Mutex<Option<(u32, u64, Instant)>>,
    pub(super) lookup_problem: Mutex<Option<String>>,
    /// The member's peer address, with the IP address from which the member last called.
    pub(super) caller: Mutex<Option<Target>>,
    /// Asks for a probe now, or for an attempt to connect if the link is down.
    pub(super) hurry: Notify,
}

/// For the users of the link.
impl Link {
    /// The connection for a lane. Waits for the outcome of the next attempt if the link is down.
    ///
    /// # Errors
    /// Why the link is down. Nothing was sent then.
    pub(crate) async fn channel(&self, lane: Lane) -> Result<Channel, Status> {
        // A connection to an earlier folder may be older than the record of the later one. It must bring no vote, so a probe
        // has to name that record first (guarantee G-21).
        let newest_folder = self.local.known_folders.newest_of(self.member);
        let usable = |state: &State| {
            state.channels[lane as usize].clone().filter(|_| state.checked_folder >= newest_folder)
        };
        let mut state = self.state.subscribe();
        if let Some(channel) = usable(&state.borrow_and_update()) {
            return Ok(channel);
        }
        if self.is_up() {
            self.probe_now();
        }
        let settled = async {
            state.changed().await?;
            state.wait_for(|now| now.up.is_err() || usable(now).is_some()).await.map(drop)
        };
        let _ = timeout(CONNECT_WAIT + self.allowance(), settled).await;
        let state = self.state.borrow();
        usable(&state).ok_or_else(|| match &state.up {
            Err(Down { stranger: Some(status), .. }) => status.clone(),
            Err(down) => Status::unavailable(down.problem.clone()),
            Ok(_) => Status::unavailable("the connection is being re-established"),
        })
    }

    /// The timeout for a call that the member answers at once.
    pub(crate) fn answer_limit(&self) -> Duration {
        self.local.answer_limit() + self.allowance()
    }

    /// How much longer than configured to wait for the member, because the link is slow or loses packets.
    pub(crate) fn allowance(&self) -> Duration {
        self.round_trips.lock().allowance(&self.local.config.tuning)
    }

    /// What this link knows about the member.
    pub(crate) fn measure(&self, now: Instant) -> Peer {
        let (condition, probed) = self.condition.lock().clone();
        let state = self.state.borrow();
        let round_trips = self.round_trips.lock();
        let allowance = round_trips.allowance(&self.local.config.tuning);
        let stalls = round_trips.stalls();
        let down = state.up.as_ref().err();
        Peer {
            id: self.member,
            down_for: down.map(|down| now - down.since),
            refuses: down.is_some_and(|down| down.refused),
            drops_large_packets: state.drops_large_packets,
            round_trip: round_trips.mean(),
            cost: if down.is_none() && !state.drops_large_packets { round_trips.cost() } else { None },
            stall_percent: stalls.percent(),
            max_stall_percent: stalls.upper_percent(),
            allowance,
            answer_limit: self.local.answer_limit() + allowance,
            condition,
            condition_age: probed.map(|at| now - at),
            ..Peer::default()
        }
    }

    /// Whether a snapshot can be expected to arrive. One that saturates the link also causes stalls, but it advances.
    pub(crate) fn carries_snapshots(&self) -> bool {
        let advances = self.snapshot_progress.lock().is_some_and(|(.., at)| at.elapsed() < SNAPSHOT_STALL);
        self.is_up()
            && !self.drops_large_packets()
            && (advances || self.round_trips.lock().stalls().percent() == 0)
    }

    /// Records that a snapshot is being sent from this offset. Its first chunk and repeated ones prove no progress.
    pub(super) fn record_snapshot_offset(&self, checksum: u32, offset: u64) {
        let mut progress = self.snapshot_progress.lock();
        let highest = progress.filter(|(known, ..)| *known == checksum).map_or(0, |(_, highest, _)| highest);
        if offset > highest {
            *progress = Some((checksum, offset, Instant::now()));
        }
    }

    pub(crate) fn drops_large_packets(&self) -> bool {
        self.state.borrow().drops_large_packets
    }

    pub(crate) fn is_up(&self) -> bool {
        self.state.borrow().up.is_ok()
    }

    /// Waits until the link is down.
    pub(super) async fn down(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.up.is_err()).await;
    }

    /// `None` while the link is up.
    pub(crate) fn why_down(&self) -> Option<String> {
        self.state.borrow().up.as_ref().err().map(|down| down.problem.clone())
    }

    pub(crate) fn condition(&self) -> Arc<IntroduceReply> {
        Arc::clone(&self.condition.lock().0)
    }

    /// Whether the member has answered a probe since then.
    pub(crate) fn has_answered_since(&self, then: Instant) -> bool {
        self.condition.lock().1 >= Some(then)
    }

    /// `None` unless the member has reported a memory limit.
    pub(crate) fn memory(&self) -> Option<Memory> {
        let said = self.condition();
        let is_limited_by_disk =
            said.is_limited_by_disk.unwrap_or(SetCapacity::decode(said.capacity_bytes).is_of_disk);
        Some(Memory {
            capacity: said.capacity_bytes? & !1,
            is_limited_by_disk,
            is_short: said.is_short_of_memory,
        })
    }

    /// The peer address at which the member was last found, or is expected.
    pub(crate) fn address(&self) -> String {
        self.state.borrow().address.clone()
    }

    /// Probes the member now, so that [`Link::condition`] is soon current.
    pub(crate) fn probe_now(&self) {
        self.hurry.notify_one();
    }

    /// The delay of the path, without that of a busy machine.
    pub(super) fn fastest_round_trip(&self) -> Option<Duration> {
        self.round_trips.lock().fastest()
    }

    pub(crate) fn record_round_trip(&self, round_trip: Duration) {
        self.round_trips.lock().record(round_trip);
    }

    /// Records that a heartbeat of the member arrived this late.
    pub(crate) fn record_delay(&self, delay: Duration) {
        self.round_trips.lock().record_delay(delay);
    }

    /// Notes a probe from the member, which says that `address` is its peer address. If that has a host name,
    /// `from` is a way to reach the member without DNS.
    pub(crate) fn note_probe(&self, address: &str, from: Option<IpAddr>) {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        if let Some((ip, port)) = from.zip(port).filter(|_| address.parse::<SocketAddr>().is_err()) {
            let resolved = SocketAddr::new(ip.to_canonical(), port).to_string();
            *self.caller.lock() = Some(Target { address: address.to_owned(), resolved });
        }
        if !self.is_up() {
            self.hurry.notify_one();
        }
    }

    pub(crate) fn status(&self) -> LinkStatus {
        let state = self.state.borrow();
        let round_trips = self.round_trips.lock();
        let dropped = || state.drops_large_packets.then(|| "large packets are dropped".to_owned());
        LinkStatus {
            replica: self.member,
            address: state.address.clone(),
            problem: state.up.as_ref().err().map(|down| down.problem.clone()).or_else(dropped),
            lookup_problem: self.lookup_problem.lock().clone(),
            since: state.up.as_ref().map_or_else(|down| down.since.elapsed(), Instant::elapsed),
            round_trip: round_trips.mean(),
            fastest_round_trip: round_trips.fastest(),
            slowest_round_trip: round_trips.slowest(),
            connects: state.connects,
            stall_percent: round_trips.stalls().percent(),
        }
    }
}

/// For the task that keeps the link connected.
impl Link {
    pub(super) fn new(local: Arc<Local>, member: ReplicaId) -> Self {
        let up = Err(Down::begin(String::new(), Instant::now()));
        let channels = Default::default();
        let state = State {
            address: String::new(),
            channels,
            up,
            drops_large_packets: false,
            connects: 0,
            checked_folder: 0,
        };
        Self {
            local,
            member,
            state: watch::Sender::new(state),
            round_trips: Mutex::default(),
            condition: Mutex::default(),
            snapshot_progress: Mutex::default(),
            lookup_problem: Mutex::default(),
            caller: Mutex::default(),
            hurry: Notify::new(),
        }
    }

    /// Starts over, because the member is expected at this address now.
    pub(super) fn expect_at(&self, address: &str) {
        self.state.send_modify(|state| address.clone_into(&mut state.address));
        *self.lookup_problem.lock() = None;
        self.set_down("it has not answered yet".to_owned(), Instant::now());
    }

    pub(super) fn set_up(&self, address: &str, control: Channel) {
        self.state.send_modify(|state| {
            address.clone_into(&mut state.address);
            state.channels[Lane::Control as usize] = Some(control);
            state.up = Ok(Instant::now());
            state.connects += 1;
        });
        self.local.link_changes.notify_one();
    }

    pub(super) fn set_channel(&self, lane: Lane, channel: Option<Channel>) {
        self.state.send_modify(|state| state.channels[lane as usize] = channel);
    }

    /// Returns whether this is news.
    pub(super) fn set_drops_large_packets(&self, drops: bool) -> bool {
        self.state.send_if_modified(|state| std::mem::replace(&mut state.drops_large_packets, drops) != drops)
    }

    pub(super) fn set_down(&self, problem: String, since: Instant) {
        self.state.send_modify(|state| {
            state.channels = Default::default();
            state.drops_large_packets = false;
            state.up = Err(Down::begin(problem, since));
        });
        self.local.link_changes.notify_one();
    }

    /// Records why the link stays down. `refused` is as in [`Down::refused`].
    pub(super) fn set_failed(&self, problem: String, failure: Option<&Failure>, refused: bool) {
        self.state.send_modify(|state| {
            let Err(down) = &mut state.up else { return };
            if down.refused != refused {
                self.local.link_changes.notify_one();
            }
            let stranger = match failure {
                Some(Failure::Stranger(status)) => Some(status.clone()),
                _ => None,
            };
            *down = Down { since: down.since, refused, problem, stranger };
        });
    }

    pub(super) fn record_probe(&self, Probed { reply, round_trip, checked_folder }: Probed) {
        self.state.send_if_modified(|state| {
            // The calls that wait for a link that is down would take this for a failed attempt.
            std::mem::replace(&mut state.checked_folder, checked_folder) != checked_folder && state.up.is_ok()
        });
        self.record_round_trip(round_trip);
        if reply.leads && reply.loses_packets {
            self.local.gossip.hear_of_lossy_leader();
        }
        self.local.gossip.cell_has_run.fetch_or(reply.cell_has_run, std::sync::atomic::Ordering::Relaxed);
        if let Some(backups) = &reply.backups {
            self.local.gossip.hear_of_backups(backups, &self.local.world.clock);
        }
        *self.condition.lock() = (Arc::new(reply), Some(Instant::now()));
    }
}

impl Down {
    fn begin(problem: String, since: Instant) -> Self {
        Self { since, refused: false, problem, stranger: None }
    }
}
