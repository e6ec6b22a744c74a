//! Keeps the mirrors of this cell up to date while this replica leads.
//!
//! Nothing here must be exclusive: the state refuses a step that does not begin where the mirror is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_machine::mirror::{Action, Mirror, MirrorCommand};
use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::Failure;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::Mirrors;
use super::dialer::{addresses_of, at_source, more_telling};
use super::messages::{is_transient, refused, unavailable};
use super::pull::Step;
use crate::identity::authenticator::Identity;

/// How soon a new leader or a new mirror is noticed. Following the log instead would cost every write something.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The pause after all replicas of a source have failed doubles between these.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// The longest pause after a large difference that was fetched in vain.
const MAX_REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// A source may be unavailable for this long, as during an election, before that is reported.
const GRACE: Duration = Duration::from_secs(2);
/// How often a changing reason is recorded.
const REPORT_EVERY: Duration = Duration::from_secs(10);
/// How long a command may take. It may have to wait for caches, and be large.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// Why a stream has ended.
enum Interruption {
    Restored,
    /// Another replica of the source may do better.
    AtSource(Failure),
    Here(Failure),
}

/// The task of one mirror.
struct Updater {
    mirrors: Arc<Mirrors>,
    id: u64,
    /// Selects the replica of the source.
    turn: usize,
    last_step: Instant,
    last_report: Option<Instant>,
}

impl Mirrors {
    pub(super) async fn follow_all(self: Arc<Self>) {
        let (cell, leadership) = (&self.front.cell, self.front.cell.leadership());
        let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<u64, AbortHandle>::new());
        while !*self.front.stop.borrow() {
            let mut applied = cell.applied_index();
            let (has_map, has_mirrors) =
                cell.read(|state| (!state.cell_map().name.is_empty(), state.mirrors().next().is_some()));
            self.front.has_map.store(has_map, Ordering::Relaxed);
            let leads = leadership.borrow().here;
            let mut wanted: Vec<u64> = cell
                .read(|state| state.mirrors().filter(|it| leads && !it.is_stopped).map(|it| it.id).collect());
            if planted::is(Bug::DeadCellBlocks) {
                let interrupted = cell.view().mirrors().find(|it| !it.trouble.is_empty()).map(|it| it.id);
                wanted.retain(|id| interrupted.is_none_or(|first| first == *id));
            }
            running.iter().filter(|(id, _)| !wanted.contains(id)).for_each(|(_, task)| task.abort());
            running.retain(|_, task| !task.is_finished());
            while tasks.try_join_next().is_some() {}
            for id in wanted {
                running.entry(id).or_insert_with(|| {
                    let (mirrors, turn) = (Arc::clone(&self), usize::from(id as u8));
                    tasks.spawn(
                        Updater { mirrors, id, turn, last_step: Instant::now(), last_report: None }.run(),
                    )
                });
            }
            if !has_mirrors {
                // Only a log entry adds one, so an idle replica need not wake.
                tokio::select! {
                biased;
                () = self.front.stopped() => return,
                Ok(()) = applied.changed() => {}
                }
            }
            // The receiver would count as a client that waits for entries.
            drop(applied);
            sleep(LOOK_EVERY).await;
        }
    }
}

impl Updater {
    fn mirror(&self) -> Option<Mirror> {
        self.mirrors.front.cell.read(|state| state.mirror(self.id).filter(|it| !it.is_stopped).cloned())
    }

