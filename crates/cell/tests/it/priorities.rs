//! The lead goes to the healthy voter with the highest priority, and stays there (guarantee G-15).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_cell::ReplicaId;
use tokio::time::{Instant, sleep};

use crate::availability::{delayed, ids, large_write, settled};
use crate::paused::{MS, Path, PausedCell, until, write};

const SECOND: Duration = Duration::from_secs(1);

fn set_priorities(cell: &PausedCell, priorities: &[u8]) {
    for (replica, priority) in cell.replicas.iter().zip(priorities) {
        replica.cell.set_leader_priority(*priority);
    }
}

/// Changes all links of one replica, in both directions.
fn set_links(cell: &PausedCell, id: ReplicaId, path: Path) {
    for other in cell.replicas.iter().filter(|other| other.id != id) {
        cell.wires.set(id, other.id, path);
        cell.wires.set(other.id, id, path);
    }
}

/// Returns how long it takes until the replica at this position leads.
async fn wait_for_lead(cell: &PausedCell, position: usize) -> Duration {
    let began = Instant::now();
    until("it leads", || cell.replicas[position].cell.leadership().borrow().here).await;
    began.elapsed()
}

async fn assert_no_election(cell: &PausedCell, seconds: u32) {
    let term = cell.term();
    for _ in 0..seconds {
        write(&cell.replicas[0].cell).await;
        sleep(SECOND).await;
    }
    assert_eq!(cell.term(), term);
}

