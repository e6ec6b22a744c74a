//! Members come, go, vote and move while the cell works (guarantees G-7, B-4).

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_cell::{
    Cell, CellConfig, Change, ChangeError, FolderError, Member, ReplicaId, StartError, Tuning,
};
use tokio::time::Instant;

use crate::repair::{copy_folder, replace, write_much};
use crate::trio::{LIMIT, Trio, add, free_member, hits, patient, small};

fn ids<const COUNT: usize>(ids: [ReplicaId; COUNT]) -> BTreeSet<ReplicaId> {
    ids.into()
}

/// Waits for a leader, too, and for it to hear the others: both may take long where many tests run.
pub(crate) async fn change(cell: &Cell, change: Change) -> Result<(), ChangeError> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match cell.change_members(change.clone(), deadline).await {
            Err(error)
                if matches!(
                    error.cause(),
                    ChangeError::NoLeader { .. } | ChangeError::NoLiveMajority { .. }
                ) && Instant::now() < deadline => {}
            ended => return ended,
        }
    }
}

async fn change_soon(cell: &Cell, change: Change) -> Result<(), ChangeError> {
    cell.change_members(change, Instant::now() + Duration::from_secs(2)).await
}

/// Why the leader refuses a change, and whether any try may have made a part of it. On a busy machine a try may end without
/// the leader's answer.
async fn refusal(cell: &Cell, wrong: Change) -> (ChangeError, bool) {
    let (deadline, mut begun) = (Instant::now() + LIMIT, false);
    loop {
        let error = change_soon(cell, wrong.clone()).await.expect_err("it is refused");
        begun |= error.may_have_been_done();
        let is_unanswered = matches!(
            error.cause(),
            ChangeError::NoLeader { .. } | ChangeError::Deadline { .. } | ChangeError::UnderWay
        );
        if !is_unanswered || Instant::now() > deadline {
            return (error, begun);
        }
    }
}

/// Starts a replica that joins, and adds it as a learner through a follower.
async fn take_in(trio: &mut Trio, id: ReplicaId) {
    let (at, member) = (trio.follower_id().await, trio.member(id));
    trio.start_replica(id).await.expect("it finds its cell");
    change(trio.cell(at), Change::Add { id, member }).await.expect("it is added");
}

fn voters(cell: &Cell) -> BTreeSet<ReplicaId> {
    cell.members().into_iter().filter(|(_, _, votes)| *votes).map(|(id, ..)| id).collect()
}

