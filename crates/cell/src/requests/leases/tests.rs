//! Tests of leases, on paused time.

use bramah_machine::internal::{RecordLapses, RevokeSession, Tagged, encode_tagged, lapse_of};
use bramah_machine::{
    Answer, BatchBuilder, Command, Conditions, Identity, MAX_LEASE_MS, Moment, NEWEST_VERSION, OpenSession,
    Principal, RaiseVersion, Request,
};
use openraft::vote::leader_id_adv::LeaderId;

use super::*;

const OWN_MS: u32 = 12_000;

/// Replica 1 leads in every term.
fn tenure(term: u64) -> Tenure {
    let of = |term| LeaderId { term, node_id: 1 };
    Tenure {
        leader: of(term),
        predecessor: Some(of(term - 1)),
        follows_recent_election: false,
        time_ms: 1,
        asked_at: Instant::now(),
    }
}

fn open(state: &mut State, principal: Principal, lease_ms: u32) -> SessionId {
    open_as(state, principal, String::new(), lease_ms)
}

fn open_as(state: &mut State, principal: Principal, client: String, lease_ms: u32) -> SessionId {
    let command = Command::OpenSession(OpenSession { lease_ms, client, secret: [1; 16] });
    let key = Some(state.session_count().to_le_bytes().to_vec());
    let request = Request { identity: Identity::sessionless(principal, key), command };
    match state.apply(request, Moment { time_ms: 1, term: 1 }, &mut Vec::new()) {
        Ok(Answer::SessionOpened { session, .. }) => session,
        other => panic!("a session opens: {other:?}"),
    }
}

fn wanted(leases: &Leases, state: &State) -> Option<String> {
    leases.next_announcement(tenure(1), state, Instant::now() + PROPOSAL_LIMIT)
}

fn announce(state: &mut State, name: String) -> SessionId {
    open_as(state, Principal::named(ANNOUNCER).expect("a good name"), name, MAX_LEASE_MS)
}

/// Lets the leader of term 1 stand still, and opens the announcement that it then wants.
async fn stall(leases: &Leases, state: &mut State, length: Duration) -> SessionId {
    pass(length).await;
    leases.overdue(tenure(1), state, length);
    let name = wanted(leases, state).expect("leases have to grow");
    let announcement = announce(state, name);
    leases.overdue(tenure(1), state, Duration::ZERO);
    announcement
}

/// After how many seconds each session ends at a new leader that hears nobody.
async fn inherited<const COUNT: usize>(
    state: &State,
    term: u64,
    sessions: [SessionId; COUNT],
) -> [u64; COUNT] {
    let mut seconds = [0; COUNT];
    for (place, session) in seconds.iter_mut().zip(sessions) {
        *place = lives_on(&Leases::default(), state, session, term).await.as_secs();
    }
    seconds
}

/// A leader of term 1, with one session of twelve seconds.
fn leader() -> (Leases, State, SessionId) {
    let (leases, mut state) = (Leases::default(), State::new());
    let session = open(&mut state, Principal::anonymous(), OWN_MS);
    assert!(leases.overdue(tenure(1), &state, Duration::ZERO).is_empty());
    (leases, state, session)
}

async fn pass(time: Duration) {
    tokio::time::advance(time).await;
}

fn heard(leases: &Leases, state: &State, session: SessionId, late: Duration) -> Extended {
    leases.extend(1, &[session], Instant::now() - late, state).unwrap()
}

