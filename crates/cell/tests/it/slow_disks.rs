//! A cell works on any disk that syncs within half a second: it elects, keeps its sessions and answers reads, beside steady
//! writes. Time and disks are simulated, and each disk takes as long as the test says.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_cell::{Cell, Change};
use bramah_machine::{Answer, Command, Identity, OpenSession, Request, SessionId, SetContents};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::paused::{LIMIT, MS, PausedCell, config, member, start, until, write};
use crate::trio::{increment, path};

/// Sync times up to the limit that the documentation names.
const SYNCS: [Duration; 5] = [
    MS.saturating_mul(20),
    MS.saturating_mul(60),
    MS.saturating_mul(100),
    MS.saturating_mul(200),
    MS.saturating_mul(500),
];

/// All of them with `--full`, and otherwise only this one.
fn syncs(usual: Duration) -> Vec<Duration> {
    std::env::var_os("BRAMAH_FULL_TESTS").map_or(vec![usual], |_| SYNCS.to_vec())
}

/// What the front gives a KeepAlive.
const KEEP_ALIVE_LIMIT: Duration = MS.saturating_mul(800);

impl PausedCell {
    fn set_sync(&self, sync: Duration) {
        for replica in &self.replicas {
            replica.sync_ms.store(sync.as_millis() as u64, Ordering::Relaxed);
        }
    }

    /// The leader stops in good order.
    async fn stop_the_leader(&mut self) -> Duration {
        let leader = self.replicas.remove(self.leader().await);
        let began = Instant::now();
        let stopped = tokio::spawn(async move {
            leader.cell.stop().await;
            leader.plug.cut.send_replace(true);
        });
        until("another one leads", || self.replicas.iter().any(|r| r.cell.leadership().borrow().here)).await;
        write(&self.replicas[0].cell).await;
        let served = began.elapsed();
        stopped.await.expect("no panic");
        served
    }

    /// Writers that hardly rest, at every replica.
    fn write_steadily(&self) -> Writers {
        let done = Arc::new(AtomicU64::new(0));
        let tasks = self.replicas.iter().flat_map(|replica| [&replica.cell; 2]).enumerate();
        let tasks = tasks.map(|(number, cell)| {
            let (cell, done) = (cell.clone(), Arc::clone(&done));
            tokio::spawn(async move {
                sleep(MS * 17 * number as u32).await;
                loop {
                    let written =
                        cell.propose(&increment(Identity::Anonymous, 1), Instant::now() + LIMIT).await;
                    done.fetch_add(u64::from(written.is_ok()), Ordering::Relaxed);
                    sleep(MS * 5).await;
                }
            })
        });
        Writers { tasks: tasks.collect(), done }
    }

    /// Each replica keeps a session alive and answers reads within the time that the front gives them; nobody is elected.
    async fn serves(&self, sessions: &[SessionId], so_long: Duration, when: &str) {
        let (term, until) = (self.term(), Instant::now() + so_long);
        while Instant::now() < until {
            for replica in &self.replicas {
                let who = format!("{when}, replica {}", replica.id);
                let renewed = replica.cell.renew_leases(sessions.to_vec(), Instant::now() + KEEP_ALIVE_LIMIT);
                let renewal = renewed.await.unwrap_or_else(|error| panic!("{who}: {error}"));
                assert_eq!(renewal.lapsed, [], "{who}: sessions ended");
                let read = replica.cell.read_barrier(Instant::now() + KEEP_ALIVE_LIMIT);
                read.await.unwrap_or_else(|error| panic!("{who}: {error}"));
            }
            sleep(MS * 300).await;
        }
        assert_eq!(self.term(), term, "{when}: somebody else was elected");
    }
}

