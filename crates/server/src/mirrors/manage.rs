//! Adds, promotes and removes mirrors for operators.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::internal::MirrorEnd;
use bramah_machine::keyspace::KeyRange;
use bramah_machine::mirror::{Action, Difference, Mirror, MirrorCommand, Scope, Summary};
use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::{ChangeReply, ChangeRequest};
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
const SHOWN_DIFFERENCES: usize = 100;

impl Mirrors {
    pub(crate) async fn change(
        &self,
        by: &Identity,
        sender: Sender,
        request: ChangeRequest,
    ) -> Result<ChangeReply, Failure> {
        let (verb, deadline) = (request.verb(), translate::deadline(request.deadline_ms));
        let target = messages::scope(request.target, self.front.cell.name())?;
        self.front.read_barrier_for(by, deadline).await?;
        self.check_version()?;
        // Before this replica uses its credentials for the caller.
        let permitted = self.front.cell.read(|state| state.permit_managing_mirror(&by.principal, &target));
        permitted.map_err(|refusal| refused(&refusal))?;
        let mut reply = ChangeReply::default();
        let (operation, command) = match verb {
            Verb::Add => {
                ("add_mirror", self.addition(&target, messages::source(request.source)?, deadline).await?)
            }
            Verb::Resync => ("resync_mirror", self.resync(&self.at(&target)?, deadline).await?),
            Verb::Remove => ("remove_mirror", self.at(&target)?.command(Action::Remove)),
            Verb::PreviewPromotion => return self.preview_promotion(&target, deadline).await,
            Verb::Promote => {
                reply = self.preview_promotion(&target, deadline).await?;
                ("promote_mirror", self.at(&target)?.command(Action::Promote))
            }
            Verb::Unspecified => return Err(invalid("this replica does not know the change")),
        };
        let before = self.at(&target);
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
        Ok(ChangeReply { mirror: Some(self.front.mirror_status(&mirror)), ..reply })
    }

    fn at(&self, target: &Scope) -> Result<Mirror, Failure> {
        let found = self.front.cell.read(|state| state.mirrors().find(|it| it.target == *target).cloned());
        found.ok_or_else(|| no_mirror(target))
    }

    async fn addition(
        &self,
        target: &Scope,
        (cell, source): (String, Scope),
        deadline: Instant,
    ) -> Result<MirrorCommand, Failure> {
        if cell == self.front.cell.name() || cell == "local" {
            return Err(invalid("a cell cannot mirror itself; connect to the cell that is to hold the copy"));
        }
        let summary = self.summary(&cell, &source, deadline).await?;
        if summary.items == 0 && matches!(source, Scope::Tree(_)) {
            return Err(failure(Code::NotFound, format!("{source} does not exist in the cell {cell}")));
        }
        let action = Action::Add { cell, source, summary, now_ms: self.now_ms() };
        Ok(MirrorCommand::new(rand::random(), target.clone(), action))
    }

    async fn resync(&self, mirror: &Mirror, deadline: Instant) -> Result<MirrorCommand, Failure> {
        if !mirror.is_stopped {
            return Err(invalid("the mirror has not stopped, and catches up by itself"));
        }
        let history = self.summary(&mirror.cell, &mirror.source, deadline).await?.history;
        Ok(mirror.command(Action::Resync { id: rand::random(), history }))
    }

    async fn summary(&self, cell: &str, source: &Scope, deadline: Instant) -> Result<Summary, Failure> {
        let ask = |address: String| async move {
            let mut client = self.dialer.connect(cell, &address).await?;
            let reply = client.summarize(wire_source(cell, source)).await.map_err(from_status)?;
            decode(&reply.into_inner().summary)
        };
        self.ask_any(cell, deadline, ask).await
    }

    async fn preview_promotion(&self, target: &Scope, deadline: Instant) -> Result<ChangeReply, Failure> {
        let view = &self.front.cell.view();
        let mirror = view.mirrors().find(|it| it.target == *target).ok_or_else(|| no_mirror(target))?;
        let until = Instant::now() + COMPARISON_LIMIT.min((deadline - Instant::now()) / 2);
        let compare = |address: String| async move { self.catch_up(view.clone(), mirror, &address).await };
        let missing = self.ask_any(&mirror.cell, until, compare).await.ok().flatten();
        let missing: Option<Difference> = missing.map(|(_, step)| step.difference);
        let shown = missing.iter().flat_map(|missing| &missing.items).take(SHOWN_DIFFERENCES);
        let (differing, counted) = (shown.map(|item| item.name_in(target)).collect(), mirror.clone());
        Ok(ChangeReply {
            mirror: Some(self.front.mirror_status(mirror)),
            deleted: self.compute(move |state| state.ephemeral_in_mirror(&counted)).await?,
            differences: missing.map(|missing| missing.items.len() as u64),
            differing,
        })
    }

    /// The first answer of any replica of a cell.
    async fn ask_any<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        cell: &str,
        deadline: Instant,
        ask: impl Fn(String) -> F,
    ) -> Result<T, Failure> {
        let (mut asked, mut failed) = (FuturesUnordered::new(), None);
        for (turn, address) in (0..).zip(self.front.cell.read(|state| addresses_of(state, cell))?) {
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
