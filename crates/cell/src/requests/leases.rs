//! The leases of sessions. The leader measures them by its monotonic clock, and renewals are not replicated. A
//! new leader gives sessions their full leases again (Chubby §2.8, guarantees S-2, S-5), within the limits in `lapses.rs`
//! and `handover.rs`.

mod announcement;
mod lapses;
mod handover;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_machine::internal::Lapse;
use bramah_machine::planted::{self, Bug};
use bramah_machine::{SessionId, State};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::announcement::Announcement;
pub use self::announcement::is_announcement;
pub(crate) use self::announcement::{ANNOUNCER, LONGEST_LEASE, Tenure};
pub(crate) use self::handover::Handover;
use crate::consensus::ReplicaId;

/// How often the leader checks whether leases ran out, or the capacity has to change.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a proposal or a read barrier of the leader may take before it is tried again.
pub(crate) const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

/// How many sessions end in one step, so that a mass expiry does not fill the queue.
const EXPIRIES_A_TICK: usize = 1_000;

/// Leases grow when KeepAlives are answered at least this late.
const LATE: Duration = Duration::from_secs(1);

/// The time after which a measured lateness counts half.
const HALF_LIFE: Duration = Duration::from_secs(5);

/// By how much a lease grows for each second that KeepAlives are late.
const GROWTH: u32 = 12;

/// If this many KeepAlives have recently arrived late, and those of a tenth of all sessions, they have waited on their way.
/// Fewer say something only about their clients.
const CROWD: usize = 1_000;

/// When a replica fails, all its sessions connect to the others at once, which takes time. A new leader waits while those that
/// it has not heard are a crowd, and for this long afterwards.
const STRAGGLERS: Duration = Duration::from_secs(10);

/// The leases that this replica has given since it leads.
#[derive(Default)]
pub(crate) struct Leases {
    table: Mutex<Table>,
    /// How often leases were extended, however many each time.
    pub(crate) renewals: AtomicU64,
    has_heard: Notify,
}

/// The leases of one term.
struct Table {
    term: u64,
    /// When this replica began to lead, or last did not lead.
    began: Instant,
    ends: HashMap<SessionId, Lease>,
    /// This replica, and when it last checked the leases; `None` until the existing sessions have got their first ones.
    checked: Option<(ReplicaId, Instant)>,
    /// The sessions up to this one are in `ends`, or have ended.
    newest: SessionId,
    /// The newest of them that is not an announcement.
    newest_client: Option<SessionId>,
    lateness: Lateness,
    /// How late crowds of KeepAlives arrive.
    congestion: Lateness,
    /// How many have recently arrived late, and when the last one did.
    late_arrivals: (usize, Instant),
    /// The sessions that this replica has not heard since it began to lead, and when they last were a crowd.
    unheard: HashSet<SessionId>,
    crowd_unheard: Option<Instant>,
    /// The announcements among the sessions, oldest first.
    announcements: Vec<Announcement>,
    /// Until when a proposed announcement may still be opened.
    announcing: Option<Instant>,
    /// The lapses that the state should have, and the sessions whose lapse was just removed from them.
    lapses: HashMap<SessionId, Lapse>,
    heard: Vec<SessionId>,
    /// From an earlier term, until it is delivered or applied.
    handover: Option<Handover>,
}

impl Default for Table {
    fn default() -> Self {
        Self::of(0)
    }
}

impl Table {
    fn of(term: u64) -> Self {
        Self {
            term,
            began: Instant::now(),
            ends: HashMap::new(),
            checked: None,
            newest: SessionId(0),
            newest_client: None,
            lateness: Lateness::default(),
            congestion: Lateness::default(),
            late_arrivals: (0, Instant::now()),
            unheard: HashSet::new(),
            crowd_unheard: None,
            announcements: Vec::new(),
            announcing: None,
            lapses: HashMap::new(),
            heard: Vec::new(),
            handover: None,
        }
    }

    /// The announcement under which this leader may give extra time now.
    fn announced(&self, state: &State) -> Option<Announcement> {
        let is_usable =
            |it: &&Announcement| it.is_own && !self.is_ending(it.id) && state.session(it.id).is_some();
        self.announcements.iter().rfind(is_usable).copied()
    }

