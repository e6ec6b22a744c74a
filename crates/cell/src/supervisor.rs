//! The task that samples the vitals, asks the policy, and carries out its verdict. It sleeps until the next deadline, so an
//! idle follower wakes only a few times a second. It never waits for a disk or another replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_machine::State;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use openraft::ServerState;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::consensus::TypeConfig;
use crate::policy::{
    Action, Motive, NoLeader, Outage, OutageCause, Policy, Role, Stance, Verdict, View, most_log_bytes,
};
use crate::raft::{Leadership, role};
use crate::replica::Replica;
use crate::storage::disk;
use crate::vitals::LEAST_FREE_BYTES;

/// The log reports a missing leader after the first of these, and then at intervals of the second.
const WARN: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(30));

/// The log warns if syncs usually take the first of these, at intervals of the second.
const SLOW_SYNC: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(600));

/// How often the log repeats that the disk is full.
const FULL_DISK_WARNING: Duration = Duration::from_secs(600);

/// Work that takes longer than a decision, while it is under way.
type Job = Fuse<BoxFuture<'static, ()>>;

struct Supervisor<'a> {
    replica: &'a Replica,
    policy: Policy,
    leadership: watch::Sender<Leadership>,
    campaign: Job,
    hand_over: Job,
    /// When the log next reports that there is no leader, and a slow disk.
    warn_of_leader_at: Option<Duration>,
    warn_of_disk_at: Duration,
}

/// Runs until the replica or openraft stops.
pub(crate) async fn run_policy(replica: Arc<Replica>, leadership: watch::Sender<Leadership>) {
    let supervisor = Supervisor {
        replica: &replica,
        policy: Policy::default(),
        leadership,
        campaign: Fuse::terminated(),
        hand_over: Fuse::terminated(),
        warn_of_leader_at: None,
        warn_of_disk_at: Duration::ZERO,
    };
    supervisor.run().await;
}

