//! Receives differences from one replica of a source.

use std::time::Duration;

use bramah_cell::{Cell, Memory};
use bramah_machine::State;
use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::mirror::{Difference, Mirror, Scope};
use bramah_wire::mirrors::{DifferenceEnd, FollowReply, FollowRequest};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Mirrors;
use super::messages::{decode, from_status, refused, unavailable, wire_source};
use crate::front::translate::{failure, propose_failure};

/// How long a source may take for one message. A dead connection is noticed sooner, by its pings.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

/// An open stream.
pub(super) struct Pull {
    cell: Cell,
    target: Scope,
    requests: mpsc::Sender<FollowRequest>,
    replies: Streaming<FollowReply>,
}

/// What takes a mirror to a revision.
pub(super) struct Step {
    pub(super) difference: Difference,
    pub(super) revision: u64,
    pub(super) timeline: u64,
    pub(super) upstream_revision: u64,
    /// See [`Mirror::current_ms`]. The source does not confirm every step.
    pub(super) current_ms: Option<u64>,
}

impl Step {
    fn new(mut difference: Difference, end: &DifferenceEnd, asked_ms: u64) -> Step {
        difference.has_guarded_keys = end.has_guarded_keys;
        let current_ms = end.current_after_ms.map(|after| asked_ms.saturating_add(after));
        let DifferenceEnd { revision, timeline, upstream_revision, .. } = *end;
        Step { difference, revision, timeline, upstream_revision, current_ms }
    }
}

impl Mirrors {
    /// Opens a stream, and finds out what the mirror in `view` lacks. `None`: the source has another history.
    pub(super) async fn catch_up(
        &self,
        view: State,
        mirror: &Mirror,
        address: &str,
    ) -> Result<Option<(Pull, Step)>, Failure> {
        let mut client = self.dialer.connect(&mirror.cell, address).await?;
        let (own, target) = (view.clone(), mirror.target.clone());
        let first = FollowRequest {
            source: Some(wire_source(&mirror.cell, &mirror.source)),
            history: mirror.history,
            revision: mirror.revision.unwrap_or(0),
            timeline: mirror.past.timeline,
            with_ttls: view.version() >= LAPSE_VERSION,
            checksums: self.compute(move |_| own.mirror_checksums(&target)).await?,
        };
        let ((requests, sent), asked_ms) = (mpsc::channel(1), self.now_ms());
        requests.try_send(first).map_err(|_| ended())?;
        let replies = in_time(client.follow(ReceiverStream::new(sent))).await?.into_inner();
        let mut pull =
            Pull { cell: self.front.cell.clone(), target: mirror.target.clone(), requests, replies };
        let Some((answer, end)) = pull.receive().await? else { return Ok(None) };
        let target = mirror.target.clone();
        let step = move |_: &_| Step::new(view.mirror_changes(&target, &end.buckets, answer), &end, asked_ms);
        Ok(Some((pull, self.compute(step).await?)))
    }

    /// Runs work that may take long outside the async tasks.
    pub(super) async fn compute<R: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        self.front.cell.read_long(work).await.map_err(|error| propose_failure(&error))
    }
}

impl Pull {
    /// Waits for the changes since the last step.
    pub(super) async fn next(&mut self, now_ms: u64) -> Result<Step, Failure> {
        // If the stream has ended, its replies say why.
        let _ = self.requests.try_send(FollowRequest::default());
        let (difference, end) = self.receive().await?.ok_or_else(ended)?;
        Ok(Step::new(difference, &end, now_ms))
    }

    async fn receive(&mut self) -> Result<Option<(Difference, DifferenceEnd)>, Failure> {
        let (mut difference, mut needed) = (Difference::default(), 0);
        loop {
            let FollowReply { items, end, restored } =
                in_time(self.replies.message()).await?.ok_or_else(ended)?;
            if !items.is_empty() {
                let view = self.cell.view();
                needed +=
                    view.receive_items(&self.target, &mut difference, &items).map_err(|it| refused(&it))?;
                check_memory(&view, needed)?;
            }
            match end {
                _ if restored => return Ok(None),
                Some(end) => {
                    difference.upstream = decode(&end.upstream)?;
                    return Ok(Some((difference, end)));
                }
                None if items.is_empty() => return Err(ended()),
                None => {}
            }
        }
    }
}

/// A step is atomic, so each replica has the old data until it has all of the new.
fn check_memory(state: &State, needed: u64) -> Result<(), Failure> {
    let room = state.capacity().map_or(u64::MAX, Memory::peak_within).saturating_sub(state.memory_bytes());
    if needed <= room {
        return Ok(());
    }
    let why = format!(
        "its changes need more than the {} MiB of memory that this cell has beside its data; give the replicas more memory, \
         or remove the mirror and add it again",
        room >> 20
    );
    Err(failure(Code::QuotaExceeded, why))
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    timeout(SILENCE_LIMIT, call).await.map_err(|_| unavailable("no answer in time"))?.map_err(from_status)
}

fn ended() -> Failure {
    unavailable("the stream has ended")
}
