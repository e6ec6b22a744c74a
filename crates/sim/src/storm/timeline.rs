//! The events of a run in their order, for the picture of a failed run.

use std::sync::Arc;

use bramah_cell::ReplicaId;
use parking_lot::Mutex;
use serde::Serialize;

/// Further notes are only counted.
const MOST_NOTES: usize = 20_000;

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A process started.
    Started,
    /// A process ended.
    Ended,
    /// A replica became the leader.
    Leads,
    /// A fault began.
    Fault,
    /// A fault ended.
    Healed,
    /// Something happened that must never happen.
    Anomaly,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Note {
    /// Simulated time in milliseconds.
    pub at_ms: u64,
    /// The replica that it concerns, if any.
    pub replica: Option<ReplicaId>,
    /// The kind of the event.
    pub kind: Kind,
    /// A description.
    pub what: String,
}

/// Records events. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Timeline(Arc<Mutex<Notes>>);

#[derive(Debug, Default)]
struct Notes {
    now_ms: u64,
    list: Vec<Note>,
    left_out: u64,
}

impl Timeline {
    /// Sets the time for events outside the turns of hosts.
    pub(super) fn set_now_ms(&self, now_ms: u64) {
        self.0.lock().now_ms = now_ms;
    }

    /// Records an event.
    pub(super) fn note(&self, replica: Option<ReplicaId>, kind: Kind, what: &str) {
        let mut notes = self.0.lock();
        if notes.list.len() == MOST_NOTES {
            notes.left_out += 1;
            return;
        }
        let at_ms = crate::engine::now_ms().max(notes.now_ms);
        tracing::info!(at_ms, replica, "{what}");
        notes.list.push(Note { at_ms, replica, kind, what: what.to_owned() });
    }

    /// All events, in order.
    pub fn notes(&self) -> Vec<Note> {
        self.0.lock().list.clone()
    }
}
