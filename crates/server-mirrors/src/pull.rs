//! Receives differences from one replica of a source.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_cell::{Cell, Memory};
use bramah_machine::State;
use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::mirror::{Difference, Mirror, Purpose, Scope};
use bramah_server_front::translate::{failure, propose_failure, unavailable};
use bramah_wire::mirrors::{DifferenceEnd, FollowReply, FollowRequest};
use bramah_wire::v1::Failure;
use bramah_wire::v1::failure::Code;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::Mirrors;
use crate::messages::{decode, from_status, refused, wire_source};

/// How long a source may take for one message. A dead connection is noticed sooner, by its pings.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

/// An open stream.
pub(crate) struct Pull {
    cell: Cell,
    target: Scope,
    purpose: Purpose,
    /// For the last difference, until the next one is asked for.
    memory: Claim,
    requests: mpsc::Sender<FollowRequest>,
    replies: Streaming<FollowReply>,
}

/// What takes a mirror to a revision.
pub(crate) struct Step {
    pub(crate) difference: Difference,
    pub(crate) revision: u64,
    pub(crate) timeline: u64,
    pub(crate) upstream_revision: u64,
    /// See [`Mirror::current_ms`]. The source does not confirm every step.
    pub(crate) current_ms: Option<u64>,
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
    pub(crate) async fn catch_up(
        &self,
        view: State,
        mirror: &Mirror,
        address: &str,
        purpose: Purpose,
    ) -> Result<Option<(Pull, Step)>, Failure> {
        let mut client = self.dialer.connect(&mirror.cell, address).await?;
        let own = view.clone();
        let target = mirror.target.clone();
        let first = FollowRequest {
            source: Some(wire_source(&mirror.cell, &mirror.source)),
            history: mirror.history,
            revision: mirror.revision.unwrap_or(0),
            timeline: mirror.past.timeline,
            with_ttls: view.version() >= LAPSE_VERSION,
            checksums: self.compute(move |_| own.mirror_checksums(&target)).await?,
        };
        let (requests, sent) = mpsc::channel(1);
        let asked_ms = self.now_ms();
        requests.try_send(first).map_err(|_| ended())?;
        let replies = in_time(client.follow(ReceiverStream::new(sent))).await?.into_inner();
        let cell = self.front.cell.clone();
        let memory = Claim { all: Arc::clone(&self.received_bytes), own: 0 };
        let mut pull = Pull { cell, target: mirror.target.clone(), purpose, memory, requests, replies };
        let Some((answer, end)) = pull.receive().await? else { return Ok(None) };
        let target = mirror.target.clone();
        let step = move |_: &_| Step::new(view.mirror_changes(&target, &end.buckets, answer), &end, asked_ms);
        Ok(Some((pull, self.compute(step).await?)))
    }

    /// Runs work that may take long outside the async tasks.
    pub(crate) async fn compute<R: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        self.front.cell.read_long(work).await.map_err(|error| propose_failure(&error))
    }
}

impl Pull {
    /// Waits for the changes since the last step.
    pub(crate) async fn next(&mut self, now_ms: u64) -> Result<Step, Failure> {
        // If the stream has ended, its replies say why.
        let _ = self.requests.try_send(FollowRequest::default());
        let (difference, end) = self.receive().await?.ok_or_else(ended)?;
        Ok(Step::new(difference, &end, now_ms))
    }

    async fn receive(&mut self) -> Result<Option<(Difference, DifferenceEnd)>, Failure> {
        let mut difference = Difference::default();
        self.memory.release();
        loop {
            let FollowReply { items, end, restored, value_bytes } =
                in_time(self.replies.message()).await?.ok_or_else(ended)?;
            if !items.is_empty() {
                let view = self.cell.view();
                if self.purpose == Purpose::Step {
                    check_capacity(&view, value_bytes)?;
                }
                let needed = view.receive_items(&self.target, &mut difference, &items, self.purpose);
                self.memory.grow(&view, needed.map_err(|refusal| refused(&refusal))?)?;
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

/// Refuses data that cannot fit before it is transferred.
fn check_capacity(state: &State, value_bytes: u64) -> Result<(), Failure> {
    let Some(capacity) = state.capacity().filter(|capacity| value_bytes > *capacity) else { return Ok(()) };
    let why = format!(
        "its data is larger than the capacity of this cell, {} MiB; give the replicas more memory, or mirror less",
        capacity >> 20
    );
    Err(failure(Code::QuotaExceeded, why))
}

/// One difference's part of the memory that all differences at this replica share.
struct Claim {
    all: Arc<AtomicU64>,
    own: u64,
}

impl Claim {
    /// A step is atomic, so each replica has the old data until it has all of the new.
    fn grow(&mut self, state: &State, bytes: u64) -> Result<(), Failure> {
        let room =
            state.capacity().map_or(u64::MAX, Memory::peak_within).saturating_sub(state.memory_bytes());
        let all = self.all.fetch_add(bytes, Relaxed) + bytes;
        self.own += bytes;
        if self.own > room {
            let why = format!(
                "its changes need more than the {} MiB of memory that this cell has beside its data; give the replicas more \
                 memory, or remove the mirror and add it again",
                room >> 20
            );
            return Err(failure(Code::QuotaExceeded, why));
        }
        if all > room {
            Err(failure(Code::Overloaded, "other mirrors need this cell's memory now".to_owned()))
        } else {
            Ok(())
        }
    }

    fn release(&mut self) {
        self.all.fetch_sub(std::mem::take(&mut self.own), Relaxed);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.release();
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    timeout(SILENCE_LIMIT, call).await.map_err(|_| unavailable("no answer in time"))?.map_err(from_status)
}

fn ended() -> Failure {
    unavailable("the stream has ended")
}
