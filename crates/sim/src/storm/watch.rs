//! Observes a storm in addition to the answers to clients: leaders, events and sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, ReplicaId};
use bramah_checkers::check::{events, sessions};
use bramah_checkers::history::History;
use bramah_machine::State;
use parking_lot::Mutex;
use tokio::sync::broadcast::error::RecvError;

use super::change_text;
use super::timeline::{Kind, Timeline};
use crate::engine;

/// How often the sessions of a replica are checked.
const INTERVAL: Duration = Duration::from_millis(250);

/// Records what every replica and every application shows. Clones share the records.
#[derive(Clone, Default)]
pub(super) struct Watch(Arc<Mutex<Seen>>);

#[derive(Default)]
struct Seen {
    changes: BTreeMap<u64, Vec<events::Change>>,
    watchers: Vec<events::Watcher>,
    sessions: Vec<sessions::Record>,
    /// Their clients are about to end them.
    closing: BTreeSet<u64>,
    /// An operator has asked to end them.
    revoked: BTreeSet<u64>,
    ended: BTreeSet<u64>,
    /// The last watch of each replica, and the snapshot that it had then.
    newest: BTreeMap<ReplicaId, (usize, u64)>,
    /// Each replica that has led, with the term.
    reigns: BTreeSet<(ReplicaId, u64)>,
    anomalies: Vec<String>,
    timeline: Timeline,
}

/// What a process of a replica has shown so far.
struct Following {
    replica: ReplicaId,
    cell: Cell,
    watcher: usize,
    newest: u64,
    snapshot: u64,
    sessions: BTreeSet<u64>,
}

impl Watch {
    pub(super) fn new(timeline: Timeline) -> Self {
        Self(Arc::new(Mutex::new(Seen { timeline, ..Seen::default() })))
    }

    /// The anomalies.
    pub(super) fn anomalies(&self) -> Vec<String> {
        self.0.lock().anomalies.clone()
    }

    /// How many elections were won so far.
    pub(super) fn reigns(&self) -> usize {
        self.0.lock().reigns.len()
    }

    /// Checks the events and sessions that were recorded so far.
    pub(super) fn check(
        &self,
        history: &History,
        rules: sessions::Rules,
    ) -> [bramah_checkers::check::Report; 2] {
        let seen = self.0.lock();
        let changes = events::all_changes(&seen.changes, history, &seen.watchers);
        [events::check(&changes, &seen.watchers), sessions::check(&seen.sessions, rules)]
    }

    /// Records that this replica has reported all changes in its state.
    pub(super) fn ends(&self, replica: ReplicaId, cell: &Cell) {
        let revision = cell.read(State::revision);
        let snapshot = cell.status().snapshot_index;
        let mut seen = self.0.lock();
        // With another snapshot, entries and their events may have been skipped.
        if let Some((watcher, _)) = seen.newest.get(&replica).copied().filter(|(_, known)| *known == snapshot)
        {
            seen.watchers[watcher].until = Some(revision);
        }
    }

    /// Records an anomaly.
    pub(super) fn report(&self, anomaly: String) {
        let mut seen = self.0.lock();
        seen.timeline.note(None, Kind::Anomaly, &anomaly);
        seen.anomalies.push(anomaly);
    }

    /// Records that a client relies on its session for this much longer.
    pub(super) fn promised(&self, session: u64, lease_left: Duration) {
        let at = engine::now_ns();
        let until = at + lease_left.as_nanos() as u64;
        let event = sessions::Event::Granted { until };
        self.0.lock().sessions.push(sessions::Record { session, at, event });
    }

    /// Records that a client is about to end its session.
    pub(super) fn closes(&self, session: u64) {
        // If the session is gone from now on, the reason is not the end of its lease.
        self.0.lock().closing.insert(session);
    }

    /// Records that an operator is about to end a session.
    pub(super) fn revokes(&self, session: u64) {
        self.0.lock().revoked.insert(session);
    }

    /// Records that a client has learned of the end of its session. If an operator ended it, the client gives up the
    /// rest of its lease.
    pub(super) fn knows_of_end(&self, session: u64) {
        let mut seen = self.0.lock();
        if seen.revoked.contains(&session) {
            seen.closing.insert(session);
        }
    }

    /// The sessions that their clients have ended, or are about to end.
    pub(super) fn closing(&self) -> BTreeSet<u64> {
        self.0.lock().closing.clone()
    }

