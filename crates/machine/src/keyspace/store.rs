//! Keys with their history.
//!
//! The *log* has all versions since the compaction, in the order of their revisions. Each knows the position of the
//! version of its key before it, so a read of the past follows a chain from the newest one. A compaction only moves a
//! bound. *Sweeping* then takes the versions below the bound out of the log, a limited number at a time.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdSet, Vector};

use super::error::Error;
use super::index::{Counted, GROUP, Index};
use super::key_range::KeyRange;
use super::version::{KeyEvent, Version};
use crate::planted::{self, Bug};
use crate::prefix_quotas::{KeyChange, PrefixQuotas};

/// A chain has a shortcut over about this many versions, for keys that are written very often.
const SHORTCUT: u32 = 256;

/// The position of versions that were swept before the store was read from a snapshot.
const SWEPT: u64 = 0;

/// All keys, with their versions since the last compaction.
#[derive(Clone, Debug)]
pub struct Store {
    keys: Index<Key>,
    log: Vector<Logged>,
    /// The position of the first version in the log. Positions are not replicated.
    first: u64,
    /// The keys that have a lease, by lease.
    leased: OrdSet<(i64, Bytes)>,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    /// Sweeping stops at this revision, for a standby etcd. It is derived from the rest of the state.
    pub(crate) held_from: Option<i64>,
    /// How many changes the command that is being applied has made.
    changes: u64,
    live_bytes: u64,
    bytes: u64,
    pub(crate) quotas: PrefixQuotas,
}

#[derive(Clone, Debug)]
struct Key {
    newest: Arc<Version>,
    /// Of `newest`, so that counting keys reads no version.
    revision: i64,
    is_live: bool,
    position: u64,
    /// The newest version that was swept, unless that is a deletion or `newest`.
    base: Option<Arc<Version>>,
    /// The shortcut for the next version, and how many versions have had it.
    shortcut: u64,
    shortcut_uses: u32,
}

#[derive(Clone, Debug)]
struct Logged {
    version: Arc<Version>,
    previous: u64,
    /// The position of an earlier version of the key.
    shortcut: u64,
}

impl Default for Store {
    fn default() -> Store {
        Store {
            keys: Index::new(),
            log: Vector::new(),
            first: SWEPT + 1,
            leased: OrdSet::new(),
            revision: 1,
            compacted: -1,
            held_from: None,
            changes: 0,
            live_bytes: 0,
            bytes: 0,
            quotas: PrefixQuotas::default(),
        }
    }
}

/// Reading.
impl Store {
    /// The revision of the latest change; 1 if there was none.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest revision that can be read; -1 if nothing was compacted.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The number of keys.
    pub fn key_count(&self) -> u64 {
        self.keys.live_count()
    }

    /// The size of all versions.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of the versions that a compaction can remove.
    pub fn history_bytes(&self) -> u64 {
        self.bytes - self.live_bytes
    }

    /// Whether the last compaction has not freed all of its memory yet.
    pub fn needs_sweeping(&self) -> bool {
        self.log.front().is_some_and(|logged| {
            let Version { revision, .. } = *logged.version;
            let too_eager = planted::is(Bug::DeletionCompactedAway) || planted::is(Bug::RevisionFalls);
            // The changes of the compacted revision itself stay, because a watch may begin there.
            revision < self.compacted.min(self.held_from.unwrap_or(i64::MAX))
                || (too_eager && revision == self.compacted && logged.version.is_deletion())
        })
    }