/// Waits for something that is to come by itself.
pub(crate) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}: not within {LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits, because a replica names its last leader for a while. One that was elected since would stay.
pub(crate) async fn knows_no_leader(cell: &Cell) {
    let what = format!("replica {} knows no leader", cell.replica());
    until(&what, || cell.leadership().borrow().leader.is_none()).await;
}

/// A replica that was removed may end before it learns that the last steps of its removal are committed.
async fn wait_for_voters(trio: &Trio, expected: BTreeSet<ReplicaId>) {
    let agrees = |cell: &Cell| voters(cell) == expected || cell.status().trouble.contains("was removed");
    until(&format!("voters {expected:?}"), || trio.running().all(|id| agrees(trio.cell(id)))).await;
}

/// The replica says that it was removed, has ended, and does not start again.
async fn assert_removed(trio: &mut Trio, id: ReplicaId) {
    tokio::time::timeout(LIMIT, trio.cell(id).failed()).await.expect("it ends by itself");
    let status = trio.cell(id).status();
    assert!(status.trouble.contains(&format!("replica {id} was removed")), "{status:?}");
    let deadline = Instant::now() + Duration::from_millis(300);
    trio.cell(id).read_barrier(deadline).await.expect_err("it does not serve");
    trio.kill(id).await;
    let error = trio.start_replica(id).await.expect_err("it was removed");
    assert!(matches!(error, StartError::Folder(FolderError::Removed { .. })), "{error}");
}

/// Guarantee G-7: a learner is added, learns, votes after its promotion and counts in a majority; it may be demoted and
/// removed; each step can be repeated, and a number is never used again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_joins_votes_and_leaves() {
    let mut trio = Trio::start(Tuning::default()).await;
    add(trio.cell(1), "before", 1).await.expect("it is added");
    let follower = trio.follower_id().await;
    trio.start_replica(4).await.expect("it finds its cell");
    until("it says what it waits for", || {
        let trouble = trio.cell(4).status().trouble;
        trouble.starts_with("joining: waiting to be added") && trouble.contains("bramah member add 4=")
    })
    .await;
    let status = trio.cell(4).status();
    assert!(status.leadership.leader.is_none(), "{status:?}");

    let member = trio.member(4);
    let adds = || Change::Add { id: 4, member: member.clone() };
    let asked = Instant::now();
    let error = trio.cell(4).change_members(adds(), asked + LIMIT).await.expect_err("it knows no leader");
    assert!(matches!(error, ChangeError::NoLeader { .. }), "{error}");
    assert!(asked.elapsed() < LIMIT / 2, "another replica could have been asked");
    change(trio.cell(follower), adds()).await.expect("it is added");
    change(trio.cell(follower), adds()).await.expect("it is added already");
    assert_eq!(hits(trio.cell(4)).await, 1, "a learner answers reads");
    add(trio.cell(4), "through a learner", 1).await.expect("it is added");
    assert_eq!(voters(trio.cell(4)), ids([1, 2, 3]));
    until("it has joined", || trio.cell(4).status().trouble.is_empty()).await;

    for _ in 0..2 {
        change(trio.cell(4), Change::Promote { ids: ids([4]) }).await.expect("it has caught up");
        wait_for_voters(&trio, ids([1, 2, 3, 4])).await;
    }
    // Three of four are a majority with the new one, and none without it.
    let gone = trio.follower_id().await;
    trio.kill(gone).await;
    add(trio.cell(4), "with the new one", 1).await.expect("three are a majority");
    trio.start_replica(gone).await.expect("its folder is whole");

    change(trio.cell(1), Change::Demote { ids: ids([4]) }).await.expect("three stay");
    wait_for_voters(&trio, ids([1, 2, 3])).await;
    for _ in 0..2 {
        change(trio.cell(2), Change::Remove { ids: ids([4]) }).await.expect("it goes");
    }
    assert_removed(&mut trio, 4).await;
    let error = change(trio.cell(3), adds()).await.expect_err("its number was used");
    assert_eq!(error, ChangeError::Removed { id: 4 });
    // An empty folder does not make it a new replica.
    std::fs::remove_dir_all(trio.data(4)).expect("it is nobody's");
    let error = trio.start_replica(4).await.expect_err("its number was used");
    assert!(matches!(error, StartError::RemovedReplica { replica: 4 }), "{error}");
    assert_eq!(hits(trio.cell(1)).await, 3);
}

