//! Handles, which are a session's open nodes (guarantees H-1 to H-6; Chubby §2.2).

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::v1;
use bramah_wire::v1::on_handle::Verb as WriteVerb;
use bramah_wire::v1::operation::Operation as Op;
use bramah_wire::v1::outcome::Outcome;
use bramah_wire::v1::read_on_handle::Verb as ReadVerb;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::admin::{AclSet, acl_set, done};
use super::client::Client;
use super::counter::{IncrementOptions, value};
use super::files::{
    Deleted, DirectoryEntry, DirectoryPage, File, Written, deleted, file, page, read_all, stat, written,
};
use super::request::{Request, Target};
use super::routing::Attempt;
use super::sequencer::Sequencer;
use super::watch::WatchRequest;
use crate::cell_map::{in_cell, split_cell};
use crate::error::Error;
use crate::node::AclNames;
use crate::node::{Kind, Stat};
use crate::session::lock_state::LockState;
use crate::session::queue::TaskRequest;

/// A request to open a handle, created by [`Client::open`] or [`Handle::open`]. Await it to open the handle.
///
/// Without [`OpenRequest::read`], [`OpenRequest::write`] or [`OpenRequest::change_acl`], the handle is
/// read-only.
#[derive(Clone, Debug)]
#[must_use = "the handle is opened when this is awaited"]
pub struct OpenRequest {
    client: Client,
    path: String,
    mode: v1::Mode,
    create: Option<v1::Creation>,
    creation: v1::Creation,
    lock_delay: Duration,
    /// The handle of a directory, which belongs to the session of `client`.
    within: Option<Arc<LockState>>,
    /// Whether to share the lock, if the handle is to get it at once when it is free.
    acquires: Option<bool>,
    permits: u32,
}

impl OpenRequest {
    fn new(client: Client, path: String, within: Option<Arc<LockState>>) -> Self {
        let creation = v1::Creation { kind: v1::Kind::File.into(), ..Default::default() };
        let mode = v1::Mode::default();
        let lock_delay = Duration::ZERO;
        Self { client, path, mode, create: None, creation, lock_delay, within, acquires: None, permits: 0 }
    }

    /// Lets the handle read the node.
    pub fn read(mut self) -> Self {
        self.mode.read = true;
        self
    }

    /// Lets the handle write, lock and delete the node.
    pub fn write(mut self) -> Self {
        self.mode.write = true;
        self
    }

    /// Lets the handle change the ACL names of the node.
    pub fn change_acl(mut self) -> Self {
        self.mode.change_acl = true;
        self
    }

    /// Creates the node if it does not exist. Default: the node must exist.
    pub fn create(mut self) -> Self {
        self.create = Some(v1::Creation::default());
        self
    }

    /// Creates the node, which must not exist.
    pub fn create_new(mut self) -> Self {
        self.create = Some(v1::Creation { must: true, ..Default::default() });
        self
    }

