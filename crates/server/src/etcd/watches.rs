//! The service Watch: one stream of requests and responses for many watches.

use std::sync::Arc;
use std::task::Poll;

use bramah_etcd::pb;
use bramah_etcd::pb::watch_create_request::FilterType;
use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_machine::keyspace::KeyRange;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::caller::Caller;
use super::exchange::{Answer, CHUNK_BYTES, Requests};
use super::service::Etcd;
use super::watch::{WatchOptions, Watcher};

/// How many requests of one stream are taken before other calls get their turn.
const REQUESTS_AT_ONCE: usize = 256;

impl Etcd {
    /// The stream is polled only while its client takes responses, so a client that stops reading is not heard either.
    pub(super) fn watch(self: &Arc<Self>, caller: &Caller, requests: Requests) -> Answer {
        let (etcd, watcher, every) =
            (Arc::clone(self), self.hub.watcher(caller), self.options.progress_interval);
        // The watches go on after the last request.
        let mut requests = requests.decoded::<pb::WatchRequest>().fuse();
        let mut progress = interval_at(Instant::now() + every, every);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let responses = stream::poll_fn(move |context| {
            let (mut output, header, mut taken) = (Vec::new(), etcd.header(0), 0);
            while progress.poll_tick(context).is_ready() {
                watcher.note_progress();
            }
            while let Poll::Ready(Some(request)) = requests.poll_next_unpin(context)? {
                obey(&watcher, request);
                taken += 1;
                if taken == REQUESTS_AT_ONCE {
                    context.waker().wake_by_ref();
                    break;
                }
            }
            while output.len() < CHUNK_BYTES
                && let Poll::Ready(message) = watcher.poll_next(context)
            {
                message.encode(header, &mut output);
            }
            if output.is_empty() { Poll::Pending } else { Poll::Ready(Some(Ok(output.into()))) }
        });
        self.streaming(caller, |_| true, responses)
    }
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
