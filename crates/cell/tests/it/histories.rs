//! A cell tells its own history from others with its name (guarantee B-7), and no task ends unnoticed.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::ReplicaId;
use bramah_cell::recovery::{RestorePart, roll_call};
use bramah_wire::transport::Transport;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::paused::{MS, PausedCell, Replica, Wires, config, member, socket_of, start, until, write};

const SECOND: Duration = Duration::from_secs(1);

fn history(replica: &Replica) -> u64 {
    replica.cell.read(|state| state.history().id)
}

/// Both cells have the same id, so Raft alone would mix their logs.
#[tokio::test(start_paused = true)]
async fn a_survivor_and_a_cell_that_was_founded_again_report_each_other() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    let survivor = cell.replicas.remove(2);
    write(&survivor.cell).await;
    survivor.cell.read_barrier(tokio::time::Instant::now() + SECOND).await.expect("it has a leader");
    for lost in cell.replicas.drain(..) {
        cell.wires.block(lost.id, 3);
        lost.kill().await;
    }
    for starting in [1, 2].map(|id| start(&cell.wires, config(id, 3), MS)) {
        cell.replicas.push(starting.await.expect("no panic"));
    }
    until("it is founded again", || cell.replicas.iter().all(|replica| history(replica) != 0)).await;
    assert_eq!(survivor.cell.id(), cell.replicas[0].cell.id());
    let old = history(&survivor);
    assert_ne!(old, history(&cell.replicas[0]));

    cell.wires.heal();
    until("all report it", || cell.replicas.iter().chain([&survivor]).all(|it| it.cell.namesake().is_some()))
        .await;
    sleep(SECOND * 5).await;
    write(&cell.replicas[0].cell).await;
    assert_eq!((history(&survivor), survivor.leader()), (old, None));
    survivor.kill().await;
    until("the report ends", || cell.replicas[0].cell.namesake().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn empty_members_found_no_cell_beside_a_restored_one_that_starts_late() {
    let wires = Wires::default();
    [2, 3].into_iter().for_each(|id| wires.block(1, id));
    let restored = start(&wires, config(1, 1), MS).await.expect("no panic");
    let mut empty = Vec::new();
    for starting in [2, 3].map(|id| start(&wires, config(id, 3), MS)) {
        empty.push(starting.await.expect("no panic"));
    }
    sleep(SECOND * 20).await;
    assert!(empty.iter().all(|replica| replica.leader().is_none()), "they wait for the first member");
    wires.heal();
    sleep(SECOND * 60).await;
    assert!(empty.iter().all(|replica| replica.leader().is_none()));
    assert!(empty.iter().chain([&restored]).all(|replica| replica.cell.namesake().is_some()));
}

fn wait_for_restore(wires: &Wires, id: ReplicaId) -> JoinHandle<RestorePart> {
    wires.dns().names.insert(member(id).peer_address, vec![socket_of(id)]);
    let transport: Arc<dyn Transport> = wires.plug(id);
    tokio::spawn(async move { roll_call(&config(id, 3), &transport).await.expect("the port is free") })
}

#[tokio::test(start_paused = true)]
async fn the_first_member_restores_only_when_all_say_that_they_are_empty() {
    let wires = Wires::default();
    let (mut first, second) = (wait_for_restore(&wires, 1), wait_for_restore(&wires, 2));
    assert!(timeout(SECOND * 60, &mut first).await.is_err(), "the silent one may have the cell");
    let third = wait_for_restore(&wires, 3);
    assert_eq!(first.await.unwrap(), RestorePart::Restore);
    assert!(!second.is_finished() && !third.is_finished());

    let restored = start(&wires, config(1, 1), MS).await.expect("no panic");
    write(&restored.cell).await;
    assert_eq!([second.await.unwrap(), third.await.unwrap()], [RestorePart::Replace; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_first_member_that_lost_its_folder_restores_nothing_beside_its_cell() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    cell.replicas.remove(0).kill().await;
    assert_eq!(wait_for_restore(&cell.wires, 1).await.unwrap(), RestorePart::Replace);
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_until_a_forgotten_folder_is_gone() {
    let mut cell = PausedCell::start(&[MS; 3]).await;
    let forgotten = cell.replicas.remove(2);
    for replica in cell.replicas.drain(..) {
        replica.kill().await;
    }
    sleep(SECOND * 10).await;
    let (mut first, _second) = (wait_for_restore(&cell.wires, 1), wait_for_restore(&cell.wires, 2));
    assert!(timeout(SECOND * 60, &mut first).await.is_err());
    forgotten.kill().await;
    let _third = wait_for_restore(&cell.wires, 3);
    assert_eq!(first.await.unwrap(), RestorePart::Restore);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_panics_ends_its_replica_and_is_named() {
    let paused = PausedCell::start(&[MS]).await;
    let cell = &paused.replicas[0].cell;
    cell.supervise("this test", async { std::panic::resume_unwind(Box::new(())) }).await;
    timeout(SECOND * 10, cell.failed()).await.expect("it ends");
    assert!(cell.status().trouble.contains("the task for this test has panicked"));
}
