//! A restart with more log than it needs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::disk::simulated::{NoFaults, SimulatedDisk, Tasks};
use bramah_cell::disk::{Access, Disk};
use bramah_cell::{Cell, WallClock, World};
use tokio::time::sleep;

use crate::paused::{MS, Wires, config, until};
use crate::trio::{add, hits};

#[tokio::test(start_paused = true)]
async fn a_start_purges_old_log_without_reading_it() {
    let disk =
        SimulatedDisk::new(Arc::new(NoFaults), Arc::new(Tasks::new(Arc::new(|_: &str| Duration::ZERO))));
    let wires = Wires::default();
    let start = async |log_keep_bytes| {
        let mut config = config(1, 1);
        (config.tuning.log_keep_bytes, config.tuning.snapshot_log_bytes) = (log_keep_bytes, 16 << 10);
        config.tuning.log.segment_bytes = 16 << 10;
        let world = World { disk: disk.shared(), transport: wires.plug(1), clock: WallClock::from_fn(|| 1) };
        Cell::start(config, world).await.expect("it starts")
    };
    let cell = start(u64::MAX).await;
    for number in 0..2_000 {
        add(&cell, &number.to_string(), 1).await.expect("it is added");
    }
    until("there is a snapshot", || cell.status().snapshot_index > 1_000).await;
    cell.stop().await;
    drop(cell);
    sleep(MS * 100).await;

    let oldest = Path::new("/data/log/segment-0000000000000001");
    disk.open(oldest, Access::Write).expect("it is kept").write_all_at(b"damage", 4_096).expect("a write");
    // With little free space, little log may wait for the archive.
    disk.set_capacity(Some(disk.used() + (256 << 10)));
    let cell = start(16 << 10).await;
    assert_eq!(hits(&cell).await, 2_000);
    until("the segment is gone", || disk.open(oldest, Access::Read).is_err()).await;
}
