//! A replica hangs, while its machine accepts connections.

use rand::RngExt;

use crate::engine::Pace;
use crate::storm::{Fault, Storm};

pub(super) struct HungDisk;

impl Fault for HungDisk {
    fn name(&self) -> &'static str {
        "hung disk"
    }

    fn why(&self) -> &'static str {
        "a replica that answers heartbeats but stores nothing must neither hold up the others nor lead them"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let replica = leader_or_follower(storm);
        storm.hang_disk(replica);
        storm.fired(self.name());
        Some(format!("the disk of replica {} hangs", replica + 1))
    }
}

pub(super) struct HungProcess;

impl Fault for HungProcess {
    fn name(&self) -> &'static str {
        "hung process"
    }

    fn why(&self) -> &'static str {
        "nothing may wait for a replica whose connections stay open and silent"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let replica = leader_or_follower(storm);
        storm.set_pace(replica, Pace::Stopped);
        storm.fired(self.name());
        Some(format!("replica {} is paused", replica + 1))
    }
}

/// A follower in two cases of three.
fn leader_or_follower(storm: &mut Storm) -> usize {
    let place = usize::from(storm.random().random_ratio(2, 3));
    storm.leader_first()[place]
}