    /// Sets the kind of node to create. Default: a file.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.creation.kind = kind.wire().into();
        self
    }

    /// Makes a newly created node ephemeral. The cell deletes an ephemeral node when no handle is open on it.
    /// An ephemeral directory must also be empty (guarantee N-4).
    pub fn ephemeral(mut self) -> Self {
        self.creation.ephemeral = true;
        self
    }

    /// Sets the initial contents of a newly created file.
    pub fn contents(mut self, contents: impl Into<Bytes>) -> Self {
        self.creation.contents = contents.into();
        self
    }

    /// Sets the ACL names of a newly created node. Default: inherited from the parent.
    pub fn acl(mut self, names: AclNames) -> Self {
        self.creation.acl = Some(names.into());
        self
    }

    /// Also creates missing ancestors.
    pub fn parents(mut self) -> Self {
        self.creation.parents = true;
        self
    }

    /// Sets the lock-delay: how long the lock stays blocked if the session expires while this handle holds it
    /// (guarantee L-5). Default: zero; at most 60 s.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = delay;
        self
    }

    /// Saves the call that acquires a free lock. Older cells ignore this.
    pub(crate) fn acquiring(mut self, shared: bool) -> Self {
        self.acquires = Some(shared);
        self
    }

    /// Limits how many share the lock, if the cell can.
    pub(crate) fn permits(mut self, permits: u32) -> Self {
        self.permits = permits;
        self
    }

    pub(super) fn ephemeral_parents(mut self) -> Self {
        self.creation.ephemeral_parents = true;
        self
    }

    fn operation(&self, path: String, within: Option<&Arc<LockState>>) -> Op {
        let mut mode = self.mode;
        mode.read |= !mode.write && !mode.change_acl;
        let create =
            self.create.as_ref().map(|create| v1::Creation { must: create.must, ..self.creation.clone() });
        let lock_delay_ms = u32::try_from(self.lock_delay.as_millis()).unwrap_or(u32::MAX);
        let within = within.map_or(0, |lock_state| lock_state.handle);
        let try_acquire = self.acquires.is_some();
        let shared = self.acquires == Some(true);
        Op::OpenNode(v1::OpenNode {
            path,
            mode: Some(mode),
            create,
            lock_delay_ms,
            within,
            try_acquire,
            shared,
            permits: self.permits,
            owner: String::new(),
        })
    }

    async fn open(self) -> Result<Handle, Error> {
        if let Some(lock_state) = &self.within {
            lock_state.check()?;
        }
        // In a task of its own, because a caller may stop waiting. The handle is then dropped, and so closed.
        let opening = self.client.runtime().clone().spawn(async move {
            self.client.routed(self.client.until(), |attempt| self.open_at_owner(attempt)).await
        });
        opening.await.unwrap_or_else(|_| Err(Error::closed(true)))
    }

    async fn open_at_owner(&self, attempt: Arc<Attempt>) -> Result<Handle, Error> {
        let place = attempt.locate(&self.path)?;
        let client = attempt.client_in(place.owner).await?;
        let within = match &self.within {
            // Only the directory's own cell knows its handle. It cannot be deleted while it contains a mount.
            Some(directory) if !Arc::ptr_eq(&client.shared, &self.client.shared) => {
                let read = v1::ReadOnHandle {
                    handle: directory.handle,
                    verb: Some(ReadVerb::Stat(v1::GetStat::default())),
                };
                match self
                    .client
                    .shared
                    .queue
                    .call(Op::ReadOnHandle(read), attempt.time_left(), self.within.clone())
                    .await
                {
                    Ok(_) | Err(Error::HandleLacksRight { .. } | Error::InvalidArgument { .. }) => None,
                    Err(error) => return Err(error),
                }
            }
            within => within.clone(),
        };
        let misses = client.shared.handles.misses();
        let answered = client
            .shared
            .queue
            .call(self.operation(place.sent(), within.as_ref()), attempt.time_left(), within)
            .await?;
        let Outcome::NodeOpened(v1::NodeOpened { handle, instance, created, lock_generation, has_moved }) =
            answered.outcome
        else {
            return Err(Error::unexpected("open"));
        };
        let mut lock_state = LockState::new(answered.session, handle, client.canonical(&self.path), instance);
        lock_state.confirms_on_close = client.shared.settings.confirms_on_close;
        let lock_state = Arc::new(lock_state);
        let acquired = self.acquires.filter(|_| lock_generation != 0);
        acquired.into_iter().for_each(|shared| lock_state.opened_holding(lock_generation, shared));
        let may_have_lost = client.shared.handles.open(&lock_state) != misses && acquired.is_some();
        let names_cell = self.client.sequencers_name_cell(&client, has_moved);
        let handle = Handle { client, lock_state, created, names_cell };
        if !may_have_lost {
            return Ok(handle);
        }
        handle.close().await;
        Box::pin(Self { acquires: None, ..self.clone() }.open_at_owner(attempt)).await
    }
}

impl IntoFuture for OpenRequest {
    type Output = Result<Handle, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

impl Client {
    /// Whether the sequencers of a node name the cell of its `owner`. They keep their short form if that knows no other, or if
    /// the node has moved to this client's own cell (guarantee L-11).
    pub(crate) fn sequencers_name_cell(&self, owner: &Client, has_moved: bool) -> bool {
        let is_own = Arc::ptr_eq(&self.shared, &owner.shared);
        !(has_moved && is_own) && (owner.cells.has_others() || owner.shared.view.lock().has_map)
    }

