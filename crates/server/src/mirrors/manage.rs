//! Changes and compares mirrors for operators.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::{LAPSE_VERSION, MirrorEnd};
use bramah_machine::keyspace::KeyRange;
use bramah_machine::mirror::{Action, Difference, Mirror, MirrorCommand, Scope, Summary};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Path, State};
use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeReply, ChangeRequest, Side, Source};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout_at};

use super::Mirrors;
use super::dialer::{addresses_of, at_source, more_telling};
use super::listing::no_mirror;
use super::messages::{self, decode, from_status, refused, unavailable, wire_source};
use crate::audit::{Change, KeyspaceChange, Sender};
use crate::front::translate::{self, failure, invalid};
use crate::identity::authenticator::Identity;

/// How long a promotion waits for the source, which has usually failed.
const COMPARISON_LIMIT: Duration = Duration::from_secs(2);
/// How long one replica of a source may be silent before the next one is asked, too.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(200);
/// No cell has more replicas.
const MAX_ASKED: u32 = 32;
const SHOWN_DIFFERENCES: usize = 100;

impl Mirrors {
    pub(crate) async fn change(
        &self,
        by: &Identity,
        sender: Sender,
        request: ChangeRequest,
    ) -> Result<ChangeReply, Failure> {
        let (verb, deadline) = (request.verb(), translate::deadline(request.deadline_ms));
        self.front.read_barrier_for(by, deadline).await?;
        self.check_version()?;
        if verb == Verb::Identify {
            self.permit(by, &Scope::Tree(Path::root()))?;
            return self.identify(request.source.unwrap_or_default().cell, request.addresses, deadline).await;
        }
        let target = messages::scope(request.target, self.front.cell.name())?;
        self.permit(by, &target)?;
        let (mut reply, version) = (ChangeReply::default(), self.front.cell.read(State::version));
        let (operation, command) = match verb {
            Verb::Add => {
                let (cell, source, summary) = self.describe(request.source, deadline).await?;
                let action = Action::Add { cell, source, summary, now_ms: self.now_ms() };
                ("add_mirror", MirrorCommand::new(rand::random(), target.clone(), action))
            }
            Verb::HandOver => {
                let (cell, source, summary) = self.describe(request.source, deadline).await?;
                let action = Action::HandOver { cell, source, summary, now_ms: self.now_ms() };
                ("hand_over_to_mirror", MirrorCommand::new(rand::random(), target.clone(), action))
            }
            Verb::Resync => ("resync_mirror", self.resync(&self.at(&target)?, deadline).await?),
            Verb::Remove => ("remove_mirror", self.at(&target)?.command(Action::Remove)),
            Verb::Pause => ("pause_mirror", self.at(&target)?.command(Action::Pause)),
            Verb::Confirm => ("confirm_hand_over", self.at(&target)?.command(Action::Confirm)),
            Verb::Resume => match self.at(&target)? {
                paused if paused.pause.is_some() => ("resume_mirror", paused.command(Action::Resume)),
                stopped if stopped.is_stopped => return Err(invalid(&stopped.trouble)),
                running => {
                    return Ok(ChangeReply { mirror: Some(self.front.mirror_status(&running)), ..reply });
                }
            },
            Verb::Compare => {
                let mirror = match request.source.map(|source| messages::source(Some(source))).transpose()? {
                    Some((cell, source)) => Mirror::new(0, target, cell, source, 0),
                    None => self.at(&target)?,
                };
                let (view, difference) = self.difference(&mirror, deadline).await;
                return self.comparison(view, mirror, Some(difference?)).await;
            }
            Verb::PreviewPromotion => return self.preview_promotion(&target, deadline).await,
            Verb::Promote => {
                reply = self.preview_promotion(&target, deadline).await?;
                let action = match version {
                    LAPSE_VERSION.. => {
                        Action::TakeOver { now_ms: self.now_ms(), lock_delay_ms: request.lock_delay_ms }
                    }
                    _ => Action::Promote,
                };
                ("promote_mirror", self.at(&target)?.command(action))
            }
            Verb::Unspecified | Verb::Identify => {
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
                keys => (state.revision_of(keys), 0),
            };
            (reply.revision, reply.lock_delay_ms) = self.compute(last).await?;
            if planted::is(Bug::SwitchEndsEarly) {
                reply.revision = 0;
            }
        }
        Ok(ChangeReply { mirror: Some(self.front.mirror_status(&mirror)), ..reply })
    }

    /// This comes before the replica uses its credentials for the caller.
    fn permit(&self, by: &Identity, target: &Scope) -> Result<(), Failure> {
        self.front.cell.read(|state| match state.permit_managing_mirror(&by.principal, target) {
            Err(_) if state.administers(&by.principal) && state.keyspace().auth().is_enabled() => {
                let why = format!(
                    "etcd's Auth is on, so a mirror of keys needs a user with the role root, which {0} is not; add \
                     the user {0} with that role, or use a superuser's token",
                    by.principal
                );
                Err(failure(Code::PermissionDenied, why))
            }
            permitted => permitted.map_err(|refusal| refused(&refusal)),
        })
    }

