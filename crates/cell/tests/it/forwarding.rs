//! What a follower passes on to the leader for its callers.

use std::time::Duration;

use bramah_cell::{Cell, Outcomes, ProposeError, Requests, Tuning};
use bramah_machine::{
    Answer, Command, Creation, HandleId, Identity, Mode, NodeKind, OnHandle, OpenNode, OpenSession, Path,
    Principal, Refusal, Request, SessionId, SetContents, Verb,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::availability::settled;
use crate::paused;
use crate::trio::{LIMIT, Trio, add, hits, increment, path};

async fn done(cell: &Cell, identity: Identity, command: Command) -> Answer {
    let outcome = cell.propose(&Request { identity, command }, Instant::now() + LIMIT).await;
    outcome.expect("a majority runs").expect("it is permitted")
}

/// Hands them over together.
async fn submit(cell: &Cell, requests: &[Request]) -> Result<Outcomes, ProposeError> {
    let mut together = Requests::default();
    requests.iter().for_each(|request| together.push(request).expect("there is room"));
    let (settled, outcomes) = oneshot::channel();
    let settle = Box::new(move |outcomes| drop(settled.send(outcomes)));
    cell.submit(together, Instant::now() + LIMIT, settle);
    outcomes.await.expect("it is settled")
}

/// A file of the longest name there can be, opened to be written.
async fn longest(cell: &Cell) -> (SessionId, HandleId) {
    let open = OpenSession { lease_ms: 60_000, client: "test".to_owned(), secret: [7; 16] };
    let opened = done(cell, Identity::Key(b"session".to_vec()), Command::OpenSession(open)).await;
    let Answer::SessionOpened { session, .. } = opened else { panic!("{opened:?}") };
    let create = Creation {
        must: false,
        kind: NodeKind::File,
        ephemeral: false,
        contents: bytes::Bytes::new(),
        acl: None,
        parents: true,
    };
    let path = Path::parse(&format!("/{}", "x".repeat(255)).repeat(16)).expect("a name");
    let mode = Mode { read: true, write: true, change_acl: false };
    let open = OpenNode { path, mode, create: Some(create), lock_delay_ms: 0, within: None };
    let identity = Identity::Session { session, number: 1, confirmed: 0 };
    let opened = done(cell, identity, Command::OpenNode(open)).await;
    let Answer::NodeOpened { handle, .. } = opened else { panic!("{opened:?}") };
    (session, handle)
}

/// Guarantee G-11: outcomes of more bytes than a message between replicas may have reach the follower all the same, and others
/// have theirs meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_outcomes_reach_a_follower() {
    let trio = Trio::start(Tuning::default()).await;
    let cell = trio.cell(trio.follower_id().await);
    let (session, handle) = longest(cell).await;
    let compare_and_swap = |number| {
        let verb = Verb::SetContents { contents: bytes::Bytes::new(), if_generation: Some(99) };
        let identity = Identity::Session { session, number, confirmed: 1 };
        Request { identity, command: Command::OnHandle(OnHandle { handle, verb }) }
    };
    let requests: Vec<_> = (2..4_097).map(compare_and_swap).collect();
    let (outcomes, other) = tokio::join!(submit(cell, &requests), add(cell, "other", 1));
    other.expect("it is added");
    let list = outcomes.expect("a majority runs").list;
    assert_eq!(list.len(), requests.len());
    assert!(list.iter().all(|outcome| matches!(outcome, Err(Refusal::GenerationMismatch { .. }))));
}

/// Guarantee S-6: what a caller without a key asks for is never done twice, though the follower's connection to the leader breaks
/// while it is under way, and whether or not the caller proved who it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_has_no_key_is_done_once_at_most() {
    let trio = Trio::start(Tuning::default()).await;
    let ann = Principal::named("ann").expect("a name");
    let (mut asked, mut undone) = (0, 0);
    for round in 0..12_u64 {
        let follower = trio.follower_id().await;
        let cell = trio.cell(follower).clone();
        let calls: Vec<_> = (0..40_u64)
            .map(|call| {
                let key = if call % 2 == 0 {
                    Identity::Anonymous
                } else {
                    Identity::sessionless(ann.clone(), None)
                };
                let (cell, request) = (cell.clone(), increment(key, 1));
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_micros(call * 100)).await;
                    cell.propose(&request, Instant::now() + LIMIT).await
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_micros(1_000 + round * 300)).await;
        trio.cable(follower).pull();
        tokio::time::sleep(Duration::from_millis(30)).await;
        trio.cable(follower).plug();
        for call in calls {
            asked += 1;
            let outcome = call.await.expect("no panic");
            undone += i64::from(outcome.is_err_and(|error| !error.may_have_been_done()));
        }
    }
    let counted = hits(trio.cell(1)).await;
    assert!(
        counted <= asked - undone,
        "{asked} were asked for, {undone} certainly not done, {counted} counted"
    );
}

#[tokio::test(start_paused = true)]
async fn eight_megabytes_at_a_follower_take_at_most_three_round_trips() {
    let (cell, round_trip) = (settled(3).await, Duration::from_millis(40));
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        cell.wires.set(from, to, paused::Path { delay: round_trip / 2, ..Default::default() });
    }
    let follower = &cell.replicas[1].cell;
    // The replicas measure their new distance.
    tokio::time::sleep(Duration::from_secs(20)).await;
    paused::write(follower).await;
    let began = Instant::now();
    let write = |number| {
        let (path, contents) = (path(&format!("/{number}")), vec![0; 250_000].into());
        let set = SetContents { path, contents, if_generation: None, parents: false };
        done(follower, Identity::Key(vec![number]), Command::SetContents(set))
    };
    futures_util::future::join_all((0..32).map(write)).await;
    assert!(began.elapsed() <= round_trip * 3, "{:?}", began.elapsed());
}
