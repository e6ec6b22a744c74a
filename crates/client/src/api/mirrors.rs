//! Mirrors: read-only copies of data in other cells.

use std::fmt;
use std::time::Duration;

use bramah_wire::mirrors::change_request::Verb;
use bramah_wire::mirrors::mirror_status::State;
use bramah_wire::mirrors::mirrors_client::MirrorsClient;
use bramah_wire::mirrors::{self as wire, ChangeReply, ChangeRequest, ListRequest, WaitRequest};
use bramah_wire::transport::channel;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use prost::Message;
use serde::{Serialize, Serializer};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::client::Client;
use crate::error::{Error, with_causes};
use crate::session::calls::{deadline_for_cell, is_transient};
use crate::session::link::{self, TIMEOUTS};

/// How much longer than the replica the client waits, so that the answer can arrive.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);
/// What replicas at cell version 5 say to later verbs.
const UNKNOWN_CHANGE: &str = "this replica does not know the change";
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a mirror copies, or where it keeps the copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Mirrored {
    /// A node and everything below it.
    #[serde(rename = "path")]
    Tree(String),
    /// The keys of the etcd API that have a prefix.
    #[serde(rename = "prefix", serialize_with = "as_text")]
    Keys(Bytes),
}

fn as_text<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&String::from_utf8_lossy(bytes))
}

impl Mirrored {
    /// A node and everything below it.
    pub fn tree(path: impl Into<String>) -> Self {
        Self::Tree(path.into())
    }

    /// The keys with a prefix.
    pub fn keys(prefix: impl Into<Bytes>) -> Self {
        Self::Keys(prefix.into())
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }

    pub(super) fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tree(top), Self::Tree(path)) => {
                format!("{path}/").starts_with(&format!("{}/", top.trim_end_matches('/')))
            }
            (Self::Keys(prefix), Self::Keys(other)) => other.starts_with(prefix),
            _ => false,
        }
    }

    fn to_wire(&self) -> wire::Scope {
        match self {
            Self::Tree(path) => wire::Scope { name: path.clone().into(), keys: false },
            Self::Keys(prefix) => wire::Scope { name: prefix.clone(), keys: true },
        }
    }

    pub(super) fn from_wire(scope: Option<wire::Scope>) -> Self {
        let wire::Scope { name, keys } = scope.unwrap_or_default();
        if keys { Self::Keys(name) } else { Self::tree(String::from_utf8_lossy(&name)) }
    }
}

impl fmt::Display for Mirrored {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tree(path) => formatter.write_str(path),
            Self::Keys(prefix) => write!(formatter, "prefix {:?}", String::from_utf8_lossy(prefix)),
        }
    }
}

/// Whether a mirror is being updated. It can be read in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MirrorState {
    /// It waits for its first copy.
    Copying,
    /// It receives the changes of its source.
    Following,
    /// It is not being updated, and continues by itself when the cause is gone.
    Interrupted,
    /// Its source was restored. It stays as it is until it is promoted, resynced or removed.
    Stopped,
    /// It stays as it is until it is resumed.
    Paused,
}

/// A mirror, and how current it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MirrorStatus {
    /// Where the copy is.
    pub target: Mirrored,
    /// The name of the source cell.
    pub cell: String,
    /// What is copied.
    pub source: Mirrored,
    /// Whether it is being updated.
    pub state: MirrorState,
    /// The revision of the source that it shows. `None` before the first copy.
    pub revision: Option<u64>,
    /// It has all writes that the source had acknowledged this long ago.
    pub age_ms: u64,
    /// Why it is not being updated, or empty.
    pub trouble: String,
    /// It is paused because this cell was restored.
    pub restored: bool,
    /// It is paused because it is the source of a switch that is not finished.
    pub handed_over: bool,
    #[serde(skip)]
    pub(super) id: u64,
}

