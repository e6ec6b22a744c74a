//! What a client has cached. A hit takes a shared lock, looks at the clock, and allocates nothing.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use foldhash::fast::FixedState;
use parking_lot::RwLock;
use smallvec::SmallVec;

use super::clock::Clock;

/// Maximum number of cached paths. The leader remembers about as many for a session.
const MAX_PATHS: usize = 50_000;
/// What a path takes besides its answers and the two copies of its text.
const PATH_OVERHEAD: usize = 256;

/// Names one registration of a path. An answer may be kept only if the registration from before its read still holds.
pub(crate) type Registration = u64;

/// What the cell has answered to one kind of read: a value, or why there is none.
pub(crate) type Answer<T, E> = Result<Arc<T>, Arc<E>>;

type Kept = Arc<dyn Any + Send + Sync>;

/// A path that is registered at the leader.
struct Slot {
    registration: Registration,
    /// Its key in `Slots::order`.
    place: u64,
    was_used: AtomicBool,
    /// At most one for each kind of read. The first is stored inline, because each further pointer may miss the
    /// processor's cache.
    answers: SmallVec<[Kept; 1]>,
    bytes: usize,
}

struct Slots {
    /// The end of the lease, by the clock of the store.
    usable_until: Duration,
    /// Short paths are stored inline, like the first answer.
    by_path: HashMap<SmallVec<[u8; 32]>, Slot, FixedState>,
    /// The order of eviction. A path that was used gets a second chance at the end.
    order: BTreeMap<u64, Arc<str>>,
    /// Numbers places and registrations.
    counter: u64,
    bytes: usize,
    /// Paths that the leader still believes to be here.
    evicted: BTreeSet<Arc<str>>,
}

impl Default for Slots {
    fn default() -> Self {
        // The hasher's own seed depends on addresses in memory. Cached handles are closed in the order of this map, so a
        // simulation could not be repeated.
        let by_path = HashMap::with_hasher(FixedState::with_seed(rand::random()));
        let (order, evicted) = Default::default();
        Self { usable_until: Duration::ZERO, by_path, order, counter: 0, bytes: 0, evicted }
    }
}

pub(crate) struct Store {
    clock: Clock,
    max_bytes: usize,
    slots: RwLock<Slots>,
}

/// For callers.
impl Store {
    pub(crate) fn new(clock: Clock, max_bytes: usize) -> Self {
        Self { clock, max_bytes, slots: RwLock::default() }
    }

    /// The answer of this type for a path, if there is one and the lease is valid (guarantee C-2).
    pub(crate) fn get<T: Any + Send + Sync, E: Any + Send + Sync>(&self, path: &str) -> Option<Answer<T, E>> {
        let slots = self.slots.read();
        let slot = slots.by_path.get(path.as_bytes())?;
        let answer = Arc::clone(slot.answer::<T, E>()?);
        let usable_until = slots.usable_until;
        // Readers on several cores would otherwise all write the same memory.
        if !slot.was_used.load(Ordering::Relaxed) {
            slot.was_used.store(true, Ordering::Relaxed);
        }
        drop(slots);
        if self.now() >= usable_until {
            return None;
        }
        match answer.downcast() {
            Ok(value) => Some(Ok(value)),
            Err(error) => error.downcast().ok().map(Err),
        }
    }

    pub(crate) fn registration(&self, path: &str) -> Option<Registration> {
        self.slots.read().by_path.get(path.as_bytes()).map(|slot| slot.registration)
    }

