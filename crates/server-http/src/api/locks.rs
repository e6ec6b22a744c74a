//! Locks, by long polling.

use std::time::Duration;

use bramah_machine::internal::EMBARGO_VERSION;
use bramah_machine::{Handle, HandleId, NodeKind, Place, State};
use bramah_server_front::translate;
use bramah_wire::limits::MAX_DEADLINE;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::handles::{Handles, Purpose, closing, new_file};
use super::transactions::parse_sequencer;
use crate::call::Call;
use crate::problem::{Problem, Result, answer};
use crate::route::{Empty, Json, Route};

/// A long poll checks its place at least this often.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Reverse proxies give up after 60 s by default, so the answer has to come earlier.
const LONGEST_WAIT: Duration = Duration::from_secs(58);

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /v1/locks/{path}", lock)
            .named("acquire", "Acquire a node's lock, creating the node if it is missing")
            .in_session(),
        Route::new("DELETE /v1/locks/{path}", release)
            .urgent()
            .named("release", "Release a lock, or stop waiting for it")
            .in_session(),
        Route::new("GET /v1/locks/{path}", list)
            .named("list_locks", "List the locks of a node and its descendants"),
        Route::new("POST /v1/sequencers/check", check)
            .named("check_sequencer", "Check that a lock is still held"),
    ]
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AcquireOptions {
    /// How long to wait for the lock, in milliseconds.
    #[schemars(range(max = 60_000))]
    pub(super) wait_ms: u32,
    /// Stay in the queue after the wait times out, so that the next request continues to wait.
    pub(super) keep_place: bool,
    /// The lock-delay in milliseconds: if the holder's session expires, nobody can acquire the lock for this long. At
    /// most 60000.
    pub(super) lock_delay_ms: u32,
    /// Acquire the lock in shared mode.
    pub(super) shared: bool,
    /// If this request creates the node, delete it once nobody holds or waits for its lock. The directories that are created
    /// for it go once they are empty.
    pub(super) ephemeral: bool,
    /// Who acquires the lock within the session, such as a thread; at most 64 bytes. Different owners exclude each other.
    pub(super) owner: String,
    /// Acquire one of so many permits of a semaphore; at most 10000. This implies `shared`.
    pub(super) permits: u32,
}

impl AcquireOptions {
    fn is_shared(&self) -> bool {
        self.shared || self.permits > 0
    }

    fn opening(&self, found: Option<NodeKind>) -> v1::OpenNode {
        let file = v1::Creation { ephemeral_parents: self.ephemeral, ..new_file(self.ephemeral) };
        let create = match found {
            // The client libraries keep files in the node of a semaphore.
            _ if self.permits > 0 => Some(v1::Creation { kind: v1::Kind::Directory.into(), ..file }),
            None | Some(NodeKind::File) => Some(file),
            Some(NodeKind::Directory | NodeKind::Counter) => None,
        };
        let lock_delay_ms = self.lock_delay_ms;
        let permits = self.permits;
        let shared = self.is_shared();
        v1::OpenNode { create, lock_delay_ms, permits, shared, try_acquire: true, ..v1::OpenNode::default() }
    }
}

