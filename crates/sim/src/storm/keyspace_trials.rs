//! What is tried with the keyspace when all faults are over.

use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::Status;
use bramah_etcd::keyspace::{KeyRange, SINCE_VERSION};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::application::Application;
use super::keyspace::{ALL_KEYS, Connection, Watches};
use super::{Replica, StartMode, Storm};

/// How long a client may take in a healthy cell.
const CLIENT_LIMIT_MS: u64 = 60_000;
/// When no lease may exist any more, after the last client has ended: a late grant, its time to live, and the time
/// for which a new leader ends none.
const LEASES_LIMIT_MS: u64 = 15_000;
/// By how much a lagging follower is behind a client's round trip. This is too little to cause an election.
const LAG_MS: u64 = 20;

const KEY: Bytes = Bytes::from_static(b"trial");
/// Each event of a stalled watcher has this value twice. HTTP/2 takes about 2 MiB of them, and the queue of the stream
/// 16 MiB. The watch must read the others from the history.
const LARGE_VALUE_BYTES: usize = 64 << 10;
const LARGE_EVENTS: usize = 160;
/// How many clients make these events together.
const WRITERS: usize = 8;

impl Storm {
    /// A watcher stops reading while more events happen than its replica keeps for it, and then gets them all.
    pub fn stall_watcher(&mut self, fault: &'static str) {
        if self.has_keyspace() {
            let replica = self.any_follower();
            let done = self.run_keyspace_client("a watcher that had stalled", replica, stall);
            self.fired_if(fault, done);
        }
    }

    /// The newest revision is a deletion and is compacted, and then a replica gets its state from a snapshot.
    pub fn compact_last_deletion(&mut self, fault: &'static str) {
        // The end of a lease would make a newer revision.
        self.check_leases_end();
        if !self.has_keyspace() || !self.run_keyspace_client("a compaction", None, delete_and_compact) {
            return;
        }
        let Some((_, follower)) = self.have_snapshot_needed() else { return };
        self.kill(follower);
        self.lose_data(follower, StartMode::Replace);
        self.wait_for_recovery("after a compaction at a deletion");
        self.run_keyspace_client("a read after a compaction", Some(follower), |application| async move {
            Connection::new(&application, 0).call(read_all()).await.map(drop)
        });
        self.fired(fault);
    }

    /// Every member must answer a read and a write, and bring a watch from the oldest revision up to date.
    pub(super) fn check_keyspace_serves(&mut self) {
        let addresses: Vec<_> = self.members().map(|replica| replica.member().1.client_address).collect();
        let writes = self.has_keyspace();
        self.run_keyspace_client("a client at the end", None, |application| async move {
            let application = Application { addresses, ..application };
            let visits = (0..application.addresses.len()).map(|place| visit(&application, place, writes));
            try_join_all(visits).await.map(drop)
        });
    }

    /// Reads at a follower right after a write at the leader, whose packets take longer than those of the client. The
    /// few calls during a storm seldom meet a replica that lags.
    pub(super) fn read_at_lagging_follower(&mut self) {
        let (Some(leader), Some(follower)) = (self.leader(), self.any_follower()) else { return };
        if !self.has_keyspace() {
            return;
        }
        let from = self.host_of(leader);
        let to = self.host_of(follower);
        let usual = self.network().usual();
        let lag_ms = 2 * usual.delay_ms.1 + LAG_MS;
        self.network().set_link(from, to, |link| link.delay_ms = (lag_ms, lag_ms));
        let addresses =
            [leader, follower].map(|replica| self.replicas[replica].member().1.client_address).into();
        self.run_keyspace_client("a read at a follower that lags", None, |application| {
            write_and_read(Application { addresses, ..application })
        });
        self.network().set_link(from, to, |link| *link = usual);
    }

    /// Checks that all leases end, with their keys, once nobody renews them.
    pub(super) fn check_leases_end(&mut self) {
        let limit = self.now_ms() + LEASES_LIMIT_MS;
        while self.has_leases() && self.now_ms() < limit {
            self.run_for(100);
        }
        if self.has_leases() {
            self.watch.report(format!(
                "the keyspace still has leases or their keys {LEASES_LIMIT_MS} ms after all applications have ended"
            ));
        }
        self.sample_states();
    }

