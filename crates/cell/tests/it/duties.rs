//! What the leader does in nobody's name: lock-delays end, handles are closed that ACLs don't allow any more, and no
//! deposed leader ends a session.

use std::time::Duration;

use bramah_cell::{Cell, Follower, ProposeError, Tuning};
use bramah_machine::{
    AclNames, Acquire, Answer, Change, Command, Creation, ExpireSession, HandleId, Identity, Mode, NodeKind,
    OpenNode, OpenSession, Outcome, Principal, RaiseVersion, Refusal, Request, SessionId, SetAcl,
    SetContents,
};
use tokio::time::{Instant, timeout};

use crate::trio::{LIMIT, Trio, increment, path};

/// One client: its session, and the numbers of its commands.
struct Client {
    session: SessionId,
    number: u64,
}

/// Asks again if the leader changes under a command without an identity: those of these tests may be done twice.
async fn propose(cell: &Cell, identity: Identity, command: Command) -> Outcome {
    let (request, deadline) = (Request { identity, command }, Instant::now() + LIMIT);
    loop {
        match cell.propose(&request, deadline).await {
            Err(ProposeError::LeaderLost) if Instant::now() < deadline => {}
            ended => return ended.expect("a majority runs"),
        }
    }
}

/// Ends a session as the leader does when its lease is over. A short lease could end before the lock is taken.
async fn expire(trio: &Trio, cell: &Cell, session: SessionId) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let command = Command::ExpireSession(ExpireSession { session, term: trio.leader().await.term });
        let outcome = propose(cell, Identity::Anonymous, command).await;
        if matches!(outcome, Ok(_) | Err(Refusal::SessionExpired { .. })) {
            return;
        }
        let is_deposed = matches!(outcome, Err(Refusal::Deposed { .. }));
        assert!(is_deposed && Instant::now() < deadline, "the session does not end: {outcome:?}");
    }
}

impl Client {
    async fn open(cell: &Cell, name: &str, lease_ms: u32) -> Client {
        let principal = Principal::named(name).expect("a good name");
        let identity = Identity::sessionless(principal, Some(name.into()));
        let open = OpenSession { lease_ms, client: name.to_owned(), secret: [3; 16] };
        match propose(cell, identity, Command::OpenSession(open)).await {
            Ok(Answer::SessionOpened { session, .. }) => Client { session, number: 0 },
            other => panic!("a session opens: {other:?}"),
        }
    }

    async fn call(&mut self, cell: &Cell, command: Command) -> Outcome {
        self.number += 1;
        let identity =
            Identity::Session { session: self.session, number: self.number, confirmed: self.number - 1 };
        propose(cell, identity, command).await
    }

    async fn open_node(&mut self, cell: &Cell, at: &str, lock_delay_ms: u32) -> HandleId {
        let creation = Creation {
            must: false,
            kind: NodeKind::File,
            ephemeral: false,
            contents: Vec::new().into(),
            acl: None,
            parents: true,
        };
        let mode = Mode { read: true, write: true, change_acl: false };
        let open = OpenNode { path: path(at), mode, create: Some(creation), lock_delay_ms, within: None };
        match self.call(cell, Command::OpenNode(open)).await {
            Ok(Answer::NodeOpened { handle, .. }) => handle,
            other => panic!("a node opens: {other:?}"),
        }
    }

    async fn acquire(&mut self, cell: &Cell, handle: HandleId) -> Outcome {
        self.call(cell, Command::Acquire(Acquire { handle, shared: false, wait: true })).await
    }
}

/// Follows a session at a replica that hands events out.
fn follow(cell: &Cell, session: SessionId) -> Follower {
    tokio::spawn(cell.dispatch_events());
    cell.follow(session)
}

/// Waits for a change that the session is told of.
async fn told(follower: &mut Follower, wanted: impl Fn(&Change) -> bool) -> Instant {
    loop {
        let told = timeout(LIMIT, follower.next(100)).await.expect("it is told in time");
        assert!(!told.own_lagged);
        if told.events.iter().any(|delivery| delivery.own && wanted(&delivery.event.change)) {
            return Instant::now();
        }
    }
}

