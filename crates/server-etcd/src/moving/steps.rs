//! What the leader does in each phase. All of it can be repeated by the next leader.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{Backoff, next_tick, until_state, while_leading};
use bramah_etcd::Status;
use bramah_etcd::moving::{Standing, fence, is_prepared, standing};
use bramah_machine::State;
use bramah_machine::internal::moving::{Link, MoveCause, MoveStep, Phase};
use bramah_machine::planted::{self, Bug};
use bramah_server_front::LOOK_EVERY;
use bramah_server_front::etcd::CALL_LIMIT;
use tokio::time::{Instant, sleep, timeout};

use super::record::{PATIENCE, explained, refusal};
use super::{credentials, leases, pauses};
use crate::service::Etcd;

/// A switch that fails for this long is given up, before the calls that it holds run out of time.
const SWITCH_LIMIT: Duration = Duration::from_secs(4);

/// Runs for as long as it is polled.
pub(crate) async fn carry_out_move(etcd: Arc<Etcd>) {
    let cell = &etcd.front.cell;
    let watch_copy = async {
        loop {
            let is_stale = etcd.link().is_some_and(|link| link.is_stale());
            etcd.linked.is_stale.send_if_modified(|known| std::mem::replace(known, is_stale) != is_stale);
            next_tick(cell, LOOK_EVERY).await;
        }
    };
    tokio::join!(biased; watch_copy, etcd.stay_connected(), while_leading(cell.leadership(), |_| etcd.lead_move()));
}

impl Etcd {
    async fn lead_move(&self) {
        use Phase::{Draining, Following, Leading, Opening, Preparing, Returning, Switching};
        loop {
            // Without a move, no entry should wake this task.
            while self.link().is_none() {
                next_tick(&self.front.cell, LOOK_EVERY).await;
            }
            // Reads must know of a restart too.
            let _ = self.pass_entry().await;
            let duties = async {
                tokio::join!(
                    biased;
                    self.during(Phase::is_at_etcd, || self.keep_copy()),
                    self.during(|it| matches!(it, Leading | Draining), || self.keep_standby()),
                    self.during(|it| matches!(it, Preparing | Switching | Leading | Draining | Opening | Returning), || self.hold_leases()),
                    self.during(|it| matches!(it, Following | Leading), || async {
                        // The clients that a switch has held come first.
                        sleep(PATIENCE).await;
                        self.compare_regularly().await;
                    }),
                    self.during(|it| !it.is_closed(), || self.follow_members()),
                    self.take_steps(),
                )
            };
            tokio::select! {
                biased;
                () = until_state(&self.front.cell, |state| state.etcd_link().is_none()) => {}
                _ = duties => {}
            }
        }
    }

    /// Runs a duty whenever the move is in one of some phases.
    async fn during<F: Future<Output = ()>>(&self, is_due: fn(Phase) -> bool, duty: impl Fn() -> F) {
        let until = |wanted: bool| {
            until_state(&self.front.cell, move |state: &State| {
                state.move_phase().is_some_and(is_due) == wanted
            })
        };
        loop {
            until(true).await;
            tokio::select! {
                biased;
                () = until(false) => {}
                () = duty() => until(false).await,
            }
        }
    }

    async fn take_steps(&self) {
        while let Some(link) = self.link() {
            tracing::info!(phase = ?link.phase, why = link.why.as_ref().map(MoveCause::to_string), "the move from etcd is in this phase");
            tokio::select! {
                biased;
                () = self.until_turn_ends(link.turn) => {}
                () = self.complete_phase(&link) => {}
            }
        }
    }

    /// Never returns.
    async fn complete_phase(&self, link: &Link) {
        let began = Instant::now();
        let mut backoff = Backoff::up_to(LOOK_EVERY);
        loop {
            let result = match link.phase {
                Phase::Preparing => self.prepare(link).await,
                Phase::Switching => self.take_over(link.turn).await,
                Phase::Opening => self.open(link).await,
                Phase::Returning => self.return_from_restart(link, began).await,
                Phase::Alone => self.watch_fence(link.turn).await,
                Phase::Draining => {
                    sleep(SWITCH_LIMIT.saturating_sub(began.elapsed())).await;
                    self.enter(link.turn, Phase::Leading, Some(MoveCause::LateWrites)).await
                }
                _ => pending().await,
            };
            if let Some(status) = result.err().filter(|_| began.elapsed() >= SWITCH_LIMIT) {
                let _ = match link.phase {
                    Phase::Preparing | Phase::Switching => {
                        self.enter(link.turn, Phase::Opening, Some(MoveCause::FailedStep(status.to_string())))
                            .await
                    }
                    Phase::Returning => Ok(()),
                    _ => self.report(None, Some(MoveCause::StuckFence(explained(&status)))).await,
                };
            }
            backoff.wait().await;
        }
    }

