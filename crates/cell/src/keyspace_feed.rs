//! Takes what happens in the keyspace from the thread of consensus to the front that serves it.

use std::sync::Arc;

use bramah_machine::State;
use bramah_machine::keyspace::{Applied, Effects, Error, KeyEvent};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How many events may wait for the front. Beyond this they are dropped, and the front reads them from the history.
const MAX_EVENTS: usize = 100_000;

/// The keyspace changes and replies since the front end last asked.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct KeyspaceNews {
    /// The results of this replica's calls, by call number.
    pub replies: Vec<(u64, Result<Applied, Error>)>,
    /// The key changes up to `revision`, in order.
    pub events: Vec<KeyEvent>,
    /// Whether changes before `events` are missing, because there were too many, or a snapshot or an import replaced them.
    pub has_gap: bool,
    /// The revision of the keyspace.
    pub revision: i64,
    /// Whether anybody may have lacked a permission at any of these revisions.
    pub is_restricted: bool,
}

/// The receiving end. A replica has at most one.
pub struct KeyspaceFeed(pub(crate) Arc<Mailbox>);

pub(crate) struct Mailbox {
    sender: u64,
    news: Mutex<News>,
    arrived: Notify,
}

struct News {
    waiting: Option<KeyspaceNews>,
    /// The revision of the last news.
    revision: i64,
}

impl KeyspaceFeed {
    /// The sender ID that this replica's calls carry.
    pub fn sender(&self) -> u64 {
        self.0.sender
    }

    /// Waits for changes or replies. The replica's state already reflects them. Cancel-safe.
    pub async fn next(&mut self) -> KeyspaceNews {
        loop {
            if let Some(news) = self.0.news.lock().waiting.take() {
                return news;
            }
            self.0.arrived.notified().await;
        }
    }
}

impl std::fmt::Debug for KeyspaceFeed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "keyspace feed of sender {}", self.0.sender)
    }
}

impl Mailbox {
    /// The first news say at which revision the feed begins.
    pub(crate) fn new(sender: u64, state: &State) -> Mailbox {
        let news = Mutex::new(News { waiting: None, revision: 0 });
        let mailbox = Mailbox { sender, news, arrived: Notify::new() };
        mailbox.post(Effects::default(), state);
        mailbox
    }

    /// Empty effects, into which the state puts the replies for this replica.
    pub(crate) fn effects(&self) -> Effects {
        Effects { sender: Some(self.sender), ..Effects::default() }
    }

    /// Adds the effects that led to this state.
    pub(crate) fn post(&self, mut effects: Effects, state: &State) {
        let keyspace = state.keyspace();
        let mut news = self.news.lock();
        // An import may still be abandoned, and the revision of the news never falls.
        let revision = if keyspace.is_importing() { 1 } else { keyspace.store().revision() };
        if effects.replies.is_empty() && revision == news.revision {
            return;
        }
        let before = std::mem::replace(&mut news.revision, revision);
        let revision_of = |event: Option<&KeyEvent>| event.map(|event| event.version.revision);
        let is_complete = revision_of(effects.events.first()).is_none_or(|first| first == before + 1)
            && revision_of(effects.events.last()).unwrap_or(before) == revision;
        let waiting = news.waiting.get_or_insert_default();
        if !is_complete || waiting.events.len() > MAX_EVENTS {
            (waiting.has_gap, waiting.events) = (true, Vec::new());
        }
        if is_complete {
            waiting.events.append(&mut effects.events);
        }
        waiting.replies.append(&mut effects.replies);
        waiting.revision = revision;
        waiting.is_restricted |= !state.keyspace_is_open();
        drop(news);
        self.arrived.notify_one();
    }
}