fn acquired(change: &Change) -> bool {
    matches!(change, Change::LockAcquired { .. })
}

/// Guarantee L-5: a lock-delay ends by itself, after a change of leader too, and the next in the queue is told at its replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_delays_end_by_themselves() {
    let mut trio = Trio::start(Tuning::default()).await;
    for (round, lock_delay_ms) in [1_u32, 700, 3_000].into_iter().enumerate() {
        let cell = trio.cell(trio.follower_id().await).clone();
        let mut holder = Client::open(&cell, &format!("holder {round}"), 60_000).await;
        let mut waiter = Client::open(&cell, &format!("waiter {round}"), 60_000).await;
        let mut events = follow(&cell, waiter.session);
        let node = format!("/lock-{round}");
        let (held, waiting) =
            (holder.open_node(&cell, &node, lock_delay_ms).await, waiter.open_node(&cell, &node, 0).await);
        assert!(matches!(holder.acquire(&cell, held).await, Ok(Answer::LockAcquired { .. })));
        assert!(matches!(waiter.acquire(&cell, waiting).await, Ok(Answer::LockWaiting { .. })));
        let alive = Instant::now();
        expire(&trio, &cell, holder.session).await;
        if lock_delay_ms == 3_000 {
            let leader = trio.leader_other_than(cell.replica()).await;
            trio.kill(leader).await;
        }
        let lasted = told(&mut events, acquired).await - alive;
        // The cell counts in whole milliseconds.
        let least = Duration::from_millis(lock_delay_ms.saturating_sub(10).into());
        assert!(lasted >= least, "after {lasted:?} instead of {least:?}");
    }
}

/// Guarantee L-5: in a cell where nothing else happens, a change of leader late in a lock-delay does not begin it anew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_delay_goes_on_at_the_next_leader() {
    let mut trio = Trio::start(Tuning::default()).await;
    let cell = trio.cell(trio.follower_id().await).clone();
    let mut holder = Client::open(&cell, "holder", 60_000).await;
    let mut waiter = Client::open(&cell, "waiter", 60_000).await;
    let mut events = follow(&cell, waiter.session);
    let delay = Duration::from_secs(8);
    let held = holder.open_node(&cell, "/lock", delay.as_millis() as u32).await;
    let waiting = waiter.open_node(&cell, "/lock", 0).await;
    assert!(matches!(holder.acquire(&cell, held).await, Ok(Answer::LockAcquired { .. })));
    assert!(matches!(waiter.acquire(&cell, waiting).await, Ok(Answer::LockWaiting { .. })));
    let alive = Instant::now();
    expire(&trio, &cell, holder.session).await;
    let died = Instant::now();
    tokio::time::sleep(delay - Duration::from_secs(1)).await;
    let leader = trio.leader_other_than(cell.replica()).await;
    trio.kill(leader).await;
    let ended = told(&mut events, acquired).await;
    // The cell counts in whole milliseconds.
    assert!(ended - alive >= delay - Duration::from_millis(10), "{:?}", ended - alive);
    // Begun anew it would last almost twice as long.
    let lasted = ended - died;
    assert!(lasted < delay + Duration::from_secs(6), "{lasted:?}");
}

async fn write_acl(cell: &Cell, name: &str, lines: &str) {
    let (path, contents) = (path(&format!("/acl/{name}")), lines.as_bytes().to_vec().into());
    let write = SetContents { path, contents, if_generation: None, parents: true };
    propose(cell, Identity::Anonymous, Command::SetContents(write)).await.expect("it is written");
}

async fn set_acl(cell: &Cell, at: &str, write: &str) {
    let names = AclNames { write: write.into(), ..AclNames::default() };
    let set = SetAcl { path: path(at), names, if_generation: None };
    propose(cell, Identity::Anonymous, Command::SetAcl(set)).await.expect("it is set");
}

