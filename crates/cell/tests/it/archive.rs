//! The log as the archive reads it, and its replay (guarantee B-8).

use std::time::Duration;

use bramah_cell::backup::{Backup, Replay, ReplayError, Segment, Until};
use bramah_cell::{Cell, Requests};
use bramah_machine::{Command, Identity, Request, SetContents};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::paused::{LIMIT, MS, PausedCell, until, write};
use crate::trio::path;

fn set(name: &str, bytes: usize) -> Request {
    let file = SetContents {
        path: path(name),
        contents: vec![7; bytes].into(),
        if_generation: None,
        parents: false,
    };
    Request { identity: Identity::Anonymous, command: Command::SetContents(file) }
}

/// Writes these files in one log entry.
async fn set_together(cell: &Cell, names: &[&str]) {
    let mut requests = Requests::default();
    names.iter().for_each(|name| requests.push(&set(name, 1)).expect("it is small"));
    let (done, outcomes) = oneshot::channel();
    cell.submit(requests, Instant::now() + LIMIT, Box::new(|outcomes| drop(done.send(outcomes))));
    outcomes.await.expect("it is answered").expect("a majority runs");
}

async fn segment_after(cell: &Cell, backup: &Backup) -> Segment {
    let segment =
        cell.segment_after(backup.header().index).await.expect("the log has it").expect("there are entries");
    Segment::decode(&segment.encode().expect("it is encoded")).expect("it is whole")
}

#[tokio::test(start_paused = true)]
async fn a_replay_stops_at_its_moment_even_within_an_entry() {
    let paused = PausedCell::start(&[MS]).await;
    let cell = &paused.replicas[0].cell;
    write(cell).await;
    let backup = cell.backup();
    set_together(cell, &["/a", "/b", "/c"]).await;
    let segment = segment_after(cell, &backup).await;
    let (revision, time_ms) = (backup.header().revision, backup.header().time_ms);
    for (until, files) in [
        (Until::Revision(revision), 0),
        (Until::Revision(revision + 2), 2),
        (Until::Time(time_ms - 1), 0),
        (Until::Time(time_ms), 3),
        (Until::Entry(backup.header().index + 1), 3),
        (Until::End, 3),
    ] {
        let mut replay = Replay::new(backup.clone(), until);
        replay.apply(&segment, drop).expect("it continues the backup");
        assert!(replay.has_arrived(), "{until}");
        let replayed = replay.into_backup();
        assert_eq!(replayed.header().nodes, backup.header().nodes + files, "{until}");
        assert_eq!(replayed.state().digest() == cell.view().digest(), files == 3, "{until}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_segment_of_another_history_or_place_is_refused() {
    let (one, other) = (PausedCell::start(&[MS]).await, PausedCell::start(&[MS]).await);
    let (one, other) = (&one.replicas[0].cell, &other.replicas[0].cell);
    write(one).await;
    write(other).await;
    let (early, foreign) = (one.backup(), other.backup());
    set_together(one, &["/a"]).await;
    let late = one.backup();
    set_together(one, &["/b"]).await;
    for (backup, segment) in
        [(&foreign, segment_after(one, &early).await), (&early, segment_after(one, &late).await)]
    {
        let refused = Replay::new(backup.clone(), Until::End).apply(&segment, drop);
        assert!(matches!(refused, Err(ReplayError::Foreign { .. })), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_replica_keeps_the_log_until_the_leader_has_archived_it() {
    let paused = PausedCell::start(&[MS; 3]).await;
    let cells = || paused.replicas.iter().map(|replica| &replica.cell);
    let leader = &paused.replicas[paused.leader().await].cell;
    cells().for_each(|cell| cell.report_backups(|_| {}));
    for _ in 0..8 {
        leader.propose(&set("/large", 100_000), Instant::now() + LIMIT).await.unwrap().unwrap();
    }
    until("there are snapshots", || cells().all(|cell| cell.status().snapshot_index > 0)).await;
    sleep(Duration::from_secs(2)).await;
    assert!(cells().all(|cell| cell.has_log_after(0)));
    leader.report_backups(|progress| progress.archived_index = leader.status().applied_index);
    until("all have purged", || cells().all(|cell| !cell.has_log_after(0))).await;
    assert_eq!(leader.segment_after(0).await.unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_replica_knows_which_voters_make_no_backups() {
    let paused = PausedCell::start(&[MS; 3]).await;
    paused.replicas[..2].iter().for_each(|replica| replica.cell.report_backups(|_| {}));
    until("it is known", || paused.replicas[0].cell.voters_without_backups() == [3]).await;
}
