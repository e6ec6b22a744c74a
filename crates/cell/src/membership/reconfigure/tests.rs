//! Tests that need a change of the members which only openraft itself can make.

use bramah_wire::transport::Tcp;

use super::*;
use crate::membership::waits_to_enter;
use crate::storage::disk::RealDisk;
use crate::{Cell, CellConfig, Tuning, WallClock, World};

const LIMIT: Duration = Duration::from_secs(30);

fn member(port: u16) -> Member {
    Member { peer_address: format!("127.0.0.1:{port}"), client_address: format!("127.0.0.2:{port}") }
}

async fn start(folder: &tempfile::TempDir, replica: ReplicaId, join: Vec<String>) -> Cell {
    let members = if replica == 1 { vec![(1, member(1))] } else { Vec::new() };
    let config = CellConfig {
        cell: "test".to_owned(),
        replica,
        data: folder.path().join(format!("replica-{replica}")),
        members,
        bootstrap: replica == 1,
        replace: false,
        join,
        peers_listen: "127.0.0.1:0".to_owned(),
        tuning: Tuning::default(),
    };
    let world = World { disk: Arc::new(RealDisk), transport: Arc::new(Tcp), clock: WallClock::system() };
    Cell::start(config, world).await.expect("an empty folder")
}

/// A cell of one voter, which leads, and a learner 4 that does not run.
async fn one_and_a_learner(folder: &tempfile::TempDir) -> Cell {
    let cell = start(folder, 1, Vec::new()).await;
    let mut leadership = cell.leadership();
    timeout(LIMIT, leadership.wait_for(|now| now.here)).await.expect("in time").map(drop).expect("it runs");
    let add = Change::Add { id: 4, member: member(4) };
    cell.change_members(add, Instant::now() + LIMIT).await.expect("it leads");
    cell
}

/// Guarantee G-7: a leader removes a member to add it again with an empty log, and dies before it adds it.
/// The next leader adds the member again, with its address, although nobody's settings name it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_added_again_is_not_lost_with_the_leader() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cell = one_and_a_learner(&folder).await;
    let gone = ChangeMembers::RemoveNodes(Ids::from([4]));
    cell.parts().0.raft.change_membership(gone, false).await.expect("it leads");
    let deadline = Instant::now() + LIMIT;
    while !cell.members().contains(&(4, member(4), false)) {
        assert!(Instant::now() < deadline, "lost: {:?}", cell.members());
        sleep(POLL_INTERVAL).await;
    }
    cell.stop().await;
}

/// Guarantee G-7: a member that is about to be added again still counts as a member for other changes: it has
/// to catch up.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_about_to_be_added_again_is_known() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cell = one_and_a_learner(&folder).await;
    // Nobody adds it again while this test has the turn.
    let turn = cell.parts().1.turn.lock().await;
    let gone = ChangeMembers::RemoveNodes(Ids::from([4]));
    cell.parts().0.raft.change_membership(gone, false).await.expect("it leads");
    let vote = Change::Promote { ids: Ids::from([4]) };
    let error = cell.change_members(vote, Instant::now() + Duration::from_secs(2)).await;
    let error = error.expect_err("it does not run");
    assert!(matches!(error, ChangeError::NotCaughtUp { id: 4, .. }), "{error}");
    drop(turn);
    cell.stop().await;
}

/// A change waits for its turn until its deadline, and then says that another change is under way.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_its_turn() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cell = one_and_a_learner(&folder).await;
    let turn = cell.parts().1.turn.lock().await;
    let remove = Change::Remove { ids: Ids::from([4]) };
    let error = cell.change_members(remove.clone(), Instant::now() + Duration::from_secs(2)).await;
    assert_eq!(error.expect_err("it has no turn"), ChangeError::UnderWay);
    let removing = cell.change_members(remove, Instant::now() + LIMIT);
    let ended = async {
        sleep(TURN_LIMIT * 3).await;
        drop(turn);
    };
    let (removed, ()) = tokio::join!(removing, ended);
    removed.expect("it is its turn");
    cell.stop().await;
}

/// Guarantee G-4: a request to take away the vote of a replica does nothing if the replica no longer waits
/// for it, even if the leader only finds out when it is the request's turn.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_nobody_waits_for_takes_away_no_vote() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cell = one_and_a_learner(&folder).await;
    let (replica, reconfiguration) = cell.parts();
    // Not the end of the log: the status may lag, and the leader appends entries of its own.
    let newest_change = || replica.raft.with_raft_state(|state| *state.membership_state.effective().log_id());
    let before = newest_change().await.expect("it runs");
    let waits = async { Err(Status::aborted("it does not wait")) };
    let error = reconfiguration.restart_voter(4, waits).await.expect_err("it does not wait");
    assert_eq!((error.code(), newest_change().await.expect("it runs")), (tonic::Code::Aborted, before));

    // A replica that nobody has added waits to enter for as long as it runs.
    let joining = start(&folder, 5, vec![cell.peer_address().to_string()]).await;
    let address = joining.peer_address().to_string();
    let error =
        waits_to_enter(&replica.network, "test", 5, &address, 77).await.expect_err("not for this one");
    assert_eq!(error.code(), tonic::Code::Aborted, "{error}");
    joining.kill().await;
    cell.stop().await;
}