impl MirrorStatus {
    pub(super) fn from_wire(status: wire::MirrorStatus) -> Self {
        let state = match status.state() {
            State::Copying => MirrorState::Copying,
            State::Following => MirrorState::Following,
            State::Interrupted => MirrorState::Interrupted,
            State::Stopped if status.paused => MirrorState::Paused,
            State::Stopped => MirrorState::Stopped,
        };
        let wire::MirrorStatus {
            target, source, revision, age_ms, trouble, restored, handed_over, id, ..
        } = status;
        let wire::Source { cell, scope } = source.unwrap_or_default();
        let target = Mirrored::from_wire(target);
        let source = Mirrored::from_wire(scope);
        Self { target, cell, source, state, revision, age_ms, trouble, restored, handed_over, id }
    }
}

/// What a promoted mirror may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Promotion {
    /// The last status of the mirror. Writes after its revision are missing.
    pub mirror: MirrorStatus,
    /// The number of deleted ephemeral nodes, whose owners are clients of the source. Before cell version 6, leased keys count too.
    pub deleted: u64,
    /// How many nodes or keys differed from the source. `None` if it could not be compared.
    pub differences: Option<u64>,
    /// The names of the first 100 of them.
    pub differing: Vec<String>,
    /// How many nodes or keys the mirror had. Replicas of earlier releases do not say.
    pub size: u64,
    /// How many of them the source lacked.
    pub only_here: u64,
    /// Why the source could not be compared, or empty.
    pub not_compared: String,
    /// The mirrors by which the source itself copies the data. What they lack is missing too.
    pub source_mirrors: Vec<MirrorStatus>,
    /// If one of them copies this mirror, so that it cannot follow its source: what to do. Otherwise it is empty.
    pub cycle: String,
}

impl Promotion {
    fn from_wire(reply: ChangeReply) -> Self {
        let ChangeReply {
            mirror,
            deleted,
            differences,
            differing,
            size,
            only_here,
            not_compared,
            source_mirrors,
            cycle,
            ..
        } = reply;
        let differing = differing.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        Self {
            mirror: MirrorStatus::from_wire(mirror.unwrap_or_default()),
            deleted,
            differences,
            differing,
            size,
            only_here,
            not_compared,
            source_mirrors: source_mirrors.into_iter().map(MirrorStatus::from_wire).collect(),
            cycle,
        }
    }
}

/// How data in this cell differs from data in another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MirrorComparison {
    /// How many nodes or keys only this cell has.
    pub only_here: u64,
    /// How many only the other cell has.
    pub only_at_source: u64,
    /// How many both have, with different contents.
    pub changed: u64,
    /// The first 100 of all these, or those that [`Client::list_differences`] was asked for, by their names in this cell.
    pub first: Vec<(String, MirrorSide)>,
}

/// Where a node or key that differs exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MirrorSide {
    /// In both cells.
    Both,
    /// Only in this cell.
    Here,
    /// Only in the other cell.
    Source,
}

impl MirrorComparison {
    fn from_wire(reply: ChangeReply) -> Self {
        let sides = reply.sides().map(|side| match side {
            wire::Side::Both => MirrorSide::Both,
            wire::Side::Here => MirrorSide::Here,
            wire::Side::AtSource => MirrorSide::Source,
        });
        let names = reply.differing.iter().map(|name| String::from_utf8_lossy(name).into_owned());
        let first = names.zip(sides).collect();
        let ChangeReply { differences, only_here, only_at_source, .. } = reply;
        let changed = differences.unwrap_or(0).saturating_sub(only_here).saturating_sub(only_at_source);
        Self { only_here, only_at_source, changed, first }
    }
}

/// A cell that mirrors data of this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Follower {
    /// Its name.
    pub cell: String,
    /// What it mirrored when it was last heard, as far as the caller may read that.
    pub mirrors: Vec<Mirrored>,
    /// Whether it is in the list of cells.
    pub listed: bool,
}

pub(super) fn change(verb: Verb, target: &Mirrored, source: Option<(&str, &Mirrored)>) -> ChangeRequest {
    let source =
        source.map(|(cell, scope)| wire::Source { cell: cell.to_owned(), scope: Some(scope.to_wire()) });
    ChangeRequest { verb: verb.into(), target: Some(target.to_wire()), source, ..ChangeRequest::default() }
}

