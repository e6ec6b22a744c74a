//! Every threshold of the policy, with its reason.

use std::time::Duration;

/// The longest pause between two decisions. A disk that keeps the log waiting for as long explains a stall.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// Members are probed at this interval, so what they have said may be this old.
pub(super) const REPORT_AGE: Duration = Duration::from_secs(1);

// Disks and memory.

/// The longest sync that a cell is meant to work with. No timeout grows with a longer one, because a disk may hang.
pub(super) const LONGEST_SYNC: Duration = Duration::from_millis(500);

/// How many syncs a commit or a hand-over may wait for: those before it, its own, and those of the other voters.
pub(super) const SYNCS: u32 = 4;

/// A disk or a snapshot that keeps entries waiting for this long hangs, and is not merely slow.
pub(super) const HANG: Duration = Duration::from_secs(3);

/// One disk is better than another if it syncs this many times as fast. Less may be chance.
pub(super) const SYNC_FACTOR: u32 = 2;

// Resigning.

/// How long entries may wait without any commit, besides the time for the links and the disks.
pub(super) const COMMIT_LIMIT: Duration = Duration::from_secs(2);

/// How long a majority may keep a leader waiting while the other voters have good links among themselves. Heavy packet
/// loss raises the allowances so far that the leader would stay until the leases of its clients expire.
pub(super) const STARVATION_LIMIT: Duration = Duration::from_millis(1_500);

// Handing over.

/// How long a voter must be the better leader before it gets the lead, and how long a slow disk or a hand-over is
/// remembered. It outlasts a restart, so that a passing condition causes no election.
pub(super) const PROBATION: Duration = Duration::from_secs(10);

/// How often setbacks double the probation at most.
pub(super) const MAX_DOUBLINGS: u32 = 6;

/// The setbacks of a voter are forgotten this long after its last one.
pub(super) const SETBACK_MEMORY: Duration = Duration::from_secs(30 * 60);

/// How many entries a successor may lack, or have yet to apply.
pub(super) const MAX_LAG: u64 = 1_000;

/// A round trip is much worse than another if it exceeds this multiple of it by [`COST_MARGIN`].
pub(super) const COST_FACTOR: u32 = 3;

/// Differences below this are not worth an election.
pub(super) const COST_MARGIN: Duration = Duration::from_millis(30);

/// How much slower a voter may commit because it has a higher priority. It covers the distance between two sites, and
/// stays below the delay at which a leader resigns.
pub(super) const PRIORITY_MARGIN: Duration = Duration::from_millis(150);

// Spares.

/// A spare needs one part in this many of the cell's capacity. A machine of half the size is still better than no voter.
pub(super) const SPARE_CAPACITY_SHARE: u64 = 3;

// Serving.

/// How long a problem must last to be an outage, beyond the time for an election. After [`HANG`] it is a lasting one.
pub(super) const OUTAGE_BEGINS: Duration = Duration::from_secs(1);

/// An election takes this many round trips if a packet is lost.
pub(super) const ELECTION_ROUND_TRIPS: u32 = 4;

/// The most that is allowed for these round trips, so that one bad link hides no outage.
pub(super) const LONGEST_ELECTION: Duration = Duration::from_secs(2);

// Snapshots and the log.

/// A state below this size is written, sent or applied in a moment.
pub(crate) const LARGE_BYTES: u64 = 64 << 20;

/// A member that keeps up is rarely behind the probes of the others at all.
pub(super) const BEHIND_ENTRIES: u64 = 100;

/// How many probes it takes until all members know that one of them has begun a snapshot.
pub(super) const NOTICE_PROBES: u32 = 3;

/// A member that has been down for less than this is expected back, and will then have to catch up.
pub(super) const ABSENCE: Duration = Duration::from_secs(300);

/// The most log that is kept only because the archive lacks it.
pub(super) const ARCHIVE_HOLD_BYTES: u64 = 1 << 30;

/// The least extra log for a member that catches up with a large state, if the disk has room. Heavy writes can replace the
/// state faster than a member can restart and load it.
pub(super) const CATCH_UP_BYTES: u64 = 2 << 30;

/// The files of the log take this many segments more than its entries: two spares, and a part of the first and of the last.
pub(super) const IDLE_SEGMENTS: u64 = 4;

/// Backups leave the [unused share](UNUSED_SHARE) of the disk free too, but no more than this. On a large disk that other
/// programs fill, they would otherwise stop while there is ample room.
pub(super) const MOST_MARGIN_BYTES: u64 = 1 << 30;

// Shares of the whole disk, as divisors. Two snapshots take half of it at most.

/// The state.
pub(crate) const STATE_SHARE: u64 = 4;

/// The log since the last snapshot. The next one may wait for half as much again.
pub(super) const NEW_LOG_SHARE: u64 = 8;

/// The log that is kept for other members.
pub(super) const KEPT_LOG_SHARE: u64 = 6;

/// One segment of the log.
pub(crate) const SEGMENT_SHARE: u64 = 32;

/// What neither the snapshots nor the log may take. The file system needs some, and the state grows between two looks.
pub(super) const UNUSED_SHARE: u64 = 8;

const _: () = {
    assert!(OUTAGE_BEGINS.as_millis() < HANG.as_millis(), "an outage begins before it is lasting");
    assert!(REPORT_AGE.as_millis() < PROBATION.as_millis(), "a probation sees several probes");
    assert!(
        PROBATION.as_millis() << MAX_DOUBLINGS < SETBACK_MEMORY.as_millis(),
        "setbacks outlast a probation"
    );
};
