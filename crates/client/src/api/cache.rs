//! Reads from a cache in the client that are never stale (guarantees C-1 to C-5; Chubby §2.7).

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::operation::Operation;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::admin::done;
use super::client::Client;
use super::files::{DirectoryEntry, File};
use super::handle::Handle;
use crate::cell_map::split_cell;
use crate::error::Error;
use crate::node::{AclNames, Stat};
use crate::session::cache::protocol::CacheCommand;
use crate::session::cache::store::{self, Registration, Store};
use crate::session::queue::TaskRequest;

/// How long a read waits for the leader to register its path, and at most a quarter of its deadline. It is then made
/// without the cache.
const REGISTRATION_LIMIT: Duration = Duration::from_secs(1);
/// No node has a longer path.
const MAX_PATH_BYTES: usize = 4096;
/// What an open handle counts in the cache. With the default size, a cache leaves the session more than half of its
/// 10,000 handles.
const HANDLE_BYTES: usize = 16 << 10;

/// A client-side read cache for a subtree, created by [`Client::cache`]. Clones are cheap.
///
/// Cached reads are linearizable, like all other reads. The cell delays a write until every client has
/// invalidated the affected entries or its cache lease has expired, which takes up to 5 s. A cache miss reads
/// from the cell.
#[derive(Clone)]
pub struct Cache(Arc<Subtree>);

struct Subtree {
    client: Client,
    store: Arc<Store>,
    path: String,
    /// The session that has declared the subtree.
    declared_in: AtomicU64,
    misses: AtomicU64,
}

impl Drop for Subtree {
    /// Nobody should wait for a cache that nobody reads.
    fn drop(&mut self) {
        if self.client.shared.caches.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.command(CacheCommand::Empty);
        }
    }
}

/// Cache statistics, returned by [`Cache::usage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheUsage {
    /// The number of paths in all of the client's caches.
    pub paths: usize,
    /// Their size, which [`ClientBuilder::cache_bytes`](crate::ClientBuilder::cache_bytes) limits.
    pub bytes: usize,
    /// The number of cache misses in this cache and its clones.
    pub misses: u64,
}

impl Client {
    /// Returns a cache for the node at `subtree` and everything below it. The node need not exist. Reads through the client
    /// itself are never cached. Nodes that a mount puts into another cell than `subtree` are read without the cache.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// let settings = client.cache("/shop/settings").await?;
    /// let colour = settings.get("/shop/settings/colour").await?;
    /// println!("{:?}", colour.contents);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] if the client may not read the node; [`Error::InvalidArgument`] if the
    /// client has no session, the cell version does not support caching, or the session would cache more than 16
    /// subtrees that the cell cannot merge.
    pub async fn cache(&self, subtree: impl AsRef<str>) -> Result<Cache, Error> {
        let subtree = subtree.as_ref();
        self.routed(self.until(), |attempt| async move {
            attempt
                .client_in(attempt.locate(subtree)?.owner)
                .await?
                .cache_in_session(subtree, attempt.time_left())
                .await
        })
        .await
    }

    async fn cache_in_session(&self, subtree: &str, allowed: Duration) -> Result<Cache, Error> {
        let Some(store) = self.shared.cache.clone() else {
            let message = "a client without a session cannot cache: use one with a session".into();
            return Err(Error::InvalidArgument { message });
        };
        self.shared.caches.fetch_add(1, Ordering::Relaxed);
        let path = self.canonical(subtree);
        let (declared_in, misses) = Default::default();
        let subtree = Subtree { client: self.clone(), store, path, declared_in, misses };
        subtree.declare(allowed).await?;
        Ok(Cache(Arc::new(subtree)))
    }
}

impl Cache {
    /// Like [`Client::get`]. The absence of a file is cached too.
    ///
    /// # Errors
    /// The errors of [`Client::get`]. Every read fails with [`Error::InvalidArgument`] if the path is outside
    /// the subtree.
    pub async fn get(&self, path: &str) -> Result<Arc<File>, Error> {
        self.0.read(path).await?.map_err(Absent::error)
    }

    /// Like [`Client::stat`].
    ///
    /// # Errors
    /// The errors of [`Client::stat`].
    pub async fn stat(&self, path: &str) -> Result<Arc<Stat>, Error> {
        self.0.read(path).await?.map_err(Absent::error)
    }

    /// Returns whether the node exists. Unlike an [`Error::NotFound`], a negative result does not allocate.
    ///
    /// # Errors
    /// The errors of [`Client::stat`], except [`Error::NotFound`].
    pub async fn exists(&self, path: &str) -> Result<bool, Error> {
        Ok(self.0.read::<Stat>(path).await?.is_ok())
    }

