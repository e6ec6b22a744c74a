//! A client that reads, writes and compacts a few keys, which all workers share.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::keyspace::KeyRange;
use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;

use super::connection::Connection;
use crate::storm::application::Application;
use crate::storm::locks::pause;

const KEYS: u64 = 6;
/// How many revisions a read looks back at most. Many of these are compacted.
const LOOKS_BACK: i64 = 30;

/// The range of all keys, those of other clients included.
pub(in crate::storm) const ALL_KEYS: KeyRange =
    KeyRange { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };

/// One of the workers' keys, or several.
pub(super) fn any_range(random: &mut StdRng) -> KeyRange {
    let first = random.random_range(0..KEYS);
    match random.random_range(0..4) {
        0 => KeyRange::prefix("key/".into()),
        1 => KeyRange { start: key(first), end: key(first + 2) },
        _ => KeyRange::key(key(first)),
    }
}

fn key(number: u64) -> Bytes {
    format!("key/{number}").into()
}

/// Makes calls until the end.
pub(in crate::storm) async fn work(application: Application, random: StdRng, compacts: bool) {
    let connection = Connection::new(&application, application.incarnation as usize);
    let mut worker = Worker { connection, random, modified: BTreeMap::new(), written: 0 };
    while !application.stopping.load(Ordering::Relaxed) {
        pause(&application, &mut worker.random).await;
        if worker.random.random_ratio(1, 20) && compacts {
            worker.compact().await;
        } else {
            worker.call().await;
        }
    }
}

struct Worker {
    connection: Connection,
    random: StdRng,
    /// When each key was last changed, as far as this worker knows.
    modified: BTreeMap<Bytes, i64>,
    written: u64,
}

impl Worker {
    async fn call(&mut self) {
        let request = self.request();
        if let Ok(reply) = self.connection.call(request.clone()).await {
            self.modified.extend(reply.found.into_iter().flatten().map(|it| (it.key, it.mod_revision)));
            for step in request.then.into_iter().filter(|_| reply.succeeded) {
                match step {
                    Step::Put { key, .. } => _ = self.modified.insert(key, reply.revision),
                    Step::Delete(range) => self.modified.retain(|key, _| !range.contains(key)),
                    Step::Read(..) => {}
                }
            }
        }
    }

    fn request(&mut self) -> Request {
        let number = self.random.random_range(0..KEYS);
        let range = any_range(&mut self.random);
        let steps = |then| Request { then, ..Request::default() };
        match self.random.random_range(0..100) {
            0..20 => Request::of(self.put(number)),
            20..30 => Request::of(Step::Delete(range)),
            30..45 => Request::of(Step::Read(range, 0)),
            45..50 => Request { serializable: true, ..Request::of(Step::Read(range, 0)) },
            50..55 => Request::of(Step::Read(range, self.past())),
            55..60 => steps(vec![Step::Read(range.clone(), 0), Step::Read(range, self.past())]),
            60..70 => steps(vec![self.put(number), Step::Read(range, self.past())]),
            70..80 => {
                let delete = Step::Delete(KeyRange::key(key((number + 2) % KEYS)));
                steps(vec![self.put((number + 1) % KEYS), delete, self.put(number), Step::Read(range, 0)])
            }
            80..95 => {
                let put = self.put(number);
                self.if_unchanged(number, put)
            }
            _ => self.if_unchanged(number, Step::Delete(KeyRange::key(key(number)))),
        }
    }

    /// A transaction as Kubernetes makes them.
    fn if_unchanged(&self, number: u64, step: Step) -> Request {
        let key = key(number);
        let modified = self.modified.get(&key).copied().unwrap_or(0);
        let otherwise = vec![Step::Read(KeyRange::key(key.clone()), 0)];
        Request { guard: Some((key, modified)), otherwise, ..Request::of(step) }
    }

    fn put(&mut self, number: u64) -> Step {
        self.written += 1;
        let value = format!("{}.{}", self.connection.application.incarnation, self.written);
        Step::Put { key: key(number), value: Some(value.into()), lease: 0 }
    }

    /// A recent revision, or rarely one that does not exist yet.
    fn past(&mut self) -> i64 {
        let newest = self.connection.application.journal.newest_revision();
        (newest - self.random.random_range(-3..LOOKS_BACK)).max(1)
    }

    async fn compact(&mut self) {
        let journal = &self.connection.application.journal;
        let recent = (journal.newest_revision() - self.random.random_range(0..10)).max(1);
        let revision = journal.newest_deletion().filter(|_| self.random.random_bool(0.5)).unwrap_or(recent);
        // The journal has the outcome.
        let _ = self.connection.compact(revision).await;
    }
}