/// Guarantee G-7: each mistake is refused with its reason, and nothing is changed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_refused() {
    let mut trio = Trio::start(Tuning::default()).await;
    let (leader, follower) = (trio.leader_id().await, trio.follower_id().await);
    let other = (1..=3).find(|id| ![leader, follower].contains(id)).expect("there are three");
    let at = trio.cell(follower).clone();
    let nobody = |port: u16| Member {
        peer_address: format!("127.0.0.1:{port}"),
        client_address: format!("127.0.0.2:{port}"),
    };
    let refused = |wrong: Change| {
        let at = at.clone();
        async move { refusal(&at, wrong).await.0 }
    };
    assert_eq!(refused(Change::Promote { ids: ids([9]) }).await, ChangeError::Unknown { id: 9 });
    assert_eq!(refused(Change::Remove { ids: ids([9]) }).await, ChangeError::Unknown { id: 9 });
    assert_eq!(refused(Change::Voters { ids: ids([]) }).await, ChangeError::NoVoterLeft);
    assert_eq!(refused(Change::Remove { ids: ids([1, 2, 3]) }).await, ChangeError::NoVoterLeft);
    assert_eq!(refused(Change::Add { id: 0, member: nobody(9) }).await, ChangeError::Zero);
    for member in [None, Some(trio.member(other))] {
        let itself = Change::Replace { old: other, new: other, member };
        assert_eq!(refused(itself).await, ChangeError::SameReplica { id: other });
    }
    let replace = Change::Replace { old: 8, new: 9, member: Some(nobody(9)) };
    assert!(matches!(refused(replace).await, ChangeError::Unknown { .. }));
    let member = trio.member(2);
    assert_eq!(
        refused(Change::Add { id: 1, member: nobody(9) }).await,
        ChangeError::Exists { id: 1, member: trio.member(1) }
    );
    let taken = ChangeError::AddressTaken { address: member.peer_address.clone(), id: 2 };
    assert_eq!(refused(Change::Add { id: 9, member: member.clone() }).await, taken);
    assert_eq!(refused(Change::SetAddress { id: 1, member }).await, taken);
    let wrong = Member { peer_address: "nowhere".to_owned(), client_address: "a:1".to_owned() };
    let error = refused(Change::Add { id: 9, member: wrong }).await;
    assert_eq!(error, ChangeError::BadAddress { address: "nowhere".to_owned() });
    let long =
        Member { peer_address: format!("{}:1", "x".repeat(1 << 20)), client_address: "a:1".to_owned() };
    let error = refused(Change::Add { id: 9, member: long }).await;
    assert!(matches!(error, ChangeError::BadAddress { address } if address.len() < 1_000));

    // Nobody is there: it never catches up.
    change(&at, Change::Add { id: 9, member: nobody(9) }).await.expect("it is added");
    let error = refused(Change::Promote { ids: ids([9]) }).await;
    assert!(matches!(error, ChangeError::NotCaughtUp { id: 9, .. }), "{error}");
    // What was done before the refusal stays done, and is said to be.
    let replace = Change::Replace { old: other, new: 10, member: Some(nobody(10)) };
    let (error, begun) = refusal(&at, replace).await;
    assert!(matches!(error.cause(), ChangeError::NotCaughtUp { id: 10, .. }), "{error}");
    assert!(begun, "{error}");
    until("it was added", || at.members().iter().any(|(id, ..)| *id == 10)).await;
    for id in 11..=14 {
        change(&at, Change::Add { id, member: nobody(id as u16) }).await.expect("there is room");
    }
    assert_eq!(refused(Change::Add { id: 15, member: nobody(15) }).await, ChangeError::TooMany);
    change(&at, Change::Remove { ids: (9..=14).collect() }).await.expect("they learn only");

    // It has answered a heartbeat a moment ago.
    trio.kill(other).await;
    let error = refused(Change::Demote { ids: ids([trio.follower_id().await]) }).await;
    assert_eq!(error, ChangeError::NoLiveMajority { voters: 2, silent: ids([other]) });
    assert_eq!(voters(&at), ids([1, 2, 3]));
    trio.kill(leader).await;
    knows_no_leader(&at).await;
    let error = change_soon(&at, Change::Remove { ids: ids([other]) }).await.expect_err("nobody leads");
    assert!(matches!(error, ChangeError::NoLeader { .. }), "{error}");
}

/// Guarantees G-7, G-5: that a number was used is not forgotten when the log that says so is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_remembers_who_was_removed() {
    let mut trio = Trio::start(small()).await;
    let at = trio.leader_id().await;
    let add_it = Change::Add { id: 4, member: trio.member(4) };
    change(trio.cell(at), add_it.clone()).await.expect("it is added");
    change(trio.cell(at), Change::Remove { ids: ids([4]) }).await.expect("it only learns");
    let removed_at = trio.cell(at).status().last_log_index;
    write_much(trio.cell(at)).await;
    until("the log before the snapshots is gone", || {
        trio.running().all(|id| trio.cell(id).status().purged_index > removed_at)
    })
    .await;
    // One starts with a snapshot of its own, one with another one's.
    for id in 1..=3 {
        trio.kill(id).await;
    }
    std::fs::remove_dir_all(trio.data(1)).expect("it is lost");
    for id in 1..=3 {
        trio.start_replica(id).await.expect("its folder is whole, or it is repaired");
    }
    until("it is repaired", || trio.cell(1).status().trouble.is_empty()).await;
    trio.kill(2).await;
    for id in [1, 3] {
        let error = change(trio.cell(id), add_it.clone()).await.expect_err("its number was used");
        assert_eq!(error, ChangeError::Removed { id: 4 });
    }
    trio.start_replica(4).await.expect_err("whoever it asks knows");
}

