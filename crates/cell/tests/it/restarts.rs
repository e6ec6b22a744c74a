//! What counts as a restart of all replicas (guarantee M-4).

use bramah_machine::{Answer, Command, Identity, OpenSession, Request};
use tokio::time::{Instant, sleep};

use crate::availability::settled;
use crate::paused::{LIMIT, MS, write};

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_without_writes_is_no_restart_of_all_replicas() {
    for all_at_once in [false, true] {
        let mut cell = settled(3).await;
        let open = OpenSession { lease_ms: 60_000, client: "witness".to_owned(), secret: [7; 16] };
        let open = Request { identity: Identity::Key(b"open".to_vec()), command: Command::OpenSession(open) };
        let opened = cell.replicas[0].cell.propose(&open, Instant::now() + LIMIT).await.unwrap().unwrap();
        let Answer::SessionOpened { session, .. } = opened else { panic!("{opened:?}") };
        if all_at_once {
            for replica in &cell.replicas {
                replica.kill().await;
            }
        }
        for _ in 0..3 {
            let replica = cell.replicas.remove(0).restart(&cell.wires).await;
            cell.replicas.push(replica);
            sleep(MS * 3_000).await;
        }
        let leader = &cell.replicas[cell.leader().await].cell;
        write(leader).await;
        assert_eq!(leader.read(|state| state.may_have_lost(session, u64::MAX)), all_at_once);
    }
}
