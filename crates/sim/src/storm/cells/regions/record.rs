//! What the clients in two regions have been told, and whether a further answer fits that.

use std::collections::BTreeMap;
use std::sync::Arc;

use bramah_client::{Sequencer, SequencerCheck};
use parking_lot::Mutex;

use crate::engine::now_ms;

/// A number that must rise from call to call, in whichever cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Number {
    /// It falls when writes are lost, but not below what has survived.
    Counter,
    TreeRevision,
    KeyRevision,
    LockGeneration,
}

/// Something that must go on in a healthy pair of cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Rising(Number),
    Holding(&'static str),
    WatchingIn(&'static str),
}

/// What was known when a call began.
#[derive(Clone, Copy)]
pub(super) struct Begun {
    number: Number,
    highest: u64,
    losses: u64,
    is_checked: bool,
}

/// Clones share it.
#[derive(Clone, Default)]
pub(super) struct Record(Arc<Mutex<Told>>);

#[derive(Default)]
struct Told {
    highest: BTreeMap<Number, u64>,
    /// How often acknowledged writes were lost.
    losses: u64,
    /// What a resource under the mirrored lock would remember, and the last holder that it has admitted.
    resource: (SequencerCheck, Option<Sequencer>),
    /// A cell that was rolled back repeats its numbers and forgets its holders, which the guarantees exclude.
    is_excused: bool,
    is_in_disaster: bool,
    /// How often each lock was acquired.
    tenures: BTreeMap<&'static str, u64>,
    last_ms: BTreeMap<Activity, u64>,
}

impl Record {
    pub(super) fn begin(&self, number: Number) -> Begun {
        let told = self.0.lock();
        let highest = told.highest.get(&number).copied().unwrap_or(0);
        Begun { number, highest, losses: told.losses, is_checked: !told.is_excused }
    }

    /// Returns an anomaly unless the value is above all that calls had returned before this one began.
    pub(super) fn end(&self, begun: Begun, value: u64) -> Option<String> {
        let Begun { number, highest, losses, is_checked } = begun;
        let mut told = self.0.lock();
        if !is_checked || told.is_excused || (number == Number::Counter && losses != told.losses) {
            return None;
        }
        told.last_ms.insert(Activity::Rising(number), now_ms());
        let newest = told.highest.entry(number).or_default();
        *newest = value.max(*newest);
        (value <= highest).then(|| format!("the {number:?} went back from {highest} to {value}"))
    }

    /// The counter must continue from this value.
    pub(super) fn lose_all_after(&self, counter: u64) {
        let mut told = self.0.lock();
        told.losses += 1;
        told.highest.insert(Number::Counter, counter);
    }

    pub(super) fn excuse(&self) {
        self.0.lock().is_excused = true;
    }

    pub(super) fn end_excuse(&self) {
        let mut told = self.0.lock();
        (told.is_excused, told.resource) = Default::default();
    }

    pub(super) fn is_excused(&self) -> bool {
        self.0.lock().is_excused
    }

    /// Returns an anomaly unless the resource admits the new holder, and then refuses the former one (guarantee L-11).
    pub(super) fn fence(&self, new: &Sequencer) -> Option<String> {
        let mut told = self.0.lock();
        let Told { resource: (check, last), is_excused: false, .. } = &mut *told else { return None };
        if let Err(stale) = check.admit(new) {
            return Some(format!("a resource refuses the new holder: {stale}"));
        }
        let former = last.replace(new.clone()).filter(|former| check.admit(former).is_ok())?;
        Some(format!("a resource admits {former} after {new}"))
    }

    pub(super) fn set_disaster(&self, is_in_disaster: bool) {
        self.0.lock().is_in_disaster = is_in_disaster;
    }

    pub(super) fn is_in_disaster(&self) -> bool {
        self.0.lock().is_in_disaster
    }

    /// Returns the number of the new tenure.
    pub(super) fn acquire(&self, lock: &'static str) -> u64 {
        self.note(Activity::Holding(lock));
        *self.0.lock().tenures.entry(lock).and_modify(|tenure| *tenure += 1).or_default()
    }

    /// Whether a client may still trust this tenure.
    pub(super) fn is_latest(&self, lock: &'static str, tenure: u64) -> bool {
        let told = self.0.lock();
        told.is_excused || told.tenures[lock] == tenure
    }

    pub(super) fn note(&self, activity: Activity) {
        self.0.lock().last_ms.insert(activity, now_ms());
    }

    pub(super) fn has_seen(&self, activity: Activity, since_ms: u64) -> bool {
        self.0.lock().last_ms.get(&activity).is_some_and(|last_ms| *last_ms > since_ms)
    }
}
