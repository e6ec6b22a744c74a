//! The service Watch: one stream of requests and responses for many watches.

use std::sync::Arc;
use std::task::Poll;

use bramah_etcd::pb::watch_create_request::FilterType;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Code, Status, pb};
use bramah_machine::Right;
use bramah_machine::keyspace::{Error, KeyRange};
use bramah_server_front::admission::{Charge, NoMemory, Revocable};
use bramah_server_front::denial::Denial;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::messages::exchange::{Answer, Requests, cut_off};
use crate::messages::pieces::Pieces;
use crate::service::{Handler, Needs};
use crate::watch::{Unsent, WatchOptions, Watcher};

/// How many requests of one stream are taken before other calls get their turn.
const REQUESTS_AT_ONCE: usize = 256;

impl Handler {
    /// The stream is polled only while its client takes responses, so a client that stops reading is not heard either.
    pub(crate) fn watch(&self, requests: Requests) -> Answer {
        let etcd = Arc::clone(&self.etcd);
        let watcher = self.etcd.hub.watcher(&self.caller);
        let handler = Arc::new(self.clone());
        let requests = requests.decoded().and_then(move |request| Arc::clone(&handler).once_known(request));
        // The watches go on after the last request.
        let mut requests = requests.boxed().fuse();
        let every = etcd.options.progress_interval;
        let mut progress = interval_at(Instant::now() + every, every);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut output = Pieces::default();
        let mut charge = self.caller.memory.empty_charge();
        let memory = self.caller.memory.clone();
        let mut long = None::<(Revocable<Unsent>, Charge)>;
        let responses = stream::poll_fn(move |context| {
            let header = etcd.header(0);
            let mut taken = 0;
            while progress.poll_tick(context).is_ready() {
                watcher.note_progress();
            }
            while !output.is_full()
                && long.is_none()
                && let Poll::Ready(Some(request)) = requests.poll_next_unpin(context)?
            {
                obey(&watcher, request);
                taken += 1;
                if taken == REQUESTS_AT_ONCE {
                    context.waker().wake_by_ref();
                    break;
                }
            }
            while !output.is_full() {
                if let Some((unsent, _)) = &long {
                    if !unsent.with(|unsent| unsent.put_next(&mut output)).map_err(cut_off)? {
                        long = None;
                        // The requests were not polled meanwhile.
                        context.waker().wake_by_ref();
                    }
                    continue;
                }
                let Poll::Ready(message) = watcher.poll_next(context) else { break };
                if let Some(unsent) = message.encode(header, &mut output) {
                    let charge = memory.take(unsent.bytes()).map_err(resumable)?;
                    long = Some((Revocable::new(unsent, etcd.front.cell.view_permit()), charge));
                }
            }
            let piece = output.pop();
            charge.resize(output.own_bytes()).map_err(resumable)?;
            piece.map_or(Poll::Pending, |piece| Poll::Ready(Some(Ok(piece))))
        });
        self.streaming(Needs::Events, responses)
    }

    /// Holds back a watch that this replica would refuse until it has passed a barrier, because it may lack a permission.
    async fn once_known(self: Arc<Self>, request: pb::WatchRequest) -> Result<pb::WatchRequest, Status> {
        if let Some(RequestUnion::CreateRequest(create)) = &request.request_union {
            let range = KeyRange { start: create.key.clone(), end: create.range_end.clone() };
            if self.look(|_, access| access.permit_read(&range)).is_err() {
                Box::pin(self.etcd.barrier()).await?;
                if self.look(|_, access| access.permit_read(&range)) == Err(Error::PermissionDenied.into()) {
                    self.note(&Denial::of_etcd_keys(&range, Right::Read));
                }
            }
        }
        Ok(request)
    }
}

/// Clients resume their watches after this code.
fn resumable(error: NoMemory) -> Status {
    Status::new(Code::Unavailable, error)
}

fn obey(watcher: &Watcher, request: pb::WatchRequest) {
    match request.request_union {
        Some(RequestUnion::CreateRequest(create)) => watcher.create(create.watch_id, options(create)),
        Some(RequestUnion::CancelRequest(cancel)) => watcher.cancel(cancel.watch_id),
        Some(RequestUnion::ProgressRequest(_)) => watcher.request_progress(),
        None => {}
    }
}

fn options(request: pb::WatchCreateRequest) -> WatchOptions {
    let has = |filter: FilterType| request.filters.contains(&(filter as i32));
    WatchOptions {
        without_puts: has(FilterType::Noput),
        without_deletions: has(FilterType::Nodelete),
        range: KeyRange { start: request.key, end: request.range_end },
        start: request.start_revision,
        with_previous: request.prev_kv,
        in_fragments: request.fragment,
        with_progress: request.progress_notify,
    }
}
