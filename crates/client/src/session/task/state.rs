//! The whole state of the session's task.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{broadcast, oneshot, watch};
use tokio::time::Instant;

use super::doubt::Doubt;
use super::end_state::EndState;
use super::identity::Identity;
use super::leader::KnownLeader;
use super::opening::Opening;
use super::own_calls::OwnCalls;
use super::placement::Placement;
use super::reconnect::Reconnect;
use crate::session::addresses::Addresses;
use crate::session::cache::protocol::CacheProtocol;
use crate::session::cache::store::Store;
use crate::session::calls::{Answer, Calls};
use crate::session::distances::Survey;
use crate::session::events::SessionEvent;
use crate::session::handles::Handles;
use crate::session::leader_lookup::Lookup;
use crate::session::lease::Lease;
use crate::session::link::{Link, OpenError, OpenReply};
use crate::session::queue::{Drained, Queue};
use crate::session::retry_budget::RetryBudget;
use crate::session::settings::{Route, Settings};
use crate::session::timer::Timer;
use crate::session::view::SessionView;
use crate::session::watches::Watches;

/// What the task shares with the public types.
pub(crate) struct TaskContext {
    pub(crate) queue: Arc<Queue>,
    pub(crate) view: Arc<Mutex<SessionView>>,
    pub(crate) handles: Arc<Handles>,
    pub(crate) cache: Arc<Store>,
}

/// A connection that is being made.
pub(super) struct Attempt {
    pub(super) link: BoxFuture<'static, Result<(Link, OpenReply), OpenError>>,
    pub(super) address: String,
    pub(super) purpose: Purpose,
    /// The newest revision that the cell had reported when this began. The old connection may bring newer ones.
    pub(super) revision: u64,
    pub(super) began: Instant,
}

/// A read of the cell's revision, to compare it with the newest one that the cell had reported.
pub(super) struct RevisionRead {
    pub(super) answer: oneshot::Receiver<Answer>,
    pub(super) seen: u64,
}

/// What a connection is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The session has no connection.
    Connect,
    /// The same, but this attempt is slow, and a later one runs beside it.
    Hedged,
    /// The session moves to the leader, and keeps its current connection until then.
    MoveToLeader,
    /// The same for a move to the session's own replica, or away from a slow one.
    Spread,
    /// The current replica knows of no leader, gets no leases from it, or was replaced as leader, and may be cut off: the
    /// session moves to a replica that reaches the leader. Such a replica takes over the session only after a leader has
    /// confirmed it, so the session never leaves a usable replica for a useless one.
    FindMajority,
}

/// The state of a client's session, which only its task uses.
pub(crate) struct Session {
    pub(super) settings: Settings,
    pub(super) random: StdRng,
    pub(super) timer: Timer,

    // Shared with the public types.
    pub(super) queue: Arc<Queue>,
    pub(super) drained: Drained,
    pub(super) view: Arc<Mutex<SessionView>>,
    pub(super) handles: Arc<Handles>,
    pub(super) events: broadcast::Sender<SessionEvent>,

    // What the application asked for.
    pub(super) calls: Calls,
    pub(super) budget: RetryBudget,
    pub(super) own_calls: OwnCalls,
    pub(super) watches: Watches,
    pub(super) cache: CacheProtocol,

    // The session.
    pub(super) identity: Identity,
    pub(super) lease: Lease,
    pub(super) opening: Opening,
    pub(super) end: EndState,
    pub(super) revision_read: Option<RevisionRead>,
    /// Tells the cell that the client has given up a session that an operator ended.
    pub(super) confirmation: Option<BoxFuture<'static, ()>>,

    // Its connection.
    pub(super) link: Option<Link>,
    pub(super) attempt: Option<Attempt>,
    /// Earlier attempts that may still succeed.
    pub(super) hedged: Vec<Attempt>,
    pub(super) addresses: Addresses,
    pub(super) reconnect: Reconnect,
    pub(super) leader: KnownLeader,
    /// The search for a newer leader, while the current one is silent.
    pub(super) lookup: Option<Lookup>,
    pub(super) survey: Option<Survey>,
    pub(super) placement: Placement,
    pub(super) doubt: Doubt,
    /// Messages wait for the connection, which accepts no further ones for now.
    pub(super) blocked: bool,

    /// Dropped with the task. That tells [`Client::close`](crate::Client::close) that the task has ended.
    _done: watch::Sender<()>,
}

impl Session {
    pub(crate) fn new(
        settings: Settings,
        context: TaskContext,
        events: broadcast::Sender<SessionEvent>,
        opening: Opening,
        done: watch::Sender<()>,
    ) -> Self {
        let TaskContext { queue, view, handles, cache } = context;
        let now = Instant::now();
        let mut random = settings.seed.map_or_else(rand::make_rng, StdRng::seed_from_u64);
        let first = match settings.route {
            None if settings.is_further => random.random_range(0..settings.addresses.len()),
            None | Some(Route::Leader) => 0,
            Some(Route::Any) => random.random_range(0..settings.addresses.len()),
            Some(Route::Fixed(index)) => index,
        };
        let placement = Placement::new(
            settings.route,
            settings.is_further && settings.addresses.len() > 1,
            now,
            &mut random,
        );
        let addresses = Addresses::new(settings.addresses.clone(), first);
        let identity = Identity::new(settings.cell.clone(), &mut random);
        let lease = Lease::new(settings.renews_early);
        Self {
            settings,
            random,
            timer: Timer::new(now),
            queue,
            drained: Drained::default(),
            view,
            handles,
            events,
            calls: Calls::default(),
            budget: RetryBudget::new(now),
            own_calls: OwnCalls::default(),
            watches: Watches::default(),
            cache: CacheProtocol::new(cache),
            identity,
            lease,
            opening,
            end: EndState::new(now),
            revision_read: None,
            confirmation: None,
            link: None,
            attempt: None,
            hedged: Vec::new(),
            addresses,
            reconnect: Reconnect::new(now),
            leader: KnownLeader::new(now),
            lookup: None,
            survey: None,
            placement,
            doubt: Doubt::default(),
            blocked: false,
            _done: done,
        }
    }

    /// Whether nothing uses the session (guarantee S-1).
    pub(super) fn is_idle(&self) -> bool {
        let has_calls = !self.calls.is_empty() || !self.own_calls.is_empty();
        !has_calls && self.watches.is_empty() && self.handles.is_empty() && self.cache.is_empty()
    }

    /// Sends the event to the application.
    pub(super) fn report(&self, event: SessionEvent) {
        tracing::debug!(?event, "session");
        // This fails if nobody is listening.
        let _ = self.events.send(event);
    }
}