    /// Like [`Client::list`].
    ///
    /// # Errors
    /// The errors of [`Client::list`].
    pub async fn list(&self, path: &str) -> Result<Arc<[DirectoryEntry]>, Error> {
        self.0.read(path).await?.map(Arc::unwrap_or_clone).map_err(Absent::error)
    }

    /// Like [`Counter::get`](crate::Counter::get).
    ///
    /// # Errors
    /// The errors of [`Counter::get`](crate::Counter::get).
    pub async fn value(&self, path: &str) -> Result<i64, Error> {
        self.0.read(path).await?.map(Arc::unwrap_or_clone).map_err(Absent::error)
    }

    /// Opens a read-only handle. As long as the node does not change, all callers share one handle, and only
    /// the first call contacts the cell. A handle on an ephemeral node is never shared or cached, because it
    /// keeps the node alive (guarantee C-4).
    ///
    /// # Errors
    /// The errors of [`Client::open`].
    pub async fn open(&self, path: &str) -> Result<CachedHandle, Error> {
        let node = self.0.read::<OpenNode>(path).await?.map_err(Absent::error)?;
        Ok(CachedHandle { cache: self.clone(), handle: Arc::clone(&node.handle) })
    }

    /// The root path of the subtree, without the cell name.
    #[must_use]
    pub fn subtree(&self) -> &str {
        &self.0.path
    }

    /// Returns the cache size and the number of misses.
    #[must_use]
    pub fn usage(&self) -> CacheUsage {
        let (paths, bytes) = self.0.store.size();
        CacheUsage { paths, bytes, misses: self.0.misses.load(Ordering::Relaxed) }
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Cache").field("subtree", &self.0.path).finish_non_exhaustive()
    }
}

impl Subtree {
    fn contains(&self, path: &str) -> bool {
        let rest = path.strip_prefix(self.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.starts_with('/') || path == self.path)
    }

    /// The name of a node of the subtree within its cell.
    fn key<'a>(&self, path: &'a str) -> &'a str {
        if self.path.starts_with("/ls/") { split_cell(path).1 } else { path }
    }

    fn command(&self, command: CacheCommand) {
        // This fails only if the client is closed, and then its cache is empty.
        let _ = self.client.shared.queue.request(TaskRequest::Cache(command));
    }

    async fn declare(&self, allowed: Duration) -> Result<(), Error> {
        self.command(CacheCommand::Enable);
        let declare = Operation::DeclareCache(v1::DeclareCache { path: self.key(&self.path).to_owned() });
        let answered = self.client.shared.queue.call(declare, allowed, None).await?;
        self.declared_in.store(answered.session, Ordering::Relaxed);
        done(answered.outcome)
    }

    /// The answer of the cell about a node, or why there is none.
    async fn read<T: Cached>(&self, path: &str) -> Result<Answer<T>, Error> {
        match self.contains(path).then(|| self.store.get(self.key(path))).flatten() {
            Some(hit) => Ok(hit),
            // Boxed, so that a hit need not move the state of a call.
            None => Box::pin(self.miss(path)).await,
        }
    }

    async fn miss<T: Cached>(&self, given: &str) -> Result<Answer<T>, Error> {
        let path = self.client.canonical(given);
        if !self.contains(&path) {
            let message = format!(
                "{given} is not in {}, the subtree of this cache; read it through the client",
                self.path
            );
            return Err(Error::InvalidArgument { message });
        }
        if let Some(hit) = self.store.get(self.key(&path)) {
            return Ok(hit);
        }
        self.misses.fetch_add(1, Ordering::Relaxed);
        let (registration, client) =
            self.client.runtime().run(self.register_in_time(self.key(&path))).await?;
        let (bytes, answer) = match T::read(&client, &path).await {
            Ok(found) => (found.bytes().map(|bytes| size_of::<T>() + bytes), Ok(Arc::new(found))),
            Err(error @ (Error::NotFound { .. } | Error::WrongKind { .. })) => (
                Some(size_of::<Error>() + error.to_string().len()),
                Err(Arc::new(Absent(error, PhantomData))),
            ),
            Err(error) => return Err(error),
        };
        if let (Some(registration), Some(bytes)) = (registration, bytes) {
            self.store.keep(self.key(&path), registration, answer.clone(), bytes);
        }
        Ok(answer)
    }

    /// Also returns a client with the time that is left for the read.
    async fn register_in_time(&self, path: &str) -> Result<(Option<Registration>, Client), Error> {
        let began = Instant::now();
        let limit = REGISTRATION_LIMIT.min(self.client.deadline() / 4);
        let registration = timeout(limit, self.register(path, limit)).await.ok().flatten();
        let waited = Duration::from_millis(began.elapsed().min(limit).as_millis() as u64);
        Ok((registration, self.client.with_deadline(self.client.deadline() - waited)?))
    }

    /// Has the leader note that this client caches the path. Whatever is read after that may be kept.
    async fn register(&self, path: &str, limit: Duration) -> Option<Registration> {
        if let Some(registration) = self.store.registration(path) {
            return Some(registration);
        }
        let session = self.client.shared.view.lock().session;
        if session != self.declared_in.load(Ordering::Relaxed) {
            self.declare(limit).await.ok()?;
        }
        let (caller, registered) = oneshot::channel();
        (path.len() <= MAX_PATH_BYTES).then(|| self.command(CacheCommand::Register(path.into(), caller)))?;
        registered.await.ok()
    }
}