/// How long a session lives on when nobody hears it.
async fn lives_on(leases: &Leases, state: &State, session: SessionId, term: u64) -> Duration {
    let since = Instant::now();
    while !leases.overdue(tenure(term), state, Duration::ZERO).contains(&session) {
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
    let extended = leases.extend(1, &[session, short, SessionId(99)], Instant::now(), &state).unwrap();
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
    heard(&leases, &state, session, Duration::from_millis(900));
    assert_eq!(wanted(&leases, &state), None);
    assert_eq!(heard(&leases, &state, session, late).granted_ms, OWN_MS);
    assert_eq!(wanted(&leases, &state).as_deref(), Some("leader's long leases: replica 1, term 1, +24 s"));
    pass(CHECK_INTERVAL).await;
    assert_eq!(wanted(&leases, &state), None, "one is proposed");
    pass(PROPOSAL_LIMIT).await;
    heard(&leases, &state, session, late);
    let name = wanted(&leases, &state).expect("the first one was lost");
    announce(&mut state, name);
    pass(PROPOSAL_LIMIT).await;
    heard(&leases, &state, session, late);
    leases.overdue(tenure(1), &state, Duration::ZERO);
    assert_eq!(wanted(&leases, &state), None);
    assert_eq!(heard(&leases, &state, session, late).granted_ms, OWN_MS + 24_000);

    let very_late = Duration::from_secs(50);
    assert_eq!(
        heard(&leases, &state, session, very_late).granted_ms,
        OWN_MS + 24_000,
        "no more is announced"
    );
    let name = wanted(&leases, &state).expect("more is needed");
    announce(&mut state, name);
    leases.overdue(tenure(1), &state, Duration::ZERO);
    assert_eq!(heard(&leases, &state, session, very_late).granted_ms, MAX_LEASE_MS);

    // The load is over, and forgotten.
    pass(Duration::from_secs(40)).await;
    assert_eq!(heard(&leases, &state, session, Duration::ZERO).granted_ms, OWN_MS);
    let lived = lives_on(&leases, &state, session, 1).await;
    assert!((Duration::from_secs(20)..Duration::from_secs(20) + MOMENT).contains(&lived), "{lived:?}");
}

/// Guarantee S-2: a session that is newer than the announcement gets extra time only under the next one.
#[tokio::test(start_paused = true)]
async fn a_new_session_needs_a_new_announcement() {
    let (leases, mut state, _) = leader();
    stall(&leases, &mut state, Duration::from_secs(2)).await;
    let newer = open(&mut state, Principal::anonymous(), OWN_MS);
    assert_eq!(heard(&leases, &state, newer, Duration::ZERO).granted_ms, OWN_MS);
    stall(&leases, &mut state, Duration::from_secs(2)).await;
    assert_eq!(heard(&leases, &state, newer, Duration::ZERO).granted_ms, OWN_MS + 24_000);
}

/// Guarantees S-2, S-5: an announcement lasts while KeepAlives are late, and then for as long as a lease has
/// more time left than a new leader would give it anyway.
#[tokio::test(start_paused = true)]
async fn an_announcement_ends_with_the_extra_time() {
    for (is_heard, seconds) in [(false, 5), (true, 24)] {
        let (leases, mut state, session) = leader();
        let announcement = stall(&leases, &mut state, Duration::from_secs(2)).await;
        if is_heard {
            assert_eq!(heard(&leases, &state, session, Duration::ZERO).granted_ms, OWN_MS + 24_000);
        }
        assert_eq!(lives_on(&leases, &state, announcement, 1).await.as_secs(), seconds);
    }
}

/// Guarantee S-2: KeepAlives may wait in the network or at another replica, where the leader does not see them.
#[tokio::test(start_paused = true)]
async fn no_session_ends_while_crowds_of_keep_alives_are_late() {
    for (count, seconds) in [(CROWD / 2, 12), (CROWD, 60)] {
        let (leases, mut state, silent) = leader();
        let crowd: Vec<_> = (0..count).map(|_| open(&mut state, Principal::anonymous(), OWN_MS)).collect();
        let began = Instant::now();
        while !leases.overdue(tenure(1), &state, Duration::ZERO).contains(&silent) {
            pass(Duration::from_secs(1)).await;
            if began.elapsed().as_secs().is_multiple_of(10) {
                assert_eq!(leases.extend(1, &crowd, Instant::now(), &state).unwrap().lapsed, []);
            }
        }
        assert_eq!(began.elapsed().as_secs(), seconds);
        assert_eq!(wanted(&leases, &state).is_some(), count == CROWD);
    }
}

/// Guarantee S-5: the sessions of a failed replica come back one after the other.
#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_a_crowd_of_sessions_to_come_back() {
    for (count, back_after, seconds) in
        [(CROWD / 2, 30, 12), (CROWD, 1, 12), (CROWD, 30, 40), (CROWD, 90, 60)]
    {
        let (leases, mut state, dead) = leader();
        let crowd: Vec<_> = (0..count).map(|_| open(&mut state, Principal::anonymous(), OWN_MS)).collect();
        let began = Instant::now();
        leases.overdue(tenure(2), &state, Duration::ZERO);
        // A session that was heard once may have lost its connection in the crowd.
        leases.extend(2, &[dead], began, &state);
        while !leases.overdue(tenure(2), &state, Duration::ZERO).contains(&dead) {
            // Too few of them are late to count as congestion.
            if began.elapsed().as_secs() >= back_after {
                assert_eq!(leases.extend(2, &crowd[..count / 2], Instant::now(), &state).unwrap().lapsed, []);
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
    assert!(leases.overdue(tenure(1), &state, Duration::from_secs(29)).is_empty());
    let lived = lives_on(&leases, &state, session, 1).await;
    assert!((Duration::from_secs(11)..Duration::from_secs(11) + MOMENT).contains(&lived), "{lived:?}");
}

/// Guarantees S-2, S-5: a leader that loses its majority for longer than a lease, and gets it back in the
/// same term, ends nobody's session for it.
#[tokio::test(start_paused = true)]
async fn a_leader_that_leads_again_begins_leases_anew() {
    let (leases, state, session) = leader();
    pass(CHECK_INTERVAL * 60).await;
    leases.begin();
    assert!(leases.overdue(tenure(1), &state, Duration::ZERO).is_empty(), "nobody could be heard");
    let lived = lives_on(&leases, &state, session, 1).await;
    assert!((millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived), "{lived:?}");
}

/// Guarantee S-10: a leader that doubts its majority for 0.3 s in every 5 s adds only the time that it lost.
#[tokio::test(start_paused = true)]
async fn short_doubts_do_not_keep_a_dead_session() {
    let (leases, state, session) = leader();
    let (died, doubt) = (Instant::now(), Duration::from_millis(300));
    for check in 1..100 {
        pass(CHECK_INTERVAL).await;
        if check % 10 == 0 {
            pass(doubt).await;
            leases.begin();
        }
        if leases.overdue(tenure(1), &state, Duration::ZERO).contains(&session) {
            break;
        }
    }
    let lived = died.elapsed();
    assert!((millis(OWN_MS) + doubt * 2..Duration::from_secs(15)).contains(&lived), "{lived:?}");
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
    assert!(leases.overdue(tenure(2), &state, Duration::ZERO).is_empty());
    let lived = lives_on(&leases, &state, silent, 2).await;
    assert!((millis(OWN_MS)..millis(OWN_MS) + MOMENT).contains(&lived), "{lived:?}");
}

/// Guarantees S-2, S-5: a new leader keeps the extra time that its predecessor may have given (Chubby §2.9), and
/// adds none of its own.
#[tokio::test(start_paused = true)]
async fn a_new_leader_keeps_leases_that_grew() {
    let (leases, mut state, session) = leader();
    let announcement = stall(&leases, &mut state, Duration::from_secs(2)).await;
    assert_eq!(heard(&leases, &state, session, Duration::ZERO).granted_ms, 36_000);
    let newer = open(&mut state, Principal::anonymous(), 2_000);
    assert_eq!(inherited(&state, 2, [session, newer, announcement]).await, [36, 2, 24]);

    let successor = Leases::default();
    successor.overdue(tenure(2), &state, Duration::ZERO);
    pass(Duration::from_secs(2)).await;
    let late = successor.extend(2, &[session], Instant::now() - Duration::from_secs(2), &state).unwrap();
    assert_eq!(late.granted_ms, OWN_MS, "the successor has announced nothing");
    assert_eq!(lives_on(&successor, &state, session, 2).await.as_secs(), 34);
}

/// Guarantees S-5, G-10: a leader with an earlier program may give any session the longest lease, under its own
/// announcement or under one that it has inherited.
#[tokio::test(start_paused = true)]
async fn a_limit_counts_only_if_the_previous_leader_has_set_it() {
    let (leases, mut state, session) = leader();
    let announcement = stall(&leases, &mut state, Duration::from_secs(2)).await;
    let newer = open(&mut state, Principal::anonymous(), 2_000);
    assert_eq!(inherited(&state, 3, [session, newer, announcement]).await, [60; 3]);

    let (_, mut state, session) = leader();
    let announcement = announce(&mut state, ANNOUNCER.to_owned());
    let newer = open(&mut state, Principal::anonymous(), 2_000);
    assert_eq!(inherited(&state, 2, [session, newer, announcement]).await, [60; 3]);
}

/// Leaders that follow each other, and whose records are all committed.
struct Succession {
    state: State,
    session: SessionId,
    term: u64,
    leases: Leases,
    began: Instant,
}

impl Succession {
    fn new() -> Self {
        let (leases, mut state, session) = leader();
        let command = Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION });
        let raise = Request { identity: Identity::Anonymous, command };
        state.apply(raise, Moment { time_ms: 1, term: 1 }, &mut Vec::new()).unwrap();
        Self { state, session, term: 1, leases, began: Instant::now() }
    }

    fn time_ms(&self) -> u64 {
        1 + self.began.elapsed().as_millis() as u64
    }

    fn commit(&mut self, command: &impl Tagged) {
        let mut batch = BatchBuilder::new();
        batch
            .push_encoded(&encode_tagged(&Identity::Anonymous, command, &Conditions::NONE).unwrap())
            .unwrap();
        self.state.apply_batch(&batch.finish(self.time_ms()), self.term, &mut Vec::new()).unwrap();
    }

    fn elect(&mut self) {
        (self.term, self.leases) = (self.term + 1, Leases::default());
    }

    /// Another replica is elected, and the old leader tells it about its leases.
    fn hand_over(&mut self) -> Leases {
        let old = std::mem::take(&mut self.leases);
        self.elect();
        old.handover_for(self.term).into_iter().for_each(|handover| self.leases.receive(handover));
        old
    }

    /// Leads for this long, unless the session's lease is over before. Returns whether it is.
    async fn lead(&mut self, length: Duration) -> bool {
        let until = Instant::now() + length;
        while Instant::now() < until {
            let tenure = Tenure {
                follows_recent_election: self.term > 2,
                time_ms: self.time_ms(),
                ..tenure(self.term)
            };
            if !self.leases.overdue(tenure, &self.state, Duration::ZERO).is_empty() {
                return true;
            }
            self.leases.next_lapses(tenure, &self.state).inspect(|lapses| self.commit(lapses));
            pass(CHECK_INTERVAL).await;
        }
        false
    }

    fn renews(&self) -> bool {
        self.leases.extend(self.term, &[self.session], Instant::now(), &self.state).unwrap().lapsed.is_empty()
    }
}

/// Guarantee S-10.
#[tokio::test(start_paused = true)]
async fn frequent_elections_keep_a_dead_session_for_three_leases_at_most() {
    for seconds in 1..=12 {
        let mut cell = Succession::new();
        while !cell.lead(Duration::from_secs(seconds)).await {
            assert!(cell.began.elapsed() < 3 * millis(OWN_MS), "an election every {seconds} s");
            cell.elect();
        }
        assert!(cell.began.elapsed() >= millis(OWN_MS), "an election every {seconds} s");
    }
}

/// Guarantee S-10.
#[tokio::test(start_paused = true)]
async fn leaders_that_survive_their_terms_give_a_dead_session_no_new_lease() {
    for is_reelected in [false, true] {
        let mut cell = Succession::new();
        while !cell.lead(Duration::from_secs(3)).await {
            if is_reelected { cell.term += 1 } else { drop(cell.hand_over()) }
        }
        // Each election adds the time since the last check.
        assert_eq!(cell.began.elapsed(), millis(OWN_MS) + CHECK_INTERVAL * 4);
    }
}

/// Guarantee S-2.
#[tokio::test(start_paused = true)]
async fn a_handover_shortens_no_lease_that_was_renewed_after_it() {
    for terms_between in [0, 1] {
        let mut cell = Succession::new();
        assert!(!cell.lead(Duration::from_secs(8)).await);
        let old = cell.hand_over();
        assert_eq!(old.extend(1, &[cell.session], Instant::now(), &cell.state), None);
        assert!(cell.renews());
        let renewed = Instant::now();
        for _ in 0..terms_between {
            cell.elect();
            cell.leases.receive(old.handover_for(cell.term).unwrap());
        }
        assert!(cell.lead(LONGEST_LEASE).await);
        assert_eq!(renewed.elapsed(), millis(OWN_MS));
    }
}

/// Guarantee S-11: in a rolling restart, leases have grown, and the clients of the last leader are still connecting.
#[tokio::test(start_paused = true)]
async fn a_handover_under_long_leases_still_waits_for_a_crowd() {
    let mut cell = Succession::new();
    for _ in 0..CROWD {
        open(&mut cell.state, Principal::anonymous(), OWN_MS);
    }
    stall(&cell.leases, &mut cell.state, Duration::from_secs(5)).await;
    assert!(!cell.lead(Duration::from_secs(6)).await);
    cell.hand_over();
    assert!(!cell.lead(Duration::from_secs(30)).await && cell.renews());
}

/// Guarantee S-10.
#[tokio::test(start_paused = true)]
async fn every_limit_counts_once_no_earlier_program_can_lead() {
    let mut cell = Succession::new();
    let announcement = stall(&cell.leases, &mut cell.state, Duration::from_secs(2)).await;
    assert_eq!(inherited(&cell.state, 3, [cell.session, announcement]).await, [36, 24]);
}

/// Guarantee S-10: the announcement has no limit, but its end is recorded.
#[tokio::test(start_paused = true)]
async fn a_lease_outlasts_an_inherited_announcement_only_by_its_own_length() {
    let mut cell = Succession::new();
    let announcement = announce(&mut cell.state, ANNOUNCER.to_owned());
    let lapses = vec![(announcement, Some(Lapse::Ends(cell.time_ms() + 3_000)))];
    cell.commit(&RecordLapses { term: 1, lapses });
    assert_eq!(inherited(&cell.state, 2, [cell.session, announcement]).await, [15, 3]);
}

/// Guarantee S-11.
#[tokio::test(start_paused = true)]
async fn frequent_elections_end_no_session_that_is_renewed() {
    let mut cell = Succession::new();
    for _ in 0..20 {
        for _ in 0..4 {
            cell.elect();
            assert!(!cell.lead(Duration::from_secs(2)).await);
        }
        assert!(lapse_of(&cell.state, cell.session).is_some() && cell.renews());
        let heard = cell.leases.next_heard().await;
        cell.commit(&heard);
    }
}

/// Guarantee S-2: a leader may die between a renewal and the removal of the record.
#[tokio::test(start_paused = true)]
async fn a_record_that_is_out_of_date_shortens_no_lease() {
    let mut cell = Succession::new();
    assert!(!cell.lead(Duration::from_secs(11)).await && cell.renews());
    let renewed = Instant::now();
    cell.elect();
    while !cell.lead(Duration::from_secs(2)).await {
        cell.elect();
    }
    assert!(renewed.elapsed() >= millis(OWN_MS), "{:?}", renewed.elapsed());
}

/// Guarantee S-2: the leader that recorded the end is the last one that may have known of a renewal.
#[tokio::test(start_paused = true)]
async fn no_leader_renews_a_lease_whose_end_is_recorded() {
    let mut cell = Succession::new();
    assert!(!cell.lead(Duration::from_secs(11)).await);
    cell.elect();
    assert!(!cell.lead(Duration::from_secs(2)).await && !cell.renews());
    cell.elect();
    assert!(!cell.renews(), "not even before its first check");
}

#[tokio::test(start_paused = true)]
async fn punctual_clients_cause_no_log_entry_even_after_an_election() {
    let mut cell = Succession::new();
    for round in 0..10 {
        if round == 5 {
            cell.elect();
        }
        assert!(!cell.lead(millis(OWN_MS) / 3).await && cell.renews());
        assert_eq!(cell.state.time_ms(), 1);
    }
}

/// Guarantee S-12.
#[tokio::test(start_paused = true)]
async fn a_revoked_session_keeps_the_rest_of_its_lease_and_gets_no_more() {
    let mut cell = Succession::new();
    assert!(!cell.lead(Duration::from_secs(2)).await);
    cell.commit(&RevokeSession { session: cell.session });
    assert!(!cell.renews() && cell.lead(Duration::from_secs(11)).await);
    assert_eq!(cell.began.elapsed().as_secs(), 12);
}
