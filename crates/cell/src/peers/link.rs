//! The link to one member, as the rest of the cell sees it: its connections, its state and its round trips.
//! [`keeper`](super::keeper) keeps it connected.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::DEFAULT_PRIORITY;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::connection::{Failure, Local, Probed, Target};
use super::round_trips::RoundTrips;
use super::stalls::Stalls;
use crate::consensus::ReplicaId;
use crate::memory::Memory;

/// How long a call waits for a link that is down, in case it is about to come up.
const CONNECT_WAIT: Duration = Duration::from_millis(500);

/// A cost is much worse than another if it exceeds this multiple of it by [`COST_MARGIN`].
const COST_FACTOR: u32 = 3;

/// Differences below this are not worth an election.
const COST_MARGIN: Duration = Duration::from_millis(30);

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
    /// The slowest round trip of the last minute.
    pub slowest_round_trip: Duration,
    /// How often the link has come up.
    pub connects: u64,
    /// The share of the recent round trips that stalled, as after a lost packet; 0 if it is insignificant.
    pub stall_percent: u32,
}

/// What a member said in its answer to the latest probe. A replica of an earlier release says none of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Condition {
    /// It has answered a probe since this replica started.
    pub(crate) is_known: bool,
    /// When it last said that it leads.
    pub(crate) led_at: Option<Instant>,
    /// Its longest recent disk sync.
    pub(crate) sync: Option<Duration>,
    /// The cost of its links to a majority, if it is fit to lead.
    pub(crate) majority_cost: Option<Duration>,
    /// Its links to a majority lose packets.
    pub(crate) loses_packets: bool,
    /// The [upper bound](Stalls::upper_percent) for the stalls on its links to a majority, if it is fit to lead.
    pub(crate) max_stall_percent: Option<u32>,
    /// Its own link to this replica [is unusable](Link::is_unusable).
    pub(crate) cannot_forward: bool,
    /// Its disk is full or hangs, so it helps no commit and serves no client, although it answers heartbeats.
    pub(crate) disk_is_stalled: bool,
    /// It could help another leader to commit.
    pub(crate) fit_to_commit: bool,
    /// The voters that could help it to commit if it led.
    pub(crate) fit_voters: Arc<[ReplicaId]>,
    /// It accepts heartbeats on a stream.
    pub(crate) streams_heartbeats: bool,
    /// Whether it makes backups when it leads.
    pub(crate) makes_backups: Option<bool>,
    /// `None` if it has no memory limit.
    pub(crate) memory: Option<Memory>,
    /// It has many committed entries left to apply.
    pub(crate) applies_late: bool,
    /// It is reading its whole state, for a snapshot or a digest.
    pub(crate) scans_state: bool,
    /// The index of the next entry that it will apply.
    pub(crate) next_to_apply: Option<u64>,
    leader_priority: Option<u8>,
}

impl Condition {
    pub(crate) fn priority(&self) -> u8 {
        self.leader_priority.unwrap_or(DEFAULT_PRIORITY)
    }

    /// Whether the member would lead much better than a replica with this cost of a majority and this sync time.
    pub(crate) fn beats(&self, cost: Duration, sync: Duration) -> bool {
        self.majority_cost.zip(self.sync).is_some_and(|(their_cost, their_sync)| {
            // A slower disk would take back what the links gain, and make that replica hand over in turn.
            let penalty = their_sync.saturating_sub(sync);
            cost > their_cost.saturating_mul(COST_FACTOR).saturating_add(COST_MARGIN).saturating_add(penalty)
        })
    }
}

/// An interruption of a link.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) since: Instant,
    /// The link was up before, and the same port refuses connections now: the member's process has ended.
    pub(crate) refused: bool,
    pub(crate) problem: String,
    /// The answer of whoever is at the address in place of the member.
    stranger: Option<Status>,
}

struct State {
    address: String,
    channels: [Option<Channel>; 3],
    /// Since when the link is up, or why it is not.
    up: Result<Instant, Outage>,
    /// Small packets reach the member, and large ones do not.
    drops_large_packets: bool,
    connects: u64,
}

