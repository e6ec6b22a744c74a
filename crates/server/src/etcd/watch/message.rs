//! What a watch tells its client, and how that is encoded.

use std::sync::{Arc, OnceLock};

use bramah_etcd::framing::{self, put_prefix};
use bramah_etcd::pb;
use bramah_machine::keyspace::{KeyEvent, Version};
use prost::Message as _;

/// The number of the field `events` in a response.
const EVENTS_FIELD: u32 = 11;

/// A watch that allows fragments gets no longer ones, unless a single event is.
const FRAGMENT_BYTES: usize = 1536 << 10;

/// The id of messages that are for no single watch.
pub(super) const NO_WATCH: i64 = -1;

/// An event, which many watches may share.
pub(in crate::etcd) struct Event {
    change: KeyEvent,
    /// The field of a response, without the previous version and with it.
    encoded: [OnceLock<Vec<u8>>; 2],
}

impl Event {
    pub(super) fn of(change: KeyEvent) -> Arc<Event> {
        Arc::new(Event { change, encoded: Default::default() })
    }

    pub(in crate::etcd) fn version(&self) -> &Version {
        &self.change.version
    }

    /// About how much memory it keeps.
    pub(super) fn bytes(&self) -> u64 {
        self.change.version.bytes() + self.change.previous.as_ref().map_or(0, |previous| previous.bytes())
    }

    fn encoded(&self, with_previous: bool) -> &[u8] {
        self.encoded[usize::from(with_previous)].get_or_init(|| {
            let event = pb::Event {
                r#type: i32::from(self.version().is_deletion()),
                kv: Some(self.version().into()),
                prev_kv: self.change.previous.as_deref().filter(|_| with_previous).map(Into::into),
            };
            let mut field = Vec::with_capacity(prost::encoding::message::encoded_len(EVENTS_FIELD, &event));
            prost::encoding::message::encode(EVENTS_FIELD, &event, &mut field);
            field
        })
    }
}

/// One response on a stream of watches.
pub(in crate::etcd) struct Message {
    pub(super) watch: i64,
    pub(super) revision: i64,
    pub(in crate::etcd) content: Content,
}

pub(in crate::etcd) enum Content {
    Created,
    /// The watch was not created, for this reason.
    Refused(String),
    /// The watch has ended for this reason, which is empty if its client asked for that.
    Cancelled(String),
    /// The watch has ended, because its next events were before this compacted revision.
    Compacted(i64),
    /// All events up to the revision of the message were sent.
    Progress,
    /// All events of some revisions.
    Events {
        events: Vec<Arc<Event>>,
        with_previous: bool,
        in_fragments: bool,
    },
}

impl Message {
    /// Appends the response, with the framing of gRPC.
    pub(in crate::etcd) fn encode(self, header: pb::Header, output: &mut Vec<u8>) {
        let header = Some(pb::Header { revision: self.revision, ..header });
        let plain = pb::WatchResponse { header, watch_id: self.watch, ..Default::default() };
        let response = match self.content {
            Content::Created => pb::WatchResponse { created: true, ..plain },
            Content::Refused(cancel_reason) => {
                pb::WatchResponse { created: true, canceled: true, cancel_reason, ..plain }
            }
            Content::Cancelled(cancel_reason) => pb::WatchResponse { canceled: true, cancel_reason, ..plain },
            Content::Compacted(compact_revision) => {
                pb::WatchResponse { canceled: true, compact_revision, ..plain }
            }
            Content::Progress => plain,
            Content::Events { events, with_previous, in_fragments } => {
                let limit = if in_fragments { FRAGMENT_BYTES } else { usize::MAX };
                return encode_events(plain, &events, with_previous, limit, output);
            }
        };
        framing::put(&response, output);
    }
}

fn encode_events(
    mut response: pb::WatchResponse,
    mut events: &[Arc<Event>],
    with_previous: bool,
    limit: usize,
    output: &mut Vec<u8>,
) {
    while !events.is_empty() {
        let (mut count, mut length) = (0, 0);
        for more in events.iter().map(|event| event.encoded(with_previous).len()) {
            if count > 0 && length + more > limit {
                break;
            }
            (count, length) = (count + 1, length + more);
        }
        let (part, rest) = events.split_at(count);
        response.fragment = !rest.is_empty();
        length += response.encoded_len();
        output.reserve(framing::PREFIX_BYTES + length);
        put_prefix(length, output);
        response.encode_raw(output);
        part.iter().for_each(|event| output.extend_from_slice(event.encoded(with_previous)));
        events = rest;
    }
}
