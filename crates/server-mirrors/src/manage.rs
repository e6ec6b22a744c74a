//! Changes mirrors for operators.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{LAPSE_VERSION, MirrorEnd, forgetting};
use bramah_machine::keyspace::KeyRange;
use bramah_machine::mirror::{Action, End, Mirror, MirrorCommand, Pause, Scope, Summary};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Path, State};
use bramah_server_front::audit::{Change, KeyspaceChange, Sender};
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::translate::{self, failure, invalid};
use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeReply, ChangeRequest, Source};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::time::Instant;

use crate::Mirrors;
use crate::comparison::Limits;
use crate::listing::no_mirror;
use crate::messages::{self, refused};
use crate::survey::Survey;

const NO_KEYS_OF_CONSUL: &str = "Consul's keys cannot be mirrored or switched, and /consul holds only their ACLs; copy them with \
    `bramah cp -r --consul --from CELL`";

/// How long a promotion waits for the source, which has usually failed.
const COMPARISON_LIMIT: Duration = Duration::from_secs(2);

impl Mirrors {
    pub(crate) async fn change(
        &self,
        by: &Identity,
        sender: Sender,
        request: ChangeRequest,
    ) -> Result<ChangeReply, Failure> {
        let verb = request.verb();
        let deadline = translate::deadline(request.deadline_ms);
        self.front.read_barrier_for(by, deadline).await?;
        self.check_version()?;
        if verb == Verb::Identify {
            self.permit(by, &Scope::Tree(Path::root()))?;
            let source = Source { cell: request.source.unwrap_or_default().cell, scope: None };
            let history = self.survey_among(source, request.addresses, deadline).await?.summary.history;
            return Ok(ChangeReply { history, ..ChangeReply::default() });
        }
        if verb == Verb::Declare {
            return self
                .take_declaration(by, sender, request, deadline)
                .await
                .map(|()| ChangeReply::default());
        }
        if matches!(verb, Verb::LiftFence | Verb::ForgetLeases | Verb::ForgetCell) {
            return self.change_waits(by, sender, request, deadline).await.map(|()| ChangeReply::default());
        }
        let target = messages::scope(request.target, self.front.cell.name())?;
        self.permit(by, &target)?;
        if matches!(verb, Verb::Add | Verb::HandOver) && self.is_of_consul(&target) {
            return Err(invalid(NO_KEYS_OF_CONSUL));
        }
        let mut reply = ChangeReply::default();
        let version = self.front.cell.read(State::version);
        let (operation, command) = match verb {
            Verb::Add => {
                let (cell, source, summary) = self.describe(request.source, deadline).await?;
                let action = Action::Add { cell, source, summary, now_ms: self.now_ms() };
                ("add_mirror", MirrorCommand::new(rand::random(), target.clone(), action))
            }
            Verb::HandOver | Verb::Rejoin => {
                let (cell, source, summary) = self.describe(request.source, deadline).await?;
                let pause = if verb == Verb::Rejoin { Pause::Rejoin } else { Pause::Switch };
                let action = Action::HandOver { cell, source, summary, now_ms: self.now_ms(), pause };
                ("hand_over_to_mirror", MirrorCommand::new(rand::random(), target.clone(), action))
            }
            Verb::Resync => ("resync_mirror", self.resync(&self.at(&target)?, deadline).await?),
            Verb::Remove => ("remove_mirror", self.at(&target)?.command(Action::Remove)),
            Verb::Pause => ("pause_mirror", self.at(&target)?.command(Action::Pause)),
            Verb::Confirm => ("confirm_hand_over", self.at(&target)?.command(Action::Confirm)),
            Verb::Resume => match self.at(&target)? {
                // A restore pauses mirrors under any rules.
                paused if paused.pause.is_some() && version < LAPSE_VERSION => {
                    ("resume_mirror", self.resync(&paused, deadline).await?)
                }
                paused if paused.pause.is_some() => ("resume_mirror", paused.command(Action::Resume)),
                stopped if stopped.is_stopped => return Err(invalid(&stopped.trouble)),
                running => {
                    return Ok(ChangeReply { mirror: Some(self.mirror_status(&running)), ..reply });
                }
            },
            Verb::Compare => {
                let mirror = match request.source.map(|source| messages::source(Some(source))).transpose()? {
                    Some((cell, source)) => Mirror::new(0, target, cell, source, 0),
                    None => self.at(&target)?,
                };
                let (reply, failure) =
                    self.compare(mirror, Limits { answer: deadline, end: deadline }, request.page).await?;
                return failure.map_or(Ok(reply), Err);
            }
            Verb::PreviewPromotion => return self.preview(&target, deadline, Duration::MAX).await,
            Verb::Promote | Verb::TakeOver => {
                if verb == Verb::Promote {
                    reply = self.preview(&target, deadline, COMPARISON_LIMIT).await?;
                }
                let end = match verb {
                    Verb::TakeOver => End::Switch,
                    _ if reply.differences.is_some() => End::Promotion,
                    _ => End::FailOver,
                };
                let action = match version {
                    LAPSE_VERSION.. => {
                        Action::TakeOver { now_ms: self.now_ms(), lock_delay_ms: request.lock_delay_ms, end }
                    }
                    _ => Action::Promote,
                };
                ("promote_mirror", self.at(&target)?.command(action))
            }
            Verb::Unspecified
            | Verb::Identify
            | Verb::LiftFence
            | Verb::Declare
            | Verb::ForgetLeases
            | Verb::ForgetCell => {
                return Err(invalid("this replica is too old for the change; upgrade all replicas"));
            }
        };
        if version < command.since_version() {
            return Err(invalid(&format!(
                "this needs cell version {}; upgrade all replicas",
                command.since_version()
            )));
        }
        let before = self.at(&target);
        if request.id != 0 && !before.as_ref().is_ok_and(|mirror| mirror.id == request.id) {
            let why = format!(
                "another command has changed the mirror at {target} meanwhile; see `bramah mirror list`"
            );
            return Err(failure(Code::NotFound, why));
        }
        let answer = self.propose(by, command, deadline).await?;
        self.record(sender, operation, &target);
        let mirror = match (MirrorEnd::of(&answer), before) {
            (Some(MirrorEnd { deleted, revision, .. }), Ok(mut last)) => {
                (reply.deleted, last.revision) = (deleted, last.revision.and(Some(revision)));
                last
            }
            _ => {
                let applied = self.front.read_barrier(deadline).await;
                applied.map_err(|failure| Failure { may_have_been_done: true, ..failure })?;
                self.at(&target)?
            }
        };
        if matches!(verb, Verb::HandOver | Verb::Confirm) {
            let last = move |state: &State| match &target {
                Scope::Tree(top) => (state.revision(), state.lock_delay_within(top)),
                keys @ Scope::Keys(prefix) => (state.revision_of(keys), state.lease_wait_within(prefix)),
            };
            (reply.revision, reply.lock_delay_ms) = self.compute(last).await?;
            if planted::is(Bug::SwitchEndsEarly) {
                reply.revision = 0;
            }
        }
        Ok(ChangeReply { mirror: Some(self.mirror_status(&mirror)), ..reply })
    }