#[tokio::test(start_paused = true)]
async fn the_highest_priority_takes_the_lead_and_keeps_it_at_a_distant_site() {
    let cell = settled(3).await;
    let [_, preferred] = ids(&cell);
    // With equal priorities, a leader at this distance hands over.
    set_links(&cell, preferred, delayed(MS * 40));
    let term = cell.term();
    set_priorities(&cell, &[1, 3, 0]);
    assert!(wait_for_lead(&cell, 1).await >= SECOND * 9);
    assert_eq!(cell.term(), term + 1);
    assert_no_election(&cell, 25).await;
    assert!(cell.replicas.iter().all(|replica| replica.cell.why_not_preferred_leader().is_none()));
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_voter_gets_the_lead_only_when_it_has_recovered() {
    for (path, sync_ms, why) in [
        (Path { loss_percent: 15, ..Path::default() }, 1, "lose packets"),
        (delayed(MS * 100), 1, "much slower"),
        (Path::default(), 300, "much slower"),
        (Path::default(), 1_500, "disk is full or slow"),
        (Path { largest: Some(0), ..Path::default() }, 1, "does not answer"),
    ] {
        let cell = settled(3).await;
        let [_, preferred] = ids(&cell);
        set_priorities(&cell, &[1, 2, 1]);
        sleep(SECOND * 2).await;
        set_links(&cell, preferred, path);
        cell.replicas[1].sync_ms.store(sync_ms, Ordering::Relaxed);
        assert_no_election(&cell, 25).await;
        let said = cell.replicas[0].cell.why_not_preferred_leader().unwrap_or_default();
        assert!(said.contains(why), "{why}: {said}");
        if sync_ms == 1 {
            cell.wires.heal();
            wait_for_lead(&cell, 1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn not_even_an_arbiter_hands_over_to_a_voter_that_lags() {
    let cell = settled(3).await;
    let [leader, lagging] = ids(&cell);
    cell.wires.set(leader, lagging, Path { largest: Some(1_000), ..Path::default() });
    let written = cell.replicas[0].cell.propose(&large_write(5_000), Instant::now() + SECOND).await;
    written.expect("a majority runs").expect("it is written");
    set_priorities(&cell, &[1, 2, 1]);
    sleep(SECOND * 2 + MS).await;
    let said = cell.replicas[0].cell.why_not_preferred_leader().unwrap_or_default();
    assert!(said.contains("not caught up"), "{said}");
    set_priorities(&cell, &[0]);
    assert!(wait_for_lead(&cell, 2).await < MS * 1_100);
}

#[tokio::test(start_paused = true)]
async fn a_preferred_leader_on_very_slow_links_gives_way_for_good() {
    let cell = settled(3).await;
    let [leader] = ids(&cell);
    set_priorities(&cell, &[2, 0, 1]);
    for delay_ms in [20, 50, 100] {
        set_links(&cell, leader, delayed(MS * delay_ms));
        sleep(SECOND).await;
    }
    wait_for_lead(&cell, 2).await;
    assert_no_election(&cell, 25).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_fails_whenever_it_leads_waits_longer_each_time() {
    let cell = settled(3).await;
    let [preferred] = ids(&cell);
    set_priorities(&cell, &[2, 1, 1]);
    for probation in [10, 20] {
        sleep(SECOND * 2).await;
        set_links(&cell, preferred, Path { largest: Some(0), ..Path::default() });
        sleep(SECOND * 4).await;
        cell.wires.heal();
        let waited = wait_for_lead(&cell, 0).await.as_secs();
        assert!((probation - 1..probation + 5).contains(&waited), "{waited} s instead of {probation} s");
    }
}

#[tokio::test(start_paused = true)]
async fn the_successor_of_a_leader_that_dies_or_stops_is_chosen_by_priority() {
    for (dies, priorities, successor) in
        [(true, [3, 2, 1], 0), (true, [3, 1, 2], 1), (false, [3, 1, 0], 0), (false, [3, 0, 1], 1)]
    {
        let mut cell = settled(3).await;
        set_priorities(&cell, &priorities);
        sleep(SECOND * 2).await;
        let term = cell.term();
        match dies {
            true => assert!(cell.crash_the_leader().await < MS * 50),
            false => cell.replicas.remove(0).cell.stop().await,
        }
        assert_eq!((cell.leader().await, cell.term()), (successor, term + 1), "{dies} {priorities:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_arbiter_with_the_only_complete_log_leads_until_another_voter_has_it() {
    let mut cell = settled(3).await;
    let [leader, other] = ids(&cell);
    set_priorities(&cell, &[2, 1, 0]);
    sleep(SECOND * 2).await;
    cell.wires.block(leader, other);
    write(&cell.replicas[0].cell).await;
    assert!(cell.crash_the_leader().await < MS * 500);
    assert_eq!(cell.leader().await, 1);
    assert!(wait_for_lead(&cell, 0).await < SECOND * 2);
    assert_no_election(&cell, 15).await;
}

#[tokio::test(start_paused = true)]
async fn an_arbiter_hands_over_even_to_much_slower_voters() {
    let cell = settled(3).await;
    cell.replicas[1..].iter().for_each(|replica| replica.sync_ms.store(250, Ordering::Relaxed));
    assert_no_election(&cell, 5).await;
    set_priorities(&cell, &[0, 2, 1]);
    assert!(wait_for_lead(&cell, 1).await < SECOND * 5);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_loses_packets_has_no_head_start() {
    let mut cell = settled(5).await;
    let [_, lossy] = ids(&cell);
    set_priorities(&cell, &[4, 3, 2, 1, 1]);
    set_links(&cell, lossy, Path { loss_percent: 25, ..Path::default() });
    assert_no_election(&cell, 25).await;
    // Its campaign would succeed, so only its rank holds it back.
    cell.wires.heal();
    sleep(SECOND).await;
    cell.crash_the_leader().await;
    assert_eq!(cell.leader().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_cannot_connect_to_the_leader_does_not_get_the_lead() {
    let cell = settled(3).await;
    let [leader, preferred] = ids(&cell);
    cell.wires.set(preferred, leader, Path { refuses: true, ..Path::default() });
    cell.wires.reset(preferred, leader);
    set_priorities(&cell, &[1, 2, 1]);
    assert_no_election(&cell, 15).await;
    cell.wires.heal();
    wait_for_lead(&cell, 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_lead_returns_after_a_move_to_a_lower_priority() {
    let cell = settled(3).await;
    let [_, other] = ids(&cell);
    set_priorities(&cell, &[2, 1, 1]);
    cell.replicas[0].cell.transfer_leadership(other).await;
    wait_for_lead(&cell, 1).await;
    sleep(SECOND).await;
    assert!(wait_for_lead(&cell, 0).await < SECOND * 12);
}
