//! Which events a follower wants, and which of its watches an event is for.

use std::collections::{BTreeMap, HashMap};

use bramah_machine::{Change, Event, Path};

/// A set of kinds of [`Change`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kinds(u16);

impl Kinds {
    /// [`Change::Created`].
    pub const CREATED: Kinds = Kinds(1);
    /// [`Change::ContentsModified`].
    pub const CONTENTS_MODIFIED: Kinds = Kinds(1 << 1);
    /// [`Change::CounterChanged`].
    pub const COUNTER_CHANGED: Kinds = Kinds(1 << 2);
    /// [`Change::Deleted`].
    pub const DELETED: Kinds = Kinds(1 << 3);
    /// [`Change::AclChanged`].
    pub const ACL_CHANGED: Kinds = Kinds(1 << 4);
    /// [`Change::LockAcquired`].
    pub const LOCK_ACQUIRED: Kinds = Kinds(1 << 5);
    /// [`Change::LockWanted`].
    pub const LOCK_WANTED: Kinds = Kinds(1 << 6);
    /// [`Change::LockReleased`].
    pub const LOCK_RELEASED: Kinds = Kinds(1 << 7);
    /// [`Change::LockLost`].
    pub const LOCK_LOST: Kinds = Kinds(1 << 8);
    /// [`Change::HandleClosed`].
    pub const HANDLE_CLOSED: Kinds = Kinds(1 << 9);
    /// No kind.
    pub const NONE: Kinds = Kinds(0);
    /// The kinds that change the node itself: see [`Change::is_of_the_node`].
    pub const OF_THE_NODE: Kinds = Kinds(0x1f);
    /// Every kind.
    pub const ALL: Kinds = Kinds(0x3ff);

    /// The kind of a change.
    pub fn of(change: &Change) -> Kinds {
        match change {
            Change::Created { .. } => Kinds::CREATED,
            Change::ContentsModified { .. } => Kinds::CONTENTS_MODIFIED,
            Change::CounterChanged { .. } => Kinds::COUNTER_CHANGED,
            Change::Deleted => Kinds::DELETED,
            Change::AclChanged { .. } => Kinds::ACL_CHANGED,
            Change::LockAcquired { .. } => Kinds::LOCK_ACQUIRED,
            Change::LockWanted { .. } => Kinds::LOCK_WANTED,
            Change::LockReleased { .. } => Kinds::LOCK_RELEASED,
            Change::LockLost { .. } => Kinds::LOCK_LOST,
            Change::HandleClosed { .. } => Kinds::HANDLE_CLOSED,
        }
    }

    /// Whether the two sets share a kind.
    pub fn intersects(self, other: Kinds) -> bool {
        self.0 & other.0 != 0
    }
}

impl std::ops::BitOr for Kinds {
    type Output = Kinds;

    fn bitor(self, other: Kinds) -> Kinds {
        Kinds(self.0 | other.0)
    }
}

impl std::ops::BitOrAssign for Kinds {
    fn bitor_assign(&mut self, other: Kinds) {
        self.0 |= other.0;
    }
}

/// The event filter of a watch (guarantees E-1, E-4).
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Interest {
    /// The watch's number, which the follower chooses. It replaces a watch that already has this number.
    pub number: u64,
    /// The node, which need not exist.
    pub path: Path,
    /// Whether everything below the node is watched as well.
    pub subtree: bool,
    /// The kinds of changes to report.
    pub kinds: Kinds,
    /// Only events after this revision. `None` means events from now on.
    pub after: Option<u64>,
}

/// A watch of one follower.
#[derive(Debug)]
struct Watch {
    interest: Interest,
    /// The first place whose event this watch has not been told of and wants.
    from: u64,
}

impl Watch {
    fn wants(&self, place: u64, event: &Event) -> bool {
        place >= self.from
            && event.revision > self.interest.after.unwrap_or(0)
            && self.interest.kinds.intersects(Kinds::of(&event.change))
    }
}

/// The path of a node and those of the directories above it, up to the root.
pub(super) fn ancestors(path: &Path) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path.as_str()), |name| match name.rfind('/')? {
        0 if name.len() == 1 => None,
        0 => Some("/"),
        slash => Some(&name[..slash]),
    })
}

/// The watches of one follower.
#[derive(Debug, Default)]
pub(super) struct Watches {
    /// Boxed, because a map has room for eleven from the start, and most followers have one.
    by_number: BTreeMap<u64, Box<Watch>>,
    exact: HashMap<Box<str>, Vec<u64>>,
    subtree: HashMap<Box<str>, Vec<u64>>,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.by_number.len()
    }

    pub(super) fn interests(&self) -> impl Iterator<Item = &Interest> {
        self.by_number.values().map(|watch| &watch.interest)
    }

    pub(super) fn has(&self, number: u64) -> bool {
        self.by_number.contains_key(&number)
    }

    fn numbers(&mut self, subtree: bool) -> &mut HashMap<Box<str>, Vec<u64>> {
        if subtree { &mut self.subtree } else { &mut self.exact }
    }

    /// Adds a watch whose number is not in use.
    pub(super) fn insert(&mut self, interest: Interest, from: u64) {
        let numbers = self.numbers(interest.subtree).entry(interest.path.as_str().into()).or_default();
        numbers.push(interest.number);
        self.by_number.insert(interest.number, Box::new(Watch { interest, from }));
    }

    /// Removes a watch. If it was the last one on its node (or on its subtree), returns the path and whether
    /// it was the subtree.
    pub(super) fn remove(&mut self, number: u64) -> Option<(Path, bool)> {
        let Interest { path, subtree, .. } = self.by_number.remove(&number)?.interest;
        let places = self.numbers(subtree);
        let numbers = places.get_mut(path.as_str())?;
        numbers.retain(|other| *other != number);
        if !numbers.is_empty() {
            return None;
        }
        places.remove(path.as_str());
        Some((path, subtree))
    }

    /// The watched paths, and whether each is watched with its subtree.
    pub(super) fn places(&self) -> impl Iterator<Item = (&str, bool)> {
        let exact = self.exact.keys().map(|path| (&**path, false));
        exact.chain(self.subtree.keys().map(|path| (&**path, true)))
    }

    /// The numbers of the watches that an event is for.
    pub(super) fn of<'a>(&'a self, place: u64, event: &'a Event) -> impl Iterator<Item = u64> + 'a {
        let exact = self.exact.get(event.path.as_str()).into_iter();
        let ways = (!self.subtree.is_empty()).then(|| ancestors(&event.path)).into_iter().flatten();
        let numbers = exact.chain(ways.filter_map(|name| self.subtree.get(name))).flatten().copied();
        numbers.filter(move |number| self.by_number.get(number).is_some_and(|w| w.wants(place, event)))
    }

    /// Everything before this place has been delivered to all watches.
    pub(super) fn delivered_before(&mut self, place: u64) {
        self.by_number.values_mut().for_each(|watch| watch.from = watch.from.max(place));
    }

    /// The events before `first` are lost. The watches that still wanted some continue at `resume`; returns
    /// their numbers.
    pub(super) fn lose_before(&mut self, first: u64, resume: u64) -> Vec<u64> {
        let losers = self.by_number.iter_mut().filter(|(_, watch)| watch.from < first);
        losers
            .map(|(number, watch)| {
                watch.from = resume;
                *number
            })
            .collect()
    }

    /// Whether any watch still wants an event before this place.
    pub(super) fn want_before(&self, place: u64) -> bool {
        self.by_number.values().any(|watch| watch.from < place)
    }
}
