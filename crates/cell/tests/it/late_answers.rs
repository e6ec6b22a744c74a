//! Answers that reach a leader late do not prove that it still leads.

use tokio::time::{Instant, sleep};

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
