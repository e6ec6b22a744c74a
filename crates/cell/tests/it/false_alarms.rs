//! A healthy leader keeps its term through faults that only look like its failure (guarantee G-6).

use tokio::time::sleep;

use crate::availability::{ids, settled};
use crate::paused::{MS, Path, write};

/// The two grant each other's pre-votes. A vote on their disks would make them refuse the leader after the restart.
#[tokio::test(start_paused = true)]
async fn a_minority_that_restarts_while_it_is_cut_off_deposes_nobody() {
    let mut cell = settled(5).await;
    let ([majority @ .., one, other], term) = (ids::<5>(&cell), cell.term());
    for id in majority {
        cell.wires.block(id, one);
        cell.wires.block(id, other);
    }
    // A vote that was written ahead is taken back when the log rests, so the moment matters.
    for running_ms in [3_000, 530, 570, 610] {
        sleep(MS * running_ms).await;
        for replica in cell.replicas.split_off(3) {
            cell.replicas.push(replica.restart(&cell.wires).await);
        }
    }
    sleep(MS * 1_500).await;
    cell.wires.heal();
    write(&cell.replicas[4].cell).await;
    assert_eq!((cell.leader().await, cell.term()), (0, term));
}

/// A firewall is reloaded. The leader's own connections stay open, with or without entries on them.
#[tokio::test(start_paused = true)]
async fn a_moment_of_refusals_is_no_dead_process() {
    let cell = settled(3).await;
    let ([leader, followers @ ..], term) = (ids::<3>(&cell), cell.term());
    for refused_ms in [60, 60, 1_000] {
        for follower in followers {
            cell.wires.set(follower, leader, Path { refuses: true, ..Path::default() });
            cell.wires.reset(follower, leader);
        }
        sleep(MS * refused_ms).await;
        cell.wires.heal();
        write(&cell.replicas[1].cell).await;
        sleep(MS * 1_000).await;
    }
    assert_eq!((cell.leader().await, cell.term()), (0, term));
}