    /// The changes that concern no single mirror.
    async fn change_waits(
        &self,
        by: &Identity,
        sender: Sender,
        request: ChangeRequest,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let verb = request.verb();
        let root = Scope::Tree(Path::root());
        let cell = &self.front.cell;
        self.permit(
            by,
            &if verb == Verb::ForgetLeases { Scope::Keys(bytes::Bytes::new()) } else { root.clone() },
        )?;
        let operation = match verb {
            Verb::ForgetCell => {
                let name = request.source.unwrap_or_default().cell;
                let unknown =
                    || failure(Code::NotFound, format!("the cell {name} holds nothing of this one"));
                let command = cell.read(|state| forgetting(state, &name)).ok_or_else(unknown)?;
                self.propose(by, command, deadline).await.map(|_| "forget_cell")
            }
            _ if cell.read(State::version) < LAPSE_VERSION => return Ok(()),
            Verb::ForgetLeases => {
                let command = MirrorCommand::new(0, root.clone(), Action::ForgetLeases);
                self.propose(by, command, deadline).await.map(|_| "forget_leases")
            }
            _ => self.lift_fence(true, deadline).await.map(|()| "lift_fence"),
        };
        operation.map(|operation| self.record(sender, operation, &root))
    }

    /// This comes before the replica uses its credentials for the caller.
    fn permit(&self, by: &Identity, target: &Scope) -> Result<(), Failure> {
        self.front.cell.read(|state| match state.permit_managing_mirror(&by.principal, target) {
            Err(_) if state.administers(&by.principal) && state.keyspace().auth().is_enabled() => {
                let why = format!(
                    "etcd's Auth is on, so this needs a user with the role root, which {0} is not; add \
                     the user {0} with that role, or use a superuser's token",
                    by.principal
                );
                Err(failure(Code::PermissionDenied, why))
            }
            permitted => permitted.map_err(|refusal| refused(&refusal)),
        })
    }