    /// Extends a lease, and never shortens it. Returns for how long more than half of the last one had passed; `None` if
    /// the end of the session is already proposed.
    fn extend(&mut self, id: SessionId, now: Instant, length: Duration) -> Option<Duration> {
        let lease = self.ends.entry(id).or_insert(Lease::of(now, length));
        let Lease::Running { began, end, is_renewed } = lease else { return None };
        let late = now.saturating_duration_since(*began + (*end - *began) / 2);
        (*began, *end, *is_renewed) = (now, (now + length).max(*end), true);
        Some(late)
    }

    /// Gives every session the longest lease that it may still have.
    fn restart(&mut self, tenure: Tenure, state: &State, now: Instant) {
        self.announcements = state
            .sessions()
            .filter_map(|(id, session)| Announcement::read(id, session, tenure, state.version()))
            .collect();
        let mut rests = Vec::new();
        for announcement in self.announcements.clone() {
            let rest = self.start(announcement.id, announcement.most_extra(), tenure, state, now);
            rests.push((announcement, rest));
        }
        for (id, session) in state.sessions() {
            if !is_announcement(session) {
                // No lease outlasts an announcement by more than its own length.
                let extra = rests.iter().map(|(it, rest)| it.extra_for(id).min(*rest)).max();
                let length = (millis(session.lease_ms) + extra.unwrap_or_default()).min(LONGEST_LEASE);
                self.start(id, length, tenure, state, now);
                self.newest_client = Some(id);
            }
            self.unheard.insert(id);
            self.newest = id;
        }
    }

    /// Gives a session of an earlier leader a lease of `length`, or what is left of it, which it returns.
    fn start(
        &mut self,
        id: SessionId,
        length: Duration,
        tenure: Tenure,
        state: &State,
        now: Instant,
    ) -> Duration {
        if self.ends.contains_key(&id) {
            self.extend(id, now, first_lease(length));
            return length;
        }
        let rest = self.inherit(id, length, tenure, state);
        self.ends.insert(id, Lease::of(now, first_lease(rest)));
        rest
    }

    /// Adds the time for which this replica did not lead to each lease, up to its full length. Restarting them all would
    /// let frequent short doubts keep a dead client's locks for ever.
    fn make_up_for(&mut self, lost: Duration, now: Instant) {
        let lost = if planted::is(Bug::DoubtRestartsLeases) { LONGEST_LEASE } else { lost };
        for (id, lease) in &mut self.ends {
            let Lease::Running { began, end, .. } = lease else { continue };
            if *end <= now {
                self.unheard.insert(*id);
            }
            let later = (now.max(*end) + lost).min(now + (*end - *began)).saturating_duration_since(*end);
            (*began, *end) = (*began + later, *end + later);
        }
    }

    /// Gives the sessions that it does not know yet their first lease.
    fn admit_new(&mut self, tenure: Tenure, state: &State, now: Instant) {
        for (id, session) in state.sessions_after(self.newest) {
            let announcement = Announcement::read(id, session, tenure, state.version());
            let is_own = announcement.is_some_and(|it| it.is_own);
            if is_own {
                tracing::info!(name = %session.client, "KeepAlive responses are late: leases may be extended");
            }
            // Nothing depends on a new announcement yet.
            let length = if is_own { Duration::ZERO } else { millis(session.lease_ms) };
            self.ends.entry(id).or_insert(Lease::of(now, first_lease(length)));
            match announcement {
                Some(announcement) => self.announcements.push(announcement),
                None => self.newest_client = Some(id),
            }
            self.newest = id;
        }
        self.announcements.retain(|it| state.session(it.id).is_some());
    }

    fn note_late_arrivals(&mut self, mut arrivals: Vec<Duration>, now: Instant) {
        if arrivals.is_empty() {
            return;
        }
        let (count, last) = self.late_arrivals;
        let count = (count as f64 * decay(now - last)) as usize + arrivals.len();
        self.late_arrivals = (count, now);
        if count >= CROWD.max(self.ends.len() / 10) {
            let middle = arrivals.len() / 2;
            let median = *arrivals.select_nth_unstable(middle).1;
            self.congestion.measure(median, now);
            self.lateness.measure(median, now);
        }
    }

