//! A replica that returns with an empty folder, or with an earlier one, cannot split the cell (guarantees G-4, G-21).

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_cell::internal::propose_tagged;
use bramah_cell::{Cell, CellConfig, Change, ReplicaId};
use bramah_machine::internal::{NoteMembers, roster};
use bramah_machine::{Command, Identity, NEWEST_VERSION, Request, SetContents};
use tokio::time::{Instant, sleep};

use crate::paused::{LIMIT, MS, Path, PausedCell, Replica, Wires, config, member, start, until, write};
use crate::trio::path;

/// Many election timeouts.
const LONG: Duration = Duration::from_secs(10);

async fn change(cell: &Cell, change: Change) {
    cell.change_members(change, Instant::now() + LIMIT).await.unwrap();
}

fn is_well(replica: &Replica) -> bool {
    replica.cell.status().trouble.is_empty()
}

/// Replica 1 has founded the cell alone and written 200 kB. It is a learner now, and has lost its folder. The others vote.
async fn cell_without_its_founder() -> PausedCell {
    let mut cell = PausedCell::start(&[MS]).await;
    let founder = cell.replicas.remove(0);
    for _ in 0..200 {
        let contents = vec![0; 1_000].into();
        let set = SetContents { path: path("/early"), contents, if_generation: None, parents: false };
        let request = Request { identity: Identity::Anonymous, command: Command::SetContents(set) };
        founder.cell.propose(&request, Instant::now() + LIMIT).await.unwrap().unwrap();
    }
    for id in 2..=4 {
        cell.replicas.push(start(&cell.wires, config(id, 1), MS).await.unwrap());
        change(&founder.cell, Change::Add { id, member: member(id) }).await;
        change(&founder.cell, Change::Promote { ids: [id].into() }).await;
    }
    change(&cell.replicas[0].cell, Change::Demote { ids: [1].into() }).await;
    write(&cell.replicas[0].cell).await;
    founder.kill().await;
    cell
}

/// Starts replica 1 with `--join`, and breaks its links when it has only entries that make it the only voter.
async fn rejoin_in_part(wires: &Wires) -> Replica {
    let others = 2..=4;
    for other in others.clone() {
        wires.set(other, 1, Path { bytes_per_connection: Some(150_000), ..Path::default() });
    }
    let join = others.clone().map(|id| member(id).peer_address).collect();
    let rejoining = CellConfig { bootstrap: false, members: Vec::new(), join, ..config(1, 1) };
    let founder = start(wires, rejoining, MS).await.unwrap();
    until("it has the first entries", || founder.cell.status().applied_index > 0).await;
    others.for_each(|other| wires.block(other, 1));
    sleep(MS * 100).await;
    assert_eq!(founder.cell.status().voter_sets, [BTreeSet::from([1])]);
    founder
}