    /// The current version of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Arc<Version>> {
        self.keys.get(key).filter(|key| key.is_live).map(|key| &key.newest)
    }

    /// The keys that have a lease, in their order.
    pub fn keys_of_lease(&self, lease: i64) -> impl Iterator<Item = &Bytes> {
        let from = self.leased.range((lease, Bytes::new())..);
        from.take_while(move |(of, _)| *of == lease).map(|(_, key)| key)
    }

    /// Resolves a requested revision to the revision at which the read takes place; 0 or less means the
    /// newest.
    pub fn readable(&self, revision: i64) -> Result<i64, Error> {
        match revision {
            ..=0 => Ok(self.revision),
            _ if revision > self.revision => Err(Error::FutureRevision),
            _ if revision < self.compacted => Err(Error::Compacted),
            _ => Ok(revision),
        }
    }

    /// What the keys of a range were at a readable revision, in their order. A key that did not exist then yields
    /// `None`, so that the caller can limit its work.
    pub fn scan(&self, range: &KeyRange, revision: i64) -> impl Iterator<Item = Option<&Arc<Version>>> {
        let one = range.is_key().then(|| self.keys.get(&range.start)).flatten();
        let many = (!range.is_key()).then(|| self.keys.range(&range.start, range.upper_bound()));
        let keys = one.into_iter().chain(many.into_iter().flatten());
        keys.map(move |key| self.version_at(key, revision))
    }

    /// The number of keys in a range at a readable revision; `None` if it takes more than `most_keys` visits to find out.
    pub(super) fn count_range(&self, range: &KeyRange, revision: i64, mut most_keys: usize) -> Option<u64> {
        if range.is_key() {
            return Some(self.scan(range, revision).flatten().count() as u64);
        }
        self.keys.count(&range.start, range.upper_bound(), revision, |key| {
            most_keys = most_keys.checked_sub(1)?;
            Some(self.version_at(key, revision).is_some())
        })
    }

    fn version_at<'a>(&'a self, key: &'a Key, revision: i64) -> Option<&'a Arc<Version>> {
        if key.revision <= revision {
            return key.is_live.then_some(&key.newest);
        }
        let is_later = |logged: &&Logged| logged.version.revision > revision;
        let mut next = self.logged(key.position);
        while let Some(logged) = next.filter(is_later) {
            next = self.logged(logged.shortcut).filter(is_later).or_else(|| self.logged(logged.previous));
        }
        next.map(|logged| &logged.version).or(key.base.as_ref()).filter(|version| !version.is_deletion())
    }

    fn logged(&self, position: u64) -> Option<&Logged> {
        self.log.get(position.checked_sub(self.first)? as usize)
    }

    fn log_from(&self, revision: i64) -> impl Iterator<Item = &Logged> {
        let found = self.log.binary_search_by(|logged| {
            logged.version.revision.cmp(&revision).then(std::cmp::Ordering::Greater)
        });
        (found.unwrap_or_else(|index| index)..).map_while(|index| self.log.get(index))
    }

    /// The changes from a revision on, which must not be below the compacted one. Those for which `is_wanted` is false
    /// come without their previous version.
    pub fn events_from(
        &self,
        revision: i64,
        is_wanted: impl Fn(&Version) -> bool,
    ) -> impl Iterator<Item = KeyEvent> {
        self.log_from(revision).map(move |Logged { version, previous, .. }| {
            let before = || match self.logged(*previous) {
                Some(logged) => Some(&logged.version).filter(|version| !version.is_deletion()),
                None => self.keys.get(&version.key)?.base.as_ref(),
            };
            let is_known = version.revision > self.compacted && is_wanted(version);
            KeyEvent { version: Arc::clone(version), previous: is_known.then(before).flatten().cloned() }
        })
    }

    /// The revision up to which to compact in order to free this much. This may scan the whole history.
    pub fn revision_that_frees(&self, bytes: u64) -> i64 {
        self.revision_that_frees_up_to(bytes, self.revision)
    }

    /// The same, but at most `newest`.
    #[doc(hidden)]
    pub fn revision_that_frees_up_to(&self, bytes: u64, newest: i64) -> i64 {
        let mut freed = 0;
        let last = self.events_from(self.compacted, |_| true).find(|KeyEvent { version, previous }| {
            freed += previous.as_ref().map_or(0, |previous| previous.bytes());
            freed += if version.is_deletion() { version.bytes() } else { 0 };
            freed >= bytes || version.revision >= newest
        });
        last.map_or(newest, |event| (event.version.revision + 1).min(newest))
    }

    /// All versions that the compaction has left, in the order of their revisions. This sorts all keys.
    pub fn versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        let before = self.keys.values().filter_map(|key| self.version_at(key, self.compacted));
        let mut before: Vec<_> = before.filter(|version| version.revision < self.compacted).collect();
        before.sort_unstable_by_key(|version| (version.revision, version.index));
        before.into_iter().chain(self.log_from(self.compacted).map(|logged| &logged.version))
    }

    /// The versions that etcd's `HashKV` covers at a readable revision, in their order.
    pub fn hashed_versions(&self, revision: i64) -> impl Iterator<Item = &Arc<Version>> {
        let is_empty = self.keys.values().all(|key| self.version_at(key, revision).is_none());
        let at = move |version: &Version, revision| self.version_at(self.keys.get(&version.key)?, revision);
        let until = self.versions().take_while(move |version| version.revision <= revision);
        until.filter(move |version| {
            let visible = || at(version, if is_empty { self.compacted } else { revision });
            version.revision > self.compacted || visible().is_some_and(|seen| Arc::ptr_eq(seen, version))
        })
    }
}

