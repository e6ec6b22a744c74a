//! The blocking queries that wait at this replica, by what they are about. A change costs only those that it concerns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bramah_cell::internal::AwaitedEntries;
use bramah_consul::records::Health;
use bramah_machine::internal::consul::Subject;
use bramah_machine::planted::{self, Bug};
use bramah_server_front::calls::Front;
use parking_lot::Mutex;
use tokio::sync::watch;

use bramah_consul::answer::Answer;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Key(Arc<str>),
    Prefix(Arc<str>),
    Sessions,
    /// What has a stamp in the catalog, such as one service or node.
    Part(Subject),
    /// The checks with a status.
    Status(Health),
    Catalog,
}

impl Topic {
    /// Whether its revisions are those of the tree, and not those of the table.
    pub(crate) fn is_of_catalog(&self) -> bool {
        matches!(self, Topic::Part(_) | Topic::Status(_) | Topic::Catalog)
    }
}

/// The revisions of the data of a topic, and of the ACLs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Freshness {
    pub(crate) data: u64,
    pub(crate) acls: u64,
}

impl Freshness {
    pub(crate) fn newest(self, other: Freshness) -> Freshness {
        Freshness { data: self.data.max(other.data), acls: self.acls.max(other.acls) }
    }
}

/// The newest answer for equal queries, with a digest of its body.
pub(crate) type Shared = tokio::sync::Mutex<Option<(Freshness, Answer, u64)>>;

pub(crate) struct Hub {
    front: Arc<Front>,
    topics: Mutex<Topics>,
}

#[derive(Default)]
struct Topics {
    by_name: BTreeMap<Topic, Waiters>,
    /// How many waiters have a prefix of each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

struct Waiters {
    changed: watch::Sender<Freshness>,
    /// With the number of waiters for each.
    queries: BTreeMap<Arc<str>, (Arc<Shared>, usize)>,
    _awaited: AwaitedEntries,
}

pub(crate) struct Waiter<'a> {
    hub: &'a Hub,
    topic: Topic,
    query: Arc<str>,
    /// How fresh an answer must be to contain the last change.
    pub(crate) changed: watch::Receiver<Freshness>,
    pub(crate) shared: Arc<Shared>,
}

impl Waiters {
    fn wake(&self, at: Freshness) {
        self.changed.send_modify(|needed| *needed = needed.newest(at));
    }
}

impl Hub {
    pub(crate) fn new(front: Arc<Front>) -> Hub {
        Hub { front, topics: Mutex::default() }
    }

    /// Waiters with the same `query` share their answers.
    pub(crate) fn join(&self, topic: Topic, query: Arc<str>) -> Waiter<'_> {
        self.front.observer.requests().blocking_queries.fetch_add(1, Relaxed);
        let mut topics = self.topics.lock();
        if let Topic::Prefix(prefix) = &topic {
            *topics.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        let waiters = topics.by_name.entry(topic.clone()).or_insert_with(|| Waiters {
            changed: watch::Sender::default(),
            queries: BTreeMap::new(),
            _awaited: AwaitedEntries::of(&self.front.cell),
        });
        let (shared, count) = waiters.queries.entry(Arc::clone(&query)).or_default();
        *count += 1;
        Waiter { hub: self, topic, query, shared: Arc::clone(shared), changed: waiters.changed.subscribe() }
    }

    /// A key also wakes its prefixes.
    pub(crate) fn wake(&self, changed: impl Iterator<Item = Topic>, data: u64) {
        let Topics { by_name, prefix_lengths } = &*self.topics.lock();
        let wake = |topic: Topic| {
            by_name.get(&topic).into_iter().for_each(|it| it.wake(Freshness { data, acls: 0 }))
        };
        for topic in changed {
            if let (Topic::Key(key), false) = (&topic, planted::is(Bug::ConsulWaiterSleeps)) {
                let prefixes =
                    prefix_lengths.range(..=key.len()).filter_map(|(length, _)| key.get(..*length));
                prefixes.for_each(|prefix| wake(Topic::Prefix(prefix.into())));
            }
            wake(topic);
        }
    }

    /// Wakes all, because any key may have changed, or an ACL.
    pub(crate) fn wake_all(&self, of_table: Freshness) {
        for (topic, waiters) in &self.topics.lock().by_name {
            waiters.wake(if topic.is_of_catalog() { Freshness { data: 0, ..of_table } } else { of_table });
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.hub.front.observer.requests().blocking_queries.fetch_sub(1, Relaxed);
        let Topics { by_name, prefix_lengths } = &mut *self.hub.topics.lock();
        let was_last = |count: &mut usize| {
            *count -= 1;
            *count == 0
        };
        if let Topic::Prefix(prefix) = &self.topic
            && prefix_lengths.get_mut(&prefix.len()).is_some_and(was_last)
        {
            prefix_lengths.remove(&prefix.len());
        }
        let Some(Waiters { queries, .. }) = by_name.get_mut(&self.topic) else { return };
        if queries.get_mut(&self.query).is_some_and(|(_, count)| was_last(count)) {
            queries.remove(&self.query);
        }
        if queries.is_empty() {
            by_name.remove(&self.topic);
        }
    }
}
