//! Serves the mirrors that other cells have of this one.
//!
//! A mirror asks for each difference, and gets all that has changed since the last. So a slow one gets fewer and larger
//! differences, and nothing waits for it.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::AwaitedEntries;
use bramah_machine::State;
use bramah_machine::mirror::{Cursor, Difference, Scope, SourceError, Summary};
use bramah_server_front::admission::TURN_LIMIT;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::translate::{failure, unavailable};
use bramah_wire::mirrors::{DifferenceEnd, FollowReply, FollowRequest, Source, SourceSummary};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::{Status, Streaming};

use crate::messages::{self, encode, to_status, unservable};
use crate::{MAX_STREAMS, Mirrors};

/// The least time between two differences. After each, writes copy the parts of the tree that they change.
const STEP_EVERY: Duration = Duration::from_millis(10);
/// How often the replica proves that it is up to date, and answers even without changes.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// How long that may take before the mirror is sent to another replica.
const CONFIRM_LIMIT: Duration = Duration::from_secs(3);
/// How long a mirror may neither read nor ask.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);
const REPLY_BYTES: usize = 256 << 10;

/// The stream of one mirror.
struct Served<'a> {
    mirrors: &'a Mirrors,
    identity: Identity,
    requests: Streaming<FollowRequest>,
    replies: mpsc::Sender<Result<FollowReply, Status>>,
}

impl Mirrors {
    pub(crate) async fn summarize(
        &self,
        identity: Identity,
        source: Source,
    ) -> Result<SourceSummary, Failure> {
        if source.scope.is_none() {
            self.check_addressed(&identity, &source.cell).await?;
            let mut summary = Summary::default();
            summary.history = self.front.cell.read(|state| state.history().id);
            return Ok(SourceSummary { summary: encode(&summary)?, ..SourceSummary::default() });
        }
        let scope = self.own_scope(&identity, Some(source)).await?;
        let mirrors =
            self.front.cell.view().mirrors_behind(&scope).map(|it| self.mirror_status(it)).collect();
        let is_of_consul = self.is_of_consul(&scope);
        let summary = self.read(move |state| state.mirror_summary(&identity.principal, &scope)).await?;
        Ok(SourceSummary { summary: encode(&summary)?, mirrors, is_of_consul })
    }

    pub(crate) fn serve(
        self: Arc<Self>,
        identity: Identity,
        requests: Streaming<FollowRequest>,
    ) -> Result<mpsc::Receiver<Result<FollowReply, Status>>, Failure> {
        let place = Arc::clone(&self.streams).try_acquire_owned();
        let place = place
            .map_err(|_| failure(Code::Overloaded, format!("it already serves {MAX_STREAMS} mirrors")))?;
        let (replies, received) = mpsc::channel(1);
        tokio::spawn(async move {
            let _place = place;
            let served = Served { mirrors: &self, identity, requests, replies: replies.clone() };
            let ended = tokio::select! {
                biased;
                () = self.front.stopped() => Ok(()),
                () = replies.closed() => Ok(()),
                ended = served.run() => ended,
            };
            if let Err(failure) = ended {
                let _ = replies.send_timeout(Err(to_status(failure)), CONFIRM_LIMIT).await;
            }
        });
        Ok(received)
    }

    async fn own_scope(&self, identity: &Identity, source: Option<Source>) -> Result<Scope, Failure> {
        let (cell, scope) = messages::source(source)?;
        self.check_addressed(identity, &cell).await.map(|()| scope)
    }

    /// Checks that this is the cell, and that this replica is up to date.
    async fn check_addressed(&self, identity: &Identity, cell: &str) -> Result<(), Failure> {
        self.check_name(cell)?;
        self.front.read_barrier_for(identity, Instant::now() + CONFIRM_LIMIT).await?;
        self.check_version()
    }

    pub(crate) fn check_name(&self, cell: &str) -> Result<(), Failure> {
        let own = self.front.cell.name();
        if cell != own {
            let why = format!("this address belongs to the cell {own}; correct the list of cells");
            return Err(failure(Code::InvalidArgument, why));
        }
        Ok(())
    }

    pub(crate) fn check_version(&self) -> Result<(), Failure> {
        match self.front.cell.read(|state| state.history().id) {
            0 => Err(unavailable("mirrors need cell version 5; upgrade all replicas, and try again")),
            _ => Ok(()),
        }
    }

    async fn read<R: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> Result<R, SourceError> + Send + 'static,
    ) -> Result<R, Failure> {
        let reading =
            self.front.admission.long_reads.run(&self.front.cell, Instant::now() + TURN_LIMIT, read);
        reading.await?.map_err(|error| unservable(&error))
    }

    /// Waits for another cell while the caller keeps a view of the state, unless the replica needs that memory.
    pub(crate) async fn keeping_view<R>(&self, waiting: impl Future<Output = R>) -> Result<R, Failure> {
        let result = self.front.cell.view_permit().guard(waiting).await;
        result.map_err(|revoked| failure(Code::Overloaded, revoked.to_string()))
    }
}

