//! What a watch tells its client, and how that is encoded.

use std::sync::{Arc, OnceLock};

use bramah_etcd::framing::{self, put_prefix};
use bramah_etcd::pb;
use bramah_machine::keyspace::{KeyEvent, Version};
use prost::Message as _;
use prost::encoding::{int32, message};

use crate::etcd::pieces::{COPIED_BYTES, Pieces};

/// The number of the field `events` in a response.
const EVENTS_FIELD: u32 = 11;

/// The numbers of the fields of an event.
const TYPE_FIELD: u32 = 1;
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;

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

    fn message(&self, with_previous: bool) -> pb::Event {
        pb::Event {
            r#type: i32::from(self.version().is_deletion()),
            kv: Some(self.version().into()),
            prev_kv: self.change.previous.as_deref().filter(|_| with_previous).map(Into::into),
        }
    }

    /// `None` if it is too large to be copied.
    fn encoded(&self, with_previous: bool) -> Option<&[u8]> {
        (self.bytes() <= COPIED_BYTES as u64).then(|| {
            &self.encoded[usize::from(with_previous)].get_or_init(|| {
                let event = self.message(with_previous);
                let mut field = Vec::with_capacity(message::encoded_len(EVENTS_FIELD, &event));
                message::encode(EVENTS_FIELD, &event, &mut field);
                field
            })[..]
        })
    }

    fn encoded_len(&self, with_previous: bool) -> usize {
        let of_large = || message::encoded_len(EVENTS_FIELD, &self.message(with_previous));
        self.encoded(with_previous).map_or_else(of_large, <[u8]>::len)
    }

    fn put(&self, with_previous: bool, output: &mut Pieces) {
        if let Some(encoded) = self.encoded(with_previous) {
            return output.open.extend_from_slice(encoded);
        }
        let event = self.message(with_previous);
        output.put_head(EVENTS_FIELD, event.encoded_len());
        if event.r#type != 0 {
            int32::encode(TYPE_FIELD, &event.r#type, &mut output.open);
        }
        for (field, key) in [(KV_FIELD, event.kv), (PREV_KV_FIELD, event.prev_kv)] {
            key.into_iter().for_each(|key| output.put_key(field, key));
        }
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
    pub(in crate::etcd) fn encode(self, header: pb::Header, output: &mut Pieces) {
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
        framing::put(&response, &mut output.open);
    }
}

fn encode_events(
    mut response: pb::WatchResponse,
    mut events: &[Arc<Event>],
    with_previous: bool,
    limit: usize,
    output: &mut Pieces,
) {
    while !events.is_empty() {
        let (mut count, mut length) = (0, 0);
        for more in events.iter().map(|event| event.encoded_len(with_previous)) {
            if count > 0 && length + more > limit {
                break;
            }
            (count, length) = (count + 1, length + more);
        }
        let (part, rest) = events.split_at(count);
        response.fragment = !rest.is_empty();
        length += response.encoded_len();
        output.open.reserve(framing::PREFIX_BYTES + length.min(COPIED_BYTES));
        put_prefix(length, &mut output.open);
        response.encode_raw(&mut output.open);
        part.iter().for_each(|event| event.put(with_previous, output));
        events = rest;
    }
}