    /// Follows the watch of a client on everything until it ends: over all its connections and whatever
    /// happens to the replicas (guarantee E-3). After a gap, it counts as a new watch.
    pub(super) async fn follow_client(self, name: String, client: bramah_client::Client) {
        use bramah_client::{EventKind as K, WatchEvent};
        let of_nodes = [K::Created, K::ContentsModified, K::CounterChanged, K::Deleted, K::AclChanged];
        let of_locks = [K::LockAcquired, K::LockWanted, K::LockReleased, K::LockLost];
        let request = client.watch("/").subtree().kinds(of_nodes.into_iter().chain(of_locks));
        let Ok(mut watch) = request.await else { return };
        let mut watcher = self.begin_client(&name, watch.begun_at());
        loop {
            match watch.next().await {
                Ok(WatchEvent::Happened(event)) => {
                    let told = events::Seen { change: change_text::by_client(&event), state_revision: None };
                    self.0.lock().watchers[watcher].seen.push(told);
                }
                Ok(WatchEvent::Gap { resume }) => watcher = self.begin_client(&name, resume),
                Ok(_) => {}
                Err(_) => return,
            }
        }
    }

    fn begin_client(&self, name: &str, after: u64) -> usize {
        let name = format!("{name} from revision {after} on");
        let under = "/".into();
        let mut seen = self.0.lock();
        seen.watchers.push(events::Watcher {
            name,
            under,
            after: Some(after),
            until: None,
            seen: Vec::new(),
        });
        seen.watchers.len() - 1
    }

    /// Follows a process of a replica until it dies.
    pub(super) async fn follow(self, replica: ReplicaId, cell: Cell) {
        let mut leadership = cell.leadership();
        let mut events = cell.observe_events();
        let mut tick = tokio::time::interval(INTERVAL);
        let mut following = self.begin(replica, cell);
        loop {
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = leadership.borrow_and_update().clone();
                    if now.here {
                        self.leads(replica, now.term);
                    }
                }
                batch = events.recv() => match batch {
                    Ok(batch) => self.events_of(&mut following, &batch),
                    // The stream fell behind and reports that, so it counts as a new watch.
                    Err(RecvError::Lagged(_)) => following = self.begin(replica, following.cell),
                    Err(RecvError::Closed) => return,
                },
                _ = tick.tick() => self.sessions_of(&mut following),
            }
        }
    }

    fn begin(&self, replica: ReplicaId, cell: Cell) -> Following {
        let newest = cell.read(State::revision);
        let mut seen = self.0.lock();
        let name = format!("replica {replica} from revision {newest} on");
        let new =
            events::Watcher { name, under: "/".into(), after: Some(newest), until: None, seen: Vec::new() };
        seen.watchers.push(new);
        let watcher = seen.watchers.len() - 1;
        let snapshot = cell.status().snapshot_index;
        seen.newest.insert(replica, (watcher, snapshot));
        drop(seen);
        Following { replica, cell, watcher, newest, snapshot, sessions: BTreeSet::new() }
    }

    fn leads(&self, replica: ReplicaId, term: u64) {
        let mut seen = self.0.lock();
        seen.reigns.insert((replica, term));
        seen.timeline.note(Some(replica), Kind::Leads, &format!("leads in term {term}"));
    }

    fn events_of(&self, following: &mut Following, batch: &[bramah_machine::Event]) {
        let state_revision = following.cell.read(State::revision);
        let gap = batch.first().is_some_and(|event| event.revision > following.newest + 1);
        let snapshot = following.cell.status().snapshot_index;
        if gap && snapshot != following.snapshot {
            // A snapshot replaced entries, and their events.
            let again = self.begin(following.replica, following.cell.clone());
            *following = Following { sessions: std::mem::take(&mut following.sessions), ..again };
        }
        following.snapshot = snapshot;
        let mut seen = self.0.lock();
        seen.newest.insert(following.replica, (following.watcher, snapshot));
        for event in batch {
            following.newest = following.newest.max(event.revision);
            let change = change_text::by_replica(event);
            let known = seen.changes.entry(event.revision).or_default();
            if !known.contains(&change) {
                known.push(change.clone());
            }
            let told = events::Seen { change, state_revision: Some(state_revision) };
            seen.watchers[following.watcher].seen.push(told);
        }
    }

    /// Records sessions that existed and no longer do.
    fn sessions_of(&self, following: &mut Following) {
        let now: BTreeSet<u64> = following.cell.read(|state| state.sessions().map(|(id, _)| id.0).collect());
        let gone: Vec<u64> = following.sessions.difference(&now).copied().collect();
        let mut seen = self.0.lock();
        for session in gone {
            // The first replica sees it most exactly; another one may learn of it much later.
            if seen.ended.insert(session) {
                let closed = seen.closing.contains(&session);
                let event = if closed { sessions::Event::Closed } else { sessions::Event::Expired };
                seen.sessions.push(sessions::Record { session, at: engine::now_ns(), event });
            }
        }
        following.sessions = now;
    }
}