    fn has_leases(&self) -> bool {
        self.members().filter_map(Replica::cell).map(|cell| cell.view()).any(|state| {
            let keyspace = state.keyspace();
            let all = ALL_KEYS;
            let mut keys = keyspace.store().scan(&all, keyspace.store().revision()).flatten();
            keyspace.leases().count() > 0 || keys.any(|version| version.lease != 0)
        })
    }

    /// A cell whose upgrade has not happened has none.
    fn has_keyspace(&self) -> bool {
        self.members().filter_map(Replica::cell).any(|cell| cell.status().version >= SINCE_VERSION)
    }

    /// Runs a client to its end, through one member or the leader. Returns whether it succeeded, which it must.
    pub(super) fn run_keyspace_client<W>(
        &mut self,
        what: &str,
        at: Option<usize>,
        work: impl FnOnce(Application) -> W,
    ) -> bool
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (done, mut result) = oneshot::channel();
        let host = self.start_client(at.or_else(|| self.leader()), |application| {
            let work = work(application);
            async move { drop(done.send(work.await)) }
        });
        let limit = self.now_ms() + CLIENT_LIMIT_MS;
        while result.is_empty() && self.now_ms() < limit {
            self.run_for(50);
        }
        let failure = match result.try_recv() {
            Ok(result) => result.err().map(|status| status.to_string()),
            Err(_) => Some(format!("it was not done within {CLIENT_LIMIT_MS} ms")),
        };
        self.engine.kill(host);
        if let Some(failure) = &failure {
            self.watch.report(format!("the keyspace of a cell that had recovered failed {what}: {failure}"));
        }
        failure.is_none()
    }
}

fn read_all() -> Request {
    Request::of(Step::Read(ALL_KEYS, 0))
}

fn put(value: Option<String>) -> Request {
    Request::of(Step::Put { key: KEY, value: value.map(Bytes::from), lease: 0 })
}

async fn visit(application: &Application, place: usize, writes: bool) -> Result<(), Status> {
    let mut connection = Connection::new(application, place);
    let mut revision = connection.call(read_all()).await?.revision;
    if writes {
        revision = connection.call(put(Some(format!("{}.{place}", application.incarnation)))).await?.revision;
    }
    Watches::open(&mut connection, 1).await?.read_to(revision).await
}

/// Writes at the first address, and reads at the second.
async fn write_and_read(application: Application) -> Result<(), Status> {
    let [mut writer, mut reader] = [0, 1].map(|place| Connection::new(&application, place));
    reader.call(read_all()).await?;
    writer.call(put(Some(application.incarnation.to_string()))).await?;
    // The checker takes calls of the same instant to overlap.
    sleep(Duration::from_millis(1)).await;
    reader.call(read_all()).await.map(drop)
}

async fn stall(application: Application) -> Result<(), Status> {
    let mut connection = Connection::new(&application, 0);
    let first = connection.call(put(Some("v".repeat(LARGE_VALUE_BYTES)))).await?.revision;
    let mut watches = Watches::open(&mut connection, first).await?;
    watches.read_to(first).await?;
    // Puts that keep the value make large events from small entries of the log.
    let write = async |mut connection: Connection| {
        for _ in 0..LARGE_EVENTS / WRITERS {
            connection.call(put(None)).await?;
        }
        Ok::<_, Status>(())
    };
    try_join_all((0..WRITERS).map(|_| write(Connection::new(&application, 0)))).await?;
    let last = connection.call(Request::of(Step::Delete(KeyRange::key(KEY)))).await?.revision;
    watches.read_to(last).await?;
    connection.compact(last).await
}

async fn delete_and_compact(application: Application) -> Result<(), Status> {
    let mut connection = Connection::new(&application, 0);
    connection.call(put(Some(application.incarnation.to_string()))).await?;
    let deletion = connection.call(Request::of(Step::Delete(KeyRange::key(KEY)))).await?.revision;
    connection.compact(deletion).await
}
