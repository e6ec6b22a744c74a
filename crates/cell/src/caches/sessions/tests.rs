//! The leader's side of the protocol, message by message.

use std::sync::Arc;

use bramah_machine::{
    Command, DeclareCache, EndSession, Identity, Moment, NEWEST_VERSION, OpenSession, RaiseVersion, Request,
};
use bramah_wire::v1::CacheRequest;
use futures_util::FutureExt;
use parking_lot::Mutex;

use super::*;
use crate::caches::{CacheLink, CacheLinks, Receiver};

const SESSION: SessionId = SessionId(1);
const LEASE: Duration = Duration::from_millis(MAX_CACHE_LEASE_MS as u64);

/// A new leader, and a session that has declared `/a`.
struct Leader {
    state: State,
    sessions: CachingSessions,
    link: CacheLink,
    incoming: Receiver<Incoming>,
    replies: Arc<Mutex<Vec<CacheReply>>>,
}

fn apply(state: &mut State, identity: Identity, command: Command) {
    state.apply(Request { identity, command }, Moment { time_ms: 1, term: 1 }, &mut Vec::new()).unwrap();
}

fn register(epoch: u64, number: u64, path: &str) -> CacheRequest {
    CacheRequest { register: vec![path.to_owned()], ..message(epoch, number) }
}

fn message(epoch: u64, number: u64) -> CacheRequest {
    CacheRequest { epoch, number, leader: 1, ..CacheRequest::default() }
}

impl Leader {
    fn new() -> Self {
        let mut state = State::new();
        let open = OpenSession { lease_ms: 12_000, client: String::new(), secret: [0; 16] };
        let declare = DeclareCache { path: Path::parse("/a").unwrap() };
        apply(&mut state, Identity::Anonymous, Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION }));
        apply(&mut state, Identity::Anonymous, Command::OpenSession(open));
        let first = Identity::Session { session: SESSION, number: 1, confirmed: 0 };
        apply(&mut state, first, Command::DeclareCache(declare));
        let ((links, incoming, _), replies) = (CacheLinks::new(1), Arc::<Mutex<Vec<_>>>::default());
        let delivered = Arc::clone(&replies);
        let link = links.link(SESSION, Box::new(move |reply| delivered.lock().push(reply)));
        Self { sessions: CachingSessions::inherit(&state, Instant::now()), state, link, incoming, replies }
    }

    /// The session has registered `/a/file` in epoch 2, and has a lease.
    fn with_cached_file() -> Self {
        let mut leader = Self::new();
        assert_eq!(leader.send(register(2, 1, "/a/file")).unwrap().registered, [true]);
        leader.renew();
        leader
    }

    fn send(&mut self, request: CacheRequest) -> Option<CacheReply> {
        self.replies.lock().clear();
        self.link.send(request);
        for incoming in
            tokio::task::unconstrained(self.incoming.next_batch()).now_or_never().flatten().unwrap()
        {
            self.sessions.accept(incoming);
        }
        self.work();
        self.replies.lock().pop()
    }

    fn work(&mut self) {
        self.sessions.work(&self.state, &PendingWrites::default(), Instant::now());
    }

    fn renew(&mut self) {
        self.sessions.renew((SESSION, 2), Some(MAX_CACHE_LEASE_MS), Instant::now());
    }

    /// Returns whether the write has to wait.
    fn write(&mut self, ticket: Ticket, path: &str) -> bool {
        let touch = Touch { path: Path::parse(path).unwrap(), subtree: false };
        self.sessions.invalidate(ticket, &[touch], &self.state)
    }

    async fn unblocked_after(&mut self, time: Duration) -> Vec<Ticket> {
        tokio::time::advance(time).await;
        self.work();
        self.sessions.take_unblocked()
    }
}