    fn at(&self, target: &Scope) -> Result<Mirror, Failure> {
        let found = self.front.cell.read(|state| state.mirrors().find(|it| it.target == *target).cloned());
        found.ok_or_else(|| no_mirror(target))
    }

    /// The cell, the scope and the summary of a new source.
    async fn describe(
        &self,
        source: Option<Source>,
        deadline: Instant,
    ) -> Result<(String, Scope, Summary), Failure> {
        let (cell, source) = messages::source(source)?;
        if cell == self.front.cell.name() || cell == "local" {
            return Err(invalid("a cell cannot mirror itself; connect to the cell that is to hold the copy"));
        }
        let Survey { summary, is_of_consul, .. } = self.survey(&cell, &source, deadline).await?;
        if is_of_consul {
            return Err(invalid(NO_KEYS_OF_CONSUL));
        }
        if summary.items == 0 && matches!(source, Scope::Tree(_)) {
            return Err(failure(Code::NotFound, format!("{source} does not exist in the cell {cell}")));
        }
        Ok((cell, source, summary))
    }

    async fn resync(&self, mirror: &Mirror, deadline: Instant) -> Result<MirrorCommand, Failure> {
        if !mirror.is_stopped {
            return Err(invalid("the mirror has not stopped, and catches up by itself"));
        }
        let history = self.survey(&mirror.cell, &mirror.source, deadline).await?.summary.history;
        Ok(mirror.command(Action::Resync { id: rand::random(), history }))
    }

    /// Compares a mirror for at most `limit`, and leaves time for a change.
    async fn preview(
        &self,
        target: &Scope,
        deadline: Instant,
        limit: Duration,
    ) -> Result<ChangeReply, Failure> {
        let within = |limit: Duration| Instant::now() + limit.min((deadline - Instant::now()) / 2);
        let limits = Limits { answer: within(COMPARISON_LIMIT), end: within(limit) };
        Ok(self.compare(self.at(target)?, limits, None).await?.0)
    }

    pub(crate) fn record(&self, sender: Sender, operation: &'static str, target: &Scope) {
        tracing::info!(principal = %sender.principal, mirror = %target, operation, "a mirror was changed");
        let mut change = Change { operation, ..Change::default() };
        match target {
            Scope::Tree(top) => change.path = Some(top.clone()),
            Scope::Keys(prefix) => {
                let keys = vec![(operation, KeyRange::prefix(prefix.clone()))];
                let revision = self.front.cell.read(|state| state.keyspace().store().revision());
                change.keyspace =
                    Some(Box::new(KeyspaceChange { keys, revision, ..KeyspaceChange::default() }));
            }
        }
        self.front.observer.done(&Arc::new(sender), change);
    }
}