impl Served<'_> {
    async fn run(mut self) -> Result<(), Failure> {
        let Some(mut cursor) = self.catch_up().await? else {
            return self.reply(FollowReply { restored: true, ..FollowReply::default() }).await;
        };
        let front = &self.mirrors.front;
        let mut entries = AwaitedEntries::of(&front.cell);
        let mut confirmed = Instant::now();
        let mut looked = Instant::now();
        self.mirrors.keeping_view(self.request()).await??;
        let mut asked = Instant::now();
        let mut sent = cursor.revision();
        loop {
            sleep_until(looked + STEP_EVERY).await;
            // A revision without changes waits for the next confirmation, unless a switch waits for it.
            let is_owed = |cursor: &Cursor| {
                cursor.revision() != sent && front.cell.read(|state| cursor.is_frozen(state))
            };
            let is_due =
                |cursor: &Cursor| front.cell.read(|state| cursor.is_behind(state)) || is_owed(cursor);
            if !is_due(&cursor) {
                let _ = timeout_at(confirmed + CONFIRM_EVERY, entries.next()).await;
            }
            looked = Instant::now();
            let confirms = looked >= confirmed + CONFIRM_EVERY;
            if confirms {
                confirmed = looked;
                front.read_barrier(looked + CONFIRM_LIMIT).await?;
            } else if !is_due(&cursor) {
                continue;
            }
            let difference;
            (difference, cursor) =
                self.mirrors.read(move |state| Ok((cursor.advance(state)?, cursor))).await?;
            if confirms || !difference.items.is_empty() || is_owed(&cursor) {
                let current_after = confirms.then(|| looked - asked);
                self.mirrors
                    .keeping_view(self.send(difference, &cursor, current_after, Vec::new()))
                    .await??;
                self.mirrors.keeping_view(self.request()).await??;
                (asked, sent) = (Instant::now(), cursor.revision());
            }
        }
    }

    /// Answers the first request. `None`: the mirror has a state that this cell's history does not contain.
    async fn catch_up(&mut self) -> Result<Option<Cursor>, Failure> {
        let FollowRequest { source, history, revision, checksums, timeline, with_ttls } =
            self.request().await?;
        let scope = self.mirrors.own_scope(&self.identity, source).await?;
        if !self.mirrors.front.cell.read(|state| state.continues_mirror(&scope, history, timeline, revision))
        {
            return Ok(None);
        }
        let turn = timeout(TURN_LIMIT, self.mirrors.catching_up.acquire()).await;
        let _turn =
            turn.map_err(|_| failure(Code::Overloaded, "too many mirrors are catching up".to_owned()))?;
        let principal = self.identity.principal.clone();
        let comparing = self
            .mirrors
            .read(move |state| Cursor::compare_with(state, principal, scope, &checksums, with_ttls));
        let (cursor, buckets, difference) = comparing.await?;
        self.mirrors.keeping_view(self.send(difference, &cursor, Some(Duration::ZERO), buckets)).await??;
        Ok(Some(cursor))
    }

    async fn request(&mut self) -> Result<FollowRequest, Failure> {
        match timeout(SILENCE_LIMIT, self.requests.message()).await {
            Ok(Ok(Some(request))) => Ok(request),
            _ => Err(unavailable("the mirror has not asked for more")),
        }
    }

    async fn send(
        &mut self,
        difference: Difference,
        cursor: &Cursor,
        current_after: Option<Duration>,
        buckets: Vec<u32>,
    ) -> Result<(), Failure> {
        // After the read, so that a revoked token gets nothing that was written since.
        self.mirrors.front.authenticator.check(&self.identity)?;
        let mut items = Vec::new();
        let mut value_bytes = difference.value_bytes();
        for item in difference.items {
            item.encode(&mut items);
            if items.len() >= REPLY_BYTES {
                self.reply(FollowReply {
                    items: std::mem::take(&mut items).into(),
                    value_bytes: std::mem::take(&mut value_bytes),
                    ..FollowReply::default()
                })
                .await?;
            }
        }
        let end = DifferenceEnd {
            revision: cursor.revision(),
            current_after_ms: current_after.map(|after| after.as_millis() as u64),
            buckets,
            upstream: encode(&difference.upstream)?,
            has_guarded_keys: difference.has_guarded_keys,
            timeline: cursor.timeline(),
            upstream_revision: cursor.upstream_revision(),
        };
        self.reply(FollowReply { items: items.into(), end: Some(end), restored: false, value_bytes }).await
    }

    async fn reply(&mut self, reply: FollowReply) -> Result<(), Failure> {
        self.replies
            .send_timeout(Ok(reply), SILENCE_LIMIT)
            .await
            .map_err(|_| unavailable("the mirror does not read"))
    }
}