async fn assert_waits_and_is_repaired(cell: &PausedCell, founder: &Replica) {
    sleep(LONG).await;
    assert!(!founder.cell.leadership().borrow().here, "it leads a second cell");
    assert!(founder.cell.absence().is_some());
    cell.wires.heal();
    let revision = cell.replicas[0].cell.status().revision;
    until("it has caught up", || is_well(founder) && founder.cell.status().revision == revision).await;
    assert_eq!(founder.cell.status().voter_sets, [BTreeSet::from([2, 3, 4])]);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_founder_does_not_lead_with_a_part_of_the_log() {
    let cell = cell_without_its_founder().await;
    let founder = rejoin_in_part(&cell.wires).await;
    assert_waits_and_is_repaired(&cell, &founder).await;
}

#[tokio::test(start_paused = true)]
async fn an_emptied_founder_does_not_lead_after_a_crash_while_it_catches_up() {
    let cell = cell_without_its_founder().await;
    let founder = rejoin_in_part(&cell.wires).await.restart(&cell.wires).await;
    assert_waits_and_is_repaired(&cell, &founder).await;
}

/// Release 68e6f148 removed the marker at the first contact with the leader.
#[tokio::test(start_paused = true)]
async fn an_emptied_founder_does_not_lead_if_an_older_binary_has_removed_its_marker() {
    let cell = cell_without_its_founder().await;
    let founder = rejoin_in_part(&cell.wires).await;
    founder.remove_file("/data/replacing");
    let founder = founder.restart(&cell.wires).await;
    assert_waits_and_is_repaired(&cell, &founder).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_removed_while_it_catches_up_ends() {
    let cell = cell_without_its_founder().await;
    let founder = rejoin_in_part(&cell.wires).await;
    change(&cell.replicas[0].cell, Change::Remove { ids: [1].into() }).await;
    cell.wires.heal();
    until("it ends", || founder.cell.ended().is_some_and(|why| why.contains("removed"))).await;
}

/// Returns the leader and the two followers of a cell that records folders.
async fn three() -> (Wires, [Replica; 3]) {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    until("the version is raised", || {
        cell.replicas.iter().all(|it| it.cell.status().version == NEWEST_VERSION)
    })
    .await;
    let leader = cell.leader().await;
    cell.replicas.swap(0, leader);
    (cell.wires, cell.replicas.try_into().ok().unwrap())
}

fn counts_as_voter(member: &Replica, id: ReplicaId) -> bool {
    member.cell.status().voter_sets.iter().any(|voters| voters.contains(&id))
}

/// Waits until `witness` counts the emptied replica as a voter again. It must know the new folder by then.
async fn assert_folder_comes_before_vote(witness: &Replica, id: ReplicaId) {
    until("it is no voter", || !counts_as_voter(witness, id)).await;
    until("it is a voter again", || {
        witness.cell.members().iter().any(|it| it.0 == id && it.2) && counts_as_voter(witness, id)
    })
    .await;
    assert!(witness.cell.read(roster).folders.get(&id) > Some(&0));
}

#[tokio::test(start_paused = true)]
async fn a_folder_is_recorded_before_its_replica_gets_its_vote_back() {
    let (wires, [_leader, witness, emptied]) = three().await;
    emptied.kill().await;
    let _again = start(&wires, CellConfig { replace: true, ..config(emptied.id, 3) }, MS);
    assert_folder_comes_before_vote(&witness, emptied.id).await;
}

#[tokio::test(start_paused = true)]
async fn a_folder_is_recorded_before_an_operator_promotes_its_replica() {
    let (wires, [leader, witness, _other]) = three().await;
    let _new = start(&wires, config(4, 3), MS).await.unwrap();
    change(&leader.cell, Change::Add { id: 4, member: member(4) }).await;
    let promotion = change(&leader.cell, Change::Promote { ids: [4].into() });
    tokio::join!(promotion, assert_folder_comes_before_vote(&witness, 4));
}

/// Leaves the record of a later folder of `earlier` in the log of `witness`, which cannot apply it, and kills the leader.
async fn record_only_in_the_log(wires: &Wires, leader: &Replica, witness: &Replica, earlier: &Replica) {
    wires.block(leader.id, earlier.id);
    wires.set(witness.id, leader.id, Path { largest: Some(0), ..Path::default() });
    let before = witness.cell.status().last_log_index;
    let record = NoteMembers::Folders(vec![(earlier.id, 1_000)]);
    propose_tagged(&leader.cell, &record, Instant::now() + MS * 20).await.unwrap_err();
    assert!(witness.cell.status().last_log_index > before);
    leader.kill().await;
}

async fn assert_gets_no_vote(witness: &Replica, earlier: &Replica) {
    until("the earlier folder ends", || {
        assert!(!witness.cell.leadership().borrow().here, "the earlier folder has elected it");
        earlier.cell.ended().is_some_and(|why| why.contains("an earlier folder"))
    })
    .await;
}

/// The connection between the two is older than the record.
#[tokio::test(start_paused = true)]
async fn a_member_refuses_an_earlier_folder_before_it_has_applied_the_record() {
    let (wires, [leader, witness, earlier]) = three().await;
    record_only_in_the_log(&wires, &leader, &witness, &earlier).await;
    assert_gets_no_vote(&witness, &earlier).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_finds_the_record_of_a_folder_in_its_log_after_a_restart() {
    let (wires, [leader, witness, earlier]) = three().await;
    wires.block(witness.id, earlier.id);
    record_only_in_the_log(&wires, &leader, &witness, &earlier).await;
    let witness = witness.restart(&wires).await;
    wires.heal();
    assert_gets_no_vote(&witness, &earlier).await;
}
