//! What proves to a leader that it still leads. Answers that reach it late do not.

use tokio::time::{Instant, sleep};

use crate::availability::{delayed, ids, settled};
use crate::paused::{MS, Path, PausedCell, write};

/// Guarantees G-2, S-2: the followers could have elected another leader since they sent their answers. The first
/// answer commits an entry, and the second seems to acknowledge the news of this commit.
#[tokio::test(start_paused = true)]
async fn late_acknowledgements_of_an_entry_confirm_no_read() {
    let cell = PausedCell::start(&[MS; 3]).await;
    write(&cell.replicas[0].cell).await;
    sleep(MS * 2_000).await;
    let leader = &cell.replicas[cell.leader().await];
    let followers: Vec<_> = (1..=3).filter(|id| *id != leader.id).collect();
    let blocked = Path { largest: Some(0), ..Path::default() };

    for follower in &followers {
        cell.wires.set(*follower, leader.id, blocked);
    }
    let read = async {
        sleep(MS * 10).await;
        for follower in &followers {
            cell.wires.set(leader.id, *follower, blocked);
        }
        leader.cell.read_barrier(Instant::now() + MS * 1_000).await
    };
    let answers_arrive = async {
        for follower in &followers {
            sleep(MS * 20).await;
            cell.wires.set(*follower, leader.id, Path::default());
        }
    };
    let ((), read, ()) = tokio::join!(write(&leader.cell), read, answers_arrive);
    assert!(read.is_err(), "no follower has heard of the leader since the read began: {read:?}");
}

/// Guarantee G-2: the follower sent its answer before the read began.
#[tokio::test(start_paused = true)]
async fn a_late_answer_to_a_heartbeat_confirms_no_read() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    let blocked = Path { largest: Some(0), ..Path::default() };
    cell.wires.block(leader, other);
    cell.wires.set(one, leader, blocked);
    sleep(MS * 100).await;
    cell.wires.set(leader, one, blocked);
    let answer_arrives = async {
        sleep(MS * 10).await;
        cell.wires.set(one, leader, Path::default());
    };
    let (read, ()) =
        tokio::join!(cell.replicas[0].cell.read_barrier(Instant::now() + MS * 100), answer_arrives);
    assert!(read.is_err(), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn a_read_at_one_of_two_followers_takes_one_round_trip() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    let read = |limit| cell.replicas[1].cell.read_barrier(Instant::now() + limit);
    read(MS * 100).await.expect("it opens its stream");
    cell.wires.set(leader, one, delayed(MS * 20));
    cell.wires.set(leader, other, delayed(MS * 20));
    read(MS * 30).await.expect("it needs no heartbeat");
}

/// Guarantee G-2: the other three could have elected another leader.
#[tokio::test(start_paused = true)]
async fn one_of_four_followers_confirms_no_read() {
    let cell = settled(5).await;
    let [leader, _, far @ ..] = ids::<5>(&cell);
    far.into_iter().for_each(|follower| cell.wires.block(leader, follower));
    let read = cell.replicas[1].cell.read_barrier(Instant::now() + MS * 100).await;
    assert!(read.is_err(), "{read:?}");
}
