//! Looks for damaged and missing files while the replica runs, and counts their repairs (guarantee G-17).
//!
//! The state in memory is intact, so no other replica is needed: the policy writes a snapshot, and purges the damaged log.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::config::Tuning;
use crate::membership::Participation;
use crate::replica::Replica;
use crate::storage::disk;
use crate::storage::log::ScrubPosition;

/// How much is read at once, and the pause after that.
const STEP: (u64, Duration) = (1 << 20, Duration::from_millis(500));
/// The pause between two passes, in digest intervals. Both checks are for faults of the machine.
const DIGESTS_BETWEEN_PASSES: u32 = 5;
/// How often the names of the files are checked.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Runs for as long as it is polled.
pub(crate) async fn scrub(replica: Arc<Replica>, participation: Arc<Participation>) {
    tokio::join!(biased; read_contents(&replica), watch_files(&replica, &participation));
}

async fn blocking<R: Send + 'static>(
    replica: &Arc<Replica>,
    work: impl FnOnce(&Replica) -> R + Send + 'static,
) -> Option<R> {
    let owner = Arc::clone(replica);
    disk::run(&replica.world.disk, move || Ok(work(&owner))).await.ok()
}

async fn read_contents(replica: &Arc<Replica>) {
    let interval = Some(replica.config.tuning.digest_interval).filter(|interval| !interval.is_zero());
    loop {
        sleep(interval.unwrap_or(Tuning::default().digest_interval).saturating_mul(DIGESTS_BETWEEN_PASSES))
            .await;
        let mut next = None;
        while let Some(at) =
            blocking(replica, move |it| it.network.snapshots.scrub(next, STEP.0)).await.flatten()
        {
            next = Some(at);
            sleep(STEP.1).await;
        }
        let mut next = Some(ScrubPosition::default());
        while let Some(from) = next.filter(|_| replica.log.damage().is_none()) {
            next = blocking(replica, move |it| it.log.scrub(from, STEP.0)).await.flatten();
            sleep(STEP.1).await;
        }
    }
}

async fn watch_files(replica: &Arc<Replica>, participation: &Participation) {
    // The first finding of a repair that is under way.
    let mut finding: Option<String> = None;
    let mut lost_identity = false;
    loop {
        replica.ticks.next(LOOK_EVERY).await;
        if blocking(replica, |replica| replica.folder.is_displaced()).await == Some(true) {
            let finding = format!(
                "{} was mounted over, unmounted or exchanged while the replica ran",
                replica.config.data.display()
            );
            return replica.end_as_outdated(finding, "Its newest data is in the folder that was there before. Mount the right volume, and start it again");
        }
        let has_entered = participation.is_full();
        let restored = blocking(replica, move |replica| look(replica, has_entered)).await.flatten();
        let found = replica.log.take_finding().or(replica.network.snapshots.take_finding());
        let damage = replica.log.damage().or_else(|| replica.network.snapshots.damage());
        lost_identity |= restored.is_some() && found.is_some();
        if finding.is_none() {
            finding = restored.or(found);
            finding.iter().for_each(|what| tracing::error!("{what}; check this replica's disk"));
        }
        if let Some(what) = finding.take_if(|_| damage.is_none()) {
            let was_deleted = std::mem::take(&mut lost_identity);
            blocking(replica, move |replica| {
                replica.count_repair(format!("{what}; it was rewritten from memory"));
                replica.repairs.lock().was_deleted = was_deleted;
            })
            .await;
        }
    }
}

/// Returns what was wrong with the identity of the folder. Blocks.
fn look(replica: &Replica, has_entered: bool) -> Option<String> {
    let restored = replica.folder.restore_identity(has_entered);
    let trouble = restored.as_ref().err().map(|error| {
        format!("the data folder may be lost, so make a backup before you restart this replica: {error}")
    });
    if std::mem::replace(&mut *replica.folder_trouble.lock(), trouble.clone()).is_none() {
        trouble.iter().for_each(|trouble| tracing::error!("{trouble}"));
    }
    let restored = restored.ok()?;
    replica.network.snapshots.check_files();
    if replica.log.damage().is_none() || restored.is_some() {
        replica.log.check_files();
    }
    restored
}