type Answer<T> = store::Answer<T, Absent<T>>;

/// Why a node has no `T`: it is missing, or of another kind.
struct Absent<T>(Error, PhantomData<T>);

impl<T> Absent<T> {
    fn error(self: Arc<Self>) -> Error {
        self.0.clone()
    }
}

/// What can be read of a node and kept.
trait Cached: Sized + Send + Sync + 'static {
    fn read(client: &Client, path: &str) -> impl Future<Output = Result<Self, Error>> + Send;

    /// The memory that it refers to; `None` if it must not be kept.
    fn bytes(&self) -> Option<usize>;
}

fn bytes_of(stat: &Stat) -> usize {
    let AclNames { read, write, change_acl } = &stat.acl;
    read.len() + write.len() + change_acl.len()
}

impl Cached for File {
    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        let File { contents, stat } = client.get(path).await?;
        // The contents share their memory with the rest of their message.
        Ok(File { contents: Bytes::copy_from_slice(&contents), stat })
    }

    fn bytes(&self) -> Option<usize> {
        Some(self.contents.len() + bytes_of(&self.stat))
    }
}

impl Cached for Stat {
    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        client.stat(path).await
    }

    fn bytes(&self) -> Option<usize> {
        Some(bytes_of(self))
    }
}

impl Cached for Arc<[DirectoryEntry]> {
    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        client.list(path).await.map(Arc::from)
    }

    fn bytes(&self) -> Option<usize> {
        Some(
            self.iter()
                .map(|entry| size_of::<DirectoryEntry>() + entry.name.len() + bytes_of(&entry.stat))
                .sum(),
        )
    }
}

impl Cached for i64 {
    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        client.counter(path).get().await
    }

    fn bytes(&self) -> Option<usize> {
        Some(0)
    }
}

struct OpenNode {
    handle: Arc<Handle>,
    is_permanent: bool,
}

impl Cached for OpenNode {
    async fn read(client: &Client, path: &str) -> Result<Self, Error> {
        let began = Instant::now();
        let handle = client.open(path).await?;
        let stat = client
            .runtime()
            .run(async { timeout(client.deadline().saturating_sub(began.elapsed()), handle.stat()).await });
        let is_permanent = matches!(stat.await, Ok(Ok(Stat { ephemeral: false, .. })));
        Ok(Self { handle: Arc::new(handle), is_permanent })
    }

    fn bytes(&self) -> Option<usize> {
        self.is_permanent.then_some(HANDLE_BYTES)
    }
}

/// A read-only handle that callers may share, created by [`Cache::open`]. It cannot acquire a lock, be bound
/// to one, or be poisoned, because that would affect the other callers (guarantee C-4). Like a [`Handle`], it
/// belongs to one session and to one instance of its node.
#[derive(Clone, Debug)]
pub struct CachedHandle {
    cache: Cache,
    handle: Arc<Handle>,
}

impl CachedHandle {
    /// Like [`Handle::path`].
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Like [`Handle::instance`].
    #[must_use]
    pub fn instance(&self) -> u64 {
        self.handle.instance()
    }

    /// Like [`Handle::number`].
    #[must_use]
    pub fn number(&self) -> u64 {
        self.handle.number()
    }

    /// Like [`Handle::contents`], from the cache.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`].
    pub async fn contents(&self) -> Result<Arc<File>, Error> {
        match self.cache.get(self.path()).await {
            Ok(file) if file.stat.instance == self.instance() => {
                self.handle.lock_state.check().map(|()| file)
            }
            Err(error) if !is_about_node(&error) => Err(error),
            _ => Box::pin(self.handle.contents()).await.map(Arc::new),
        }
    }

    /// Like [`Handle::stat`], from the cache.
    ///
    /// # Errors
    /// The errors of [`Handle::stat`].
    pub async fn stat(&self) -> Result<Arc<Stat>, Error> {
        match self.cache.stat(self.path()).await {
            Ok(stat) if stat.instance == self.instance() => self.handle.lock_state.check().map(|()| stat),
            Err(error) if !is_about_node(&error) => Err(error),
            _ => Box::pin(self.handle.stat()).await.map(Arc::new),
        }
    }
}

/// Whether the error concerns what is at a path now, which need not be the node of a handle.
fn is_about_node(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. } | Error::WrongKind { .. } | Error::PermissionDenied { .. })
}