/// Guarantee A-3: handles that an ACL does not allow any more are closed soon, those of others stay; whether the node's ACL
/// names changed or who is in one, and also if the leader died right after the change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handles_are_closed_that_are_not_allowed_any_more() {
    let mut trio = Trio::start(Tuning::default()).await;
    let cell = trio.cell(trio.follower_id().await).clone();
    let mut ann = Client::open(&cell, "ann", 60_000).await;
    let mut bob = Client::open(&cell, "bob", 60_000).await;
    write_acl(&cell, "both", "ann\nbob\n").await;
    write_acl(&cell, "ann", "ann\n").await;
    let mut handles = Vec::new();
    for node in ["/by-names", "/by-lines", "/by-successor"] {
        handles.push((ann.open_node(&cell, node, 0).await, bob.open_node(&cell, node, 0).await));
        set_acl(&cell, node, "both").await;
    }
    let mut events = follow(&cell, bob.session);
    let closed = |wanted: HandleId| move |change: &Change| matches!(change, Change::HandleClosed { handle, .. } if *handle == wanted);
    set_acl(&cell, "/by-names", "ann").await;
    told(&mut events, closed(handles[0].1)).await;
    assert!(cell.read(|state| state.handle(bob.session, handles[1].1).is_some()));

    write_acl(&cell, "lines", "ann\nbob\n").await;
    set_acl(&cell, "/by-lines", "lines").await;
    write_acl(&cell, "lines", "ann\n").await;
    told(&mut events, closed(handles[1].1)).await;

    let leader = trio.leader_other_than(cell.replica()).await;
    set_acl(&cell, "/by-successor", "ann").await;
    trio.kill(leader).await;
    told(&mut events, closed(handles[2].1)).await;
    for (anns, _) in handles {
        assert!(cell.read(|state| state.handle(ann.session, anns).is_some()), "hers stay");
    }
}

/// Guarantee S-8: the end of a session that a deposed leader proposes is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_ends_no_session() {
    let mut trio = Trio::start(Tuning::default()).await;
    let before = trio.leader().await;
    let client = Client::open(trio.cell(1), "ann", 60_000).await;
    trio.kill(before.leader.expect("there is a leader").0).await;
    let after = trio.leader().await;
    assert!(after.term > before.term);
    let cell = trio.cell(trio.follower_id().await);
    // The new leader has spoken.
    Client::open(cell, "bob", 60_000).await;
    let expire = Command::ExpireSession(ExpireSession { session: client.session, term: before.term });
    let refused = propose(cell, Identity::Anonymous, expire).await;
    let Err(Refusal::Deposed { session, term, newer }) = refused else { panic!("{refused:?}") };
    assert_eq!((session, term), (client.session, before.term));
    // A busy machine may have caused further elections.
    assert!((after.term..=trio.leader().await.term).contains(&newer), "{newer} after {after:?}");
    let renewal =
        cell.renew_leases(vec![client.session], Instant::now() + LIMIT).await.expect("a majority runs");
    assert_eq!(
        (renewal.lapsed, renewal.granted_ms),
        (Vec::new(), 60_000),
        "guarantee S-2: what was granted is told"
    );
}

/// Guarantee S-6: what a client has confirmed is forgotten everywhere, though it only keeps its session alive, at any replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_of_quiet_clients_are_forgotten() {
    let trio = Trio::start(Tuning::default()).await;
    let cell = trio.cell(trio.follower_id().await).clone();
    let raise = Command::RaiseVersion(RaiseVersion { to: 2 });
    propose(&cell, Identity::Anonymous, raise).await.expect("it is known");
    let session = Client::open(&cell, "quiet", 60_000).await.session;
    for number in 1..=10 {
        let request = increment(Identity::Session { session, number, confirmed: 0 }, 1);
        let done = cell.propose(&request, Instant::now() + LIMIT).await;
        assert!(matches!(done, Ok(Ok(_))), "{done:?}");
    }
    let deadline = Instant::now() + LIMIT;
    while trio.running().any(|id| trio.cell(id).read(|state| state.answers_up_to(session, u64::MAX)) != 1) {
        assert!(Instant::now() < deadline, "the answers are kept");
        // With each KeepAlive: a replica that lags, or loses its leader, drops what it has noted.
        cell.note_confirmed(session, 9);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
