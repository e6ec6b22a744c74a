//! What a watch tells its client, and how that is encoded.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bramah_etcd::framing::{self, put_prefix};
use bramah_etcd::pb;
use bramah_machine::keyspace::{KeyEvent, Version};
use prost::Message as _;
use prost::encoding::{int32, message};

use crate::messages::pieces::{COPIED_BYTES, Pieces};

/// The number of the field `events` in a response.
const EVENTS_FIELD: u32 = 11;

/// The numbers of the fields of an event.
const TYPE_FIELD: u32 = 1;
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;

/// A watch that allows fragments gets no longer ones, unless a single event is.
const FRAGMENT_BYTES: usize = 1536 << 10;

/// Other watches get fragments only beyond the largest response of gRPC.
const MAX_EVENTS_BYTES: usize = (2 << 30) - 1_024;

/// Larger events in one message are encoded only as the client takes them. One deletion can cover the whole keyspace.
const LONG_MESSAGE_BYTES: u64 = 1 << 20;

/// The id of messages that are for no single watch.
pub(super) const NO_WATCH: i64 = -1;

/// An event, which many watches may share.
pub(crate) struct Event {
    change: KeyEvent,
    /// The field of a response, without the previous version and with it.
    encoded: [OnceLock<Vec<u8>>; 2],
}

impl Event {
    pub(super) fn of(change: KeyEvent) -> Arc<Event> {
        Arc::new(Event { change, encoded: Default::default() })
    }

    pub(crate) fn version(&self) -> &Version {
        &self.change.version
    }

    /// About how much memory it keeps.
    pub(super) fn bytes(&self) -> u64 {
        self.change.version.bytes() + self.change.previous.as_ref().map_or(0, |previous| previous.bytes())
    }

    /// `None` if it is too large to be copied.
    fn encoded(&self, with_previous: bool) -> Option<&[u8]> {
        (self.bytes() <= COPIED_BYTES as u64).then(|| {
            &self.encoded[usize::from(with_previous)].get_or_init(|| {
                let event = event_of(&self.change, with_previous);
                let mut field = Vec::with_capacity(message::encoded_len(EVENTS_FIELD, &event));
                message::encode(EVENTS_FIELD, &event, &mut field);
                field
            })[..]
        })
    }
}

fn event_of(change: &KeyEvent, with_previous: bool) -> pb::Event {
    pb::Event {
        r#type: i32::from(change.version.is_deletion()),
        kv: Some((&*change.version).into()),
        prev_kv: change.previous.as_deref().filter(|_| with_previous).map(Into::into),
    }
}

/// An event as a field of a response.
pub(crate) trait EventField {
    fn encoded_len(&self, with_previous: bool) -> usize;
    fn put(&self, with_previous: bool, output: &mut Pieces);
}

impl EventField for Arc<Event> {
    fn encoded_len(&self, with_previous: bool) -> usize {
        self.encoded(with_previous).map_or_else(|| self.change.encoded_len(with_previous), <[u8]>::len)
    }

    fn put(&self, with_previous: bool, output: &mut Pieces) {
        match self.encoded(with_previous) {
            Some(encoded) => output.open.extend_from_slice(encoded),
            None => self.change.put(with_previous, output),
        }
    }
}

impl EventField for KeyEvent {
    fn encoded_len(&self, with_previous: bool) -> usize {
        message::encoded_len(EVENTS_FIELD, &event_of(self, with_previous))
    }

    fn put(&self, with_previous: bool, output: &mut Pieces) {
        let event = event_of(self, with_previous);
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
pub(crate) struct Message {
    pub(super) watch: i64,
    pub(super) revision: i64,
    pub(crate) content: Content,
}

pub(crate) enum Content {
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
    /// Appends the response, with the framing of gRPC. A long one is returned instead, and has to be sent next.
    #[must_use]
    pub(crate) fn encode(self, header: pb::Header, output: &mut Pieces) -> Option<Unsent> {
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
                let limit = if in_fragments { FRAGMENT_BYTES } else { MAX_EVENTS_BYTES };
                if events.iter().map(|event| event.bytes()).sum::<u64>() > LONG_MESSAGE_BYTES {
                    let events = events.into_iter().map(|event| event.change.clone()).collect();
                    return Some(Unsent { response: plain, events, with_previous, limit, announced: 0 });
                }
                let mut short =
                    Unsent { response: plain, events: events.into(), with_previous, limit, announced: 0 };
                while short.put_next(output) {}
                return None;
            }
        };
        framing::put(&response, &mut output.open);
        None
    }
}

/// The events of a message that are not encoded yet.
pub(crate) struct Unsent<E = KeyEvent> {
    response: pb::WatchResponse,
    events: VecDeque<E>,
    with_previous: bool,
    /// The maximum length of the events in one response.
    limit: usize,
    /// How many of the events belong to the response that has begun.
    announced: usize,
}

impl<E: EventField> Unsent<E> {
    /// The memory besides the keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.events.capacity() * size_of::<E>()
    }

    /// Appends the next event. Returns false if there is none.
    pub(crate) fn put_next(&mut self, output: &mut Pieces) -> bool {
        if self.announced == 0 && !self.events.is_empty() {
            self.begin_response(output);
        }
        let Some(event) = self.events.pop_front() else { return false };
        self.announced -= 1;
        event.put(self.with_previous, output);
        true
    }

    fn begin_response(&mut self, output: &mut Pieces) {
        let mut length = 0;
        for more in self.events.iter().map(|event| event.encoded_len(self.with_previous)) {
            if self.announced > 0 && length + more > self.limit {
                break;
            }
            (self.announced, length) = (self.announced + 1, length + more);
        }
        self.response.fragment = self.announced < self.events.len();
        length += self.response.encoded_len();
        output.open.reserve(framing::PREFIX_BYTES + length.min(COPIED_BYTES));
        put_prefix(length, &mut output.open);
        self.response.encode_raw(&mut output.open);
    }
}