/// Changing.
impl Store {
    /// Speeds up the writes of the first [`GROUP`] of these keys, and changes nothing.
    pub(super) fn prepare_writes<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.prefetch(keys, |key| Some(&key.newest));
    }

    fn prefetch<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        version: impl Fn(&Key) -> Option<&Arc<Version>>,
    ) {
        let versions = self.keys.prefetch(keys).into_iter().filter_map(version);
        black_box(
            versions.fold(0, |sum, it| sum ^ Arc::strong_count(it) as u64 ^ it.bytes() ^ it.lease as u64),
        );
    }

    /// A new store with the same quotas.
    pub(super) fn emptied(&self) -> Store {
        Store { quotas: self.quotas.emptied(), ..Store::default() }
    }

    /// Begins a command. All its changes share the next revision.
    pub(super) fn begin(&mut self) {
        self.changes = 0;
    }

    /// A version with the place of the next change.
    fn next_version(&mut self) -> Version {
        self.revision += i64::from(self.changes == 0);
        self.changes += 1;
        Version { revision: self.revision, index: self.changes - 1, ..Version::default() }
    }

    pub(super) fn put(&mut self, key: Bytes, value: Bytes, lease: i64) -> KeyEvent {
        let version = Version { key, value, lease, ..self.next_version() };
        self.append(Arc::new(version), |version, previous| {
            version.created = previous.map_or(version.revision, |previous| previous.created);
            version.puts = previous.map_or(1, |previous| previous.puts + 1);
        })
    }

    /// The same, but all numbers of the key are those of this revision.
    pub(super) fn put_as_new(&mut self, key: Bytes, value: Bytes, lease: i64) {
        let version = Version { key, value, lease, ..self.next_version() };
        self.append(Arc::new(version), |version, _| {
            (version.created, version.puts) = (version.revision, version.revision)
        });
    }

    /// Deletes a key that exists.
    pub(super) fn delete(&mut self, key: Bytes) -> KeyEvent {
        let version = Version { key, ..self.next_version() };
        self.append(Arc::new(version), |_, _| {})
    }

    /// Adds a version to the log, after `complete` has seen the live version before it. A version that another store
    /// shares is complete already.
    fn append(
        &mut self,
        mut version: Arc<Version>,
        complete: impl Fn(&mut Version, Option<&Version>),
    ) -> KeyEvent {
        let position = self.first + self.log.len() as u64;
        let name = Arc::get_mut(&mut version).map(|version| std::mem::take(&mut version.key));
        let name = name.unwrap_or_else(|| version.key.clone());
        let mut completed = |name: &Bytes, previous: Option<&Version>| {
            if let Some(version) = Arc::get_mut(&mut version) {
                // All versions of a key share its bytes.
                version.key = name.clone();
                complete(version, previous);
            }
            Arc::clone(&version)
        };
        let superseded = self.keys.update(&name, |key| {
            key.supersede(
                completed(&key.newest.key, key.is_live.then_some(&*key.newest)),
                position,
                self.first,
            )
        });
        let (logged, previous) = superseded.unwrap_or_else(|| {
            let version = completed(&name, None);
            self.keys.insert(name, Key::of(Arc::clone(&version), position));
            (Logged { version, previous: SWEPT, shortcut: SWEPT }, None)
        });
        self.log.push_back(logged);
        self.count(&version, previous.as_deref());
        KeyEvent { version, previous }
    }

    /// Updates the sizes and the keys of leases for a new version, which replaces a live one.
    fn count(&mut self, version: &Version, previous: Option<&Version>) {
        self.bytes += version.bytes();
        if !version.is_deletion() {
            self.live_bytes += version.bytes();
        }
        if let Some(previous) = previous {
            self.live_bytes -= previous.bytes();
        }
        if !self.quotas.is_empty() {
            let value = (!version.is_deletion()).then_some(&version.value);
            self.quotas.count(&KeyChange::new(&version.key, previous.map(|it| &it.value), value));
        }
        let old_lease = previous.map_or(0, |previous| previous.lease);
        if old_lease != version.lease {
            self.leased.remove(&(old_lease, version.key.clone()));
            if version.lease != 0 {
                self.leased.insert((version.lease, version.key.clone()));
            }
        }
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), Error> {
        match revision {
            _ if revision <= self.compacted => return Err(Error::Compacted),
            _ if revision > self.revision => return Err(Error::FutureRevision),
            _ => self.compacted = revision,
        }
        Ok(())
    }

    /// Takes up to this many compacted versions out of the log.
    pub(super) fn sweep(&mut self, most: usize) {
        for swept in 0..most {
            if swept % GROUP == 0 && self.needs_sweeping() {
                self.prefetch(self.log.iter().map(|logged| &logged.version.key[..]), |key| key.base.as_ref());
            }
            let Some(Logged { version, .. }) = self.needs_sweeping().then(|| self.log.pop_front()).flatten()
            else {
                return;
            };
            let position = self.first;
            self.first += 1;
            let is_newest = self.keys.update(&version.key, |key| {
                self.bytes -= key.base.take().map_or(0, |base| base.bytes());
                match version.is_deletion() {
                    true => self.bytes -= version.bytes(),
                    false => key.base = (key.position != position).then(|| Arc::clone(&version)),
                }
                key.position == position
            });
            if version.is_deletion() && is_newest == Some(true) {
                self.keys.remove(&version.key);
            }
        }
    }
}

