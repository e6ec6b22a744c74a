//! Takes what happens in Consul's table from the thread of consensus to the front that serves it.

use std::sync::Arc;

use bramah_machine::State;
use bramah_machine::internal::consul::{News, table};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How many changed keys may wait for the front. Beyond this, it is told that any key may have changed.
const MAX_KEYS: usize = 10_000;

/// The revisions at which the parts of the table last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsulMarks {
    /// Of keys and sessions.
    pub table: u64,
    /// Of sessions alone.
    pub sessions: u64,
    /// Of services and nodes, in revisions of the tree.
    pub registry: u64,
    /// Of ACLs, in revisions of the tree.
    pub acls: u64,
}

impl ConsulMarks {
    /// All are 0 before the table is open.
    pub fn of(state: &State) -> Self {
        table(state).map_or_else(Self::default, |it| Self {
            table: it.revision,
            sessions: it.sessions.changed,
            registry: it.stamps.newest(),
            acls: it.stamps.acls,
        })
    }
}

/// What has happened since the front end last asked.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ConsulNews {
    /// The replies, and the keys that have changed.
    pub news: News,
    /// Whether other keys may have changed too.
    pub has_gap: bool,
    /// Where the table is after that.
    pub marks: ConsulMarks,
}

/// A mailbox with one reader.
#[derive(Debug)]
pub struct ConsulFeed {
    /// The sender ID that this replica's calls carry.
    pub sender: u64,
    waiting: Mutex<ConsulNews>,
    arrived: Notify,
}

impl ConsulFeed {
    pub(crate) fn new(sender: u64) -> Arc<Self> {
        Arc::new(Self { sender, waiting: Mutex::default(), arrived: Notify::new() })
    }

    /// Waits for news. The replica's state already reflects them. Cancel-safe.
    pub async fn next(&self) -> ConsulNews {
        self.arrived.notified().await;
        let mut waiting = self.waiting.lock();
        let nothing = ConsulNews { marks: waiting.marks, ..ConsulNews::default() };
        std::mem::replace(&mut *waiting, nothing)
    }

    /// Adds the news that led to this state. A snapshot has none.
    pub(crate) fn post(&self, news: Option<News>, state: &State) {
        let marks = ConsulMarks::of(state);
        let mut waiting = self.waiting.lock();
        let has_changed = std::mem::replace(&mut waiting.marks, marks) != marks;
        waiting.has_gap |=
            news.as_ref().is_none_or(|news| waiting.news.keys.len() + news.keys.len() > MAX_KEYS);
        let News { mut replies, mut keys, .. } = news.unwrap_or_default();
        if !has_changed && replies.is_empty() {
            return;
        }
        waiting.news.replies.append(&mut replies);
        if !waiting.has_gap {
            waiting.news.keys.append(&mut keys);
        }
        drop(waiting);
        self.arrived.notify_one();
    }
}