    /// The path in a sequencer of this session.
    pub(crate) fn lock_name(&self, path: &str, names_cell: bool) -> String {
        match names_cell {
            true => in_cell(&self.shared.view.lock().cell, split_cell(path).1),
            false => path.to_owned(),
        }
    }

    /// Opens a handle on the node at `path`.
    ///
    /// ```no_run
    /// # async fn example(client: bramah_client::Client) -> Result<(), bramah_client::Error> {
    /// let file = client.open("/shop/open").write().create().ephemeral().contents("since nine").await?;
    /// println!("{}", if file.created() { "the first one here" } else { "somebody was faster" });
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::AlreadyExists`]; [`Error::WrongKind`] if the node exists and differs
    /// from the requested kind; [`Error::PermissionDenied`]; [`Error::TooMany`] if the handle limit is
    /// reached.
    pub fn open(&self, path: impl Into<String>) -> OpenRequest {
        OpenRequest::new(self.clone(), path.into(), None)
    }
}

/// An open node. The handle belongs to the client's session: once the session has expired, every call on the
/// handle fails with [`Error::SessionExpired`] (guarantee H-6). It also belongs to one instance of the node:
/// once that instance is deleted, every call fails with [`Error::NodeDeleted`], even if there is a new node
/// with the same name (guarantee H-3).
///
/// Dropping the handle closes it in the background, and so releases the lock that it holds.
#[derive(Debug)]
pub struct Handle {
    pub(super) client: Client,
    pub(crate) lock_state: Arc<LockState>,
    created: bool,
    /// Whether its sequencers name their cell.
    names_cell: bool,
}

impl Handle {
    /// The path in the sequencers of this handle.
    pub(super) fn lock_name(&self) -> String {
        self.client.lock_name(self.path(), self.names_cell)
    }

    /// Whether the node was created when the handle was opened.
    #[must_use]
    pub fn created(&self) -> bool {
        self.created
    }

    /// The node's path. It has a cell name only if it was opened with that of another cell.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.lock_state.path
    }

    /// The instance of the node.
    #[must_use]
    pub fn instance(&self) -> u64 {
        self.lock_state.instance
    }

    /// The handle ID, unique within the cell.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.lock_state.handle
    }

    /// The session to which the handle belongs.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.lock_state.session
    }

    /// The client that opened the handle, with its session in the cell of the node.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Opens a node below this directory. This fails once the directory is deleted, even if there is a new one with
    /// the same name.
    pub fn open(&self, relative: impl AsRef<str>) -> OpenRequest {
        let directory = self.path().trim_end_matches('/');
        let relative = relative.as_ref();
        let path = format!("{directory}/{relative}");
        OpenRequest::new(self.client.clone(), path, Some(self.lock_state.clone()))
    }

    fn through(&self) -> Target<'_> {
        Target::Handle(&self.client, &self.lock_state)
    }

    pub(super) async fn call(&self, operation: Op) -> Result<Outcome, Error> {
        self.client.call_through(&self.lock_state, operation).await
    }

    pub(super) async fn read_call(&self, verb: ReadVerb) -> Result<Outcome, Error> {
        self.call(Op::ReadOnHandle(v1::ReadOnHandle { handle: self.lock_state.handle, verb: Some(verb) }))
            .await
    }

    async fn write_call(&self, verb: WriteVerb) -> Result<Outcome, Error> {
        self.call(Op::OnHandle(v1::OnHandle { handle: self.lock_state.handle, verb: Some(verb) })).await
    }

    /// Reads the file's contents and metadata.
    ///
    /// # Errors
    /// [`Error::WrongKind`] if the node is not a file. Every call on a handle can fail with [`Error::NodeDeleted`],
    /// [`Error::HandleLacksRight`], [`Error::UnknownHandle`], [`Error::SessionExpired`], [`Error::Poisoned`], and
    /// after [`Handle::set_sequencer`] with [`Error::SequencerInvalid`].
    pub async fn contents(&self) -> Result<File, Error> {
        file(self.read_call(ReadVerb::Contents(v1::GetContents::default())).await?)
    }

    /// Returns the node's metadata.
    ///
    /// # Errors
    /// The errors common to all calls on a handle: see [`Handle::contents`].
    pub async fn stat(&self) -> Result<Stat, Error> {
        match self.read_call(ReadVerb::Stat(v1::GetStat::default())).await {
            Err(error) if error.wrong_cell().is_some() => Box::pin(self.client.stat(self.path())).await,
            outcome => stat(outcome?),
        }
    }

    /// Returns the counter's value.
    ///
    /// # Errors
    /// [`Error::WrongKind`] if the node is not a counter; the errors of [`Handle::contents`].
    pub async fn value(&self) -> Result<i64, Error> {
        value(self.read_call(ReadVerb::Counter(v1::GetCounter::default())).await?)
    }

    /// Lists all children of the directory at a single revision, ordered by name.
    ///
    /// # Errors
    /// The errors of [`Client::list`] and [`Handle::contents`].
    pub async fn read_dir(&self) -> Result<Vec<DirectoryEntry>, Error> {
        Ok(read_all(|| self.directory_page()).await?.0)
    }

    /// Like [`Client::directory_page`].
    ///
    /// # Errors
    /// The errors of [`Handle::read_dir`].
    pub fn directory_page(&self) -> Request<'_, DirectoryPage> {
        Request::new(self.through(), Op::ReadDirectory(v1::ReadDirectory::default()), page)
    }

    /// Like [`Client::list_page_at`].
    ///
    /// # Errors
    /// The errors of [`Handle::read_dir`].
    #[deprecated(note = "use `directory_page().after(name).limit(100)`")]
    pub async fn read_dir_page(
        &self,
        after: impl Into<String>,
        limit: u32,
        at_revision: u64,
    ) -> Result<DirectoryPage, Error> {
        self.directory_page().after(after).limit(limit).at_revision(at_revision).await
    }

    /// Sets the contents of the file. [`Request::if_generation`] adds a condition.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::TooLarge`], [`Error::QuotaExceeded`].
    pub fn set_contents(&self, contents: impl Into<Bytes>) -> Request<'_, Written> {
        let set = v1::SetContents { contents: contents.into(), ..Default::default() };
        Request::new(self.through(), Op::SetContents(set), written)
    }

    /// Sets the contents of the file if it has this content generation.
    ///
    /// # Errors
    /// The errors of [`Handle::set_contents`]; [`Error::GenerationMismatch`] with the current generation.
    #[deprecated(note = "use `set_contents(contents).if_generation(7)`")]
    pub async fn set_contents_if(
        &self,
        contents: impl Into<Bytes>,
        generation: u64,
    ) -> Result<Written, Error> {
        self.set_contents(contents).if_generation(generation).await
    }

    /// Adds `delta` to the counter, and returns the new value.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::OutOfRange`].
    pub async fn increment(&self, delta: i64) -> Result<i64, Error> {
        self.add(delta, IncrementOptions::default()).await
    }

    /// Adds `delta` to the counter with these options. `create` has no effect, because the handle's node
    /// already exists.
    ///
    /// # Errors
    /// The errors of [`Handle::increment`].
    pub async fn add(&self, delta: i64, options: IncrementOptions) -> Result<i64, Error> {
        let IncrementOptions { floor, ceiling, .. } = options;
        let increment = v1::Increment { delta, floor, ceiling, ..Default::default() };
        value(self.write_call(WriteVerb::Increment(increment)).await?)
    }

    /// Sets the counter, and returns the value. [`Request::if_value`] adds a condition.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`].
    pub fn set_value(&self, value: i64) -> Request<'_, i64> {
        let set = v1::ResetCounter { value, ..Default::default() };
        Request::new(self.through(), Op::ResetCounter(set), self::value)
    }

    /// Sets the counter if its current value is `expect`; `None` means no condition.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::ValueMismatch`] with the current value.
    #[deprecated(note = "use `set_value(new).if_value(expect)`")]
    pub async fn reset(&self, new: i64, expect: Option<i64>) -> Result<i64, Error> {
        self.set_value(new).if_value(expect).await
    }

    /// Sets the ACL names of the node, which control access to it. [`Request::if_generation`] adds a
    /// condition.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`].
    pub fn set_acl_names(&self, names: AclNames) -> Request<'_, AclSet> {
        let set = v1::SetAcl { names: Some(names.into()), ..Default::default() };
        Request::new(self.through(), Op::SetAcl(set), acl_set)
    }

    /// Sets the ACL names of the node. If `if_generation` is given, the node must have that ACL generation.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::GenerationMismatch`].
    #[deprecated(note = "use `set_acl_names(names).if_generation(7)`")]
    pub async fn set_acl(&self, names: AclNames, if_generation: Option<u64>) -> Result<AclSet, Error> {
        self.set_acl_names(names).if_generation(if_generation).await
    }

    /// Deletes the node. A directory must be empty. Every later call on this handle fails with
    /// [`Error::NodeDeleted`]. [`Request::if_generation`] adds a condition.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`]; [`Error::NotEmpty`].
    pub fn delete(&self) -> Request<'_, Deleted> {
        Request::new(self.through(), Op::Delete(v1::Delete::default()), deleted)
    }

    /// Deletes the node if it has this content generation.
    ///
    /// # Errors
    /// The errors of [`Handle::delete`]; [`Error::GenerationMismatch`] with the current generation.
    #[deprecated(note = "use `delete().if_generation(7)`")]
    pub async fn delete_if(&self, generation: u64) -> Result<Deleted, Error> {
        self.delete().if_generation(generation).await
    }

    /// Watches the node's path. The watch also reports events for nodes that are later created at this path.
    pub fn watch(&self) -> WatchRequest {
        self.client.watch(self.path())
    }

    /// Makes all current and later calls on the handle fail with [`Error::Poisoned`], without closing the
    /// handle (guarantee H-4). The cell may still execute calls that were already sent. The handle keeps any
    /// lock that it holds.
    pub fn poison(&self) {
        self.lock_state.poison();
    }

    /// Binds the handle to a lock. Once the sequencer is no longer valid, calls on the handle fail with
    /// [`Error::SequencerInvalid`]. `None` removes the binding.
    ///
    /// # Errors
    /// The errors of [`Handle::contents`].
    pub async fn set_sequencer(&self, sequencer: Option<&Sequencer>) -> Result<(), Error> {
        let mut sequencer = sequencer.map(v1::Sequencer::from);
        // The handle's cell must not take a sequencer of the local cell for its own.
        if let Some(v1::Sequencer { path, .. }) = &mut sequencer
            && !Arc::ptr_eq(&self.client.shared, &self.client.cells.local)
            && let (None | Some("local"), within) = split_cell(path)
        {
            *path = in_cell(&self.client.cells.local.view.lock().cell, within);
        }
        let tie = v1::SetSequencer { handle: self.lock_state.handle, sequencer };
        done(self.call(Op::SetSequencer(tie)).await?)
    }

    /// Waits until this client knows that no call through the handle can succeed any more. It learns of the end of
    /// the session, but not always of the deletion of the node.
    pub(crate) async fn ended(&self) {
        // This cannot fail, because the sender is part of the lock state.
        let _ = self.lock_state.changes().wait_for(|state| state.ended.is_some()).await;
    }

    /// Closes the handle, and waits up to the client's deadline for the cell to confirm it. This never fails.
    /// If there is no response, the client closes the handle in the background, or the handle ends with the
    /// session.
    pub async fn close(self) {
        let (sender, closed) = oneshot::channel();
        let client = self.client.clone();
        let deadline = self.client.deadline();
        self.close_with(Some(sender));
        // This would close the handle again, which does no harm.
        drop(self);
        // Nothing is ever sent. The sender is dropped when the call has ended.
        let _ = client.runtime().run(async { timeout(deadline, closed).await }).await;
        drop(client);
    }

    fn close_with(&self, closed: Option<oneshot::Sender<()>>) {
        let LockState { session, handle, .. } = *self.lock_state;
        if self.client.shared.handles.close(&self.lock_state) {
            // This fails only if the client is closed, and then so are its handles.
            let _ = self.client.shared.queue.request(TaskRequest::CloseHandle { session, handle, closed });
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close_with(None);
    }
}