/// The link to one member.
pub(crate) struct Link {
    pub(super) local: Arc<Local>,
    pub(crate) member: ReplicaId,
    state: watch::Sender<State>,
    round_trips: Mutex<RoundTrips>,
    condition: Mutex<Condition>,
    /// The checksum of the latest snapshot for the member, the highest offset that was sent, and when.
    snapshot_progress: Mutex<Option<(u32, u64, Instant)>>,
    pub(super) lookup_problem: Mutex<Option<String>>,
    /// The member's peer address, with the IP address from which the member last called.
    pub(super) caller: Mutex<Option<Target>>,
    /// Asks for a probe now, or for an attempt to connect if the link is down.
    pub(super) hurry: Notify,
    /// Shared by all links. Notified when one comes up, goes down, or is refused.
    changes: Arc<Notify>,
}

/// For the users of the link.
impl Link {
    /// The connection for a lane. Waits for the outcome of the next attempt if the link is down.
    ///
    /// # Errors
    /// Why the link is down. Nothing was sent then.
    pub(crate) async fn channel(&self, lane: Lane) -> Result<Channel, Status> {
        let mut state = self.state.subscribe();
        if let Some(channel) = &state.borrow_and_update().channels[lane as usize] {
            return Ok(channel.clone());
        }
        let settled = async {
            while state.changed().await.is_ok() {
                let now = state.borrow_and_update();
                if now.up.is_err() || now.channels[lane as usize].is_some() {
                    return;
                }
            }
        };
        let _ = timeout(CONNECT_WAIT + self.allowance(), settled).await;
        let state = self.state.borrow();
        state.channels[lane as usize].clone().ok_or_else(|| match &state.up {
            Err(Outage { stranger: Some(status), .. }) => status.clone(),
            Err(outage) => Status::unavailable(outage.problem.clone()),
            Ok(_) => Status::unavailable("the connection is being re-established"),
        })
    }

    /// The timeout for a call that the member answers at once.
    pub(crate) fn answer_limit(&self) -> Duration {
        self.local.answer_limit() + self.allowance()
    }

    /// How much longer than configured to wait for the member, because the link is slow or loses packets.
    pub(crate) fn allowance(&self) -> Duration {
        self.round_trips.lock().allowance(&self.local.tuning)
    }

    /// How bad the link is, for choosing a leader. `None` while it is down or drops large packets.
    pub(crate) fn cost(&self) -> Option<Duration> {
        let carries_entries = self.carries_entries();
        self.round_trips.lock().cost().filter(|_| carries_entries)
    }

    /// The same as [`Link::cost`], but also `None` while the member's disk is stalled.
    pub(crate) fn commit_cost(&self) -> Option<Duration> {
        self.cost().filter(|_| !self.condition().disk_is_stalled)
    }

    pub(crate) fn carries_entries(&self) -> bool {
        self.is_up() && !self.drops_large_packets()
    }

    /// Whether a snapshot can be expected to arrive. One that saturates the link also causes stalls, but it advances.
    pub(crate) fn carries_snapshots(&self) -> bool {
        let advances = self.snapshot_progress.lock().is_some_and(|(.., at)| at.elapsed() < SNAPSHOT_STALL);
        self.carries_entries() && (advances || self.stalls().percent() == 0)
    }

    /// Records that a snapshot is being sent from this offset. Its first chunk and repeated ones prove no progress.
    pub(super) fn record_snapshot_offset(&self, checksum: u32, offset: u64) {
        let mut progress = self.snapshot_progress.lock();
        let highest = progress.filter(|(known, ..)| *known == checksum).map_or(0, |(_, highest, _)| highest);
        if offset > highest {
            *progress = Some((checksum, offset, Instant::now()));
        }
    }

    pub(super) fn stalls(&self) -> Stalls {
        self.round_trips.lock().stalls()
    }

    pub(crate) fn drops_large_packets(&self) -> bool {
        self.state.borrow().drops_large_packets
    }