/// Mirrors in the client's own cell. Changing them needs the right to change the members.
impl Client {
    /// Keeps a copy of `source` in the cell `cell` at `target`, which must be absent or empty. This does not wait for
    /// the first copy. Adding the same mirror again succeeds.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the cell or the source is unknown. [`Error::InvalidArgument`] for an overlap or a cycle.
    /// [`Error::QuotaExceeded`] if the source does not fit. [`Error::Unavailable`] if it does not answer.
    pub async fn add_mirror(
        &self,
        cell: &str,
        source: &Mirrored,
        target: &Mirrored,
    ) -> Result<MirrorStatus, Error> {
        Ok(self.change_mirror(Verb::Add, target, Some((cell, source))).await?.mirror)
    }

    /// The mirrors that the caller may read.
    ///
    /// # Errors
    /// If no replica answers before the deadline.
    pub async fn mirrors(&self) -> Result<Vec<MirrorStatus>, Error> {
        Ok(self.list_mirrors("").await?.mirrors.into_iter().map(MirrorStatus::from_wire).collect())
    }

    /// The cells that mirror data of this one. One that is gone stays until it is [removed](Client::remove_cell).
    ///
    /// # Errors
    /// As [`Client::mirrors`].
    pub async fn followers(&self) -> Result<Vec<Follower>, Error> {
        let follower = |wire::Follower { cell, scopes, listed }| Follower {
            cell,
            mirrors: scopes.into_iter().map(Some).map(Mirrored::from_wire).collect(),
            listed,
        };
        Ok(self.list_mirrors("").await?.followers.into_iter().map(follower).collect())
    }

    /// Drops what the cell knows of another one that holds data of it.
    pub(super) async fn forget_cell(&self, name: &str) -> Result<(), Error> {
        let source = Some(wire::Source { cell: name.to_owned(), scope: None });
        self.send_change(ChangeRequest { verb: Verb::ForgetCell.into(), source, ..Default::default() })
            .await
            .map(drop)
    }

    pub(super) async fn list_mirrors(&self, other_cell: &str) -> Result<wire::MirrorList, Error> {
        let request = |deadline_ms| ListRequest { deadline_ms, other_cell: other_cell.to_owned() };
        self.ask_mirrors(Repeat::Read, request, |mut to, request| async move { to.list(request).await }).await
    }

    /// Waits until the mirror that contains `target` has this revision of its source, or with 0, its first copy. Later
    /// reads in this cell see the write that returned the revision.
    ///
    /// # Errors
    /// [`Error::DeadlineExceeded`] if the mirror stays behind, and [`Error::InvalidArgument`] if it has stopped.
    /// [`Error::NotFound`] if there is none.
    pub async fn wait_for_mirror(&self, target: &Mirrored, revision: u64) -> Result<MirrorStatus, Error> {
        let request = |deadline_ms| WaitRequest { deadline_ms, target: Some(target.to_wire()), revision };
        let reached =
            self.ask_mirrors(Repeat::Read, request, |mut to, request| async move { to.wait(request).await });
        reached.await.map(MirrorStatus::from_wire)
    }

    /// Ends a mirror, and makes its data writable. Revisions and generations jump ahead, watchers get a gap, and a subtree
    /// grants no locks for two minutes.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none. [`Error::InvalidArgument`] if it has no copy yet, or if it is the source of a
    /// switch that has made the other side writable. Any earlier switch is cancelled.
    pub async fn promote_mirror(&self, target: &Mirrored) -> Result<Promotion, Error> {
        self.promote(target, None).await
    }

    /// The same, but the data grants no locks for this long. A subtree waits for at most ten minutes.
    ///
    /// # Errors
    /// As [`Client::promote_mirror`].
    pub async fn promote_mirror_with_lock_delay(
        &self,
        target: &Mirrored,
        lock_delay: Duration,
    ) -> Result<Promotion, Error> {
        self.promote(target, Some(lock_delay.as_millis().try_into().unwrap_or(u64::MAX))).await
    }