    /// Does all that calls need not wait for.
    async fn prepare(&self, link: &Link) -> Result<(), Status> {
        let turn = link.turn;
        let etcd = self.reread_connections().await?;
        let auth = self.linked_keyspace()?.1.auth().clone();
        let (user, password) = etcd.for_fence()?;
        if !standing(&etcd.inside, etcd.id).await?.is_own() {
            return self.enter(turn, Phase::Opening, Some(MoveCause::TakenFence)).await;
        }
        if !credentials::is_agreed(link, &etcd)? {
            return self.enter(turn, Phase::Opening, Some(MoveCause::ChangedPassword)).await;
        }
        if let Err(status) = self.check_login(&etcd).await {
            return self.enter(turn, Phase::Opening, Some(MoveCause::FailedStep(status.to_string()))).await;
        }
        // None may be about to expire. An id may also have been granted again, with another time to live.
        let renewed = leases::renew(&etcd.inside, &Vec::from_iter(leases::ids(&etcd.inside).await?)).await?;
        if let Some(danger) = pauses::danger(link, &renewed) {
            return self.enter(turn, Phase::Opening, Some(danger)).await;
        }
        let ours = self.linked_keyspace()?.1.leases().clone();
        let changed =
            renewed.into_iter().filter(|(id, ttl)| *ttl > 0 && ours.get(*id).is_none_or(|it| it.ttl != *ttl));
        self.align(turn, &Vec::from_iter(changed.map(|(id, ttl)| (id, Some(ttl))))).await?;
        // Last, because a change of Auth makes etcd put off the revocation of an expired lease.
        self.confirm_turn(turn).await?;
        fence::prepare(&etcd.inside, &auth, user, password, &self.reliance()).await?;
        // These changes have invalidated JWTs. Calls that wait for new ones should not wait for the switch as well.
        let _ = etcd.outside.header().await;
        self.enter(turn, Phase::Switching, None).await
    }

    async fn take_over(&self, turn: u64) -> Result<(), Status> {
        let etcd = self.connections().await?;
        let auth = self.linked_keyspace()?.1.auth().clone();
        let (user, password) = etcd.for_fence()?;
        // The cell may have been down since it prepared the fence.
        if !is_prepared(&etcd.inside, etcd.id).await? {
            return self.enter(turn, Phase::Opening, Some(MoveCause::TakenFence)).await;
        }
        self.confirm_turn(turn).await?;
        let is_open = planted::is(Bug::SwitchUnfenced);
        if !is_open {
            fence::close(&etcd.inside, &auth, user, password).await?;
        }
        let (standing, revision) =
            tokio::try_join!(biased; standing(&etcd.inside, etcd.id), self.revision_of_etcd(&etcd))?;
        if !matches!(standing, Standing::Closed(_)) && !is_open {
            return self
                .enter(
                    turn,
                    Phase::Opening,
                    Some(if standing.is_own() { MoveCause::RootCertificate } else { MoveCause::TakenFence }),
                )
                .await;
        }
        let behind = |_| refusal("the copy did not get the last writes in time");
        timeout(CALL_LIMIT / 2, self.until_revision(revision)).await.map_err(behind)?;
        self.copy_leases(&etcd.inside, turn, -1).await?;
        self.take_step(
            turn,
            MoveStep::Enter { phase: Phase::Leading, revision: Some(revision), why: String::new() },
        )
        .await
    }

    async fn open(&self, link: &Link) -> Result<(), Status> {
        let etcd = self.connections().await?;
        let inside = &etcd.inside;
        let standing = standing(&etcd.inside, link.id).await?;
        if !matches!(standing, Standing::Foreign) {
            // The leader may have changed since the switch back was checked, and etcd 3.4 would keep a wrong password.
            if link.bcrypt_cost.is_some()
                && let Err(status) = self.check_login(&etcd).await
                && fence::reliance(inside).await?.is_some()
            {
                return Err(status);
            }
            fence::lift(inside, etcd.root_password(), || self.confirm_turn(link.turn)).await?;
        }
        // Otherwise users may have changed, so the next switch must refuse.
        if standing.is_own() {
            self.take_step(link.turn, MoveStep::SetAuthRevision(fence::auth_revision(inside).await?)).await?;
        }
        self.enter(link.turn, Phase::Following, link.why.clone()).await
    }
}