    /// Whether the link has been down for longer than a call may take, or drops large packets.
    pub(crate) fn is_unusable(&self) -> bool {
        let is_down = self.outage().is_some_and(|outage| outage.since.elapsed() >= self.answer_limit());
        is_down || self.drops_large_packets()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.state.borrow().up.is_ok()
    }

    /// Waits until the link is down.
    pub(super) async fn down(&self) {
        let _ = self.state.subscribe().wait_for(|state| state.up.is_err()).await;
    }

    /// `None` while the link is up.
    pub(crate) fn outage(&self) -> Option<Outage> {
        self.state.borrow().up.clone().err()
    }

    pub(crate) fn condition(&self) -> Condition {
        self.condition.lock().clone()
    }

    /// The peer address at which the member was last found, or is expected.
    pub(crate) fn address(&self) -> String {
        self.state.borrow().address.clone()
    }

    /// Probes the member now, so that [`Link::condition`] is soon current.
    pub(crate) fn probe_now(&self) {
        self.hurry.notify_one();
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
            problem: state.up.as_ref().err().map(|outage| outage.problem.clone()).or_else(dropped),
            lookup_problem: self.lookup_problem.lock().clone(),
            since: state.up.as_ref().map_or_else(|outage| outage.since.elapsed(), Instant::elapsed),
            round_trip: round_trips.mean(),
            slowest_round_trip: round_trips.slowest(),
            connects: state.connects,
            stall_percent: round_trips.stalls().percent(),
        }
    }
}

/// For the task that keeps the link connected.
impl Link {
    pub(super) fn new(local: Arc<Local>, member: ReplicaId, changes: Arc<Notify>) -> Self {
        let up = Err(Outage::begin(String::new(), Instant::now()));
        let channels = Default::default();
        let state = State { address: String::new(), channels, up, drops_large_packets: false, connects: 0 };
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
            changes,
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
        self.changes.notify_one();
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
            state.up = Err(Outage::begin(problem, since));
        });
        self.changes.notify_one();
    }

    /// Records why the link stays down. `refused` is as in [`Outage::refused`].
    pub(super) fn set_failed(&self, problem: String, failure: Option<&Failure>, refused: bool) {
        self.state.send_modify(|state| {
            let Err(outage) = &mut state.up else { return };
            if outage.refused != refused {
                self.changes.notify_one();
            }
            let stranger = match failure {
                Some(Failure::Stranger(status)) => Some(status.clone()),
                _ => None,
            };
            *outage = Outage { since: outage.since, refused, problem, stranger };
        });
    }

    pub(super) fn record_probe(&self, Probed { reply, round_trip }: &Probed) {
        self.record_round_trip(*round_trip);
        *self.condition.lock() = Condition {
            is_known: true,
            led_at: reply.leads.then(Instant::now),
            sync: reply.sync_us.map(Duration::from_micros),
            majority_cost: reply.majority_cost_us.map(Duration::from_micros),
            loses_packets: reply.loses_packets,
            max_stall_percent: reply.max_stall_percent,
            cannot_forward: reply.cannot_forward,
            disk_is_stalled: reply.disk_is_stalled,
            fit_to_commit: reply.fit_to_commit,
            fit_voters: reply.fit_voters.as_slice().into(),
            streams_heartbeats: reply.streams_heartbeats,
            makes_backups: reply.makes_backups,
            memory: reply
                .capacity_bytes
                .map(|capacity| Memory { capacity, is_short: reply.is_short_of_memory }),
            applies_late: reply.applies_late,
            scans_state: reply.scans_state,
            next_to_apply: reply.next_to_apply,
            leader_priority: reply.leader_priority.map(|priority| priority.try_into().unwrap_or(u8::MAX)),
        };
        if reply.leads && reply.loses_packets {
            self.local.gossip.hear_of_lossy_leader();
        }
        if let Some(backups) = &reply.backups {
            self.local.gossip.hear_of_backups(backups);
        }
    }
}

impl Outage {
    fn begin(problem: String, since: Instant) -> Self {
        Self { since, refused: false, problem, stranger: None }
    }
}