/// Guarantee C-1.
#[tokio::test(start_paused = true)]
async fn a_write_waits_for_the_acknowledgement_of_its_own_invalidation() {
    let mut leader = Leader::with_cached_file();
    assert_eq!(
        [leader.write(1, "/a/other"), leader.write(2, "/a/file"), leader.write(3, "/a/file")],
        [false, true, true]
    );
    let invalidation = leader.replies.lock().pop().unwrap();
    assert_eq!((invalidation.number, &invalidation.invalidated[..]), (3, &["/a/file".to_owned()][..]));

    // The client has not seen the invalidation yet.
    let evict =
        CacheRequest { evicted: vec!["/a/file".to_owned()], acknowledged: 2, ..register(2, 2, "/a/file") };
    assert_eq!(leader.send(evict).unwrap().registered, [false]);
    assert!(leader.sessions.take_unblocked().is_empty());
    leader.send(CacheRequest { acknowledged: 3, ..message(2, 3) });
    assert_eq!((leader.sessions.take_unblocked(), leader.sessions.held.bytes), (vec![2, 3], 0));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_renews_and_never_acknowledges_delays_a_write_by_one_lease() {
    let mut leader = Leader::with_cached_file();
    assert!(leader.write(1, "/a/file"));
    assert!(leader.unblocked_after(LEASE - Duration::from_millis(1)).await.is_empty());
    leader.renew();
    assert_eq!(leader.unblocked_after(Duration::from_millis(1)).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn copies_gaps_and_older_epochs_release_nothing() {
    let mut leader = Leader::with_cached_file();
    let evict = |number| CacheRequest { evicted: vec!["/a/file".to_owned()], ..message(2, number) };
    leader.send(evict(2));
    assert!(!leader.write(1, "/a/file"), "guarantee C-5");
    leader.send(register(2, 3, "/a/file"));
    assert_eq!(leader.send(evict(2)), None);
    for late in [evict(5), message(1, 1), message(3, 2)] {
        assert!(leader.send(late).unwrap().reset);
    }
    assert!(leader.write(2, "/a/file"));
    leader.send(message(3, 1));
    assert_eq!(leader.sessions.take_unblocked(), [2]);
}

/// Guarantee C-3.
#[tokio::test(start_paused = true)]
async fn a_new_leader_holds_declared_subtrees_until_the_cache_is_empty_or_its_lease_is_over() {
    let [mut answering, mut silent, mut ending] = [(); 3].map(|()| Leader::new());
    for leader in [&mut answering, &mut silent, &mut ending] {
        assert_eq!([leader.write(1, "/a/any"), leader.write(2, "/ab")], [true, false]);
    }
    answering.send(message(9, 1));
    assert_eq!(answering.sessions.take_unblocked(), [1]);
    apply(&mut ending.state, Identity::Anonymous, Command::EndSession(EndSession { session: SESSION }));
    ending.sessions.forget_if_ended(SESSION, &ending.state);
    ending.work();
    assert_eq!(ending.sessions.take_unblocked(), [1]);
    assert!(silent.unblocked_after(LEASE - Duration::from_millis(1)).await.is_empty());
    assert_eq!(silent.unblocked_after(Duration::from_millis(1)).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn what_a_session_holds_is_limited_and_forgotten_when_it_stays_silent() {
    let mut leader = Leader::with_cached_file();
    let directory = format!("/a{}", format!("/{}", "x".repeat(250)).repeat(16));
    let mut is_registered =
        |number| leader.send(register(2, number, &format!("{directory}/{number}"))).unwrap().registered[0];
    let refused = (2..5_000).find(|number| !is_registered(*number)).unwrap();
    assert!(refused > 3_900 && leader.sessions.held.bytes <= MAX_SESSION_BYTES);

    leader.unblocked_after(LEASE + SWEEP_INTERVAL).await;
    assert_eq!(leader.sessions.held.paths, 0);
    assert!(leader.send(CacheRequest { renew: true, ..message(2, refused + 1) }).unwrap().reset);
}

/// Heartbeats share the thread.
#[tokio::test(start_paused = true)]
async fn a_write_to_a_large_subtree_takes_many_turns_and_waits_for_all_of_it() {
    const PATHS: u64 = 10_000;
    let mut leader = Leader::with_cached_file();
    for number in 2..=PATHS {
        leader.send(register(2, number, &format!("/a/{number}")));
    }
    assert!(leader.sessions.invalidate(1, &[Touch { path: Path::root(), subtree: true }], &leader.state));
    while leader.sessions.has_backlog() {
        let before = leader.sessions.invalidations;
        leader.work();
        assert!(leader.sessions.invalidations - before <= STEPS_PER_TURN as u64);
    }
    assert_eq!(leader.sessions.invalidations, PATHS);
    let last = leader.replies.lock().last().unwrap().number;
    leader.send(CacheRequest { acknowledged: last - 1, ..message(2, PATHS + 1) });
    assert!(leader.sessions.take_unblocked().is_empty());
    leader.send(CacheRequest { acknowledged: last, ..message(2, PATHS + 2) });
    assert_eq!(leader.sessions.take_unblocked(), [1]);
}