/// Guarantee G-7: changes that are asked for at once, of all replicas, are made one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_change_at_a_time() {
    let trio = Trio::start(Tuning::default()).await;
    trio.leader().await;
    let member = |port: u64| Member {
        peer_address: format!("127.0.0.1:{port}"),
        client_address: format!("127.0.0.2:{port}"),
    };
    let mut changing = Vec::new();
    for id in 10..=15 {
        let at = trio.cell(1 + id % 3).clone();
        let member = member(id);
        changing.push(tokio::spawn(async move { change(&at, Change::Add { id, member }).await }));
    }
    for task in changing {
        task.await.expect("no panic").expect("each is made");
    }
    until("all are members", || trio.running().all(|id| trio.cell(id).members().len() == 9)).await;
}

/// Guarantee G-7: a replica that joined and died before it noted so goes on where it was, also if it votes by now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_joined_and_had_not_noted_it_goes_on() {
    let mut trio = Trio::start(Tuning::default()).await;
    take_in(&mut trio, 4).await;
    until("it has joined", || trio.cell(4).status().trouble.is_empty()).await;
    change(trio.cell(1), Change::Promote { ids: ids([4]) }).await.expect("it has caught up");
    trio.kill(4).await;
    let marker = "This replica joins a cell and has caught up with nobody yet. Leave this file.\n";
    std::fs::write(trio.data(4).join("replacing"), marker).expect("as it was before");
    trio.start_replica(4).await.expect("its folder is whole");
    until("it takes part", || trio.cell(4).status().trouble.is_empty()).await;
    add(trio.cell(4), "after", 1).await.expect("all are there");
    wait_for_voters(&trio, ids([1, 2, 3, 4])).await;
}

/// Guarantee G-7: whoever replaces a learner is a learner; who has replaced a voter votes; asked for again it stays so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_takes_the_part_of_the_one_it_replaces() {
    let mut trio = Trio::start(Tuning::default()).await;
    take_in(&mut trio, 4).await;
    let at = trio.follower_id().await;
    trio.start_replica(5).await.expect("it finds its cell");
    let member = Some(trio.member(5));
    for _ in 0..2 {
        let replacing = Change::Replace { old: 4, new: 5, member: member.clone() };
        change(trio.cell(at), replacing).await.expect("it learns");
        wait_for_voters(&trio, ids([1, 2, 3])).await;
        let members = || trio.cell(at).members().into_iter().map(|(id, ..)| id).collect::<BTreeSet<_>>();
        until("the old one is no member", || members() == ids([1, 2, 3, 5])).await;
    }
    assert_removed(&mut trio, 4).await;
    let leader = trio.leader_id().await;
    for _ in 0..2 {
        let replacing = Change::Replace { old: leader, new: 5, member: None };
        change(trio.cell(5), replacing).await.expect("it has caught up");
        wait_for_voters(&trio, &(&ids([1, 2, 3]) - &ids([leader])) | &ids([5])).await;
    }
    assert_removed(&mut trio, leader).await;
    // That the one which is to be replaced is gone is what is wrong here.
    let replacing = Change::Replace { old: leader, new: 6, member: Some(trio.member(6)) };
    let error = change(trio.cell(5), replacing).await.expect_err("there is nobody to replace");
    assert_eq!(error, ChangeError::Removed { id: leader });
}

/// Guarantee G-7: a learner that comes back with an empty folder votes afterwards only if there is room for its vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_is_taken_in_again_is_not_one_too_many() {
    let mut trio = Trio::start(Tuning::default()).await;
    for id in 4..=8 {
        take_in(&mut trio, id).await;
    }
    change(trio.cell(1), Change::Voters { ids: (1..=7).collect() }).await.expect("they have caught up");
    wait_for_voters(&trio, (1..=7).collect()).await;
    trio.kill(8).await;
    std::fs::remove_dir_all(trio.data(8)).expect("it is lost");
    replace(&mut trio, 8).await;
    until("it is a full member", || trio.cell(8).status().trouble.is_empty()).await;
    wait_for_voters(&trio, (1..=7).collect()).await;
    add(trio.cell(8), "after", 1).await.expect("a learner takes calls");
    assert_eq!(hits(trio.cell(8)).await, 1);
}

