//! Notifications of a session: the events of its watches, and changes of its handles (guarantees S-3, E-2 to
//! E-4).

mod ahead;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_cell::{Delivery, Follower, Told};
use bramah_machine::{CellMap, State};
use bramah_server_front::{translate, watch_start};
use bramah_wire::limits::MAX_WATCHES_PER_SESSION;
use bramah_wire::v1;
use bramah_wire::v1::handle_state::Place;
use tokio::sync::Semaphore;

use self::ahead::WatchesAhead;
use super::Client;
use super::replies::Notification;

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
    ahead: WatchesAhead,
    /// The timeline that it has reported last.
    timeline: u64,
    /// The client has named its cell, which those that do not know `went_back` never do.
    knows_went_back: bool,
    /// For each watch that went back, the revision up to which an older client drops its events.
    dropped_up_to: BTreeMap<u64, u64>,
}

impl Notifier {
    /// Follows the changes of a session from now on.
    pub(super) fn new(client: Arc<Client>, first: &v1::SessionRequest, timeline: u64) -> Notifier {
        let follower = client.front.cell.follow(client.session);
        let turn = Arc::new(Semaphore::new(MAX_UNSENT_BATCHES));
        let knows_went_back = first.open.as_ref().is_some_and(|open| !open.cell.is_empty());
        let (ahead, dropped_up_to) = Default::default();
        Notifier {
            client,
            follower,
            turn,
            last_seen: 0,
            map: None,
            ahead,
            timeline,
            knows_went_back,
            dropped_up_to,
        }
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

    /// Puts the timeline before notifications with revisions, if it has changed. It must have been read after them.
    fn in_timeline(&mut self, mut notifications: Vec<Notification>, timeline: u64) -> Vec<Notification> {
        if !notifications.is_empty() && std::mem::replace(&mut self.timeline, timeline) != timeline {
            notifications.insert(0, Notification::Timeline(timeline));
        }
        notifications
    }

    fn in_current_timeline(&mut self, notifications: Vec<Notification>) -> Vec<Notification> {
        self.in_timeline(notifications, self.client.front.cell.read(|state| state.timelines().current()))
    }

    /// The revision up to which the client has all events of the session, if it is known and has changed.
    pub(super) fn seen_if_new(&mut self) -> Option<Vec<Notification>> {
        let revision = self.follower.seen();
        let is_new = std::mem::replace(&mut self.last_seen, revision) != revision;
        (is_new && revision > 0).then(|| self.in_current_timeline(vec![Notification::UpTo(revision)]))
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
        ended.iter().for_each(|number| _ = self.dropped_up_to.remove(number));
        let why = translate::wrong_cell("a mount has changed; start the watch again");
        let ended = ended.into_iter().map(|number| failed(number, why.clone()));
        // No watch has the number 0, so older clients ignore this.
        let announcement = (!new.cells.is_empty()).then(v1::WatchState::default);
        let states: Vec<_> = ended.chain(announcement).map(Notification::Watch).collect();
        self.client.backlog.watch_states.fetch_add(states.len(), Ordering::Relaxed);
        states
    }

    /// Ends and starts watches, and returns the states of the new ones. Those that need a barrier get theirs from
    /// [`Notifier::next`].
    pub(super) fn change_watches(&mut self, ended: &[u64], begun: &[v1::Watch]) -> Vec<Notification> {
        ended.iter().for_each(|number| self.unwatch(*number));
        self.client.backlog.watch_states.fetch_add(begun.len(), Ordering::Relaxed);
        let mut states = Vec::new();
        for watch in begun {
            self.unwatch(watch.number);
            match watch_start::is_ahead(&self.client.front.cell, watch.after_revision) {
                true => self.ahead.add(watch.clone()),
                false => states.push(self.watch(watch, Ok(()))),
            }
        }
        self.in_current_timeline(states)
    }

    fn unwatch(&mut self, number: u64) {
        self.follower.unwatch(number);
        self.dropped_up_to.remove(&number);
        if self.ahead.remove(number) {
            self.client.backlog.watch_states.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// `passed` is the result of the barrier, if the watch has needed one.
    fn watch(&mut self, watch: &v1::Watch, passed: Result<(), v1::Failure>) -> Notification {
        self.last_seen = 0;
        let state = passed.and_then(|()| self.begin(watch));
        let state = state.unwrap_or_else(|failure| failed(watch.number, failure));
        if state.went_back && !self.knows_went_back {
            self.dropped_up_to.insert(watch.number, watch.after_revision());
        }
        Notification::Watch(state)
    }

    fn begin(&self, watch: &v1::Watch) -> Result<v1::WatchState, v1::Failure> {
        let (interest, extent) = translate::interest(watch, self.client.front.cell.name())?;
        let permitted = |state: &State| {
            bramah_machine::internal::check_owned(state, &interest.path, extent)?;
            Ok(state.permissions(&self.client.identity.principal).read(&interest.path).map(drop)?)
        };
        self.client.front.cell.read(permitted).map_err(translate::refused_for)?;
        // A watch that is ahead has waited for a barrier.
        let Client { front, session, .. } = &*self.client;
        let is_doubtful =
            |seen| !self.knows_went_back && front.cell.read(|it| it.may_have_lost(*session, seen));
        let went_back = watch_start::is_ahead(&front.cell, watch.after_revision)
            || watch.after_revision.is_some_and(is_doubtful);
        watch_start::begin(&self.follower, interest, went_back)
    }

    /// The next notifications, once the stream has sent most of the previous ones. Cancel-safe.
    pub(super) async fn next(&mut self) -> Vec<Notification> {
        // The semaphore is never closed.
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let told = tokio::select! {
            biased;
            (watches, passed) = self.ahead.next(&self.client.front.cell) => {
                // A map that has changed meanwhile must not end these watches, which are checked with it now.
                let mut notifications = self.follow_map();
                notifications.extend(watches.iter().map(|watch| self.watch(watch, passed.clone())));
                return self.in_current_timeline(notifications);
            }
            told = self.follower.next(EVENTS_AT_ONCE) => told,
        };
        let view = self.client.front.cell.view();
        let mut notifications = self.notifications(&view, told);
        notifications.extend(turn.map(Notification::More));
        if !view.cell_map().name.is_empty() {
            notifications.extend(self.follow_map());
        }
        self.in_timeline(notifications, view.timelines().current())
    }

    /// The state of this replica already contains all these changes (guarantee E-2).
    fn notifications(&self, view: &State, told: Told) -> Vec<Notification> {
        let permissions = view.permissions(&self.client.identity.principal);
        let acls = self.follower.newest_acls(&told.events);
        let mut notifications: Vec<_> = self.gaps(told.lagged).collect();
        let mut dropped = BTreeMap::new();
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
                dropped.extend(self.dropping(&delivery).map(|number| (number, delivery.event.revision)));
                notifications.push(Notification::Event(delivery));
            }
        }
        notifications.extend(self.gaps(dropped));
        if told.revision > 0 {
            notifications.push(Notification::UpTo(told.revision));
        }
        notifications
    }

    /// The watches for which an older client drops this event, because it keeps its revision after `went_back`. A further
    /// gap makes it read again.
    fn dropping(&self, delivery: &Delivery) -> impl Iterator<Item = u64> {
        let revision = delivery.event.revision;
        let drops = move |number: &u64| self.dropped_up_to.get(number).is_some_and(|old| revision <= *old);
        delivery.watches.iter().copied().filter(drops)
    }

    /// A gap for each watch, up to its revision.
    fn gaps(&self, watches: impl IntoIterator<Item = (u64, u64)>) -> impl Iterator<Item = Notification> {
        watches.into_iter().map(|(number, revision)| {
            self.client.backlog.watch_states.fetch_add(1, Ordering::Relaxed);
            Notification::Watch(v1::WatchState { number, revision, gap: true, ..v1::WatchState::default() })
        })
    }
}

fn failed(number: u64, failure: v1::Failure) -> v1::WatchState {
    v1::WatchState { number, failure: Some(failure), ..v1::WatchState::default() }
}