    async fn run(mut self) {
        let mut pause = PAUSES.0;
        while let Some(mirror) = self.mirror() {
            let (began, step_before) = (Instant::now(), self.last_step);
            let interruption = self.try_each_replica(&mirror).await;
            if self.last_step != step_before {
                pause = PAUSES.0;
                sleep(pause).await;
                continue;
            }
            match interruption {
                Interruption::Restored => self.report(&mirror, restored(&mirror), true).await,
                Interruption::AtSource(failure) | Interruption::Here(failure) => {
                    let is_lasting = !is_transient(&failure);
                    if is_lasting || self.last_step.elapsed() >= GRACE {
                        self.report(&mirror, failure.message, false).await;
                    }
                    if is_lasting {
                        sleep((began.elapsed() * 10).min(MAX_REFUSAL_PAUSE)).await;
                    }
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    /// Returns when a stream that worked has ended, or none works. One address that leads to another history does not
    /// stop the mirror while the right one answers at another.
    async fn try_each_replica(&mut self, mirror: &Mirror) -> Interruption {
        let addresses = match self.mirrors.front.cell.read(|state| addresses_of(state, &mirror.cell)) {
            Ok(addresses) => addresses,
            Err(failure) => return Interruption::Here(failure),
        };
        let (step_before, mut is_restored, mut failed) = (self.last_step, false, None);
        for _ in &addresses {
            self.turn = (self.turn + 1) % addresses.len();
            let address = &addresses[self.turn];
            let Err(interruption) = self.follow_at(address).await;
            match interruption {
                Interruption::Restored => is_restored = true,
                Interruption::AtSource(failure) if self.last_step == step_before => {
                    failed = Some(more_telling(failed, at_source(&mirror.cell, address, failure)));
                }
                other => return other,
            }
        }
        failed.filter(|_| !is_restored).map_or(Interruption::Restored, Interruption::AtSource)
    }

    async fn follow_at(&mut self, address: &str) -> Result<std::convert::Infallible, Interruption> {
        let view = self.mirrors.front.cell.view();
        let changed =
            || Interruption::Here(unavailable("the mirror or the addresses of its source were changed"));
        let mut mirror = view.mirror(self.id).cloned().ok_or_else(changed)?;
        let caught_up = self.mirrors.keeping_view(self.mirrors.catch_up(view, &mirror, address)).await;
        let caught_up = caught_up.map_err(Interruption::Here)?.map_err(Interruption::AtSource)?;
        let (mut pull, first) = caught_up.ok_or(Interruption::Restored)?;
        let changes = first.difference.items.len();
        self.take(&mut mirror, first).await.map_err(Interruption::Here)?;
        tracing::info!(mirror = %mirror.target, source = mirror.cell, address, changes, "a mirror has caught up");
        loop {
            let listed = self.mirrors.front.cell.read(|state| addresses_of(state, &mirror.cell));
            if !listed.is_ok_and(|all| all.iter().any(|one| one == address)) {
                return Err(changed());
            }
            let step = pull.next(self.mirrors.now_ms()).await.map_err(Interruption::AtSource)?;
            self.take(&mut mirror, step).await.map_err(Interruption::Here)?;
        }
    }

    async fn take(&mut self, mirror: &mut Mirror, step: Step) -> Result<(), Failure> {
        let Step { difference, revision, current_ms } = step;
        let (before, current_ms) = (mirror.clone(), current_ms.unwrap_or(mirror.current_ms));
        if let Some(old) =
            mirror.revision.filter(|_| planted::is(Bug::MirrorStepTorn) && difference.items.len() > 1)
        {
            let mut half = difference.clone();
            half.items.truncate(half.items.len() / 2);
            let _ = self.propose(mirror.step(&half, old, current_ms)).await;
            sleep(Duration::from_millis(20)).await;
        }
        let commands = self.mirrors.compute(move |state| {
            state
                .check_mirror_step(&before, &difference)
                .map(|()| before.step(&difference, revision, current_ms))
        });
        self.propose(commands.await?.map_err(|refusal| refused(&refusal))?).await?;
        (mirror.revision, mirror.current_ms) = (Some(revision), current_ms);
        (self.last_step, self.last_report) = (Instant::now(), None);
        Ok(())
    }

    /// One after the other, so that a large step leaves room for the writes of clients.
    async fn propose(&self, commands: Vec<MirrorCommand>) -> Result<(), Failure> {
        for command in commands {
            self.mirrors.propose(&Identity::anonymous(), command, Instant::now() + COMMAND_LIMIT).await?;
        }
        Ok(())
    }

    async fn report(&mut self, mirror: &Mirror, trouble: String, stops: bool) {
        let is_due = self.last_report.is_none_or(|last| last.elapsed() >= REPORT_EVERY);
        if !stops && (!is_due || mirror.trouble == trouble) {
            return;
        }
        self.last_report = Some(Instant::now());
        tracing::warn!(mirror = %mirror.target, "a mirror is not being updated: {trouble}");
        // If this fails, a later round reports again.
        let _ = self
            .propose(vec![mirror.command(Action::Report { at: mirror.position(), trouble, stops })])
            .await;
    }
}

fn restored(mirror: &Mirror) -> String {
    format!(
        "the cell {} was restored or replaced, and may lack data that this mirror has; keep the data with `bramah mirror \
         promote`, or follow the source again with `bramah mirror resync`",
        mirror.cell
    )
}
