//! The leases of sessions. The leader measures them by its monotonic clock, and they are not replicated. A
//! new leader gives every session its full lease again (Chubby §2.8, guarantees S-2, S-5).

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_machine::{MAX_LEASE_MS, Session, SessionId, State};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::Leadership;

/// How often the leader checks whether leases ran out.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a proposal may take before it is made again.
pub(crate) const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

/// How many sessions end in one step, so that a mass expiry does not fill the queue.
const EXPIRIES_A_TICK: usize = 1_000;

/// How often the log says that the lease of one session is over.
const LOG_EVERY: Duration = Duration::from_secs(60);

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
/// The principal of the sessions that announce longer leases. A client that used this name would need a token
/// for it, and would only make the next leader more patient.
pub(crate) const ANNOUNCER: &str = "leader's long leases";

/// The leases that this replica has given since it leads.
#[derive(Default)]
pub(crate) struct Leases {
    table: Mutex<Table>,
    /// How often leases were extended, however many each time.
    pub(crate) renewals: AtomicU64,
}

/// A new leader must respect the longest lease that the previous one may have given (Chubby §2.9). So before
/// a leader gives a longer lease than a session asked for, the replicated state must say so. For this the
/// leader opens a session of its own, the *announcement*. Its lease is the longest possible one, and begins
/// anew whenever another lease grows, so it exists for as long as any lease that grew.
struct Table {
    term: u64,
    /// When this replica began to lead, or last did not lead.
    began: Instant,
    ends: HashMap<SessionId, Lease>,
    /// The sessions that existed when this replica began to lead, or to lead again, have got their full
    /// leases.
    restarted: bool,
    /// The sessions up to this one are in `ends`, or have ended.
    newest: SessionId,
    lateness: Lateness,
    /// How late crowds of KeepAlives arrive.
    congestion: Lateness,
    /// How many have recently arrived late, and when the last one did.
    late_arrivals: (usize, Instant),
    /// The sessions that this replica has not heard since it began to lead, and when they last were a crowd.
    unheard: HashSet<SessionId>,
    crowd_unheard: Option<Instant>,
    /// The announcements among the sessions, and the one that counts.
    announcements: Vec<SessionId>,
    announcement: Option<SessionId>,
    /// Until when a proposed announcement may still be opened.
    announcing: Option<Instant>,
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
            restarted: false,
            newest: SessionId(0),
            lateness: Lateness::default(),
            congestion: Lateness::default(),
            late_arrivals: (0, Instant::now()),
            unheard: HashSet::new(),
            crowd_unheard: None,
            announcements: Vec::new(),
            announcement: None,
            announcing: None,
        }
    }

    fn enter(&mut self, term: u64) {
        if self.term != term {
            *self = Self::of(term);
        }
    }

    /// The announcement, if it certainly exists for as long as the longest lease.
    fn announced(&self, state: &State) -> Option<SessionId> {
        self.announcement.filter(|id| !self.is_ending(*id) && state.session(*id).is_some())
    }

    /// Extends a lease, and never shortens it. Returns for how long more than half of the last one had passed; `None` if
    /// the end of the session is already proposed.
    fn extend(&mut self, id: SessionId, now: Instant, length: Duration) -> Option<Duration> {
        let Lease::Running { began, end } = self.ends.entry(id).or_insert(Lease::of(now, length)) else {
            return None;
        };
        let late = now.saturating_duration_since(*began + (*end - *began) / 2);
        (*began, *end) = (now, (now + length).max(*end));
        Some(late)
    }

    /// Gives the sessions that it does not know yet their first lease; after a restart, all sessions.
    fn admit_new(&mut self, state: &State, now: Instant) {
        let is_restart = !std::mem::replace(&mut self.restarted, true);
        if is_restart {
            (self.newest, self.announcements) = (SessionId(0), Vec::new());
        }
        let has_grown = is_restart && state.sessions().any(|(_, session)| is_announcement(session));
        for (id, session) in state.sessions_after(self.newest) {
            let length = millis(if has_grown { MAX_LEASE_MS } else { session.lease_ms });
            let length = if planted::is(Bug::LeaseNotRestarted) { Duration::ZERO } else { length };
            self.unheard.extend(is_restart.then_some(id));
            if is_restart || !self.ends.contains_key(&id) {
                self.extend(id, now, length);
            }
            self.announcements.extend(is_announcement(session).then_some(id));
            self.newest = id;
        }
        self.announcements.retain(|id| state.session(*id).is_some());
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
                Lease::Running { began, .. } => !is_congested || *began + millis(MAX_LEASE_MS) <= now,
                // The proposal was lost, so propose it again.
                Lease::Ending { proposed, .. } => *proposed + PROPOSAL_LIMIT <= now,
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

/// Whether this is no client's session, but one by which a leader announces that leases may have grown. It
/// ends a minute after the last lease grew.
pub fn is_announcement(session: &Session) -> bool {
    session.principal.name() == ANNOUNCER && session.lease_ms == MAX_LEASE_MS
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

    /// The lease to give to a session that asked for `asked_ms`, in milliseconds.
    fn lease_ms(&self, asked_ms: u32, now: Instant) -> u32 {
        let late = self.late(now);
        if late < LATE {
            return asked_ms;
        }
        let more = u32::try_from(late.as_millis()).unwrap_or(u32::MAX).saturating_mul(GROWTH);
        asked_ms.saturating_add(more).min(MAX_LEASE_MS).max(asked_ms)
    }
}

enum Lease {
    Running {
        began: Instant,
        end: Instant,
    },
    /// The end of the session was proposed. The lease is not extended any more, or a client might be told of
    /// a lease that it has lost.
    Ending {
        proposed: Instant,
        logged: Instant,
    },
}

impl Lease {
    fn of(now: Instant, length: Duration) -> Lease {
        Lease::Running { began: now, end: now + length }
    }

    /// Notes that the end of the session is proposed now. Returns whether to log it: while the disk is full,
    /// the same end is proposed in vain again and again.
    fn end(&mut self, now: Instant) -> bool {
        let before = match self {
            Lease::Ending { logged, .. } => Some(*logged).filter(|logged| now < *logged + LOG_EVERY),
            Lease::Running { .. } => None,
        };
        *self = Lease::Ending { proposed: now, logged: before.unwrap_or(now) };
        before.is_none()
    }
}

impl Table {
    fn is_ending(&self, id: SessionId) -> bool {
        matches!(self.ends.get(&id), Some(Lease::Ending { .. }))
    }

    fn add_pause(&mut self, so_long: Duration, now: Instant) {
        if so_long < LATE {
            return;
        }
        self.lateness.measure(so_long, now);
        for lease in self.ends.values_mut() {
            if let Lease::Running { began, end } = lease {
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
    /// (guarantee S-2).
    pub(crate) fn extend(
        &self,
        term: u64,
        sessions: &[SessionId],
        asked: Instant,
        state: &State,
    ) -> Extended {
        self.renewals.fetch_add(1, Ordering::Relaxed);
        let mut table = self.table.lock();
        table.enter(term);
        let now = Instant::now();
        // Time spent waiting for a leader says nothing about load.
        let late = now - asked.max(table.began).min(now);
        table.lateness.measure(late, now);
        let announced = table.announced(state);
        let mut extended = Extended::default();
        let (mut grown, mut arrivals) = (false, Vec::new());
        for &id in sessions {
            let Some(asked_ms) = state.session(id).map(|session| session.lease_ms) else {
                extended.lapsed.push(id);
                continue;
            };
            let lease_ms =
                if announced.is_some() { table.lateness.lease_ms(asked_ms, now) } else { asked_ms };
            if let Some(late) = table.extend(id, now, millis(lease_ms)) {
                table.unheard.remove(&id);
                arrivals.extend((late >= LATE).then_some(late));
                extended.grant(lease_ms);
                grown |= lease_ms > asked_ms;
            } else {
                extended.lapsed.push(id);
            }
        }
        if let Some(announcement) = announced.filter(|_| grown) {
            table.extend(announcement, now, millis(MAX_LEASE_MS));
        }
        table.note_late_arrivals(arrivals, now);
        extended
    }

    /// What the leader has to do now. A leader that lost its majority heard no client meanwhile. If it leads
    /// again, even in the same term, all leases begin anew, as at a new leader.
    pub(crate) fn next_step(&self, leadership: &mut watch::Receiver<Leadership>) -> ExpiryStep {
        let changed = leadership.has_changed().unwrap_or(true);
        let (here, term) = {
            let leadership = leadership.borrow_and_update();
            (leadership.here, leadership.term)
        };
        let mut table = self.table.lock();
        if planted::is(Bug::ExpiryByDeposedLeader) {
            if !here || (table.term == term && table.restarted) {
                return ExpiryStep::Expire(term);
            }
        } else if !here || changed {
            (table.restarted, table.began) = (false, Instant::now());
        }
        match here {
            false => ExpiryStep::NotLeading,
            true if table.term == term && table.restarted => ExpiryStep::Expire(term),
            true => ExpiryStep::Restart(term),
        }
    }

    /// The sessions whose lease is over. After [`ExpiryStep::Restart`], all leases begin anew instead, with
    /// the greatest length that they may have had. `state` must then contain everything that previous leaders
    /// committed. For the time `stood_still` this replica could hear no client, so the leases are longer by
    /// that.
    pub(crate) fn overdue(&self, term: u64, state: &State, stood_still: Duration) -> Vec<SessionId> {
        let mut table = self.table.lock();
        table.enter(term);
        let (now, announced) = (Instant::now(), table.announcement.is_some());
        table.add_pause(stood_still, now);
        table.admit_new(state, now);
        table.announcement = table.announcements.iter().rfind(|id| !table.is_ending(**id)).copied();
        if table.announcement.is_some() && !announced {
            table.announcing = None;
            tracing::info!(term, "answers to KeepAlives are late: leases may be extended");
        }
        let mut overdue = table.over(state, now);
        overdue.truncate(if planted::is(Bug::SessionNeverEnds) { 0 } else { EXPIRIES_A_TICK });
        for id in &overdue {
            if table.ends.get_mut(id).is_some_and(|lease| lease.end(now)) {
                tracing::info!(session = id.0, term, "the lease of a session ran out");
            }
        }
        overdue
    }

    /// Whether leases should grow, but can't because no announcement exists. If this returns true, the caller
    /// opens one before `until`.
    pub(crate) fn wants_announcement(&self, term: u64, state: &State, until: Instant) -> bool {
        let (mut table, now) = (self.table.lock(), Instant::now());
        let wanted = table.term == term
            && table.announcing.is_none_or(|until| until <= now)
            && table.lateness.late(now) >= LATE
            && table.announced(state).is_none()
            && !table.announcements.iter().any(|id| !table.is_ending(*id))
            && !state.sessions_after(table.newest).any(|(_, session)| is_announcement(session));
        if wanted {
            table.announcing = Some(until);
        }
        wanted
    }
}

/// What a replica does about leases when it checks them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExpiryStep {
    /// This replica does not lead.
    NotLeading,
    /// It has begun to lead in this term, or leads again. Once it has applied all that was committed before,
    /// all leases begin anew.
    Restart(u64),
    /// It leads in this term, and ends the sessions whose lease is over.
    Expire(u64),
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Answer, Command, Identity, Moment, OpenSession, Principal, Request};

    use super::*;

    const OWN_MS: u32 = 12_000;

    fn open(state: &mut State, principal: Principal, lease_ms: u32) -> SessionId {
        let command = Command::OpenSession(OpenSession { lease_ms, client: String::new(), secret: [1; 16] });
        let key = Some(state.session_count().to_le_bytes().to_vec());
        let request = Request { identity: Identity::sessionless(principal, key), command };
        match state.apply(request, Moment { time_ms: 1, term: 1 }, &mut Vec::new()) {
            Ok(Answer::SessionOpened { session, .. }) => session,
            other => panic!("a session opens: {other:?}"),
        }
    }

    fn announce(state: &mut State) -> SessionId {
        open(state, Principal::named(ANNOUNCER).expect("a good name"), MAX_LEASE_MS)
    }

    /// A leader of term 1, with one session of twelve seconds.
    fn leader() -> (Leases, State, SessionId) {
        let (leases, mut state) = (Leases::default(), State::new());
        let session = open(&mut state, Principal::anonymous(), OWN_MS);
        assert!(leases.overdue(1, &state, Duration::ZERO).is_empty());
        (leases, state, session)
    }

    async fn pass(time: Duration) {
        tokio::time::advance(time).await;
    }

    fn heard(leases: &Leases, state: &State, session: SessionId, late: Duration) -> Extended {
        leases.extend(1, &[session], Instant::now() - late, state)
    }

    /// How long a session lives on when nobody hears it.
    async fn lives_on(leases: &Leases, state: &State, session: SessionId, term: u64) -> Duration {
        let since = Instant::now();
        while !leases.overdue(term, state, Duration::ZERO).contains(&session) {
            assert!(since.elapsed() < Duration::from_secs(120), "it never ends");
            pass(Duration::from_millis(100)).await;
        }
        since.elapsed()
    }

    const MOMENT: Duration = Duration::from_millis(200);

    /// Guarantee S-2: each session gets the lease that it asked for, not less, and is told so.
    #[tokio::test(start_paused = true)]
    async fn a_lease_is_as_long_as_was_asked() {
        let (leases, mut state, session) = leader();
        let short = open(&mut state, Principal::anonymous(), 2_000);
        pass(Duration::from_secs(11)).await;
        let extended = leases.extend(1, &[session, short, SessionId(99)], Instant::now(), &state);
        assert_eq!(extended, Extended { lapsed: vec![SessionId(99)], granted_ms: 2_000 });
        let lived = lives_on(&leases, &state, session, 1).await;
        assert!((millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived), "{lived:?}");
        assert_eq!(heard(&leases, &state, session, Duration::ZERO).lapsed, [session]);
    }

    /// Guarantee S-2: under load leases grow, up to 60 s, but not before the next leader would know; what is
    /// told is kept, and no lease gets shorter when the load is over.
    #[tokio::test(start_paused = true)]
    async fn leases_grow_under_load() {
        let (leases, mut state, session) = leader();
        pass(Duration::from_secs(60)).await;
        let late = Duration::from_secs(2);
        let wants = |state: &State| leases.wants_announcement(1, state, Instant::now() + PROPOSAL_LIMIT);
        heard(&leases, &state, session, Duration::from_millis(900));
        assert!(!wants(&state));
        assert_eq!(heard(&leases, &state, session, late).granted_ms, OWN_MS);
        assert!(wants(&state));
        pass(CHECK_INTERVAL).await;
        assert!(!wants(&state), "one is proposed");
        pass(PROPOSAL_LIMIT).await;
        heard(&leases, &state, session, late);
        assert!(wants(&state), "that was lost");
        let announcement = announce(&mut state);
        pass(PROPOSAL_LIMIT).await;
        heard(&leases, &state, session, late);
        assert!(!wants(&state));
        leases.overdue(1, &state, Duration::ZERO);
        assert_eq!(heard(&leases, &state, session, late).granted_ms, OWN_MS + 2_000 * GROWTH);
        assert_eq!(heard(&leases, &state, session, Duration::from_secs(50)).granted_ms, MAX_LEASE_MS);

        // The load is over, and forgotten.
        pass(Duration::from_secs(40)).await;
        assert_eq!(heard(&leases, &state, session, Duration::ZERO).granted_ms, OWN_MS);
        let lived = lives_on(&leases, &state, session, 1).await;
        assert!((Duration::from_secs(20)..Duration::from_secs(20) + MOMENT).contains(&lived), "{lived:?}");
        assert!(leases.table.lock().is_ending(announcement), "it lasts as long as what it announced");
    }

    /// Guarantee S-2: KeepAlives may wait in the network or at another replica, where the leader does not see them.
    #[tokio::test(start_paused = true)]
    async fn no_session_ends_while_crowds_of_keep_alives_are_late() {
        for (count, seconds) in [(CROWD / 2, 12), (CROWD, 60)] {
            let (leases, mut state, silent) = leader();
            let crowd: Vec<_> =
                (0..count).map(|_| open(&mut state, Principal::anonymous(), OWN_MS)).collect();
            let began = Instant::now();
            while !leases.overdue(1, &state, Duration::ZERO).contains(&silent) {
                pass(Duration::from_secs(1)).await;
                if began.elapsed().as_secs().is_multiple_of(10) {
                    assert_eq!(leases.extend(1, &crowd, Instant::now(), &state).lapsed, []);
                }
            }
            assert_eq!(began.elapsed().as_secs(), seconds);
            assert_eq!(leases.wants_announcement(1, &state, Instant::now()), count == CROWD);
        }
    }

    /// Guarantee S-5: the sessions of a failed replica come back one after the other.
    #[tokio::test(start_paused = true)]
    async fn a_new_leader_waits_for_a_crowd_of_sessions_to_come_back() {
        for (count, back_after, seconds) in
            [(CROWD / 2, 30, 12), (CROWD, 1, 12), (CROWD, 30, 40), (CROWD, 90, 60)]
        {
            let (leases, mut state, dead) = leader();
            let crowd: Vec<_> =
                (0..count).map(|_| open(&mut state, Principal::anonymous(), OWN_MS)).collect();
            let began = Instant::now();
            leases.overdue(2, &state, Duration::ZERO);
            // A session that was heard once may have lost its connection in the crowd.
            leases.extend(2, &[dead], began, &state);
            while !leases.overdue(2, &state, Duration::ZERO).contains(&dead) {
                // Too few of them are late to count as congestion.
                if began.elapsed().as_secs() >= back_after {
                    assert_eq!(leases.extend(2, &crowd[..count / 2], Instant::now(), &state).lapsed, []);
                }
                pass(Duration::from_secs(1)).await;
            }
            assert_eq!(began.elapsed().as_secs(), seconds, "{count} sessions, back after {back_after} s");
        }
    }

    /// Guarantee S-2: a leader that stood still heard nobody, and ends nobody's session for it.
    #[tokio::test(start_paused = true)]
    async fn a_leader_that_stood_still_gives_the_time_back() {
        let (leases, state, session) = leader();
        pass(Duration::from_secs(30)).await;
        assert!(leases.overdue(1, &state, Duration::from_secs(29)).is_empty());
        let lived = lives_on(&leases, &state, session, 1).await;
        assert!((Duration::from_secs(11)..Duration::from_secs(11) + MOMENT).contains(&lived), "{lived:?}");
    }

    /// Guarantees S-2, S-5: a leader that loses its majority for longer than a lease, and gets it back in the
    /// same term, ends nobody's session for it, and none before it has seen again what was done.
    #[tokio::test(start_paused = true)]
    async fn a_leader_that_leads_again_begins_leases_anew() {
        let (leases, state, session) = leader();
        let leads = |here| Leadership { term: 1, here, ..Leadership::default() };
        let (publish, mut leadership) = watch::channel(leads(true));
        assert_eq!(leases.next_step(&mut leadership), ExpiryStep::Expire(1));
        publish.send_replace(leads(false));
        for _ in 0..60 {
            assert_eq!(leases.next_step(&mut leadership), ExpiryStep::NotLeading);
            pass(CHECK_INTERVAL).await;
        }
        publish.send_replace(leads(true));
        // Until a barrier passes.
        assert_eq!(leases.next_step(&mut leadership), ExpiryStep::Restart(1));
        assert_eq!(leases.next_step(&mut leadership), ExpiryStep::Restart(1));
        assert!(leases.overdue(1, &state, Duration::ZERO).is_empty(), "nobody could be heard");
        assert_eq!(leases.next_step(&mut leadership), ExpiryStep::Expire(1));
        let lived = lives_on(&leases, &state, session, 1).await;
        assert!((millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived), "{lived:?}");
        // Too short for any look to see.
        publish.send_replace(leads(false));
        publish.send_replace(leads(true));
        assert_eq!(leases.next_step(&mut leadership), ExpiryStep::Restart(1));
    }

    /// Guarantee S-5: leases restart in full at a new leader, also for those who were heard there before it
    /// looked at all.
    #[tokio::test(start_paused = true)]
    async fn leases_restart_in_full_at_a_new_leader() {
        let (leases, mut state, session) = leader();
        let silent = open(&mut state, Principal::anonymous(), OWN_MS);
        pass(Duration::from_secs(11)).await;
        leases.extend(2, &[session], Instant::now(), &state);
        pass(Duration::from_millis(400)).await;
        assert!(leases.overdue(2, &state, Duration::ZERO).is_empty());
        let lived = lives_on(&leases, &state, silent, 2).await;
        assert!((millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived), "{lived:?}");
    }

    /// Guarantees S-2, S-5: a new leader keeps the longest lease that the one before may have given (Chubby
    /// §2.9), whomever it heard itself.
    #[tokio::test(start_paused = true)]
    async fn a_new_leader_keeps_leases_that_grew() {
        let (leases, mut state, session) = leader();
        let announcement = announce(&mut state);
        pass(Duration::from_secs(10)).await;
        leases.overdue(1, &state, Duration::ZERO);
        assert_eq!(heard(&leases, &state, session, Duration::from_secs(9)).granted_ms, MAX_LEASE_MS);
        let successor = Leases::default();
        successor.extend(2, &[session], Instant::now(), &state);
        successor.overdue(2, &state, Duration::ZERO);
        let later = open(&mut state, Principal::anonymous(), OWN_MS);
        successor.overdue(2, &state, Duration::ZERO);
        let lived = lives_on(&successor, &state, later, 2).await;
        assert!(
            (millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived),
            "opened at the new one: {lived:?}"
        );
        let lived = lives_on(&successor, &state, session, 2).await + lived;
        assert!((millis(MAX_LEASE_MS)..millis(MAX_LEASE_MS) + MOMENT).contains(&lived), "{lived:?}");
        assert!(successor.table.lock().is_ending(announcement));
        assert!(successor.table.lock().announced(&state).is_none(), "and then it announces nothing any more");
    }
}