    async fn promote(&self, target: &Mirrored, lock_delay_ms: Option<u64>) -> Result<Promotion, Error> {
        let id = self.cancel_switch(target).await?;
        let request = ChangeRequest { id, lock_delay_ms, ..change(Verb::Promote, target, None) };
        self.send_change(request).await.map(Promotion::from_wire)
    }

    /// Keeps a mirror as it is until it is resumed.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none. [`Error::InvalidArgument`] before cell version 6.
    pub async fn pause_mirror(&self, target: &Mirrored) -> Result<MirrorStatus, Error> {
        Ok(self.change_mirror(Verb::Pause, target, None).await?.mirror)
    }

    /// Lets a paused mirror catch up. Data that only the mirror has is lost.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none. [`Error::InvalidArgument`] if it has stopped for another reason.
    pub async fn resume_mirror(&self, target: &Mirrored) -> Result<MirrorStatus, Error> {
        Ok(self.change_mirror(Verb::Resume, target, None).await?.mirror)
    }

    /// Compares a mirror with its source, or any data with the `source` in another cell, whatever history that has.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such mirror or cell. [`Error::Unavailable`] if the other cell does not answer.
    pub async fn compare_mirror(
        &self,
        target: &Mirrored,
        source: Option<(&str, &Mirrored)>,
    ) -> Result<MirrorComparison, Error> {
        self.send_change(change(Verb::Compare, target, source)).await.map(MirrorComparison::from_wire)
    }

