//! Keeps the connections of every replica to etcd open and signed in (guarantee V-6).
//!
//! Connecting and signing in take up to ten round trips and a hash. A keep-alive that had to wait for them could lose its lease.

use std::time::Duration;

use bramah_etcd::methods::LEASE_KEEP_ALIVE;
use bramah_etcd::moving::is_denial;
use bramah_etcd::{Status, pb};
use bramah_machine::internal::moving::Phase;
use tokio::time::sleep;

use super::record::{PATIENCE, explained};
use crate::etcd::service::Etcd;
use crate::front::LOOK_EVERY;

/// Each try of a wrong password costs etcd a hash, so the pause after a denial grows up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// No lease has this id.
const NO_LEASE: pb::LeaseId = pb::LeaseId { id: 0 };

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn stay_connected(&self) {
        loop {
            // Without a move, no entry should wake this task.
            while self.link().is_none_or(|link| link.phase == Phase::Discarded) {
                sleep(LOOK_EVERY).await;
            }
            let mut was_ready = None;
            while let Some(link) = self.link().filter(|link| link.phase != Phase::Discarded) {
                tokio::select! {
                    biased;
                    () = self.until_turn_ends(link.turn) => {}
                    // During a switch, only calls that are needed may make etcd hash a password.
                    () = self.check_regularly(link.phase, &mut was_ready),
                        if matches!(link.phase, Phase::Following | Phase::Leading) => {}
                }
                self.warn_of(None);
            }
            self.linked.forget();
        }
    }

    /// Never returns.
    async fn check_regularly(&self, phase: Phase, was_ready: &mut Option<bool>) {
        let mut pause = PATIENCE;
        loop {
            let result = self.use_connections(phase).await;
            let trouble = result.as_ref().err().map(|why| format!("it cannot use etcd: {}", explained(why)));
            match &trouble {
                _ if *was_ready == Some(result.is_ok()) => {}
                None => tracing::info!("this replica is connected to etcd"),
                Some(trouble) => tracing::warn!("this replica is not ready for the move, because {trouble}"),
            }
            *was_ready = Some(result.is_ok());
            self.warn_of(trouble);
            pause = match &result {
                Err(status) if is_denial(status) => LONGEST_PAUSE.min(2 * pause),
                _ => PATIENCE,
            };
            sleep(pause).await;
            if result.is_err() {
                self.linked.reread(PATIENCE);
            }
        }
    }

    fn warn_of(&self, trouble: Option<String>) {
        *self.front.sources.warnings.etcd_trouble.lock() = trouble;
    }

    /// Makes the calls that clients would make, so that these meet any broken connection or ended token first.
    async fn use_connections(&self, phase: Phase) -> Result<(), Status> {
        let etcd = self.connections().await?;
        let renewing = async {
            etcd.renewing.call(LEASE_KEEP_ALIVE, &NO_LEASE).await?;
            etcd.renewing.replace_stale_token().await
        };
        let outside = async {
            // Otherwise the fence keeps it out.
            if phase.is_at_etcd() {
                etcd.outside.header().await?;
                etcd.outside.replace_stale_token().await?;
            }
            Ok(())
        };
        let (renewing, outside) = tokio::join!(biased; renewing, outside);
        // Without that user, this replica could not pass keep-alives on during a switch.
        outside.and(renewing).and_then(|()| etcd.cell_user().map(drop))
    }
}
