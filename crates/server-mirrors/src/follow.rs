//! Keeps the mirrors of this cell up to date while this replica leads.
//!
//! Nothing here must be exclusive: the state refuses a step that does not begin where the mirror is.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{Backoff, DUTY_LIMIT, Reminder, while_leading};
use bramah_machine::State;
use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::mirror::{Action, Mirror, MirrorCommand, Purpose};
use bramah_machine::planted::{self, Bug};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::translate::unavailable;
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::time::{Instant, sleep};

use crate::Mirrors;
use crate::asking::{addresses_of, at_source, more_telling};
use crate::messages::{is_transient, refused, wire_source};
use crate::pull::Step;

/// The longest pause after a large difference that was fetched in vain.
const MAX_REFUSAL_PAUSE: Duration = Duration::from_secs(60);
/// A source may be unavailable for this long, as during an election, before that is reported. It is also
/// tried at least this often.
const GRACE: Duration = Duration::from_secs(2);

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
    /// Limits how often a changing reason is recorded.
    reminder: Reminder,
}

impl Mirrors {
    /// Runs until the replica stops serving clients.
    pub(crate) async fn follow_all(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.front.stopped() => {}
            () = while_leading(self.front.cell.leadership(), |_| self.run_updaters()) => {}
            () = while_leading(self.front.cell.leadership(), |_| self.examine_fence()) => {}
            () = while_leading(self.front.cell.leadership(), |_| self.declare_to_all()) => {}
        }
    }

    async fn run_updaters(self: &Arc<Self>) {
        let cell = &self.front.cell;
        let wanted = || {
            let mut wanted: Vec<u64> =
                cell.read(|state| state.mirrors().filter(|it| !it.is_stopped).map(|it| it.id).collect());
            if planted::is(Bug::DeadCellBlocks) {
                let interrupted = cell.view().mirrors().find(|it| !it.trouble.is_empty()).map(|it| it.id);
                wanted.retain(|id| interrupted.is_none_or(|first| first == *id));
            }
            wanted
        };
        let update = |id: u64| {
            let mirrors = Arc::clone(self);
            let turn = usize::from(id as u8);
            Updater { mirrors, id, turn, last_step: Instant::now(), reminder: Reminder::default() }.run()
        };
        crate::keep_tasks(&self.front.cell, wanted, update).await;
    }
}

impl Updater {
    fn mirror(&self) -> Option<Mirror> {
        self.mirrors.front.cell.read(|state| state.mirror(self.id).filter(|it| !it.is_stopped).cloned())
    }

    async fn run(mut self) {
        let mut backoff = Backoff::up_to(GRACE);
        while let Some(mirror) = self.mirror() {
            let began = Instant::now();
            let step_before = self.last_step;
            match self.try_each_replica(&mirror).await {
                _ if self.last_step != step_before => backoff.reset(),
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
            backoff.wait().await;
        }
    }

    /// Returns when a stream that worked has ended, or none works. One address that leads to another history does not
    /// stop the mirror while the right one answers at another.
    async fn try_each_replica(&mut self, mirror: &Mirror) -> Interruption {
        let addresses = match self.mirrors.front.cell.read(|state| addresses_of(state, &mirror.cell)) {
            Ok(addresses) => addresses,
            Err(failure) => return Interruption::Here(failure),
        };
        let step_before = self.last_step;
        let mut is_restored = false;
        let mut failed = None;
        for _ in &addresses {
            self.turn = (self.turn + 1) % addresses.len();
            let address = &addresses[self.turn];
            let Err(interruption) = self.follow_at(address).await;
            match interruption {
                Interruption::Restored => is_restored = true,
                // No other replica has less data.
                Interruption::AtSource(failure) if failure.code() == Code::QuotaExceeded => {
                    return Interruption::Here(failure);
                }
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
        let caught_up =
            self.mirrors.keeping_view(self.mirrors.catch_up(view, &mirror, address, Purpose::Step)).await;
        let caught_up = caught_up.map_err(Interruption::Here)?.map_err(Interruption::AtSource)?;
        let (mut pull, first) = caught_up.ok_or(Interruption::Restored)?;
        if !first.difference.upstream.is_empty() {
            let survey = self.mirrors.survey_at(wire_source(&mirror.cell, &mirror.source), address).await;
            self.mirrors
                .check_no_cycle(&mirror, &survey.map_err(Interruption::AtSource)?)
                .map_err(Interruption::Here)?;
        }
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
        let Step { difference, revision, timeline, upstream_revision, current_ms } = step;
        let past = mirror.past.before_step(timeline, upstream_revision);
        if past != mirror.past && self.mirrors.front.cell.read(State::version) >= LAPSE_VERSION {
            self.propose([mirror.command(Action::Past { at: mirror.position(), past })]).await?;
            mirror.past = past;
        }
        let before = mirror.clone();
        let current_ms = current_ms.unwrap_or(mirror.current_ms);
        if let Some(old) =
            mirror.revision.filter(|_| planted::is(Bug::MirrorStepTorn) && difference.items.len() > 1)
        {
            let mut half = difference.clone();
            half.items.truncate(half.items.len() / 2);
            let _ = self.propose(mirror.step(&half, old, current_ms)).await;
            sleep(Duration::from_millis(20)).await;
        }
        let commands = self.mirrors.compute(move |state| {
            let checked = state.check_mirror_step(&before, &difference).map_err(|refusal| refused(&refusal));
            checked.map(|()| before.into_step(difference, revision, current_ms))
        });
        self.propose(commands.await??).await?;
        (mirror.revision, mirror.current_ms) = (Some(revision), current_ms);
        (self.last_step, self.reminder) = (Instant::now(), Reminder::default());
        Ok(())
    }

    /// One after the other, so that a large step leaves room for the writes of clients.
    async fn propose(&self, commands: impl IntoIterator<Item = MirrorCommand>) -> Result<(), Failure> {
        for command in commands {
            self.mirrors.propose(&Identity::anonymous(), command, Instant::now() + DUTY_LIMIT).await?;
        }
        Ok(())
    }

    async fn report(&mut self, mirror: &Mirror, trouble: String, stops: bool) {
        if !stops && (mirror.trouble == trouble || !self.reminder.is_due()) {
            return;
        }
        tracing::warn!(mirror = %mirror.target, "a mirror is not being updated: {trouble}");
        // If this fails, a later round reports again.
        let _ = self
            .propose(vec![mirror.command(Action::Report { at: mirror.position(), trouble, stops })])
            .await;
    }
}

fn restored(mirror: &Mirror) -> String {
    format!(
        "the cell {} was restored, rolled back or replaced, and may lack data that this mirror has; see `bramah mirror \
         diff`, and then keep the data with `bramah mirror promote`, or follow the source again with `bramah mirror resync`",
        mirror.cell
    )
}