    /// Whether the KeepAlive of a silent session may still be on its way: crowds of them arrive late, or a crowd is still
    /// connecting after a fail-over.
    fn is_congested(&mut self, now: Instant) -> bool {
        if self.unheard.len() >= CROWD {
            self.crowd_unheard = Some(now);
        } else {
            self.unheard = HashSet::new();
        }
        self.crowd_unheard.is_some_and(|last| now < last + STRAGGLERS) || self.congestion.late(now) >= LATE
    }

    /// The leases that are over, oldest session first. Under congestion each session gets the longest lease.
    fn over(&mut self, state: &State, now: Instant) -> Vec<SessionId> {
        let is_congested = self.is_congested(now);
        let mut over = Vec::new();
        self.ends.retain(|id, lease| {
            let is_over = match lease {
                Lease::Running { end, .. } if *end > now => false,
                Lease::Running { began, .. } => {
                    !is_congested
                        || *began + LONGEST_LEASE <= now
                        || matches!(self.lapses.get(id), Some(Lapse::Ends(_)))
                }
                // The proposal was lost, so propose it again.
                Lease::Ending { proposed } => *proposed + PROPOSAL_LIMIT <= now,
            };
            let has_ended = is_over && state.session(*id).is_none();
            over.extend((is_over && !has_ended).then_some(*id));
            if has_ended {
                self.unheard.remove(id);
            }
            !has_ended
        });
        over.sort_unstable();
        over
    }
}

fn first_lease(length: Duration) -> Duration {
    if planted::is(Bug::LeaseNotRestarted) { Duration::ZERO } else { length }
}

/// How much a measurement of this age still counts.
fn decay(age: Duration) -> f64 {
    (-age.div_duration_f64(HALF_LIFE)).exp2()
}

fn millis(milliseconds: u32) -> Duration {
    Duration::from_millis(milliseconds.into())
}

/// How late KeepAlives are answered, which shows the load.
#[derive(Debug, Default)]
struct Lateness {
    late: Duration,
    measured: Option<Instant>,
}

impl Lateness {
    fn measure(&mut self, late: Duration, now: Instant) {
        (self.late, self.measured) = (self.late(now).max(late), Some(now));
    }

    /// How late KeepAlives were answered recently.
    fn late(&self, now: Instant) -> Duration {
        let Some(measured) = self.measured else { return Duration::ZERO };
        self.late.mul_f64(decay(now - measured))
    }

    /// How much extra time leases need now.
    fn extra(&self, now: Instant) -> Duration {
        let late = self.late(now);
        if late < LATE { Duration::ZERO } else { late.saturating_mul(GROWTH).min(LONGEST_LEASE) }
    }
}

enum Lease {
    Running {
        began: Instant,
        end: Instant,
        /// By this leader.
        is_renewed: bool,
    },
    /// The end of the session was proposed. The lease is not extended any more, or a client might be told of
    /// a lease that it has lost.
    Ending { proposed: Instant },
}

impl Lease {
    fn of(now: Instant, length: Duration) -> Lease {
        Lease::Running { began: now, end: now + length, is_renewed: false }
    }
}

impl Table {
    fn is_ending(&self, id: SessionId) -> bool {
        self.is_closed(id) || matches!(self.ends.get(&id), Some(Lease::Ending { .. }))
    }

    fn add_pause(&mut self, so_long: Duration, now: Instant) {
        if so_long < LATE {
            return;
        }
        self.lateness.measure(so_long, now);
        self.postpone_lapses(so_long);
        for lease in self.ends.values_mut() {
            if let Lease::Running { began, end, .. } = lease {
                (*began, *end) = (*began + so_long, *end + so_long);
            }
        }
    }
}

/// The result of extending leases.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Extended {
    /// The sessions that are over.
    pub(crate) lapsed: Vec<SessionId>,
    /// The shortest of the others, in milliseconds; 0 if there are none.
    pub(crate) granted_ms: u32,
}

impl Extended {
    fn grant(&mut self, lease_ms: u32) {
        let first = self.granted_ms == 0;
        self.granted_ms = if first { lease_ms } else { self.granted_ms.min(lease_ms) };
    }
}

