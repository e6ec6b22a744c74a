//! When a follower learns that an entry is committed (guarantee G-3).

use tokio::time::{Instant, sleep};

use crate::availability::settled;
use crate::paused::{MS, PausedCell, write};

/// Whether the first follower applies a lone write within 5 ms. It always does within 15 ms.
async fn applies_at_once(cell: &PausedCell) -> bool {
    let has_applied =
        || cell.replicas[1].cell.status().applied_index == cell.replicas[0].cell.status().applied_index;
    // A heartbeat would bring the news, too, but none follows an entry closely.
    write(&cell.replicas[0].cell).await;
    write(&cell.replicas[0].cell).await;
    sleep(MS * 5).await;
    let at_once = has_applied();
    sleep(MS * 10).await;
    assert!(has_applied());
    at_once
}

#[tokio::test(start_paused = true)]
async fn only_a_follower_with_clients_learns_of_a_commit_at_once() {
    let cell = settled(3).await;
    let follower = &cell.replicas[1].cell;
    for client in ["events", "session", "read", "write", "local read"] {
        sleep(MS * 1_100).await;
        assert!(!applies_at_once(&cell).await, "before {client}");
        let _events = (client == "events").then(|| follower.events());
        let _session = (client == "session").then(|| follower.follow(bramah_machine::SessionId(0)));
        if client == "read" {
            follower.read_barrier(Instant::now() + MS * 100).await.expect("there is a leader");
        } else if client == "write" {
            write(follower).await;
        } else if client == "local read" {
            follower.note_local_read();
        }
        assert!(applies_at_once(&cell).await, "with {client}");
    }
}
