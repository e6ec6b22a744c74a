//! Notifications of a session: the events of its watches, and changes of its handles (guarantees S-3, E-2 to
//! E-4).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_cell::{Follower, Told};
use bramah_machine::{CellMap, State};
use bramah_wire::limits::MAX_WATCHES_PER_SESSION;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::handle_state::Place;
use tokio::sync::Semaphore;

use super::Client;
use super::replies::Notification;
use crate::front::translate;

/// How many events are taken at a time. Apart from these, events wait only in the bounded inbox of the
/// follower.
const EVENTS_AT_ONCE: usize = 128;

/// How many times events may be taken before the stream has sent the first ones. With one, each event would
/// wake the task of the session a second time for nothing.
const MAX_UNSENT_BATCHES: usize = 2;

/// Maximum number of watch states that may wait for the client.
pub(super) const MAX_WATCH_STATES: usize = 2 * MAX_WATCHES_PER_SESSION;

/// Provides the notifications for one stream.
pub(super) struct Notifier {
    client: Arc<Client>,
    follower: Follower,
    /// A permit is needed to take events from the follower. It is returned when the stream has sent them.
    turn: Arc<Semaphore>,
    /// What [`Notifier::seen_if_new`] has returned last, unless the watches have changed since.
    last_seen: u64,
    /// The map with which the watches were last checked; `None` until the cell has one.
    map: Option<Arc<CellMap>>,
}

impl Notifier {
    /// Follows the changes of a session from now on.
    pub(super) fn new(client: Arc<Client>) -> Notifier {
        let follower = client.front.cell.follow(client.session);
        let turn = Arc::new(Semaphore::new(MAX_UNSENT_BATCHES));
        Notifier { client, follower, turn, last_seen: 0, map: None }
    }

    /// The handles that hold a lock or wait for one. The follower already existed before this reads the
    /// state, so later changes cause events.
    pub(super) fn handles_with_locks(&self) -> Vec<v1::HandleState> {
        let mut all = self.handle_states();
        all.retain(|state| state.place() != Place::Apart);
        all
    }

    fn handle_states(&self) -> Vec<v1::HandleState> {
        translate::handle_states(&self.client.front.cell.view(), self.client.session)
    }

    /// The revision up to which the client has all events of the session, if it is known and has changed.
    pub(super) fn seen_if_new(&mut self) -> Option<Notification> {
        let revision = self.follower.seen();
        let is_new = std::mem::replace(&mut self.last_seen, revision) != revision;
        (is_new && revision > 0).then_some(Notification::UpTo(revision))
    }

    /// If the map of the cell has changed, this announces it, and ends the watches that could now miss events.
    pub(super) fn follow_map(&mut self) -> Vec<Notification> {
        let is_new = |map: &&Arc<CellMap>| {
            !map.name.is_empty() && self.map.as_ref().is_none_or(|old| !Arc::ptr_eq(old, map))
        };
        let new = self.client.front.cell.read(|state| Some(state.cell_map()).filter(is_new).cloned());
        let Some(new) = new else { return Vec::new() };
        let old = self.map.replace(Arc::clone(&new)).unwrap_or_default();
        let all = old.mounts.iter().chain(&new.mounts);
        let changed: Vec<_> = all.filter(|it| old.mounts.contains(it) != new.mounts.contains(it)).collect();
        let ended = self.follower.unwatch_if(|watch| {
            changed
                .iter()
                .any(|it| if watch.subtree { it.overlaps(&watch.path) } else { it.contains(&watch.path) })
        });
        let why = translate::wrong_cell("a mount has changed; start the watch again");
        let ended = ended.into_iter().map(|number| failed(number, why.clone()));
        // No watch has the number 0, so older clients ignore this.
        let announcement = (!new.cells.is_empty()).then(v1::WatchState::default);
        let states: Vec<_> = ended.chain(announcement).map(Notification::Watch).collect();
        self.client.backlog.watch_states.fetch_add(states.len(), Ordering::Relaxed);
        states
    }

    /// Ends and starts watches, and returns the state of each new one.
    pub(super) fn change_watches(&mut self, ended: &[u64], begun: &[v1::Watch]) -> Vec<Notification> {
        self.last_seen = 0;
        ended.iter().for_each(|number| self.follower.unwatch(*number));
        self.client.backlog.watch_states.fetch_add(begun.len(), Ordering::Relaxed);
        begun.iter().map(|watch| Notification::Watch(self.watch(watch))).collect()
    }

    fn watch(&self, watch: &v1::Watch) -> v1::WatchState {
        let number = watch.number;
        self.begin(watch).unwrap_or_else(|failure| {
            // Otherwise another watch with the same number would continue.
            self.follower.unwatch(number);
            failed(number, failure)
        })
    }

    fn begin(&self, watch: &v1::Watch) -> Result<v1::WatchState, v1::Failure> {
        let (interest, extent) = translate::interest(watch, self.client.front.cell.name())?;
        let permitted = |state: &State| {
            state.check_owned(&interest.path, extent)?;
            state.permissions(&self.client.identity.principal).read(&interest.path).map(drop)
        };
        self.client.front.cell.read(permitted).map_err(|refusal| translate::refused(&refusal))?;
        let begun = self.follower.watch(interest);
        let begun = begun.map_err(|error| translate::failure(Code::TooMany, error.to_string()))?;
        let bramah_cell::Begun { revision, gap } = begun;
        Ok(v1::WatchState { number: watch.number, revision, gap, ..v1::WatchState::default() })
    }

    /// The next notifications, once the stream has sent most of the previous ones. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<Notification> {
        // The semaphore is never closed.
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let told = self.follower.next(EVENTS_AT_ONCE).await;
        let view = self.client.front.cell.view();
        let mut notifications = self.notifications(&view, told);
        notifications.extend(turn.map(Notification::More));
        if !view.cell_map().name.is_empty() {
            notifications.extend(self.follow_map());
        }
        notifications
    }

    /// The state of this replica already contains all these changes (guarantee E-2).
    fn notifications(&self, view: &State, told: Told) -> Vec<Notification> {
        let permissions = view.permissions(&self.client.identity.principal);
        let acls = self.follower.newest_acls(&told.events);
        let mut notifications: Vec<_> =
            told.lagged.iter().map(|lagged| Notification::Watch(gap(*lagged))).collect();
        self.client.backlog.watch_states.fetch_add(notifications.len(), Ordering::Relaxed);
        if told.own_lagged {
            notifications.push(Notification::Handles(self.handle_states()));
        }
        for (delivery, acl) in told.events.into_iter().zip(acls) {
            if delivery.own {
                let handle = translate::changed_handle(view, &delivery.event.change);
                notifications.extend(handle.map(Notification::Handle));
            }
            // The right to read was checked for the watched node; each event needs a check for its own node
            // (guarantee A-2).
            if !delivery.watches.is_empty() && permissions.may_hear(&delivery.event, &acl) {
                notifications.push(Notification::Event(delivery));
            }
        }
        if told.revision > 0 {
            notifications.push(Notification::UpTo(told.revision));
        }
        notifications
    }
}

fn failed(number: u64, failure: v1::Failure) -> v1::WatchState {
    v1::WatchState { number, failure: Some(failure), ..v1::WatchState::default() }
}

fn gap((number, revision): (u64, u64)) -> v1::WatchState {
    v1::WatchState { number, revision, gap: true, ..v1::WatchState::default() }
}
