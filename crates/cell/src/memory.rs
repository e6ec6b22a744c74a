//! What a replica tells the others about its memory.

/// The memory that a replica needs besides its data, unless that is more than half of its limit.
const RESERVE_BYTES: u64 = 256 << 20;
/// The share of the rest that the data may take. The remainder is for the allocator and for snapshots.
const DATA_PERCENT: u64 = 70;
/// The share that the old and the new state may take together while a snapshot is installed.
const INSTALL_PERCENT: u64 = 90;
/// Less than this is small beside the process itself.
const LEAST_INSTALL_BYTES: u64 = 16 << 20;
/// A replica becomes short of memory at the first share of its limit, and stays so down to the second.
const SHORT_PERCENT: (u64, u64) = (90, 85);

/// The memory of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Memory {
    /// The size of the largest state that it can hold.
    pub capacity: u64,
    /// Whether the process is near its limit, whatever the size of the state.
    pub is_short: bool,
}

impl Memory {
    /// A stall begins no shortage: a replica that installs a snapshot gains nothing if the others refuse writes meanwhile.
    /// It does not end one either, because the data could then grow a little more after each stall.
    pub(crate) fn of(limit: u64, resident: u64, was_short: bool, is_stalled: bool) -> Memory {
        let percent = if was_short { SHORT_PERCENT.1 } else { SHORT_PERCENT.0 };
        Memory {
            capacity: (limit - RESERVE_BYTES.min(limit / 2)) / 100 * DATA_PERCENT,
            is_short: resident > limit / 100 * percent && (was_short || !is_stalled),
        }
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