/// Snapshots and imports.
impl Store {
    /// The versions that were swept and are still needed, in the order of their keys.
    pub(crate) fn swept(&self) -> impl Iterator<Item = &Arc<Version>> {
        let keys = self.keys.values();
        keys.filter_map(|key| if key.position < self.first { Some(&key.newest) } else { key.base.as_ref() })
    }

    /// The versions in the log.
    pub(crate) fn unswept(&self) -> impl ExactSizeIterator<Item = &Arc<Version>> + DoubleEndedIterator {
        self.log.iter().map(|logged| &logged.version)
    }

    /// This store's own copy of a version, if it has one.
    pub(crate) fn share(&self, version: Version) -> Arc<Version> {
        let key = (version.revision <= self.revision).then(|| self.keys.get(&version.key)).flatten();
        let own = key.and_then(|key| self.version_at(key, version.revision));
        own.filter(|own| ***own == version).cloned().unwrap_or_else(|| Arc::new(version))
    }

    /// Moves the version of a key with this revision and index into new memory, if the store still has it.
    pub(crate) fn relocate(&mut self, key: &[u8], place: (i64, u64), new_value: impl Fn(&Bytes) -> Bytes) {
        let mut copy = None;
        let mut replace = |old: &mut Arc<Version>| {
            if (old.revision, old.index) == place {
                let moved = || Version { value: new_value(&old.value), ..Version::clone(old) };
                *old = Arc::clone(copy.get_or_insert_with(|| Arc::new(moved())));
            }
        };
        self.keys.update(key, |key| key.base.iter_mut().chain([&mut key.newest]).for_each(&mut replace));
        if let Ok(at) = self.log.binary_search_by(|it| (it.version.revision, it.version.index).cmp(&place)) {
            replace(&mut self.log[at].version);
        }
    }