    /// The same with all names, or with all of one side, in their order. Each 3 MiB of names take another comparison. Replicas of
    /// the releases 0.1.0 give only the first 100.
    ///
    /// # Errors
    /// As [`Client::compare_mirror`].
    pub async fn list_differences(
        &self,
        target: &Mirrored,
        source: Option<(&str, &Mirrored)>,
        side: Option<MirrorSide>,
    ) -> Result<MirrorComparison, Error> {
        let wire_side = side.map(|side| match side {
            MirrorSide::Both => wire::Side::Both.into(),
            MirrorSide::Here => wire::Side::Here.into(),
            MirrorSide::Source => wire::Side::AtSource.into(),
        });
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let page = Some(wire::DifferencePage { after, side: wire_side });
            let reply =
                self.send_change(ChangeRequest { page, ..change(Verb::Compare, target, source) }).await?;
            after = reply.differing.last().filter(|_| reply.more()).cloned();
            let mut comparison = MirrorComparison::from_wire(reply);
            all.extend(
                comparison.first.drain(..).filter(|(_, found)| side.is_none_or(|side| side == *found)),
            );
            if after.is_none() {
                return Ok(MirrorComparison { first: all, ..comparison });
            }
        }
    }

    /// Tells what [`Client::promote_mirror`] would return, and changes nothing.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such mirror.
    pub async fn preview_promotion(&self, target: &Mirrored) -> Result<Promotion, Error> {
        self.change_mirror(Verb::PreviewPromotion, target, None).await
    }

    /// Lets a stopped mirror follow its restored source. Data that only the mirror has is lost.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such mirror. [`Error::InvalidArgument`] if it has not stopped.
    pub async fn resync_mirror(&self, target: &Mirrored) -> Result<MirrorStatus, Error> {
        Ok(self.change_mirror(Verb::Resync, target, None).await?.mirror)
    }

    /// Deletes a mirror with its data, and returns the number of deleted nodes or keys.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none.
    pub async fn remove_mirror(&self, target: &Mirrored) -> Result<u64, Error> {
        Ok(self.change_mirror(Verb::Remove, target, None).await?.deleted)
    }

    async fn change_mirror(
        &self,
        verb: Verb,
        target: &Mirrored,
        source: Option<(&str, &Mirrored)>,
    ) -> Result<Promotion, Error> {
        self.send_change(change(verb, target, source)).await.map(Promotion::from_wire)
    }

    pub(super) async fn send_change(&self, request: ChangeRequest) -> Result<ChangeReply, Error> {
        let repeat = match request.verb() {
            Verb::PreviewPromotion | Verb::Compare | Verb::Identify => Repeat::Read,
            Verb::Add
            | Verb::HandOver
            | Verb::Confirm
            | Verb::Pause
            | Verb::Resume
            | Verb::LiftFence
            | Verb::ForgetLeases
            | Verb::Declare => Repeat::Always,
            Verb::Unspecified
            | Verb::Remove
            | Verb::Promote
            | Verb::TakeOver
            | Verb::Rejoin
            | Verb::ForgetCell
            | Verb::Resync => Repeat::IfNotDone,
        };
        let request = |deadline_ms| ChangeRequest { deadline_ms, ..request.clone() };
        self.ask_mirrors(repeat, request, |mut to, request| async move { to.change(request).await }).await
    }

    /// Asks over the connection of the session, and then one replica after another, until the deadline.
    async fn ask_mirrors<Q, A, F: Future<Output = Result<Response<A>, Status>>>(
        &self,
        repeat: Repeat,
        request: impl Fn(u32) -> Q,
        call: impl Fn(MirrorsClient<Channel>, Request<Q>) -> F,
    ) -> Result<A, Error> {
        let asking = async {
            let deadline = Instant::now() + self.deadline();
            let mut is_uncertain = false;
            let mut turn = 0;
            let mut answered = None;
            loop {
                let failure = match self.channel_for(turn, deadline).await {
                    Ok(channel) => {
                        let request = request(deadline_for_cell(deadline - Instant::now()));
                        let request = self.shared.settings.token.sign(request).await;
                        let request = request.map_err(|message| Error::InvalidArgument { message })?;
                        let reply =
                            timeout_at(deadline + ANSWER_MARGIN, call(MirrorsClient::new(channel), request));
                        match reply.await.unwrap_or_else(|_| Err(Status::unavailable("no answer in time"))) {
                            Ok(reply) => return Ok(reply.into_inner()),
                            Err(status) => answered.insert(failure_of(&status, repeat)).clone(),
                        }
                    }
                    Err(why) => answered.clone().unwrap_or_else(|| failure(Code::Unavailable, why)),
                };
                is_uncertain |= failure.may_have_been_done;
                let may_repeat =
                    is_transient(failure.code()) && !(is_uncertain && repeat == Repeat::IfNotDone);
                if !may_repeat
                    || failure.code() == Code::DeadlineExceeded
                    || Instant::now() + 2 * RETRY_PAUSE >= deadline
                {
                    return Err(Error::from_failure(failure, is_uncertain));
                }
                sleep(RETRY_PAUSE).await;
                turn += 1;
            }
        };
        self.runtime().run(asking).await
    }

    async fn channel_for(&self, turn: usize, deadline: Instant) -> Result<Channel, String> {
        if let Some(own) = self.shared.view.lock().channel.clone().filter(|_| turn == 0) {
            return Ok(own);
        }
        let settings = &self.shared.settings;
        let address = &settings.addresses[turn % settings.addresses.len()];
        match timeout_at(deadline, channel(settings.transport.clone(), address, TIMEOUTS)).await {
            Ok(made) => made.map_err(|error| format!("{address}: {}", with_causes(&error))),
            Err(_) => Err(format!("{address}: could not connect in time")),
        }
    }
}

/// When a call may be sent again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeat {
    Read,
    Always,
    IfNotDone,
}

fn failure(code: Code, message: String) -> v1::Failure {
    v1::Failure { code: code.into(), message, ..v1::Failure::default() }
}

fn failure_of(status: &Status, repeat: Repeat) -> v1::Failure {
    match v1::Failure::decode(status.details()) {
        Ok(unknown) if unknown.message == UNKNOWN_CHANGE => failure(
            Code::InvalidArgument,
            "this replica is too old for the change; upgrade all replicas".to_owned(),
        ),
        Ok(failure) if !status.details().is_empty() => failure,
        _ if status.code() == tonic::Code::Unimplemented => {
            let why = "this address does not know mirrors; connect to a replica with a current binary, and not to a proxy";
            failure(Code::InvalidArgument, why.to_owned())
        }
        _ => v1::Failure {
            may_have_been_done: repeat != Repeat::Read,
            ..failure(Code::Unavailable, link::describe(status))
        },
    }
}
