//! A connected majority serves, with the default timeouts (guarantees G-6 and G-13).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_cell::ReplicaId;
use bramah_machine::{Command, Identity, Request, SetContents};
use tokio::time::{Instant, sleep, timeout};

use crate::paused::{LIMIT, MS, Path, PausedCell, Replica, Wires, until, write};
use crate::trio::path;

const SECOND: Duration = Duration::from_secs(1);

/// A sync time that outlasts any test.
const HUNG_MS: u64 = 600_000;

/// A cell that has settled, with its leader first.
pub(crate) async fn settled(replicas: usize) -> PausedCell {
    let mut cell = PausedCell::start(&vec![MS; replicas]).await;
    write(&cell.replicas[0].cell).await;
    sleep(SECOND * 2).await;
    let leader = cell.leader().await;
    cell.replicas.swap(0, leader);
    cell
}

pub(crate) fn ids<const N: usize>(cell: &PausedCell) -> [ReplicaId; N] {
    std::array::from_fn(|position| cell.replicas[position].id)
}

pub(crate) fn delayed(delay: Duration) -> Path {
    Path { delay, ..Path::default() }
}

/// Each of these replicas answers a write and a read within `limit`.
async fn serve_within(replicas: &[Replica], limit: Duration) {
    for replica in replicas {
        let served = async {
            write(&replica.cell).await;
            replica.cell.read_barrier(Instant::now() + LIMIT).await.expect("a majority runs");
        };
        let served = timeout(limit, served).await;
        assert!(served.is_ok(), "replica {}: {:?}", replica.id, replica.cell.why_no_leader());
    }
}