impl Supervisor<'_> {
    async fn run(mut self) {
        let replica = self.replica;
        let vitals = &replica.elections.vitals;
        let mut metrics = replica.server_states.clone();
        let mut stop = replica.stop.subscribe();
        let mut measuring = measure_free_space(replica).boxed();
        loop {
            let raft = metrics.borrow_and_update().clone();
            let view = vitals.view_as(&raft);
            let (verdict, actions) = self.policy.decide(&view);
            self.publish(&raft, &view, &verdict);
            if self.act(&view, verdict.stance, actions).await.is_err() {
                break;
            }
            // The end of an outage is published at once, because the fronts refuse calls until then.
            let ends_by_progress = verdict.outage.is_some_and(|outage| outage.cause != OutageCause::Memory);
            tokio::select! {
                biased;
                // openraft stops next, and would log an error for any further action.
                () = stop.wait_for(|stop| *stop).map(drop) => break,
                changed = metrics.changed() => if changed.is_err() { break },
                () = vitals.news.notified() => {}
                () = vitals.network.links.local.link_changes.notified() => {}
                Ok(()) = async { replica.machine.observe_index().changed().await }, if ends_by_progress => {}
                () = sleep_until(vitals.began + self.policy.due_at()) => {}
                () = &mut self.campaign => {}
                () = &mut self.hand_over => {}
                () = &mut measuring => {}
            }
        }
        replica.elections.verdict.lock().stance = Stance::Wait(NoLeader::Stopped);
        self.leadership.send_modify(|published| {
            (published.leader, published.here, published.role) = (None, false, role(ServerState::Shutdown));
        });
    }

    fn publish(&mut self, raft: &RaftServerMetrics<TypeConfig>, view: &View, verdict: &Verdict) {
        self.replica.pulse.now();
        let before = std::mem::replace(&mut *self.replica.elections.verdict.lock(), verdict.clone());
        self.replica.network.resigned.store(matches!(verdict.stance, Stance::Resign(_)), Ordering::Relaxed);
        let member = |id| Some((id, raft.membership_config.membership().get_node(&id)?.clone()));
        let leader = verdict.stance.leader(view.id).ok().and_then(member);
        let here = leader.as_ref().is_some_and(|(id, _)| *id == view.id);
        // openraft has no state for a leader that no longer leads. Without this, two replicas would seem to lead.
        let state = if view.role == Role::Leader && !here { ServerState::Follower } else { raft.state };
        let now =
            Leadership { term: view.term, leader, here, role: role(state), elections: verdict.elections };
        self.leadership.send_if_modified(|published| std::mem::replace(published, now) != *published);
        self.replica.outage.send_if_modified(|known| std::mem::replace(known, verdict.outage) != *known);
        self.log(view, &before, verdict);
    }

    fn log(&mut self, view: &View, before: &Verdict, now: &Verdict) {
        let why = || self.replica.elections.why_no_leader();
        if matches!(now.stance, Stance::Resign(_)) && !matches!(before.stance, Stance::Resign(_)) {
            tracing::warn!(why = why(), "this leader is stepping down");
        }
        if let Ok(leader) = now.stance.leader(view.id)
            && now.elections != before.elections
        {
            tracing::info!(leader, term = view.term, "the cell has a new leader");
        }
        // A replica that waits to be let in says so itself.
        if now.stance.leader(view.id).is_ok() || view.role == Role::Learner {
            self.warn_of_leader_at = None;
        } else if *self.warn_of_leader_at.get_or_insert(view.now + WARN.0) <= view.now {
            self.warn_of_leader_at = Some(view.now + WARN.1);
            tracing::warn!(why = why(), "this replica has no leader");
        }
        match (before.outage.filter(Outage::is_stall), now.outage) {
            (None, Some(outage)) if outage.is_stall() => {
                tracing::warn!("{outage}; its clients are told to use another replica")
            }
            (Some(_), None) => tracing::info!("this replica is applying entries again"),
            _ => {}
        }
        let sync = self.replica.log.sync_time();
        if sync >= SLOW_SYNC.0 && self.warn_of_disk_at <= view.now {
            self.warn_of_disk_at = view.now + SLOW_SYNC.1;
            tracing::warn!(
                sync_ms = sync.as_millis() as u64,
                "the disk syncs slowly, and every write waits for it: put the data folder on a disk that syncs \
                 within 10 ms, such as a local SSD, or reduce other load on this disk. A cell tolerates sync \
                 times of up to 500 ms"
            );
        }
    }

    async fn act(
        &mut self,
        view: &View,
        stance: Stance,
        actions: Vec<Action>,
    ) -> Result<(), Fatal<TypeConfig>> {
        let Replica { raft, log, network, elections, .. } = self.replica;
        if view.role == Role::Leader {
            raft.trigger().heartbeat().await?;
        }
        // A replica that stops still sends heartbeats for the requests under way, but begins nothing new.
        let is_stopping = self.replica.is_stopping();
        if is_stopping || !matches!(stance, Stance::Campaign(_)) {
            self.campaign = Fuse::terminated();
        } else if self.campaign.is_terminated() {
            let head_start = self.policy.head_start_of_others(view);
            self.campaign = Arc::clone(elections).campaign(head_start).map(drop).boxed().fuse();
        }
        for action in if is_stopping { Vec::new() } else { actions } {
            match action {
                Action::Probe(id) => network.links.to(id).iter().for_each(|link| link.probe_now()),
                Action::HandOver(successor, motive) => {
                    match motive {
                        Motive::Priority => tracing::info!(successor, "{motive}: handing over leadership"),
                        _ => tracing::warn!(successor, "{motive}: handing over leadership"),
                    }
                    let elections = Arc::clone(elections);
                    self.hand_over = async move { elections.hand_over_to(successor).await }.boxed().fuse();
                }
                Action::Snapshot => {
                    let applied = view.log.applied;
                    let log_bytes = log.bytes_on_disk();
                    tracing::info!(applied, log_bytes, "writing a snapshot");
                    raft.trigger().snapshot().await?;
                }
                Action::PurgeDamaged(upto) => raft.trigger().purge_log(upto).await?,
                Action::Purge { keep_bytes, archived, hold_bytes } => {
                    let leaving = |bytes| log.last_before(bytes, view.log.purged..view.log.snapshot);
                    let upto = leaving(keep_bytes).min(archived.max(leaving(hold_bytes)));
                    if upto > view.log.purged {
                        raft.trigger().purge_log(upto).await?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Runs for as long as it is polled.
async fn measure_free_space(replica: &Replica) {
    let mut warned_at: Option<Instant> = None;
    loop {
        let shared = Arc::clone(&replica.world.disk);
        let folder = replica.config.data.clone();
        let measure = move || Ok((shared.free_bytes(&folder)?, shared.size_bytes(&folder)));
        let (free_bytes, size_bytes) = disk::run(&replica.world.disk, measure).await.unwrap_or_default();
        *replica.elections.vitals.free_bytes.lock() = Some(free_bytes);
        if let Some(size) = size_bytes {
            // The log has space in reserve, so the first write that fails may come much later.
            if free_bytes < LEAST_FREE_BYTES && warned_at.is_none_or(|at| at.elapsed() >= FULL_DISK_WARNING) {
                tracing::warn!(free = free_bytes, "the disk is full: free some space");
                warned_at = Some(Instant::now());
            }
            *replica.elections.vitals.size_bytes.lock() = size_bytes;
            let state_bytes = replica.machine.read(State::memory_bytes);
            replica.log.limit_to(most_log_bytes(size, replica.machine.snapshot_bytes(), state_bytes));
        }
        replica.ticks.next(crate::peers::PROBE_INTERVAL).await;
    }
}