/// Guarantee G-7: the leader removes itself: it hands over first, says what became of it, and the others go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_removed() {
    let mut trio = Trio::start(Tuning::default()).await;
    add(trio.cell(1), "before", 1).await.expect("it is added");
    let leader = trio.leader_id().await;
    change(trio.cell(leader), Change::Remove { ids: ids([leader]) }).await.expect("two stay");
    let left: BTreeSet<_> = &ids([1, 2, 3]) - &ids([leader]);
    assert_removed(&mut trio, leader).await;
    wait_for_voters(&trio, left.clone()).await;
    for id in left {
        add(trio.cell(id), &format!("after, at {id}"), 1).await.expect("two of two");
    }
    let id = trio.leader_id().await;
    assert_eq!(hits(trio.cell(id)).await, 3);
}

/// Guarantee G-7: all voters are replaced by one joint change, the leader among them, and then removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_voters_change_at_once() {
    let mut trio = Trio::start(small()).await;
    for id in 4..=6 {
        take_in(&mut trio, id).await;
    }
    add(trio.cell(4), "before", 1).await.expect("it is added");
    change(trio.cell(4), Change::Voters { ids: ids([4, 5, 6]) }).await.expect("they have caught up");
    wait_for_voters(&trio, ids([4, 5, 6])).await;
    until("one of the new ones leads", || (4..=6).any(|id| trio.cell(id).leadership().borrow().here)).await;
    change(trio.cell(1), Change::Remove { ids: ids([1, 2, 3]) }).await.expect("they only learn");
    for id in 1..=3 {
        assert_removed(&mut trio, id).await;
    }
    add(trio.cell(5), "after", 1).await.expect("the new ones go on");
    assert_eq!(hits(trio.cell(6)).await, 2);
    let digests = trio.digests().await;
    assert!(digests.len() == 3 && digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
    // They are a cell of their own: also after all of them were started again.
    for id in 4..=6 {
        trio.kill(id).await;
    }
    for id in 4..=6 {
        trio.start_replica(id).await.expect("its folder is whole");
    }
    assert_eq!(hits(trio.cell(4)).await, 2);
}

/// Guarantee G-7: the leader dies at any moment of a joint change: the cell goes on, and the change asked for again is made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joint_change_survives_its_leader() {
    for delay_ms in [0, 2, 5, 10, 25] {
        let mut trio = Trio::start(Tuning::default()).await;
        take_in(&mut trio, 4).await;
        take_in(&mut trio, 5).await;
        add(trio.cell(4), "before", 1).await.expect("it is added");
        let leader = trio.leader_id().await;
        let target: BTreeSet<_> = &ids([1, 2, 3, 4, 5]) - &ids([leader % 3 + 1]);
        let at = trio.cell(4).clone();
        let changing = tokio::spawn({
            let (at, ids) = (at.clone(), target.clone());
            async move { change(&at, Change::Voters { ids }).await }
        });
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        trio.kill(leader).await;
        changing.await.expect("no panic").expect("the next leader makes it");
        wait_for_voters(&trio, target).await;
        add(&at, "after", 1).await.expect("a majority runs");
        assert_eq!(hits(&at).await, 2, "the leader was killed after {delay_ms} ms");
        trio.start_replica(leader).await.expect("its folder is whole");
        trio.leader().await;
    }
}

/// Guarantee G-7: a replica that was removed while it was away comes back, disturbs nobody, and says what it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_replica_that_comes_back_is_harmless() {
    let mut trio = Trio::start(patient(Tuning::default())).await;
    let away = trio.follower_id().await;
    trio.kill(away).await;
    let at = trio.leader_id().await;
    change(trio.cell(at), Change::Remove { ids: ids([away]) }).await.expect("two stay");
    add(trio.cell(at), "meanwhile", 1).await.expect("two of two");
    let before = trio.leader().await;
    trio.start_replica(away).await.expect("it does not know yet");
    assert_removed(&mut trio, away).await;
    let after = trio.leader().await;
    assert_eq!((before.term, before.leader), (after.term, after.leader), "it has disturbed the others");
    // Also with an empty folder, and however it is told to begin.
    std::fs::remove_dir_all(trio.data(away)).expect("it is nobody's");
    trio.start_replica_with(away, |config| config.replace = true).await.expect_err("it was removed");
    let error = trio.start_replica(away).await.expect_err("it asks the others first");
    assert!(matches!(error, StartError::RemovedReplica { .. }), "{error}");
    assert_eq!(voters(trio.cell(at)).len(), 2);
}