    async fn identify(
        &self,
        cell: String,
        addresses: Vec<String>,
        deadline: Instant,
    ) -> Result<ChangeReply, Failure> {
        let cell = &cell;
        let ask = |address: String| async move { self.history_at(cell, &address).await };
        let history = first_answer(cell, addresses, deadline, ask).await?;
        Ok(ChangeReply { history, ..ChangeReply::default() })
    }

    async fn history_at(&self, cell: &str, address: &str) -> Result<u64, Failure> {
        Ok(self.summary_at(Source { cell: cell.to_owned(), scope: None }, address).await?.history)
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
        let summary = self.summary(&cell, &source, deadline).await?;
        if summary.items == 0 && matches!(source, Scope::Tree(_)) {
            return Err(failure(Code::NotFound, format!("{source} does not exist in the cell {cell}")));
        }
        Ok((cell, source, summary))
    }

    async fn resync(&self, mirror: &Mirror, deadline: Instant) -> Result<MirrorCommand, Failure> {
        if !mirror.is_stopped {
            return Err(invalid("the mirror has not stopped, and catches up by itself"));
        }
        let history = self.summary(&mirror.cell, &mirror.source, deadline).await?.history;
        Ok(mirror.command(Action::Resync { id: rand::random(), history }))
    }

    async fn summary(&self, cell: &str, source: &Scope, deadline: Instant) -> Result<Summary, Failure> {
        let ask = |address: String| async move { self.summary_at(wire_source(cell, source), &address).await };
        first_answer(cell, self.front.cell.read(|state| addresses_of(state, cell))?, deadline, ask).await
    }

    async fn summary_at(&self, source: Source, address: &str) -> Result<Summary, Failure> {
        let mut client = self.dialer.connect(&source.cell, address).await?;
        decode(&client.summarize(source).await.map_err(from_status)?.into_inner().summary)
    }

    async fn preview_promotion(&self, target: &Scope, deadline: Instant) -> Result<ChangeReply, Failure> {
        let (mirror, until) =
            (self.at(target)?, Instant::now() + COMPARISON_LIMIT.min((deadline - Instant::now()) / 2));
        let (view, difference) = self.difference(&mirror, until).await;
        self.comparison(view, mirror, difference.ok()).await
    }

    /// The present state, and what leads from it to that of the source, whatever history the source has.
    async fn difference(&self, mirror: &Mirror, deadline: Instant) -> (State, Result<Difference, Failure>) {
        let (view, Mirror { target, cell, source, .. }) = (self.front.cell.view(), mirror);
        let compare = |address: String| {
            let view = view.clone();
            async move {
                let mut fresh = Mirror::new(0, target.clone(), cell.clone(), source.clone(), mirror.history);
                let mut found = self.catch_up(view.clone(), &fresh, &address).await?;
                if found.is_none() {
                    fresh.history = self.summary_at(wire_source(cell, source), &address).await?.history;
                    found = self.catch_up(view, &fresh, &address).await?;
                }
                found.map(|(_, step)| step.difference).ok_or_else(|| unavailable("it was restored just now"))
            }
        };
        let difference =
            async { first_answer(cell, addresses_of(&view, cell)?, deadline, compare).await }.await;
        (view, difference)
    }

    async fn comparison(
        &self,
        view: State,
        mirror: Mirror,
        difference: Option<Difference>,
    ) -> Result<ChangeReply, Failure> {
        let mut reply =
            ChangeReply { mirror: Some(self.front.mirror_status(&mirror)), ..ChangeReply::default() };
        let count = move |_: &State| {
            (reply.size, reply.deleted) = view.count_mirror(&mirror.target);
            reply.differences = difference.as_ref().map(|difference| difference.items.len() as u64);
            for item in difference.iter().flat_map(|difference| &difference.items) {
                let side = match (item.is_deletion(), view.has_item(&mirror.target, item)) {
                    (true, _) => Side::Here,
                    (false, true) => Side::Both,
                    (false, false) => Side::AtSource,
                };
                reply.only_here += u64::from(side == Side::Here);
                reply.only_at_source += u64::from(side == Side::AtSource);
                if reply.differing.len() < SHOWN_DIFFERENCES {
                    reply.differing.push(item.name_in(&mirror.target));
                    reply.push_sides(side);
                }
            }
            reply
        };
        self.compute(count).await
    }

    fn record(&self, sender: Sender, operation: &'static str, target: &Scope) {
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

/// The first answer of any replica of a cell.
async fn first_answer<T, F: Future<Output = Result<T, Failure>>>(
    cell: &str,
    addresses: Vec<String>,
    deadline: Instant,
    ask: impl Fn(String) -> F,
) -> Result<T, Failure> {
    let (mut asked, mut failed) = (FuturesUnordered::new(), None);
    for (turn, address) in (0..MAX_ASKED).zip(addresses) {
        let asking = ask(address.clone());
        asked.push(async move {
            sleep(ASK_NEXT_AFTER * turn).await;
            asking.await.map_err(|failure| at_source(cell, &address, failure))
        });
    }
    while let Ok(Some(answer)) = timeout_at(deadline, asked.next()).await {
        match answer {
            Ok(answer) => return Ok(answer),
            Err(failure) => failed = Some(more_telling(failed, failure)),
        }
    }
    Err(failed.unwrap_or_else(|| unavailable(format!("the cell {cell} did not answer in time"))))
}
