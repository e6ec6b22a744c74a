//! The locks for which most clients wait, and the sessions that use most locks and handles, in all stores, and the busiest
//! callers. They are asked for
//! in the background, because a cell without a leader does not answer.

use std::time::{Duration, Instant};

use bramah_client::{Error, LockInfo, SessionEntry};
use bramah_server::internal::BusiestCallers;
use tokio::task::JoinHandle;

use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::connect::builder;
use crate::command::helpers::stores::holders::{Locks, Sessions, beside_tree};
use crate::command::helpers::stores::{Api, Store};

/// How often to ask, at most: lists cost more than the status.
const INTERVAL: Duration = Duration::from_secs(2);

/// How long the cell may take for an answer.
const LIMIT: Duration = Duration::from_secs(2);

/// How many locks and sessions to look at.
const LOOK_AT: u32 = 1_000;

/// How many of them to keep.
const KEEP: usize = 50;

/// What the cell answered.
#[derive(Default)]
pub(super) struct Found {
    /// Those for which most clients wait come first.
    pub(super) locks: Vec<LockInfo>,
    /// Those that wait for and hold most locks come first.
    pub(super) sessions: Vec<SessionEntry>,
    /// Those of etcd's and Consul's clients.
    pub(super) other_locks: Locks,
    pub(super) other_sessions: Sessions,
    /// Or why they are not shown.
    pub(super) callers: Option<Result<BusiestCallers, String>>,
}

/// The last answer, and the request that is under way.
#[derive(Default)]
pub(super) struct Lists {
    pub(super) found: Found,
    /// Why the last request failed.
    pub(super) error: Option<String>,
    /// When the last answer came.
    pub(super) answered: Option<Instant>,
    asked: Option<Instant>,
    asking: Option<JoinHandle<Result<Found, Error>>>,
}

impl Lists {
    /// Takes the answer if there is one, and asks again if it is time.
    pub(super) async fn refresh(&mut self, shared: &Shared, members: &[String]) {
        if self.asking.as_ref().is_some_and(JoinHandle::is_finished) {
            self.take().await;
        }
        if self.asking.is_none() && self.asked.is_none_or(|asked| asked.elapsed() >= INTERVAL) {
            let mut shared = shared.clone();
            let further = members.iter().filter(|member| !shared.addresses.contains(member));
            let further: Vec<String> = further.cloned().collect();
            shared.addresses.extend(further);
            self.asked = Some(Instant::now());
            self.asking = Some(tokio::spawn(ask(shared)));
        }
    }

    /// Waits for the answer to the request that is under way.
    pub(super) async fn take(&mut self) {
        let Some(asking) = self.asking.take() else { return };
        match asking.await {
            Ok(Ok(found)) => (self.found, self.answered, self.error) = (found, Some(Instant::now()), None),
            Ok(Err(error)) => self.error = Some(error.to_string()),
            Err(error) => self.error = Some(error.to_string()),
        }
    }
}

async fn ask(shared: Shared) -> Result<Found, Error> {
    let limit = LIMIT.min(shared.timeout);
    // Without a session, so that it does not appear in its own list.
    let client = builder(&shared, "bramah top").deadline(limit).without_session().await?;
    let locks = client.lock_page().waited_for().limit(LOOK_AT).await;
    let sessions = client.session_page().limit(LOOK_AT).await;
    client.close().await;
    let of_tree = sorted(locks?.locks, sessions?.sessions);

    let api = Api::connect(&Shared { timeout: limit, ..shared }, &EtcdUser::default()).await;
    let stores = beside_tree(Store::Tree);
    let mut other_locks = Locks::of(&api, &stores, |api, store| api.locks(store, "", LOOK_AT as usize)).await;
    for (_, locks) in &mut other_locks.shown {
        locks.sort_by_key(|lock| std::cmp::Reverse(lock.waiters));
        locks.truncate(KEEP);
    }
    let mut other_sessions =
        Sessions::of(&api, &stores, |api, store| api.sessions(store, "", LOOK_AT as usize)).await;
    for (_, sessions) in &mut other_sessions.shown {
        sessions.sort_by_key(|session| std::cmp::Reverse(session.holding));
        sessions.truncate(KEEP);
    }
    let callers = async { api?.get("callers").await }.await.map_err(|failure| failure.message);
    Ok(Found { other_locks, other_sessions, callers: Some(callers), ..of_tree })
}

fn sorted(mut locks: Vec<LockInfo>, mut sessions: Vec<SessionEntry>) -> Found {
    // Replicas with an older program list all locks.
    locks.retain(|lock| lock.waiter_count > 0);
    locks.sort_by_key(|lock| std::cmp::Reverse(lock.waiter_count));
    locks.truncate(KEEP);
    sessions.sort_by_key(|session| std::cmp::Reverse((session.waiting, session.holding, session.handles)));
    sessions.truncate(KEEP);
    Found { locks, sessions, ..Found::default() }
}
