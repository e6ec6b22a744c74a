//! The faults. Each has a file, with a line that says why a cell must survive it.
//!
//! A fault decides by itself whether and how hard it strikes, and reports when it had an effect: a test
//! requires that each fault has one within a number of seeds.

mod applications_die;
mod cache_drift;
mod cancelled_twins;
mod clock_jump;
mod clock_rate;
mod compacted_deletion;
mod consul_clients;
mod copied_requests;
mod crash;
mod crash_at_step;
mod curious_caller;
mod damage_everywhere;
mod damaged_snapshot;
mod dead_cell;
mod live_move;
mod dead_voter;
mod delay;
mod disasters;
mod duplication;
mod earlier_folder;
mod ended_session;
mod ending_tokens;
mod failed_arrival;
mod failing_disk;
mod flapping;
mod flipped_bit;
mod full_disk;
mod grown_cell;
mod interrupted_invalidation;
mod largest_answers;
mod lasting;
mod late_requests;
mod leader_change;
mod loss;
mod lost_acknowledgements;
mod members_change;
mod moving_traffic;
mod one_way;
mod overtaken_leader;
mod partial;
mod partition;
mod paused;
mod power_cut;
mod redeployed_workers;
mod full_tenants;
mod reset_connections;
mod returning_leader;
mod rolling_restart;
mod rolling_upgrade;
mod silent_cache;
mod silent_session;
mod slow_cache;
mod slow_disk;
mod slow_replica;
mod slow_syncs;
mod stalled_watcher;
mod suspended_cache;

mod regions;
mod selection;

pub use crate::storm::Fault;

/// Events that are part of other faults, or happen in any storm, and must have occurred, too.
pub const BESIDES: [(&str, &str); 7] = [
    (
        "reordering",
        "occurs with delays: connections overtake each other, so the order across connections means nothing",
    ),
    ("lost writes", "occur in power failures: data that was written but not synced is missing"),
    ("torn write", "occurs in power failures: data that was written but not synced exists in part"),
    ("snapshots and purges", "occur all the time: the log is short, so it never contains the whole history"),
    (
        "repair from the others",
        "occurs after a flipped bit: a replica rebuilds its log from theirs, or begins again without data",
    ),
    ("service during a fault", "is due when a lasting fault leaves a healthy majority"),
    (
        crate::storm::RESTORE,
        "occurs in one seed of four: a random moment is rebuilt from a store that fails, and compared",
    ),
];

/// All faults.
pub fn all() -> Vec<Box<dyn Fault>> {
    let of_one_cell = brief().into_iter().chain(lasting::all()).chain(disasters::all());
    of_one_cell
        .chain([Box::new(dead_cell::DeadCell) as _])
        .chain(regions::all())
        .chain([Box::new(live_move::LiveMove) as _])
        .chain(of_consul())
        .collect()
}

/// The faults of a storm with several cells. The others need the clients or the membership of a single one.
fn of_several_cells() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(clock_jump::ClockJump),
        Box::new(crash::Crash),
        Box::new(crash_at_step::CrashAtStep),
        Box::new(dead_cell::DeadCell),
        Box::new(delay::Delay),
        Box::new(failing_disk::FailingDisk),
        Box::new(flipped_bit::FlippedBit),
        Box::new(full_disk::FullDisk),
        Box::new(loss::Loss),
        Box::new(one_way::OneWay),
        Box::new(partition::Partition),
        Box::new(paused::Paused),
        Box::new(power_cut::PowerCut),
        Box::new(reset_connections::ResetConnections),
    ]
}

/// The faults of a storm with a live move.
fn of_move() -> Vec<Box<dyn Fault>> {
    let of_cells = of_several_cells().into_iter().filter(|fault| fault.name() != crate::storm::DEAD_CELL);
    of_cells.chain([Box::new(live_move::LiveMove) as _]).collect()
}

/// The fault that brings clients of Consul's API.
fn of_consul() -> Vec<Box<dyn Fault>> {
    vec![Box::new(consul_clients::ConsulClients)]
}

/// The faults that last for seconds, and strike while the applications work.
fn brief() -> Vec<Box<dyn Fault>> {
    of_cell().into_iter().chain(of_caches()).collect()
}

/// The faults of clients that cache. Only a storm with one of these has such clients.
fn of_caches() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(cache_drift::CacheDrift),
        Box::new(interrupted_invalidation::InterruptedInvalidation),
        Box::new(lost_acknowledgements::LostAcknowledgements),
        Box::new(silent_cache::SilentCache),
        Box::new(slow_cache::SlowCache),
        Box::new(suspended_cache::SuspendedCache),
    ]
}

fn of_cell() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(applications_die::ApplicationsDie),
        Box::new(cancelled_twins::CancelledTwins),
        Box::new(redeployed_workers::RedeployedWorkers),
        Box::new(full_tenants::FullTenants),
        Box::new(clock_jump::ClockJump),
        Box::new(clock_rate::ClockRate),
        Box::new(compacted_deletion::CompactedDeletion),
        Box::new(copied_requests::CopiedRequests),
        Box::new(crash::Crash),
        Box::new(crash_at_step::CrashAtStep),
        Box::new(curious_caller::CuriousCaller),
        Box::new(damaged_snapshot::DamagedSnapshot),
        Box::new(damage_everywhere::DamageEverywhere),
        Box::new(dead_voter::DeadVoter),
        Box::new(delay::Delay),
        Box::new(duplication::Duplication),
        Box::new(ending_tokens::EndingTokens),
        Box::new(failed_arrival::FailedArrival),
        Box::new(failing_disk::FailingDisk),
        Box::new(flapping::Flapping),
        Box::new(flipped_bit::FlippedBit),
        Box::new(full_disk::FullDisk),
        Box::new(largest_answers::LargestAnswers),
        Box::new(late_requests::LateRequests),
        Box::new(leader_change::LeaderChange),
        Box::new(loss::Loss),
        Box::new(members_change::MembersChange),
        Box::new(one_way::OneWay),
        Box::new(overtaken_leader::OvertakenLeader),
        Box::new(partial::Partial),
        Box::new(partition::Partition),
        Box::new(paused::Paused),
        Box::new(power_cut::PowerCut),
        Box::new(reset_connections::ResetConnections),
        Box::new(rolling_restart::RollingRestart),
        Box::new(rolling_upgrade::RollingUpgrade),
        Box::new(silent_session::SilentSession),
        Box::new(slow_disk::SlowDisk),
        Box::new(slow_replica::SlowReplica),
        Box::new(slow_syncs::SlowSyncs),
        Box::new(stalled_watcher::StalledWatcher),
        // Last, because `Plan::of_seed` selects them separately.
        Box::new(returning_leader::ReturningLeader),
        Box::new(ended_session::EndedSession),
        Box::new(moving_traffic::MovingTraffic),
        Box::new(earlier_folder::EarlierFolder),
        Box::new(grown_cell::GrownCell),
    ]
}