    /// Keeps the answer of a read that began after `registration`, unless the path was invalidated since.
    pub(crate) fn keep<T: Any + Send + Sync, E: Any + Send + Sync>(
        &self,
        path: &str,
        registration: Registration,
        answer: Answer<T, E>,
        bytes: usize,
    ) {
        let slots = &mut *self.slots.write();
        let Some(slot) =
            slots.by_path.get_mut(path.as_bytes()).filter(|slot| slot.registration == registration)
        else {
            return;
        };
        if slot.bytes + bytes > self.max_bytes || slot.answer::<T, E>().is_some() {
            return;
        }
        slot.answers.push(answer.map_or_else(|error| error as Kept, |value| value as Kept));
        (slot.bytes, slots.bytes) = (slot.bytes + bytes, slots.bytes + bytes);
        slots.evict_to(self.max_bytes);
    }

    /// The number of paths, and their size.
    pub(crate) fn size(&self) -> (usize, usize) {
        let slots = self.slots.read();
        (slots.by_path.len(), slots.bytes)
    }
}

/// For the protocol.
impl Store {
    pub(super) fn now(&self) -> Duration {
        (self.clock)()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.size().0 == 0
    }

    pub(super) fn extend_lease(&self, until: Duration) {
        self.slots.write().usable_until = until;
    }

    pub(super) fn register(&self, path: Arc<str>) -> Registration {
        let slots = &mut *self.slots.write();
        slots.remove(&path);
        let place = slots.enqueue(Arc::clone(&path));
        let bytes = PATH_OVERHEAD + 2 * path.len();
        let was_used = AtomicBool::new(false);
        slots.by_path.insert(
            SmallVec::from_slice(path.as_bytes()),
            Slot { registration: place, place, was_used, answers: SmallVec::new(), bytes },
        );
        slots.bytes += bytes;
        slots.evict_to(self.max_bytes);
        place
    }

    pub(super) fn invalidate(&self, paths: &[String]) {
        let mut slots = self.slots.write();
        paths.iter().for_each(|path| slots.remove(path));
    }

    /// Drops everything, and the lease.
    pub(super) fn clear(&self) {
        let mut slots = self.slots.write();
        let empty = Slots { counter: slots.counter, ..Slots::default() };
        let _freed_after_the_lock = std::mem::replace(&mut *slots, empty);
        drop(slots);
    }

    pub(super) fn evictions(&self) -> usize {
        self.slots.read().evicted.len()
    }

    /// Takes out evicted paths while `fits` accepts them. Those that are `registered` again are not reported any more,
    /// because a later report would undo that.
    pub(super) fn take_evicted(
        &self,
        registered: &[Arc<str>],
        mut fits: impl FnMut(&str) -> bool,
    ) -> Vec<String> {
        let evicted = &mut self.slots.write().evicted;
        for path in registered {
            evicted.remove(path);
        }
        let mut taken = Vec::new();
        while evicted.first().is_some_and(|path| fits(path)) {
            taken.extend(evicted.pop_first().map(|path| path.to_string()));
        }
        taken
    }
}

impl Slot {
    fn answer<T: Any, E: Any>(&self) -> Option<&Kept> {
        self.answers.iter().find(|kept| kept.is::<T>() || kept.is::<E>())
    }
}

impl Slots {
    fn enqueue(&mut self, path: Arc<str>) -> u64 {
        self.counter += 1;
        self.order.insert(self.counter, path);
        self.counter
    }

    fn remove(&mut self, path: &str) {
        if let Some(slot) = self.by_path.remove(path.as_bytes()) {
            self.order.remove(&slot.place);
            self.bytes -= slot.bytes;
        }
    }

    /// Guarantee C-5.
    fn evict_to(&mut self, max_bytes: usize) {
        while (self.bytes > max_bytes || self.by_path.len() > MAX_PATHS)
            && let Some((_, path)) = self.order.pop_first()
        {
            match self.by_path.get_mut(path.as_bytes()) {
                Some(slot) if slot.was_used.load(Ordering::Relaxed) => {
                    self.counter += 1;
                    (slot.place, slot.was_used) = (self.counter, AtomicBool::new(false));
                    self.order.insert(slot.place, path);
                }
                _ => {
                    self.remove(&path);
                    self.evicted.insert(path);
                }
            }
        }
    }
}
