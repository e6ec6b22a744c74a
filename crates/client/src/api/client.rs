//! The client.

pub(crate) mod cells;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bramah_wire::v1::operation::Operation;
use bramah_wire::v1::outcome::Outcome;
use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{RwLock, broadcast, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use self::cells::Cells;
use crate::error::Error;
use crate::node::canonical;
use crate::session::cache::store::Store;
use crate::session::events::{self, SessionEvent, SessionState};
use crate::session::handles::Handles;
use crate::session::lock_state::LockState;
use crate::session::queue::Queue;
use crate::session::runtime::Runtime;
use crate::session::sessionless;
use crate::session::settings::{Settings, check_deadline};
use crate::session::task::{Opening, Session, TaskContext};
use crate::session::user::User;
use crate::session::view::SessionView;

/// How long [`Client::close`] waits for the session's task. This is a little longer than the task needs at most.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long it may wait for background work before that, even if the client's deadline is shorter.
const MIN_FINISH_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before an unlimited wait makes a failed call again.
pub(crate) const OUTAGE_PAUSE: Duration = Duration::from_millis(250);

/// A client with a session in a cell. Clones are cheap and share the session. Any number of calls can run
/// concurrently, on any executor. Their I/O runs on the tokio runtime in which the client connected, so that
/// runtime must keep running.
///
/// Dropping a call's future stops the wait for the response, but the cell may still execute the call. When
/// the last clone is dropped, the client ends the session in the background. Use [`Client::close`] to wait
/// until it has ended.
#[derive(Clone)]
pub struct Client {
    /// The session for calls without a path. Paths are always resolved from the local cell.
    pub(crate) shared: Arc<Shared>,
    pub(crate) cells: Arc<Cells>,
    deadline: Duration,
}

pub(crate) struct Shared {
    pub(crate) queue: Arc<Queue>,
    pub(crate) view: Arc<Mutex<SessionView>>,
    pub(crate) handles: Arc<Handles>,
    /// `None` for a client without a session.
    pub(crate) cache: Option<Arc<Store>>,
    /// How many subtrees the application reads from it.
    pub(crate) caches: AtomicUsize,
    pub(crate) events: broadcast::WeakSender<SessionEvent>,
    pub(crate) settings: Settings,
    /// How many further sessions were opened from this one.
    further: AtomicU64,
    /// Background work that must not be left half done holds this lock for reading, because no caller may wait for it
    /// any more.
    pub(crate) unfinished: Arc<RwLock<()>>,
    done: watch::Receiver<()>,
}

impl Shared {
    /// The settings for one more session.
    fn further_settings(&self) -> Settings {
        let number = self.further.fetch_add(1, Ordering::Relaxed);
        // Two clients with the same seed would share a session.
        let seed =
            self.settings.seed.map(|seed| StdRng::seed_from_u64(seed ^ number.reverse_bits() ^ !0).random());
        Settings { seed, ..self.settings.clone() }
    }

    /// Waits for the task of a session whose queue is closed.
    pub(crate) async fn ended(&self) {
        // Nothing is ever sent. The task drops the sender when it ends.
        let _ = timeout(CLOSE_TIMEOUT + self.settings.close_patience, self.done.clone().changed()).await;
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// The current state of a client's session; see [`Client::session`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionInfo {
    /// The session ID, unique within the cell.
    pub session: u64,
    /// The cell name.
    pub cell: String,
    /// The version of the cell's rules when the client last connected; 0 if the replica is too old to say.
    pub cell_version: u32,
    /// The replica that the client is connected to, or was last connected to.
    pub replica: u64,
    /// The address of this replica.
    pub address: String,
    /// Whether the client is connected now.
    pub connected: bool,
    /// How long the session is guaranteed to stay alive. Zero means that it may have expired (*jeopardy*).
    pub lease_left: Duration,
    /// Whether the session is known to be alive.
    pub state: SessionState,
}

impl Client {
    fn of(shared: Arc<Shared>, deadline: Duration) -> Self {
        Self { cells: Arc::new(Cells::new(shared.clone())), shared, deadline }
    }

    pub(crate) fn with_session(&self, shared: Arc<Shared>) -> Self {
        Self { shared, cells: self.cells.clone(), deadline: self.deadline }
    }

    /// The deadline of a call that begins now.
    pub(crate) fn until(&self) -> Instant {
        Instant::now() + self.deadline
    }

    /// Boxed, so that only this crate compiles the session.
    pub(crate) fn start(
        runtime: Runtime,
        settings: Settings,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let queue = Arc::new(Queue::new(runtime));
            let view = Arc::new(Mutex::new(SessionView::default()));
            let (reply, opened) = oneshot::channel();
            let (sender, done) = watch::channel(());
            let (events, _) = broadcast::channel(events::BUFFER);
            let weak_events = events.downgrade();
            let handles = Arc::<Handles>::default();
            let opening = Opening::new(deadline, reply);
            let cache = Arc::new(Store::new(settings.cache_clock.clone(), settings.cache_bytes));
            let context = TaskContext {
                queue: queue.clone(),
                view: view.clone(),
                handles: handles.clone(),
                cache: cache.clone(),
            };
            let session = Session::new(settings.clone(), context, events, opening, sender);
            let cache = Some(cache);
            let caches = AtomicUsize::new(0);
            let unfinished = Arc::default();
            let shared = Shared {
                queue,
                view,
                handles,
                cache,
                caches,
                events: weak_events,
                settings,
                further: AtomicU64::new(0),
                unfinished,
                done,
            };
            let client = Self::of(Arc::new(shared), deadline);
            client.runtime().spawn(session.run());
            opened.await.unwrap_or_else(|_| Err(Error::closed(false)))?;
            Ok(client)
        })
    }

    /// Starts a client without a session.
    pub(crate) fn start_without_session(runtime: Runtime, settings: Settings, deadline: Duration) -> Self {
        let queue = Arc::new(Queue::new(runtime));
        let (sender, done) = watch::channel(());
        let shared = Shared {
            queue: queue.clone(),
            view: Arc::default(),
            handles: Arc::default(),
            cache: None,
            caches: AtomicUsize::new(0),
            events: broadcast::channel(1).0.downgrade(),
            settings: settings.clone(),
            further: AtomicU64::new(0),
            unfinished: Arc::default(),
            done,
        };
        let client = Self::of(Arc::new(shared), deadline);
        client.runtime().spawn(sessionless::run(settings, queue, sender));
        client
    }

    /// Opens another session with the same settings. The new session has its own lifetime but shares
    /// connections with this one, so an application can have a large number of sessions. It first connects to
    /// one of the configured addresses at random.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no replica opened a session within the deadline.
    pub async fn another_session(&self) -> Result<Self, Error> {
        let mut settings = Settings { is_further: true, ..self.cells.local.further_settings() };
        if settings.cell.is_empty() {
            settings.cell.clone_from(&self.cells.local.view.lock().cell);
        }
        Self::start(self.runtime().clone(), settings, self.deadline).await
    }

    /// Returns a client that shares this session but has a different call deadline. The deadline must be more
    /// than 0 and at most 60 s.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for any other deadline.
    pub fn with_deadline(&self, deadline: Duration) -> Result<Self, Error> {
        check_deadline(deadline)?;
        Ok(Self { deadline, ..self.clone() })
    }

    /// The deadline for each call.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    /// The current state of the session; `None` if the session expired, or was ended because it was idle. The next call
    /// opens another one.
    #[must_use]
    pub fn session(&self) -> Option<SessionInfo> {
        let view = self.shared.view.lock();
        let now = Instant::now();
        let lease_left =
            view.lease_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        let state = if lease_left.is_zero() { SessionState::Jeopardy } else { SessionState::Healthy };
        (view.session != 0).then(|| SessionInfo {
            session: view.session,
            cell: view.cell.clone(),
            cell_version: view.cell_version,
            replica: view.replica,
            address: view.address.clone(),
            connected: view.channel.is_some(),
            lease_left,
            state,
        })
    }

    /// Why the client's last session expired; `None` if none has. It is set before the session's locks are reported
    /// as lost.
    #[must_use]
    pub fn expiry_reason(&self) -> Option<String> {
        self.shared.view.lock().expiry_reason.clone()
    }

    /// Ends the session for all clones, and waits up to 2.5 s for it to end. Calls in flight get one second
    /// to finish. Later calls fail with [`Error::Closed`]. The end releases the session's locks, so the client
    /// connects to another replica for that if it must.
    ///
    /// If an item is being taken from a [queue](Client::queue) or put back, this first waits for that to
    /// finish, so that the item is not lost. It waits for up to the client's deadline or one second,
    /// whichever is longer.
    ///
    /// All locks count as lost at once, but none passes on while another task may work under it (guarantee L-13). That is a
    /// task which has acquired the lock, or asked for its sequencer, status or loss. The session ends when these tasks have
    /// dropped their locks, and their calls work until then. If that takes longer than the client's deadline, this returns, and
    /// the session ends later: after the work, or with its lease if the process exits.
    pub async fn close(self) {
        let sessions = self.cells.close();
        let caller = User::current();
        let handles = sessions.iter().flat_map(|session| session.handles.distrust());
        let in_use: Vec<_> = handles.filter(|it| it.now().user.is_some_and(|user| user != caller)).collect();
        if in_use.is_empty() {
            return self.end_sessions().await;
        }
        let runtime = self.runtime().clone();
        let limit = self.deadline.max(CLOSE_TIMEOUT);
        let ending = runtime.spawn(async move {
            for lock_state in in_use {
                let _ = lock_state.changes().wait_for(|state| state.user.is_none()).await;
            }
            self.end_sessions().await;
        });
        if runtime.run(async { timeout(limit, ending).await }).await.is_err() {
            tracing::warn!("the client is closed, but its session stays while other tasks have their locks");
        }
    }

    async fn end_sessions(self) {
        let closing = async {
            // Such work may still need a session in any cell.
            let finished =
                timeout(self.deadline.max(MIN_FINISH_TIMEOUT), self.cells.local.unfinished.write()).await;
            let sessions = self.cells.close();
            sessions.iter().for_each(|session| session.queue.close());
            // Only now, so that no further item is taken.
            drop(finished);
            join_all(sessions.iter().map(|session| session.ended())).await;
        };
        self.runtime().run(closing).await;
    }

    /// Repeats a step of an unlimited wait for as long as the cell does not serve it. It must be harmless to do it twice.
    pub(crate) async fn despite_outages<T, F>(&self, step: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        loop {
            match step().await {
                // This may be about a mount that only an operator can repair.
                Err(error @ Error::Unavailable { .. }) if self.cells.has_others() => return Err(error),
                Err(error) if error.is_outage() => tracing::warn!(%error, "still waiting for the cell"),
                result => return result,
            }
            self.runtime().run(async { sleep(OUTAGE_PAUSE).await }).await;
        }
    }

    /// The runtime of the client's tasks.
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.shared.queue.runtime
    }

    /// The path of the node without the name of the cell.
    pub(crate) fn canonical(&self, path: &str) -> String {
        canonical(path, &self.cells.local.view.lock().cell)
    }

    /// As [`Client::call`], through a handle. The call fails if the handle's session has ended, and as soon as the
    /// handle is poisoned.
    pub(crate) async fn call_through(
        &self,
        lock_state: &Arc<LockState>,
        operation: Operation,
    ) -> Result<Outcome, Error> {
        lock_state.check()?;
        let mut changes = lock_state.changes();
        let calling = self.shared.queue.call(operation, self.deadline, Some(lock_state.clone()));
        tokio::select! {
            biased;
            _ = changes.wait_for(|state| state.poisoned) => Err(lock_state.poisoned()),
            answer = calling => Ok(answer?.outcome),
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Client").field("session", &self.session()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An election can delay the call that puts an item back into its queue.
    #[tokio::test(start_paused = true)]
    async fn close_waits_for_background_work_until_the_deadline() {
        for milliseconds in [[10_000, 5_000, 5_000], [10_000, 20_000, 10_000], [200, 5_000, 1_000]] {
            let [deadline, work_takes, waits] = milliseconds.map(Duration::from_millis);
            let builder = Client::builder().addresses(["127.0.0.1:1"]).deadline(deadline);
            let client = builder.without_session().await.expect("good settings");
            let unfinished = Arc::clone(&client.shared.unfinished).read_owned().await;
            tokio::spawn(async move {
                tokio::time::sleep(work_takes).await;
                drop(unfinished);
            });
            let began = Instant::now();
            client.close().await;
            assert_eq!(began.elapsed(), waits);
        }
    }
}