struct Writers {
    tasks: Vec<JoinHandle<()>>,
    done: Arc<AtomicU64>,
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

async fn open_session(cell: &Cell) -> SessionId {
    let open = OpenSession { lease_ms: 12_000, client: "healthy".to_owned(), secret: [7; 16] };
    let request = Request { identity: Identity::Anonymous, command: Command::OpenSession(open) };
    match cell.propose(&request, Instant::now() + LIMIT).await {
        Ok(Ok(Answer::SessionOpened { session, .. })) => session,
        other => panic!("a session opens: {other:?}"),
    }
}

/// How long a cell whose disks take so long may be without a leader that has a write done: the election's time-outs, what
/// was appended before, the vote, the leader's first entry and the write, which may wait for one more each.
fn patience(sync: Duration) -> Duration {
    MS * 1_500 + sync * 8
}

/// Guarantees G-5, G-8: whoever gets writes done keeps its sessions, answers reads, and is followed by another leader.
#[tokio::test(start_paused = true)]
async fn a_cell_that_writes_reads_and_elects() {
    for sync in syncs(MS * 500) {
        let mut slow = PausedCell::start(&[sync; 3]).await;
        let sessions = [open_session(&slow.replicas[0].cell).await];
        let writers = slow.write_steadily();
        slow.serves(&sessions, Duration::from_secs(20), &format!("{sync:?} a sync")).await;
        let done = writers.done.load(Ordering::Relaxed);
        assert!(done > 20, "{sync:?} a sync: {done} writes");
        let served = slow.crash_the_leader().await;
        println!("{sync:?} a sync: {done} writes in 20 s, served {served:?} after a crash");
        assert!(served < patience(sync), "{sync:?} a sync: {served:?} after a crash");
        slow.leader().await;
        slow.serves(&sessions, Duration::from_secs(5), &format!("{sync:?} a sync, after a crash")).await;
    }
}

/// Guarantee G-12: and so it is when the leader stops in good order.
#[tokio::test(start_paused = true)]
async fn a_leader_hands_over_on_slow_disks() {
    for sync in syncs(MS * 500) {
        let mut slow = PausedCell::start(&[sync; 3]).await;
        let _writers = slow.write_steadily();
        sleep(Duration::from_secs(3)).await;
        let served = slow.stop_the_leader().await;
        println!("{sync:?} a sync: served {served:?} after a stop");
        assert!(served < patience(sync), "{sync:?} a sync: {served:?} after a stop");
    }
}

/// Guarantee G-8: one slow disk among fast ones holds up nobody but its replica, and elects when it is needed.
#[tokio::test(start_paused = true)]
async fn one_slow_disk_is_enough_to_elect() {
    for sync in syncs(MS * 60) {
        let mut slow = PausedCell::start(&[MS, MS, sync]).await;
        let sessions = [open_session(&slow.replicas[0].cell).await];
        let writers = slow.write_steadily();
        slow.serves(&sessions, Duration::from_secs(5), &format!("one with {sync:?}")).await;
        let served = slow.crash_the_leader().await;
        println!("one with {sync:?} a sync: served {served:?} after a crash");
        assert!(served < patience(sync), "one with {sync:?} a sync: {served:?} after a crash");
        drop(writers);
    }
}

/// Guarantee G-8: disks that become slow and fast again while the cell runs.
#[tokio::test(start_paused = true)]
async fn disks_become_slow_and_fast_again() {
    let mut slow = PausedCell::start(&[MS; 5]).await;
    let sessions = [open_session(&slow.replicas[0].cell).await];
    let writers = slow.write_steadily();
    for sync in [MS * 500, MS, MS * 300, MS * 40, MS * 500, MS] {
        slow.set_sync(sync);
        slow.serves(&sessions, Duration::from_secs(5), &format!("suddenly {sync:?} a sync")).await;
    }
    // Nobody has measured anything slow lately.
    slow.set_sync(MS * 500);
    let served = slow.crash_the_leader().await;
    assert!(served < patience(MS * 500), "{served:?}");
    slow.set_sync(MS);
    sleep(Duration::from_secs(2)).await;
    let served = slow.crash_the_leader().await;
    assert!(served < patience(MS), "{served:?}");
    drop(writers);
}

/// Guarantees G-7, G-8: beside steady writes a replica joins, gets a snapshot, and takes the leader's place.
#[tokio::test(start_paused = true)]
async fn the_leader_is_replaced_on_slow_disks() {
    for sync in syncs(MS * 500) {
        let mut slow = PausedCell::start(&[sync; 3]).await;
        let _writers = slow.write_steadily();
        let contents = vec![7; 100_000].into();
        let file = SetContents { path: path("/file"), contents, if_generation: None, parents: false };
        let request = Request { identity: Identity::Anonymous, command: Command::SetContents(file) };
        for _ in 0..8 {
            let written = slow.replicas[0].cell.propose(&request, Instant::now() + LIMIT).await;
            written.expect("a majority runs").expect("it is written");
        }
        until("the log is purged", || slow.replicas.iter().all(|r| r.cell.status().purged_index > 0)).await;
        let old = slow.replicas.remove(slow.leader().await);
        slow.replicas.push(start(&slow.wires, config(4, 3), sync).await.expect("no panic"));
        let change = Change::Replace { old: old.id, new: 4, member: Some(member(4)) };
        let asked = Instant::now();
        let replaced = slow.replicas[0].cell.change_members(change, asked + LIMIT * 2).await;
        println!("{sync:?} a sync: replaced within {:?}", asked.elapsed());
        replaced.unwrap_or_else(|error| panic!("{sync:?} a sync: {error}"));
        timeout(LIMIT, old.cell.failed()).await.expect("it has left");
        write(&slow.replicas[2].cell).await;
    }
}

/// Guarantee G-12: a leader that stops finishes what is under way, however long the disks take.
#[tokio::test(start_paused = true)]
async fn a_stopping_leader_finishes_on_slow_disks() {
    for sync in syncs(MS * 500) {
        let mut slow = PausedCell::start(&[sync; 3]).await;
        let leader = slow.replicas.remove(slow.leader().await);
        let call = |number| {
            let cell = leader.cell.clone();
            tokio::spawn(async move {
                sleep(MS * 30 * number).await;
                cell.propose(&increment(Identity::Anonymous, 1), Instant::now() + LIMIT).await
            })
        };
        let calls: Vec<_> = (0..20).map(call).collect();
        sleep(MS * 600).await;
        leader.cell.stop().await;
        for call in calls {
            let ended = call.await.expect("no panic");
            assert!(matches!(ended, Ok(Ok(_))), "{sync:?} a sync: {ended:?}");
        }
    }
}