#[derive(Serialize, JsonSchema)]
struct Acquired {
    /// A fencing token that proves to others that the session holds the lock.
    sequencer: String,
    /// Increases each time the lock goes from free to held, as long as its node exists.
    generation: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReleaseOptions {
    /// Release the lock only if it has this sequencer, so that a delayed request cannot release a later acquisition.
    pub(super) sequencer: Option<String>,
    /// The `owner` with which it was acquired.
    #[serde(default)]
    pub(super) owner: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Released {
    /// Whether the session held the lock until this request.
    released: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SequencerCheck {
    sequencer: String,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ListOptions {
    /// The last path on the previous page.
    after: String,
    /// Maximum number of locks: 100 by default, and never more than 1000.
    limit: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct LockPage {
    locks: Vec<Lock>,
    /// Whether there is another page.
    more: bool,
    /// Where the cell grants no locks for the time being.
    withheld: Vec<Withheld>,
}

#[derive(Serialize, JsonSchema)]
struct Withheld {
    /// A path, or a prefix of etcd's keys.
    scope: String,
    /// Whether it is such a prefix.
    keys: bool,
    /// `restore`, `promotion`, `switch`, `restart`, `fail_over` or `rollback`. More may follow.
    cause: String,
    /// How long it still lasts at most; null if an operator must end it.
    left_ms: Option<u64>,
    /// The same for people.
    message: String,
}

impl From<v1::WithheldLocks> for Withheld {
    fn from(v1::WithheldLocks { scope, keys, embargo, message }: v1::WithheldLocks) -> Self {
        let scope = String::from_utf8_lossy(&scope).into_owned();
        let embargo = embargo.unwrap_or_default();
        Self {
            scope,
            keys,
            cause: embargo.cause().as_str_name().to_lowercase(),
            left_ms: embargo.left_ms,
            message,
        }
    }
}

/// A lock with its first 100 holders and waiters.
#[derive(Serialize, JsonSchema)]
struct Lock {
    path: String,
    shared: bool,
    generation: u64,
    holders: Vec<LockParty>,
    waiters: Vec<LockParty>,
    holder_count: u64,
    waiter_count: u64,
    /// The remaining lock-delay, or how long the lock is still withheld.
    delay_left_ms: u64,
    /// Why and until when the lock is withheld, or empty.
    withheld: String,
}

#[derive(Serialize, JsonSchema)]
struct LockParty {
    session: u64,
    client: String,
    principal: String,
    /// How long the session has held or waited for the lock, in milliseconds.
    for_ms: u64,
    shared: bool,
}

/// The time for which a long poll waits.
pub(super) fn wait_time(call: &Call, wait_ms: u32) -> Result<Duration> {
    if wait_ms > 0 {
        call.permit_waiting()?;
    }
    let wait = Some(Duration::from_millis(wait_ms.into()))
        .filter(|wait| *wait <= MAX_DEADLINE)
        .map(|wait| wait.min(LONGEST_WAIT));
    wait.ok_or_else(|| Problem::invalid("`wait_ms` can be at most 60000; to wait longer, repeat the request"))
}

async fn lock(call: Call, options: AcquireOptions, (): ()) -> Result<Acquired> {
    let sequencer = acquire(&call, &options).await?;
    Ok(Acquired { sequencer: sequencer.to_string(), generation: sequencer.generation })
}

pub(super) async fn acquire(call: &Call, options: &AcquireOptions) -> Result<v1::Sequencer> {
    let wait = wait_time(call, options.wait_ms)?;
    let until = Instant::now() + wait;
    let queues = options.keep_place || !wait.is_zero();
    let mut handles = Handles::of(call, call.node()?, Purpose::Lock { owner: &options.owner }, wait).await?;
    if (options.permits > 0 || !options.owner.is_empty())
        && call.cell().read(State::version) < EMBARGO_VERSION
    {
        let why = "`owner` and `permits` need version 7, which this cell does not use yet; upgrade all its replicas";
        return Err(Problem::new(Code::Unavailable, why));
    }
    // This comes before the first look, so that no grant is missed.
    let mut grants = call.cell().follow(handles.session.id);
    let id = open(&mut handles, options).await?;
    let mut gave_up = false;
    loop {
        let handle = usable(&handles, id)?;
        // The other request may hold the lock or wait for it. This one only looks on from here.
        let is_onlooker = handles.is_overtaken();
        if handle.place != Place::Apart && !is_onlooker && !handles.claim().await? {
            handles.look().await?;
            continue;
        }
        match handle.place {
            Place::Holding { .. } => return held(call, &handles, &handle, options),
            Place::Apart if gave_up => {
                if options.owner.is_empty() {
                    // A handle that stays open does no harm, and the next request uses it.
                    let _ = handles.close_if_unchanged(id).await;
                } else {
                    // An owner may never come again. If the step is refused, a retry may have got the lock meanwhile.
                    handles.step(closing(&[id])).await?;
                    if handles.look().await?.iter().any(|(open, _)| *open == id) {
                        continue;
                    }
                }
                let why = format!("the lock of {} is not free; set `wait_ms` to wait for it", handle.path);
                return Err(not_granted(call, &handle.path, why));
            }
            Place::Apart => {
                let acquire = v1::Acquire { handle: id.0, shared: options.is_shared(), wait: queues };
                match handles.step(Operation::Acquire(acquire)).await {
                    Err(problem) if problem.code() == Code::LockHeld => gave_up = true,
                    stepped => stepped?,
                }
            }
            Place::Waiting { .. } if Instant::now() < until => {
                // No event says that another request of the session has left the queue.
                let next_look = Instant::now() + (handles.lease / 3).min(LOOK_EVERY);
                // The view would keep everything that is overwritten meanwhile.
                drop(std::mem::take(&mut handles.state));
                call.wait_for(&mut grants, until.min(next_look)).await.map_err(Problem::uncertain)?;
                let look = call.unless_interrupted(handles.look()).await;
                look.map_err(|problem| if problem.is_temporary() { problem.uncertain() } else { problem })?;
                continue;
            }
            Place::Waiting { .. } if options.keep_place || is_onlooker => {
                let why = format!(
                    "the session is still waiting for the lock of {}; repeat the request",
                    handle.path
                );
                return Err(not_granted(call, &handle.path, why).uncertain());
            }
            Place::Waiting { .. } => {
                gave_up = true;
                handles.step(Operation::CancelAcquire(v1::CancelAcquire { handle: id.0 })).await?;
            }
        }
        handles.look().await?;
    }
}

/// An embargo is the better explanation (guarantee L-10).
fn not_granted(call: &Call, path: &bramah_machine::Path, otherwise: String) -> Problem {
    match call.cell().read(|state| bramah_machine::internal::notice_at(state, path)) {
        Some(notice) => translate::withheld(path, &notice).into(),
        None => Problem::new(Code::LockHeld, otherwise),
    }
}

/// The handle of the session for this lock, which an earlier request may have opened.
async fn open(handles: &mut Handles<'_>, options: &AcquireOptions) -> Result<HandleId> {
    loop {
        let Some((id, handle)) = handles.look().await?.into_iter().next() else {
            let kind = |handles: &Handles<'_>| handles.state.stat(&handles.path).ok().map(|stat| stat.kind);
            let found = kind(handles);
            match handles.open(options.opening(found)).await {
                // An ephemeral directory may have come or gone meanwhile.
                Err(problem) if matches!(problem.code(), Code::NotFound | Code::WrongKind) => {
                    handles.look().await?;
                    if kind(handles) == found {
                        return Err(problem);
                    }
                }
                opened => opened?,
            }
            continue;
        };
        let is_outdated = handles.is_deleted(&handle) || handle.lock_delay_ms != options.lock_delay_ms;
        if handle.place != Place::Apart || !is_outdated {
            return Ok(id);
        }
        handles.close_if_unchanged(id).await?;
    }
}

fn usable(handles: &Handles<'_>, id: HandleId) -> Result<Handle> {
    let path = &handles.path;
    match handles.state.handle(handles.session.id, id) {
        Some(handle) if !handles.is_deleted(handle) => Ok(handle.clone()),
        Some(_) => Err(Problem::new(
            Code::NodeDeleted,
            format!("{path} was deleted; release its lock, and acquire it again"),
        )),
        None => Err(Problem::new(
            Code::LockNotHeld,
            format!(
                "the session is no longer waiting for the lock of {path}: another request cancelled the \
                 wait, or the node's ACL changed"
            ),
        )),
    }
}

fn held(
    call: &Call,
    handles: &Handles<'_>,
    handle: &Handle,
    options: &AcquireOptions,
) -> Result<v1::Sequencer> {
    let sequencer =
        handles.state.sequencer_of(handle).filter(|sequencer| sequencer.shared == options.is_shared());
    sequencer.map(|held| translate::named_sequencer(held, &handles.state, call.cell().name())).ok_or_else(
        || {
            Problem::new(
                Code::LockInUse,
                format!("the session holds the lock of {} in the other mode; release it first", handle.path),
            )
        },
    )
}

pub(super) async fn release(call: Call, options: ReleaseOptions, (): ()) -> Result<Released> {
    let mut handles =
        Handles::of(&call, call.node()?, Purpose::Lock { owner: &options.owner }, Duration::ZERO).await?;
    let mut meant = options.sequencer.as_deref().map(parse_sequencer).transpose()?;
    if let Some(meant) = &mut meant
        && let Ok((path, _)) = translate::parse_name(&meant.path, call.cell().name())
    {
        meant.path = path.to_string();
    }
    let found = handles.look().await?;
    let held = found.iter().find_map(|(_, handle)| handles.state.sequencer_of(handle));
    let released = held.as_ref().is_some_and(|held| handles.state.check_sequencer(held).is_ok());
    handles.confirm_losses(meant.as_ref().map(|meant| meant.generation)).await?;
    if meant.is_some() && meant != held.map(translate::sequencer) {
        return Ok(Released { released: false });
    }
    // Only these: a handle that is opened meanwhile belongs to a later request.
    let ids: Vec<HandleId> = found.into_iter().map(|(id, _)| id).collect();
    handles.close(&ids).await?;
    while !handles.claim().await? {
        let late: Vec<HandleId> = handles.look().await?.into_iter().map(|(id, _)| id).collect();
        // An earlier request may have come first, and opened a handle.
        if meant.is_none() && !handles.is_claimed {
            handles.close(&late).await?;
        }
    }
    Ok(Released { released })
}

async fn check(call: Call, _: Empty, Json(check): Json<SequencerCheck>) -> Result<Empty> {
    let sequencer = Some(parse_sequencer(&check.sequencer)?);
    call.execute(Operation::CheckSequencer(v1::CheckSequencer { sequencer })).await?;
    Ok(Empty {})
}

async fn list(call: Call, ListOptions { after, limit }: ListOptions, (): ()) -> Result<LockPage> {
    let list =
        v1::ListLocks { below: call.path.clone(), after, limit: limit.unwrap_or(0), waited_for: false };
    let page = answer!(Locks, call.execute(Operation::ListLocks(list)).await?)?;
    let idle_ms = call.context.overview.idle_ms();
    Ok(LockPage {
        locks: page.locks.into_iter().map(|lock| listed(lock, idle_ms)).collect(),
        more: page.more,
        withheld: page.withheld.into_iter().map(Withheld::from).collect(),
    })
}

fn listed(lock: v1::LockInfo, idle_ms: u64) -> Lock {
    let party = |v1::LockParty { session, client, principal, for_ms, shared, .. }| LockParty {
        session,
        client,
        principal,
        for_ms: for_ms + idle_ms,
        shared,
    };
    Lock {
        path: lock.path,
        shared: lock.shared,
        generation: lock.generation,
        holders: lock.holders.into_iter().map(party).collect(),
        waiters: lock.waiters.into_iter().map(party).collect(),
        holder_count: lock.holder_count,
        waiter_count: lock.waiter_count,
        delay_left_ms: lock.delay_left_ms.saturating_sub(idle_ms),
        withheld: lock.withheld,
    }
}