impl Leases {
    /// Extends the leases of sessions whose clients were heard, the first of them at `asked`. The caller has
    /// just proved that it leads in `term`. Under load, sessions get longer leases than they asked for
    /// (guarantee S-2). Returns `None` if a later term has begun meanwhile.
    pub(crate) fn extend(
        &self,
        term: u64,
        sessions: &[SessionId],
        asked: Instant,
        state: &State,
    ) -> Option<Extended> {
        self.renewals.fetch_add(1, Ordering::Relaxed);
        let mut table = self.table.lock();
        if !table.enter(term) {
            return None;
        }
        let now = Instant::now();
        // Time spent waiting for a leader says nothing about load.
        let late = now - asked.max(table.began).min(now);
        table.lateness.measure(late, now);
        let announced = table.announced(state);
        let needed = table.lateness.extra(now);
        let mut extended = Extended::default();
        let mut most_extra = Duration::ZERO;
        let mut arrivals = Vec::new();
        for &id in sessions {
            let renewable = state.session(id).filter(|_| table.may_renew(id, state));
            let Some(own) = renewable.map(|session| millis(session.lease_ms)) else {
                extended.lapsed.push(id);
                continue;
            };
            let extra = announced.map_or(Duration::ZERO, |it| it.extra_for(id).min(needed));
            let length = (own + extra).min(LONGEST_LEASE);
            if let Some(late) = table.extend(id, now, length) {
                table.unheard.remove(&id);
                if table.lapses.remove(&id).is_some() {
                    table.heard.push(id);
                    self.has_heard.notify_one();
                }
                arrivals.extend((late >= LATE).then_some(late));
                extended.grant(length.as_millis() as u32);
                most_extra = most_extra.max(length.saturating_sub(own));
            } else {
                extended.lapsed.push(id);
            }
        }
        if let Some(announcement) = announced.filter(|_| !most_extra.is_zero()) {
            // After this time, the full lease that a new leader gives covers what is left of these.
            table.extend(announcement.id, now, most_extra);
            table.lapses.remove(&announcement.id);
        }
        table.note_late_arrivals(arrivals, now);
        Some(extended)
    }

    /// Notes that this replica begins to lead, perhaps again in the same term. It has heard no client meanwhile.
    pub(crate) fn begin(&self) {
        self.table.lock().began = Instant::now();
    }

    /// The sessions whose lease is over. The first call in a term begins all leases instead, with the greatest length that
    /// they may have had. `state` must then contain everything that previous leaders committed. For the time `stood_still`
    /// this replica could hear no client, so the leases are longer by that.
    pub(crate) fn overdue(&self, tenure: Tenure, state: &State, stood_still: Duration) -> Vec<SessionId> {
        let term = tenure.leader.term;
        let mut table = self.table.lock();
        if !table.enter(term) {
            return Vec::new();
        }
        let now = Instant::now();
        table.add_pause(stood_still, now);
        match table.checked.replace((tenure.leader.node_id, now)) {
            None => table.restart(tenure, state, now),
            Some((_, checked)) if checked < table.began => table.make_up_for(now - checked, now),
            Some(_) => {}
        }
        table.take_over(tenure, state, now);
        table.admit_new(tenure, state, now);
        if let Some(announcement) = table.announced(state).filter(|_| table.lateness.late(now) >= LATE) {
            table.extend(announcement.id, now, CHECK_INTERVAL);
            table.lapses.remove(&announcement.id);
        }
        let mut overdue = table.over(state, now);
        overdue.truncate(if planted::is(Bug::SessionNeverEnds) { 0 } else { EXPIRIES_A_TICK });
        for id in &overdue {
            // While the disk is full, the same end is proposed in vain again and again.
            if let Some(Lease::Running { .. }) = table.ends.insert(*id, Lease::Ending { proposed: now }) {
                tracing::info!(session = id.0, term, "a session lease expired");
            }
        }
        overdue
    }

    /// The client name for a new announcement, if leases need more extra time than the current one allows. The
    /// caller then opens it before `until`. Call [`Leases::overdue`] with the same state first.
    pub(crate) fn next_announcement(&self, tenure: Tenure, state: &State, until: Instant) -> Option<String> {
        let mut table = self.table.lock();
        let now = Instant::now();
        if table.term != tenure.leader.term || table.announcing.is_some_and(|until| now < until) {
            return None;
        }
        let newest = table.newest_client?;
        let needed = table.lateness.extra(now);
        if needed <= table.announced(state).map_or(Duration::ZERO, |it| it.extra_for(newest)) {
            return None;
        }
        table.announcing = Some(until);
        Some(Announcement::name(tenure.leader, needed))
    }
}

#[cfg(test)]
mod tests;