/// Guarantee G-7: one replica after the other moves to other addresses while the cell works; all at once they find each
/// other by their settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_change() {
    let mut trio = Trio::start(Tuning::default()).await;
    for id in 1..=3 {
        let moved = free_member();
        trio.kill(id).await;
        let at = trio.follower_id().await;
        change(trio.cell(at), Change::SetAddress { id, member: moved.clone() }).await.expect("two are there");
        trio.members[id as usize - 1].1 = moved.clone();
        trio.start_replica(id).await.expect("its folder is whole, whatever the list says");
        add(trio.cell(id), &format!("{id} has moved"), 1).await.expect("it finds the leader");
        // It is needed for a majority now.
        let other = trio.follower_id().await;
        let other = if other == id { trio.leader_id().await } else { other };
        trio.kill(other).await;
        add(trio.cell(id), &format!("{id} counts"), 1).await.expect("the others find it");
        trio.start_replica(other).await.expect("its folder is whole");
        trio.leader().await;
        assert!(trio.cell(id).members().contains(&(id, moved, true)));
    }
    for id in 1..=3 {
        trio.kill(id).await;
    }
    for (_, member) in &mut trio.members {
        member.peer_address = free_member().peer_address;
    }
    for id in 1..=3 {
        trio.start_replica(id).await.expect("its folder is whole");
    }
    add(trio.cell(1), "all have moved", 1).await.expect("they find each other by their settings");
    for id in 1..=3 {
        assert_eq!(hits(trio.cell(id)).await, 7);
        let member = trio.member(id);
        change(trio.cell(id), Change::SetAddress { id, member }).await.expect("the cell learns of it");
    }
}

/// Guarantee G-7: a replica on a copied folder looks for the original before it stands for election. The others would vote for
/// it, because they know no leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_replica_looks_for_the_original_first() {
    let mut trio = Trio::start(Tuning::default()).await;
    trio.take_part().await;
    add(trio.cell(2), "first", 1).await.expect("all run");
    trio.kill(2).await;
    // Replica 2 lacks this entry, and votes for who has it.
    add(trio.cell(3), "before", 1).await.expect("two are a majority");
    for id in [1, 3] {
        trio.kill(id).await;
    }
    copy_folder(&trio.data(3), &trio.data(4));
    // These two vote, but never stand for election themselves.
    let never = Tuning { election_min: LIMIT * 10, election_max: LIMIT * 11, ..Tuning::default() };
    for id in 2..=3 {
        let tuning = never.clone();
        trio.start_replica_with(id, |config| config.tuning = tuning).await.expect("its folder is whole");
    }
    // It is known once the replica has read its log.
    let term = trio.cell(2).leadership().wait_for(|now| now.term > 0).await.expect("the replica runs").term;
    let (elsewhere, mut members) = (trio.member(4), trio.members.clone());
    members[2].1 = elsewhere;
    let copied = |config: &mut CellConfig| {
        config.replica = 3;
        config.members = members;
        config.join.clear();
    };
    trio.start_replica_with(4, copied).await.expect("its folder is whole");
    let trouble =
        format!("runs on a copy of the data folder of the replica at {}", trio.member(3).peer_address);
    until("it finds the original", || trio.cell(4).status().trouble.starts_with(&trouble)).await;
    assert_eq!(trio.cell(2).leadership().borrow().term, term, "there was an election");

    // The original gone, it may take part. The other one votes again: with its long election timeout, it would believe in the
    // last leader for as long.
    for id in 2..=3 {
        trio.kill(id).await;
    }
    trio.start_replica_with(2, |_| ()).await.expect("its folder is whole");
    until("it takes part", || trio.cell(4).status().trouble.is_empty()).await;
    add(trio.cell(4), "after", 1).await.expect("two are a majority");
}

