//! How near a replica is to its memory limit, and what it tells the others about that. Every share of the limit is here.

use std::sync::Arc;

use bramah_machine::internal::SetCapacity;

/// The memory that a replica needs besides its data, unless that is more than half of its limit.
const RESERVE_BYTES: u64 = 256 << 20;
/// The share of the rest that the data may take. The remainder is for the allocator and for snapshots.
const DATA_PERCENT: u64 = 70;
/// The share that the old and the new state may take together while a snapshot is installed.
const INSTALL_PERCENT: u64 = 90;
/// Less than this is small beside the process itself.
const LEAST_INSTALL_BYTES: u64 = 16 << 20;
/// A replica that was short of memory stays so down to this share of its limit.
const RECOVERED_PERCENT: u64 = 85;

/// How near the resident memory is to the limit. Each level begins at its number in percent, and has the effects of the
/// lower ones too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    #[default]
    Normal = 0,
    /// Queues shrink, scattered values are moved, and entries keep pace with a snapshot.
    Tight = 80,
    /// The data may hardly grow.
    Short = 90,
    /// Old views are revoked, entries wait for the end of a snapshot or a move, and clients have their smallest budget.
    Critical = 95,
}

impl Level {
    pub(crate) fn of(limit: u64, resident: u64) -> Level {
        let mut levels = [Level::Critical, Level::Short, Level::Tight].into_iter();
        levels.find(|level| resident >= level.begins(limit)).unwrap_or_default()
    }

    pub(crate) fn begins(self, limit: u64) -> u64 {
        limit / 100 * self as u64
    }
}

/// The memory of this process at one moment.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "only in `internal`")]
pub struct MemoryUse {
    /// What it may use.
    pub limit: u64,
    /// What the kernel allows, which may be more than a setting does.
    pub hard_limit: u64,
    /// What it uses.
    pub resident: u64,
}

/// Measures the memory of this process.
pub type Gauge = Arc<dyn Fn() -> MemoryUse + Send + Sync>;

impl MemoryUse {
    /// How much more it can use before that is critical.
    pub fn headroom(&self) -> u64 {
        Level::Critical.begins(self.limit).saturating_sub(self.resident)
    }

    /// Whether it should give back what it can.
    pub fn is_tight(&self) -> bool {
        Level::of(self.limit, self.resident) >= Level::Tight
    }

    /// Whether the kernel would soon kill a process that loads more.
    pub(crate) fn is_exhausted(&self) -> bool {
        Level::of(self.hard_limit, self.resident) == Level::Critical
    }
}

/// The memory of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Memory {
    /// The size of the largest state that its memory and its disk can hold.
    pub capacity: u64,
    /// Whether its disk sets that, and not its memory.
    pub is_limited_by_disk: bool,
    /// Whether the process is near its limit, whatever the size of the state.
    pub is_short: bool,
}

impl Memory {
    /// A stall begins no shortage: a replica that installs a snapshot gains nothing if the others refuse writes meanwhile.
    /// It does not end one either, because the data could then grow a little more after each stall.
    pub(crate) fn of(limit: u64, resident: u64, was_short: bool, is_stalled: bool) -> Memory {
        let begins = if was_short { limit / 100 * RECOVERED_PERCENT } else { Level::Short.begins(limit) };
        Memory {
            capacity: Self::capacity_within(limit),
            is_limited_by_disk: false,
            is_short: resident > begins && (was_short || !is_stalled),
        }
    }

    /// The capacity of a cell whose smallest voter this is.
    pub(crate) fn limit(self) -> SetCapacity {
        SetCapacity { bytes: Some(self.capacity), is_of_disk: self.is_limited_by_disk }
    }

    pub(crate) fn capacity_within(limit: u64) -> u64 {
        (limit - RESERVE_BYTES.min(limit / 2)) / 100 * DATA_PERCENT
    }

    /// How much the state and its temporary copies may take at once on a replica with this capacity.
    #[doc(hidden)]
    pub fn peak_within(capacity: u64) -> u64 {
        let usable = capacity / DATA_PERCENT * 100;
        usable / 100 * INSTALL_PERCENT + usable.min(RESERVE_BYTES) / 2
    }

    pub(crate) fn install_limit(self) -> u64 {
        (self.capacity / DATA_PERCENT * INSTALL_PERCENT).max(LEAST_INSTALL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_neither_begins_nor_ends_a_shortage() {
        let is_short = |resident, was_short| Memory::of(1_000, resident, was_short, true).is_short;
        assert_eq!([is_short(950, false), is_short(950, true), is_short(800, true)], [false, true, false]);
    }
}