    /// Compacts up to a revision, or as far as possible, and frees the memory at once.
    pub(crate) fn drop_history(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision.min(self.revision));
        self.held_from = None;
        self.sweep(usize::MAX);
    }

    /// Adds the next of [`Store::swept`].
    pub(crate) fn restore_swept(&mut self, version: Arc<Version>) -> Result<(), Error> {
        let in_order = self.keys.last_key().is_none_or(|last| *last < version.key);
        if !in_order || !is_well_formed(&version) || version.is_deletion() {
            return Err(Error::OutOfOrder);
        }
        self.revision = self.revision.max(version.revision);
        self.count(&version, None);
        self.keys.insert(version.key.clone(), Key::of(version, SWEPT));
        Ok(())
    }

    /// Adds the next of [`Store::unswept`].
    pub(crate) fn restore(&mut self, version: Arc<Version>) -> Result<(), Error> {
        let last = self
            .log
            .back()
            .map_or((self.revision, 0), |last| (last.version.revision, last.version.index + 1));
        if (version.revision, version.index) < last || !is_well_formed(&version) {
            return Err(Error::OutOfOrder);
        }
        self.revision = version.revision;
        self.append(version, |_, _| {});
        Ok(())
    }

    /// Completes a store whose versions were restored.
    pub(crate) fn restore_revisions(&mut self, revision: i64, compacted: i64) -> Result<(), Error> {
        if !(self.revision..=MAX_REVISION).contains(&revision) || !(-1..=revision).contains(&compacted) {
            return Err(Error::OutOfOrder);
        }
        if !planted::is(Bug::RevisionFalls) {
            self.revision = revision;
        }
        self.compacted = compacted;
        Ok(())
    }
}

/// No revision or count comes near this value, so counting cannot overflow.
const MAX_REVISION: i64 = i64::MAX / 2;

fn is_well_formed(version: &Version) -> bool {
    let Version { key, value, revision, index, created, puts, lease } = version;
    let is_plain = !version.is_deletion() || (value.is_empty() && *created == 0 && *lease == 0);
    let counts = [*revision, *puts, *created, i64::try_from(*index).unwrap_or(-1)];
    !key.is_empty() && is_plain && counts.iter().all(|count| (0..=MAX_REVISION).contains(count))
}

impl Counted for Key {
    fn is_live(&self) -> bool {
        self.is_live
    }

    fn revision(&self) -> i64 {
        self.revision
    }
}

impl Key {
    fn of(newest: Arc<Version>, position: u64) -> Key {
        let revision = newest.revision;
        let is_live = !newest.is_deletion();
        Key { newest, revision, is_live, position, base: None, shortcut: position, shortcut_uses: 0 }
    }

    /// Makes a version the newest. Returns its entry for the log, and the version before it if that was live.
    fn supersede(
        &mut self,
        version: Arc<Version>,
        position: u64,
        first: u64,
    ) -> (Logged, Option<Arc<Version>>) {
        let shortcut = self.shortcut;
        let uses = self.shortcut_uses;
        let logged = Logged { version: Arc::clone(&version), previous: self.position, shortcut };
        let old = std::mem::replace(self, Key::of(version, position));
        self.base = if old.position < first { Some(Arc::clone(&old.newest)) } else { old.base };
        if uses < SHORTCUT {
            (self.shortcut, self.shortcut_uses) = (shortcut, uses + 1);
        }
        (logged, old.is_live.then_some(old.newest))
    }
}