/// A wrong address never makes one replica count for two: its messages are refused there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_address_counts_for_nobody() {
    let mut trio = Trio::start(Tuning::default()).await;
    let (leader, follower) = (trio.leader_id().await, trio.follower_id().await);
    let other = (1..=3).find(|id| ![leader, follower].contains(id)).expect("there are three");
    // The other one moves, and its new address leads to the follower, by another name of the same host.
    trio.kill(other).await;
    let peer_address = trio.member(follower).peer_address.replace("127.0.0.1", "localhost");
    let member = Member { peer_address, client_address: "127.0.0.1:1".to_owned() };
    change(trio.cell(leader), Change::SetAddress { id: other, member })
        .await
        .expect("it looks like an address");
    trio.cable(follower).pull();
    tokio::time::sleep(Duration::from_millis(300)).await;
    trio.cable(follower).plug();
    add(trio.cell(leader), "two of three", 1).await.expect("both are there");
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let demote = Change::Demote { ids: ids([trio.follower_id().await]) };
    let (error, _) = refusal(trio.cell(leader), demote).await;
    let expected = ChangeError::NoLiveMajority { voters: 2, silent: ids([other]) };
    assert_eq!(error, expected, "the other one does not answer");
}

/// Guarantee G-4: a replica whose folder is emptied and that is started with `bootstrap` all the same asks the others, gives
/// no vote it may have promised to somebody else, and is taken in again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_folder_with_bootstrap_gives_no_votes() {
    let mut trio = Trio::start(Tuning::default()).await;
    add(trio.cell(1), "before", 1).await.expect("it is added");
    assert_eq!(hits(trio.cell(2)).await, 1, "it knows that the cell exists");
    for id in 1..=3 {
        trio.kill(id).await;
    }
    std::fs::remove_dir_all(trio.data(1)).expect("it is lost");
    // Replica 2 has the newest data or 3 has; one of them with a replica that forgot must not be a majority.
    trio.start_replica(1).await.expect("it asks");
    trio.start_replica(2).await.expect("its folder is whole");
    tokio::time::sleep(Duration::from_secs(2)).await;
    for id in 1..=2 {
        knows_no_leader(trio.cell(id)).await;
    }
    until("it waits for its repair", || trio.cell(1).status().trouble.starts_with("being replaced")).await;
    // Started again it is no wiser.
    trio.kill(1).await;
    trio.start_replica(1).await.expect("it asks again");
    trio.start_replica(3).await.expect("its folder is whole");
    until("it is repaired", || trio.cell(1).status().trouble.is_empty()).await;
    assert_eq!(hits(trio.cell(1)).await, 1);
    wait_for_voters(&trio, ids([1, 2, 3])).await;
    trio.kill(2).await;
    add(trio.cell(1), "after", 1).await.expect("two are a majority");
    assert_eq!(hits(trio.cell(3)).await, 2);
}

/// A new cell starts with a majority of its members; who comes later is taken in. One alone starts nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cell_starts_with_a_majority() {
    let founding_wait = Duration::from_millis(500);
    let mut trio = Trio::of_none(Tuning { founding_wait, ..Tuning::default() });
    trio.start_replica(1).await.expect("an empty folder");
    tokio::time::sleep(founding_wait * 3).await;
    let status = trio.cell(1).status();
    assert!(status.trouble.starts_with("new: asking the other members"), "{status:?}");
    trio.start_replica(2).await.expect("an empty folder");
    add(trio.cell(1), "two of three", 1).await.expect("two are a majority");
    trio.start_replica(3).await.expect("an empty folder");
    until("it is a full member", || trio.cell(3).status().trouble.is_empty()).await;
    assert_eq!(hits(trio.cell(3)).await, 1);
    wait_for_voters(&trio, ids([1, 2, 3])).await;
    trio.kill(1).await;
    add(trio.cell(3), "with the late one", 1).await.expect("two are a majority");
}

/// All members of a new cell at once: nobody waits, and nobody is taken for one that came late.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cell_starts_at_once() {
    for _ in 0..5 {
        let trio = Trio::start(Tuning { founding_wait: 10 * LIMIT, ..Tuning::default() }).await;
        add(trio.cell(1), "first", 1).await.expect("all are there");
        assert_eq!(voters(trio.cell(2)), ids([1, 2, 3]));
        let status = trio.cell(trio.leader_id().await).status();
        // The members' first entry, one of each leader, the cell's version and the increment: no member was taken out and in.
        assert!(status.last_log_index <= 3 + status.leadership.term, "{status:?}");
    }
}