async fn keep_serving(replicas: &[Replica], limit: Duration, so_long: Duration) {
    let end = Instant::now() + so_long;
    while Instant::now() < end {
        serve_within(replicas, limit).await;
        sleep(MS * 500).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_without_a_timeout() {
    for replicas in [3, 5] {
        let mut cell = settled(replicas).await;
        let term = cell.term();
        let served = cell.crash_the_leader().await;
        assert!(served < MS * 50, "{replicas} replicas: {served:?}");
        assert_eq!(cell.term(), term + 1, "one election is enough");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_replaced_after_one_timeout_and_stops_claiming_to_lead() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    cell.wires.block(leader, one);
    cell.wires.block(leader, other);
    let began = Instant::now();
    write(&cell.replicas[1].cell).await;
    assert!(began.elapsed() < MS * 250, "{:?}", began.elapsed());
    tokio::time::sleep_until(began + MS * 310).await;
    assert_eq!(cell.replicas[0].leader(), None);
}

#[tokio::test(start_paused = true)]
async fn a_leader_on_slow_links_serves_and_then_hands_over() {
    for delay in [MS * 70, MS * 300, SECOND * 5] {
        let cell = settled(3).await;
        let [leader, one, other] = ids(&cell);
        cell.wires.set(one, leader, delayed(delay));
        cell.wires.set(other, leader, delayed(delay));
        keep_serving(&cell.replicas[1..], SECOND, SECOND * 25).await;
        serve_within(&cell.replicas[1..], MS * 20).await;
        assert_ne!(cell.replicas[1].leader(), Some(leader), "{delay:?}");
    }
}

/// The timeouts follow a link that degrades step by step, so no follower gives up on the leader.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_majority_is_overdue_resigns_soon() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    for step in 1..=20 {
        cell.wires.set(one, leader, delayed(MS * 20 * step));
        cell.wires.set(other, leader, delayed(MS * 20 * step));
        sleep(MS * 100).await;
    }
    // The hand-over to better links takes more than twice as long.
    sleep(SECOND * 3).await;
    serve_within(&cell.replicas[1..], MS * 20).await;
}

/// Puts all replicas 40 ms apart, so that packet loss hardly shows in the mean round trip.
fn lose_packets(cell: &PausedCell, is_lossy: impl Fn(ReplicaId, ReplicaId) -> bool) {
    let ids = || cell.replicas.iter().map(|replica| replica.id);
    for (from, to) in ids().flat_map(|from| ids().map(move |to| (from, to))) {
        let loss_percent = if is_lossy(from, to) { 25 } else { 0 };
        cell.wires.set(from, to, Path { loss_percent, ..delayed(MS * 20) });
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_alone_loses_packets_resigns() {
    for (all_lose, resigns) in [(false, true), (true, false)] {
        let cell = settled(3).await;
        let [leader] = ids(&cell);
        lose_packets(&cell, |_, _| false);
        sleep(SECOND * 2).await;
        lose_packets(&cell, |_, to| all_lose || to == leader);
        keep_serving(&cell.replicas[1..], SECOND * 3, SECOND * 20).await;
        assert_eq!(cell.replicas[1].leader() != Some(leader), resigns);
        assert!(cell.replicas[0].cell.links().iter().all(|link| link.stall_percent > 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_only_link_loses_packets_resigns() {
    let cell = settled(3).await;
    let [leader, _, other] = ids(&cell);
    // Until the round trips without delay are forgotten, they would cause a hand-over.
    lose_packets(&cell, |_, _| false);
    sleep(SECOND * 10).await;
    lose_packets(&cell, |_, to| to == leader);
    cell.wires.block(leader, other);
    sleep(SECOND * 15).await;
    serve_within(&cell.replicas[1..], SECOND).await;
}

/// The slow link of a follower that cannot help must not lengthen the time that the leader allows for a commit.
#[tokio::test(start_paused = true)]
async fn a_hung_disk_does_not_delay_the_resignation_of_a_stuck_leader() {
    let cell = settled(5).await;
    let [leader, hung, _, one, other] = ids(&cell);
    cell.replicas[1].sync_ms.store(HUNG_MS, Ordering::Relaxed);
    cell.wires.set(hung, leader, delayed(MS * 500));
    keep_serving(&cell.replicas[..1], SECOND, SECOND * 6).await;
    for follower in [one, other] {
        cell.wires.set(leader, follower, Path { largest: Some(1_000), ..Path::default() });
    }
    assert!(cell.replicas[0].cell.propose(&large_write(5_000), Instant::now() + MS * 100).await.is_err());
    serve_within(&cell.replicas[2..], SECOND * 4).await;
}

/// Slow disks keep a voter from taking over only if they are slower than the leader's.
#[tokio::test(start_paused = true)]
async fn a_leader_on_slow_links_hands_over_if_all_disks_are_slow() {
    for (own_sync_ms, hands_over) in [(2_000, true), (1, false)] {
        let cell = settled(3).await;
        let [leader, one, other] = ids(&cell);
        for (replica, sync_ms) in cell.replicas.iter().zip([own_sync_ms, 2_000, 2_000]) {
            replica.sync_ms.store(sync_ms, Ordering::Relaxed);
        }
        for _ in 0..3 {
            write(&cell.replicas[0].cell).await;
        }
        cell.wires.set(one, leader, delayed(MS * 70));
        cell.wires.set(other, leader, delayed(MS * 70));
        // Without a pause between the writes, the disks count as slow all the time.
        let end = Instant::now() + SECOND * 30;
        while Instant::now() < end {
            write(&cell.replicas[1].cell).await;
        }
        assert_eq!(cell.replicas[1].leader() != Some(leader), hands_over, "{own_sync_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cell_between_continents_elects_once_and_fails_over() {
    let wires = Wires::default();
    for (from, to) in (1..=3).flat_map(|from| (1..=3).map(move |to| (from, to))) {
        wires.set(from, to, delayed(MS * 150));
    }
    let mut cell = PausedCell::start_on(wires, &[MS; 3]).await;
    write(&cell.replicas[0].cell).await;
    let term = cell.term();
    keep_serving(&cell.replicas, SECOND * 3, SECOND * 30).await;
    assert_eq!(cell.term(), term);
    let served = cell.crash_the_leader().await;
    assert!(served < SECOND * 3, "{served:?}");
}

/// The replica that the leader still reaches is needed for the new majority, or else must learn that it is cut off.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_minority_lets_its_followers_go() {
    let mut cell = settled(5).await;
    let [leader, bridge, one, other, dead] = ids(&cell);
    for (near, far) in [leader, bridge].into_iter().flat_map(|near| [one, other, dead].map(|far| (near, far)))
    {
        cell.wires.block(near, far);
    }
    sleep(SECOND).await;
    assert_eq!(cell.replicas[1].leader(), None, "it still hears the old leader");
    cell.wires.heal();
    cell.leader().await;

    cell = settled(5).await;
    let [leader, _, one, other, _] = ids(&cell);
    cell.replicas.remove(4).kill().await;
    cell.wires.block(leader, one);
    cell.wires.block(leader, other);
    keep_serving(&cell.replicas[1..], SECOND * 2, SECOND * 10).await;
}

/// Its followers lack an entry throughout and cannot reach each other, so neither can be elected.
#[tokio::test(start_paused = true)]
async fn a_leader_that_commits_again_resumes() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    cell.wires.block(one, other);
    cell.wires.set(leader, other, Path { largest: Some(1_000), ..Path::default() });
    let limit_to = |bytes| cell.wires.set(leader, one, Path { largest: Some(bytes), ..Path::default() });
    let named = || (cell.replicas[0].leader(), cell.replicas[1].leader());
    limit_to(1_000);
    for bytes in [2_000, 10_000] {
        assert!(cell.replicas[0].cell.propose(&large_write(bytes), Instant::now() + MS * 100).await.is_err());
    }
    until("it resigns", || named() == (None, None)).await;
    limit_to(5_000);
    until("it resumes", || named() == (Some(leader), Some(leader))).await;
}

/// A successor would need this leader's vote and links, too.
#[tokio::test(start_paused = true)]
async fn a_leader_that_no_majority_could_replace_keeps_answering_reads() {
    let mut cell = settled(3).await;
    let [leader, one, _] = ids(&cell);
    cell.replicas.remove(2).kill().await;
    cell.wires.set(leader, one, Path { largest: Some(1_000), ..Path::default() });
    assert!(cell.replicas[0].cell.propose(&large_write(5_000), Instant::now() + SECOND * 5).await.is_err());
    cell.replicas[0].cell.read_barrier(Instant::now() + SECOND).await.expect("it still leads");
}

#[tokio::test(start_paused = true)]
async fn two_replicas_that_lose_large_packets_do_not_take_turns() {
    let mut cell = settled(5).await;
    cell.replicas.sort_by_key(|replica| replica.id);
    for (from, to) in [4, 5].into_iter().flat_map(|from| (1..=5).map(move |to| (from, to))) {
        cell.wires.set(from, to, Path { largest: Some(1_000), ..Path::default() });
    }
    let request = Request { identity: Identity::Key(b"large".to_vec()), ..large_write(5_000) };
    let written = cell.replicas[0].cell.propose(&request, Instant::now() + SECOND * 15).await;
    written.expect("three replicas are healthy").expect("it is written");
}

pub(crate) fn large_write(bytes: usize) -> Request {
    let file = SetContents {
        path: path("/file"),
        contents: vec![7; bytes].into(),
        if_generation: None,
        parents: false,
    };
    Request { identity: Identity::Anonymous, command: Command::SetContents(file) }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_commits_nothing_is_replaced() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    for follower in [one, other] {
        cell.wires.set(leader, follower, Path { largest: Some(1_000), ..Path::default() });
    }
    assert!(cell.replicas[0].cell.propose(&large_write(5_000), Instant::now() + MS * 100).await.is_err());
    keep_serving(&cell.replicas[1..], SECOND * 3, SECOND * 10).await;
}

/// Lets the leader's links to these followers fail, and writes until they lack entries that it has purged.
async fn leave_behind(cell: &PausedCell, followers: [ReplicaId; 2], path: Path) {
    let leader = &cell.replicas[0];
    followers.into_iter().for_each(|follower| cell.wires.set(leader.id, follower, path));
    for _ in 0..40 {
        let written = leader.cell.propose(&large_write(20_000), Instant::now() + SECOND).await;
        written.expect("three replicas are connected").expect("it is written");
        sleep(MS * 300).await;
    }
}

/// One follower could commit with the two that the leader has left behind. The fourth still answers heartbeats.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_majority_has_a_hung_disk_gives_way_to_one_that_it_does_not_reach() {
    // The last link passes the large probe, but no snapshot.
    for (largest, loss_percent) in [(1_000, 0), (0, 0), (12_000, 25)] {
        let cell = settled(5).await;
        let [_, _, _, one, other] = ids(&cell);
        leave_behind(&cell, [one, other], Path { largest: Some(largest), loss_percent, ..Path::default() })
            .await;
        cell.replicas[1].sync_ms.store(HUNG_MS, Ordering::Relaxed);
        serve_within(&cell.replicas[2..3], SECOND * 10).await;
        keep_serving(&cell.replicas[2..], SECOND * 3, SECOND * 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_follower_that_has_lost_the_leader_deposes_nobody() {
    let cell = settled(3).await;
    let [leader, _, other] = ids(&cell);
    let term = cell.term();
    cell.wires.block(leader, other);
    keep_serving(&cell.replicas[..2], MS * 20, SECOND * 10).await;
    let why = cell.replicas[2].cell.why_no_leader().expect("it has none");
    assert!(why.contains("refuses its vote"), "{why}");
    cell.wires.heal();
    serve_within(&cell.replicas, SECOND * 2).await;
    assert_eq!(cell.term(), term);
}

/// A firewall that rejects new connections breaks nothing that is already connected.
#[tokio::test(start_paused = true)]
async fn refusals_alone_cause_no_election() {
    let cell = settled(3).await;
    let [leader, one, other] = ids(&cell);
    let term = cell.term();
    for follower in [one, other] {
        cell.wires.set(follower, leader, Path { refuses: true, ..Path::default() });
    }
    keep_serving(&cell.replicas, MS * 20, SECOND * 10).await;
    assert_eq!(cell.term(), term);
}

/// Breaks the connections of these followers to the leader, and refuses new ones.
fn refuse_at_leader(cell: &PausedCell, followers: &[Replica]) {
    for follower in followers {
        cell.wires.set(follower.id, cell.replicas[0].id, Path { refuses: true, ..Path::default() });
        cell.wires.reset(follower.id, cell.replicas[0].id);
    }
}

/// The followers hear the leader, but could forward nothing to it.
#[tokio::test(start_paused = true)]
async fn a_leader_that_its_followers_cannot_connect_to_is_replaced() {
    let cell = settled(3).await;
    let [leader] = ids(&cell);
    refuse_at_leader(&cell, &cell.replicas[1..]);
    keep_serving(&cell.replicas[1..], SECOND * 3, SECOND * 5).await;
    until("another replica leads", || cell.replicas[1].leader().is_some_and(|id| id != leader)).await;
}

/// The leader commits with their acknowledgements, and its other followers refuse them their votes. Of four replicas,
/// one of these has a slow disk, which is still good enough for the new majority. Of five, one has a hung disk, and so
/// does not count for the leader.
#[tokio::test(start_paused = true)]
async fn a_leader_that_half_of_the_voters_cannot_connect_to_is_replaced() {
    for (replicas, sync_ms) in [(4, 1_100), (5, HUNG_MS)] {
        let cell = settled(replicas).await;
        cell.replicas[1].sync_ms.store(sync_ms, Ordering::Relaxed);
        write(&cell.replicas[0].cell).await;
        refuse_at_leader(&cell, &cell.replicas[replicas - 2..]);
        keep_serving(&cell.replicas[2..], SECOND * 15, SECOND * 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_near_follower_with_a_hung_disk_does_not_hide_slow_links() {
    // Below and above the delay at which a leader resigns instead of handing over.
    for (delay, limit) in [(MS * 100, SECOND * 25), (MS * 900, SECOND * 10)] {
        let cell = settled(5).await;
        let [leader, _, _, one, other] = ids(&cell);
        cell.replicas[1].sync_ms.store(HUNG_MS, Ordering::Relaxed);
        for follower in [one, other] {
            cell.wires.set(follower, leader, delayed(delay));
        }
        keep_serving(&cell.replicas[2..3], SECOND * 3, limit).await;
        serve_within(&cell.replicas[2..], MS * 50).await;
    }
}

/// Makes large packets from these replicas to the leader vanish, and has each forward a large write.
async fn forward_in_vain(cell: &PausedCell, followers: &[Replica]) {
    for follower in followers {
        cell.wires.set(follower.id, cell.replicas[0].id, Path { largest: Some(1_000), ..Path::default() });
        assert!(follower.cell.propose(&large_write(5_000), Instant::now() + MS * 100).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_receives_no_large_packets_is_replaced() {
    let cell = settled(3).await;
    forward_in_vain(&cell, &cell.replicas[1..]).await;
    until("another replica leads", || cell.replicas[1..].iter().any(|it| it.leader() == Some(it.id))).await;
    serve_within(&cell.replicas[1..], SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_large_packets_are_dropped_says_so_until_they_pass() {
    let cell = settled(3).await;
    let term = cell.term();
    let follower = &cell.replicas[2];
    forward_in_vain(&cell, &cell.replicas[2..]).await;
    let says_why = || follower.cell.why_no_leader().is_some_and(|why| why.contains("no large packets"));
    timeout(SECOND * 10, until("it says why", says_why)).await.expect("within seconds");
    // A check that cannot connect proves nothing.
    let refusing = Path { largest: Some(1_000), refuses: true, ..Path::default() };
    cell.wires.set(follower.id, cell.replicas[0].id, refusing);
    sleep(SECOND * 5).await;
    let problems: Vec<_> = follower.cell.links().into_iter().filter_map(|link| link.problem).collect();
    assert_eq!(problems, ["large packets are dropped"]);
    keep_serving(&cell.replicas[..2], MS * 20, SECOND * 5).await;
    cell.wires.heal();
    serve_within(&cell.replicas, SECOND * 3).await;
    assert_eq!(cell.term(), term);
}
