//! Keeps the connections of every replica to etcd open and signed in, and reports a replica that is not ready (guarantee V-6).
//!
//! Connecting and signing in take up to ten round trips and a hash. A keep-alive that had to wait for them could lose its lease.

use std::time::Duration;

use bramah_cell::internal::{next_tick, until_state};
use bramah_etcd::methods::LEASE_KEEP_ALIVE;
use bramah_etcd::moving::{Login, is_denial};
use bramah_etcd::{Status, pb};
use bramah_machine::State;
use bramah_machine::internal::moving::{Link, Phase};
use bramah_server_front::LOOK_EVERY;
use tokio::time::{Instant, sleep_until};

use super::record::{PATIENCE, explained};
use super::yielding::Yielding;
use crate::linked::Connections;
use crate::service::Etcd;

/// Each try of a wrong password costs etcd a hash, so the pause after a denial grows up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// No lease has this id.
const NO_LEASE: pb::LeaseId = pb::LeaseId { id: 0 };

/// The last time that etcd refused this replica.
struct Denial {
    login: Login,
    status: Status,
    at: Instant,
    pause: Duration,
}

impl Etcd {
    /// Runs for as long as it is polled.
    pub(super) async fn stay_connected(&self) {
        let mut yielding = Yielding::default();
        loop {
            let Some(link) = self.link().filter(|link| link.phase != Phase::Discarded) else {
                self.linked.forget();
                self.warn_of(None);
                yielding.end(self);
                // Without a move, no entry should wake this task.
                next_tick(&self.front.cell, LOOK_EVERY).await;
                continue;
            };
            let has_changed = |state: &State| {
                state
                    .etcd_link()
                    .is_none_or(|now| (now.turn, now.fence_digest) != (link.turn, link.fence_digest))
            };
            tokio::select! {
                biased;
                () = until_state(&self.front.cell, has_changed) => {}
                () = self.check_regularly(&link, &mut yielding) => {}
            }
        }
    }

    /// Also reads the files again, so that correcting them needs no restart. Never returns.
    async fn check_regularly(&self, link: &Link, yielding: &mut Yielding) {
        let mut denial = None;
        let mut was_ready = None;
        loop {
            let next = Instant::now() + PATIENCE;
            let read = self.reread_connections().await;
            match link.phase {
                Phase::Following | Phase::Leading => {
                    let (checked, used) = tokio::join!(
                        biased;
                        async { self.check_passwords(link, &*read?).await },
                        async { use_unless_denied(&*self.connections().await?, link.phase, &mut denial).await },
                    );
                    let trouble = match &used {
                        Ok(()) => checked.err().map(|why| why.to_string()),
                        Err(why) => Some(format!("it cannot use etcd: {}", explained(why))),
                    };
                    log_change(&mut was_ready, trouble.as_deref());
                    self.warn_of(trouble);
                    match used {
                        Ok(()) => yielding.end(self),
                        Err(_) => yielding.note_failure(self).await,
                    }
                }
                // During a switch, only calls that are needed may make etcd hash a password.
                Phase::Preparing | Phase::Switching | Phase::Draining | Phase::Opening => {}
                _ => {
                    self.warn_of(None);
                    yielding.end(self);
                }
            }
            sleep_until(next).await;
        }
    }

    fn warn_of(&self, trouble: Option<String>) {
        *self.front.sources.warnings.etcd_trouble.lock() = trouble;
    }

    async fn check_passwords(&self, link: &Link, etcd: &Connections) -> Result<(), Status> {
        if link.phase == Phase::Following {
            self.compare_fence_password(link, etcd).await?;
        }
        self.check_login(etcd).await
    }
}

fn log_change(was_ready: &mut Option<bool>, trouble: Option<&str>) {
    match trouble {
        _ if was_ready.replace(trouble.is_none()) == Some(trouble.is_none()) => {}
        None => tracing::info!("this replica is connected to etcd"),
        Some(why) => tracing::warn!("this replica is not ready for the move, because {why}"),
    }
}

async fn use_unless_denied(
    etcd: &Connections,
    phase: Phase,
    last: &mut Option<Denial>,
) -> Result<(), Status> {
    last.take_if(|it| it.login != etcd.login);
    if let Some(last) = last.as_ref().filter(|it| it.at.elapsed() < it.pause) {
        return Err(last.status.clone());
    }
    let result = use_connections(etcd, phase).await;
    let pause = last.as_ref().map_or(PATIENCE, |it| LONGEST_PAUSE.min(2 * it.pause));
    let denied = result.clone().err().filter(is_denial);
    *last = denied.map(|status| Denial { login: etcd.login.clone(), status, at: Instant::now(), pause });
    result
}

/// Makes the calls that clients would make, so that these meet any broken connection or ended token first.
async fn use_connections(etcd: &Connections, phase: Phase) -> Result<(), Status> {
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
    let (renewing, outside, probed) = tokio::join!(biased; renewing, outside, etcd.renewing.probe());
    outside.and(renewing).and(probed)
}
